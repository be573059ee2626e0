"""The raw stream of a file that ``Client`` opens for reading."""

from __future__ import annotations

import io
import os
from typing import TYPE_CHECKING

from raftfs.client.api.readers import AsyncReader
from raftfs.client.blocking.loop_thread import EventLoopThread

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer


class RawReader(io.RawIOBase):
    """The seekable raw stream under ``io.BufferedReader``. It reads a single version of the file."""

    def __init__(self, client: object, thread: EventLoopThread, reader: AsyncReader, name: str) -> None:
        super().__init__()
        self._client = client  # its finalizer would stop the thread
        self._thread = thread
        self._reader = reader
        self.name = name

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def readinto(self, buffer: WriteableBuffer) -> int:
        view = memoryview(buffer).cast("B")
        part = self._thread.run(self._reader.read_some(len(view)))
        view[: len(part)] = part
        return len(part)

    def readall(self) -> bytes:
        return self._thread.run(self._reader.read())

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        return self._thread.run(self._reader.seek(offset, whence))

    def tell(self) -> int:
        if self.closed:
            raise ValueError("I/O operation on closed file")
        return self._reader.tell()

    def close(self) -> None:
        if not self.closed:
            # Do not wait, because the garbage collector may call this on any thread.
            self._thread.spawn(self._reader.close())
        super().close()
