"""The files that ``Client`` opens for reading."""

import asyncio
import io
import os
from collections.abc import Awaitable, Buffer, Callable, Coroutine, Iterator
from functools import partial
from typing import Any

from raftfs import limits
from raftfs.client.api.file_objects.readers import AsyncReader, check_chunk_size
from raftfs.client.blocking.runtime import ClientRuntime
from raftfs.client.blocking.standard_io import FileMode, find_position, require_open
from raftfs.models import Entry


class ReadableFile(io.BufferedReader):
    """A file opened with "rb": an ``io.BufferedReader`` that also has ``entry`` and ``chunks``."""

    def __init__(self, raw: RawReader, buffer_size: int = io.DEFAULT_BUFFER_SIZE) -> None:
        super().__init__(raw, buffer_size)
        self.entry: Entry = raw.entry
        """The entry of the version that is read. Its ``size`` is that of the whole file."""

    def chunks(self, size: int = limits.CLIENT_SEEK_BYTES) -> Iterator[bytes]:
        """Iterate over the rest of the file in pieces of ``size`` bytes, and close the file after the last one, which
        may be shorter. Use this to stream a file: a line can be as large as the whole file."""
        check_chunk_size(size)
        while chunk := self.read(size):
            yield chunk
        self.close()


class TextFileBuffer(ReadableFile):
    """The file under a text layer, whose small reads would bypass the buffer and each wait for the event loop."""

    def read1(self, size: int = -1, /) -> bytes:
        self.peek(1)
        return super().read1(size)


class ReadableTextFile(io.TextIOWrapper):
    """A file opened with "r": an ``io.TextIOWrapper`` that also has ``entry``."""

    def __init__(self, file: ReadableFile, mode: FileMode) -> None:
        super().__init__(file, **mode.text_options)
        self.mode = mode.name  # type: ignore[misc]
        self.entry: Entry = file.entry
        """The entry of the version that is read."""


class BlockingReader(io.RawIOBase):
    """The seekable raw stream under ``io.BufferedReader``. It reads a single version of the file. A subclass provides
    the event loop."""

    mode = "rb"

    def __init__(self, reader: AsyncReader, name: str) -> None:
        super().__init__()
        self._reader = reader
        # The reader is further if a call was interrupted before it had returned its data.
        self._position = reader.tell()
        self._content = reader._content_if_complete()  # reading it needs no switch to the event loop's thread
        self._turn = asyncio.Lock()  # an interrupted call may still be running
        self.name = name
        self.entry = reader.entry

    def _wait_for[T](self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        raise NotImplementedError

    def _start(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        raise NotImplementedError

    def _reopen_after_fork(self) -> None:
        """In a forked child, call ``_replace_reader`` with one that has new connections."""
        raise NotImplementedError

    def _replace_reader(self, reader: AsyncReader) -> None:
        reader.size = self._reader.size
        self._inherited = self._reader  # its finalizers must not touch the parent's connection
        self._reader = reader
        self._turn = asyncio.Lock()

    def _run[T](self, call: Callable[[], Awaitable[T]]) -> T:
        require_open(self)
        self._reopen_after_fork()

        async def run_at(position: int) -> T:
            async with self._turn:
                await self._reader.seek(position)
                return await call()

        return self._wait_for(partial(run_at, self._position))

    def readable(self) -> bool:
        require_open(self)
        return True

    def seekable(self) -> bool:
        require_open(self)
        return True

    def readinto(self, buffer: Buffer) -> int:
        view = memoryview(buffer).cast("B")
        if self._content is None:
            part = self._run(lambda: self._reader.read_some(len(view)))
        else:
            part = memoryview(self._content)[self.tell() :][: len(view)]
        view[: len(part)] = part
        self._position += len(part)
        return len(part)

    def readall(self) -> bytes:
        data = self._run(lambda: self._reader.read()) if self._content is None else self._content[self.tell() :]
        self._position += len(data)
        return data

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        self._position = find_position(offset, whence, self.tell(), self._reader.size)
        return self._position

    def tell(self) -> int:
        require_open(self)
        return self._position

    def close(self) -> None:
        if not self.closed:
            # Do not wait, because the garbage collector may call this on any thread.
            self._start(partial(_close_in_turn, self._reader, self._turn))
            self._content = None
        super().close()


class RawReader(BlockingReader):
    """A ``BlockingReader`` on the event loop of a ``Client``."""

    def __init__(self, get_runtime: Callable[[], ClientRuntime], reader: AsyncReader, name: str) -> None:
        self._get_runtime = get_runtime  # keeps the client alive, whose finalizer would stop the thread
        self._runtime = get_runtime()
        super().__init__(reader, name)

    def _wait_for[T](self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        return self._runtime.run(work())

    def _start(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._runtime.thread.spawn(work())

    def _reopen_after_fork(self) -> None:
        runtime = self._get_runtime()

        async def reopen() -> AsyncReader:
            return AsyncReader(runtime.client._transport, self._reader._pinned, self.entry)

        if runtime is not self._runtime:
            self._replace_reader(runtime.run(reopen()))
            self._runtime = runtime


async def _close_in_turn(reader: AsyncReader, turn: asyncio.Lock) -> None:
    async with turn:
        await reader.close()
