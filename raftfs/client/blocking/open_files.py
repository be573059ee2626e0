"""The file objects of ``Client``: Python's buffered and text I/O classes on top of the asynchronous files.

Written data becomes visible on close. It is discarded if the ``with`` block raises or the file object is garbage
collected without ``close``, so that a bug in a program cannot leave a partial file.
"""

from __future__ import annotations

import errno
import io
import os
import sys
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from raftfs import limits
from raftfs.client.api.open_files import AsyncWriter
from raftfs.client.blocking.local_copy import LocalCopy
from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.models import Entry

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer


class RawWriter(io.RawIOBase):
    """The raw stream under ``WritableFile``. ``close`` commits the data and ``abort`` discards it.

    It streams its data, and keeps a local copy in case the program seeks. The first seek aborts the stream, and
    ``close`` then uploads the copy. Invariant: the stream and the copy each have all data, or are not used any more.
    ``seekable`` is the argument of ``Client.open``.
    """

    def __init__(
        self,
        client: object,
        thread: EventLoopThread,
        writer: AsyncWriter,
        name: str,
        *,
        seekable: bool | None,
        readable: bool = False,
    ) -> None:
        super().__init__()
        self._client = client  # its finalizer would stop the thread
        self._thread = thread
        self._writer = writer
        self._is_readable = readable
        self._is_seekable = seekable is not False
        self._is_streaming = not seekable
        self._copy = LocalCopy() if self._is_seekable else None
        self._why_no_copy = "it was opened for appending, or with seekable=False"
        self.name = name
        self.entry: Entry | None = None

    def writable(self) -> bool:
        return True

    def readable(self) -> bool:
        return self._is_readable

    def seekable(self) -> bool:
        return self._is_seekable

    def write(self, data: ReadableBuffer) -> int:
        self._check_open()
        block = bytes(data)
        if self._is_streaming:
            try:
                self._thread.run(self._writer.write(block))
                self._copy_streamed(block)
            except BaseException:
                self._drop_copy("an earlier write failed")  # the copy lacks this block
                raise
        else:
            with self._changing_copy() as copy:
                copy.write(block)
        return len(block)

    def _copy_streamed(self, block: bytes) -> None:
        """Add data to the copy, or drop the copy. A program that never seeks must not fail because of it."""
        if self._copy is None:
            return
        if self._copy.size + len(block) > limits.CLIENT_REWIND_BYTES_MAX:
            mib = limits.CLIENT_REWIND_BYTES_MAX >> 20
            self._drop_copy(f"more than {mib} MiB were streamed before the first seek; open it with seekable=True")
            return
        try:
            self._copy.write(block)
        except OSError as error:
            self._drop_copy(f"its temporary copy could not be written ({error}); set TMPDIR to another directory")

    def _drop_copy(self, reason: str = "it is closed") -> None:
        if self._copy is not None:
            self._copy.close()
            self._copy = None
            self._why_no_copy = reason

    def _switch_to_copy(self) -> LocalCopy:
        """Stop streaming, and return the copy, which is the only one with the data from now on."""
        self._check_open()
        if self._copy is None:
            raise io.UnsupportedOperation(f"cannot seek in {self.name}: {self._why_no_copy}")
        if self._is_streaming:
            self._is_streaming = False
            self._thread.run(self._writer.abort())
        return self._copy

    @contextmanager
    def _changing_copy(self) -> Iterator[LocalCopy]:
        copy = self._switch_to_copy()
        try:
            yield copy
        except OSError as error:
            self.abort()  # the copy is incomplete, so ``close`` must not commit it
            error.add_note(
                f"The temporary copy of {self.name} could not be written, so the file was discarded. Set TMPDIR to a "
                "directory with more free space, or open the file with seekable=False."
            )
            raise

    def readinto(self, buffer: WriteableBuffer) -> int:
        if not self._is_readable:
            raise io.UnsupportedOperation("read")
        view = memoryview(buffer).cast("B")
        part = self._switch_to_copy().read(len(view))
        view[: len(part)] = part
        return len(part)

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        if offset == 0 and whence == os.SEEK_CUR:
            return self.tell()
        # zipfile tests with a seek whether it may rewrite its headers. It can also stream, and so needs no local space.
        if self._is_streaming and sys._getframe(1).f_globals.get("__name__") == "zipfile":
            raise io.UnsupportedOperation(f"cannot seek in {self.name}: open it with seekable=True")
        return self._switch_to_copy().seek(offset, whence)

    def truncate(self, size: int | None = None) -> int:
        if size is None:
            size = self.tell()
        if size < 0:
            raise OSError(errno.EINVAL, f"cannot truncate to the negative size {size}")
        with self._changing_copy() as copy:
            copy.truncate(size)
        return size

    def tell(self) -> int:
        return self._writer.tell() if self._copy is None else self._copy.position

    def _check_open(self) -> None:
        if self.closed:
            raise ValueError("I/O operation on closed file")

    def close(self) -> None:
        if self.closed:
            return
        try:
            if self._is_streaming:
                self._thread.run(self._writer.close())
                self.entry = self._writer.entry
            else:
                self.entry = self._thread.run(self._writer.upload(self._switch_to_copy().to_body()))
        finally:
            self._writer.closed = True  # also if the client is closed, and could not run the call
            self._drop_copy()
            super().close()

    def abort(self, *, wait: bool = True) -> None:
        """Discard everything that was written. ``wait``: block until the upload has stopped."""
        if self.closed:
            return
        super().close()
        self._writer.closed = True  # also if the client is closed, and cannot run the abort
        self._drop_copy()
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
        """Discard everything that was written. The file in the store is left unchanged. After a successful
        ``close``, nothing is left to discard, so this may be called in a ``finally`` clause."""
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


class ReadWriteFile(_AtomicWriteMixin, io.BufferedRandom):
    """A file opened with "w+b". It is like a ``WritableFile``, but can also read what it has written."""

    def __init__(self, raw: RawWriter) -> None:
        super().__init__(raw)
        self._below = raw


class WritableTextFile(_AtomicWriteMixin, io.TextIOWrapper):
    """A file opened with "w", "x" or "a". Use it as a context manager: the text becomes visible when the file is
    closed, and ``entry`` then holds the new entry. ``abort()`` discards everything that was written."""

    def __init__(self, file: WritableFile, encoding: str, errors: str, newline: str | None) -> None:
        super().__init__(file, encoding=encoding, errors=errors, newline=newline)
        self._below = file
