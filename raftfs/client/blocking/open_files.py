"""The file objects of ``Client``: Python's buffered and text I/O classes on top of the asynchronous files.

Written data becomes visible on close. It is discarded if the ``with`` block raises or the file object is garbage
collected without ``close``, so that a bug in a program cannot leave a partial file.
"""

from __future__ import annotations

import io
import os
import warnings
from typing import TYPE_CHECKING, Any

from raftfs import limits
from raftfs.client.api.open_files import AsyncReader, AsyncWriter
from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.models import Entry

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer


class RawReader(io.RawIOBase):
    """The seekable raw stream under ``io.BufferedReader``. It reads a single version of the file."""

    def __init__(self, thread: EventLoopThread, reader: AsyncReader, name: str) -> None:
        super().__init__()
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


class RawWriter(io.RawIOBase):
    """The unseekable raw stream under ``WritableFile``. ``close`` commits the data and ``abort`` discards it."""

    def __init__(self, thread: EventLoopThread, writer: AsyncWriter, name: str) -> None:
        super().__init__()
        self._thread = thread
        self._writer = writer
        self.name = name

    def writable(self) -> bool:
        return True

    def write(self, data: ReadableBuffer) -> int:
        if self.closed:
            raise ValueError("I/O operation on closed file")
        return self._thread.run(self._writer.write(bytes(data)))

    def tell(self) -> int:
        return self._writer.tell()

    @property
    def entry(self) -> Entry | None:
        return self._writer.entry

    def close(self) -> None:
        if self.closed:
            return
        try:
            self._thread.run(self._writer.close())
        finally:
            super().close()

    def abort(self, *, wait: bool = True) -> None:
        """Discard everything that was written. ``wait``: block until the upload has stopped."""
        if self.closed:
            return
        super().close()
        if wait:
            self._thread.run(self._writer.abort())
        else:
            self._thread.spawn(self._writer.abort())

    def __del__(self) -> None:
        _discard_unclosed(self, self)


def _discard_unclosed(file: io.IOBase, raw: Any) -> None:
    """Abort a writable file that is garbage collected without ``close``, and emit a ResourceWarning."""
    if isinstance(raw, RawWriter) and not raw.closed:
        raw.abort(wait=False)
        message = f"{raw.name} was never closed, so the data written to it is discarded"
        warnings.warn(message, ResourceWarning, stacklevel=3, source=file)


class _AtomicWriteMixin(io.IOBase):
    """A mixin for Python's writable file classes that prevents an incomplete file from becoming visible."""

    _below: RawWriter | WritableFile

    @property
    def entry(self) -> Entry | None:
        """The new entry of the file, once it is closed."""
        return self._below.entry

    def close(self) -> None:
        if self.closed:
            return
        try:
            self.flush()
        except BaseException:
            self.abort()  # some data was not sent, so closing would commit a truncated file
            raise
        super().close()

    def abort(self) -> None:
        """Discard everything that was written. The file in the store is left unchanged."""
        self._below.abort()

    def __exit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        if kind is not None:
            self.abort()
        self.close()

    def __del__(self) -> None:
        below = getattr(self, "_below", None)
        _discard_unclosed(self, getattr(below, "_below", below))


class WritableFile(_AtomicWriteMixin, io.BufferedWriter):
    """A file opened with "wb", "xb" or "ab". Use it as a context manager: the data becomes visible when the file is
    closed, and ``entry`` then holds the new entry. ``abort()`` discards everything that was written."""

    def __init__(self, raw: RawWriter) -> None:
        super().__init__(raw, limits.CLIENT_BLOCK_BYTES)
        self._below = raw


class WritableTextFile(_AtomicWriteMixin, io.TextIOWrapper):
    """A file opened with "w", "x" or "a". Use it as a context manager: the text becomes visible when the file is
    closed, and ``entry`` then holds the new entry. ``abort()`` discards everything that was written."""

    def __init__(self, file: WritableFile, encoding: str, errors: str, newline: str | None) -> None:
        super().__init__(file, encoding=encoding, errors=errors, newline=newline)
        self._below = file
