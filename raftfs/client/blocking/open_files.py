"""The file objects of ``Client``: Python's buffered and text I/O classes on top of the asynchronous files.

Written data becomes visible on close. It is discarded if the ``with`` block raises or the file object is garbage
collected without ``close``, so that a bug in a program cannot leave a partial file.

A caller's own ``io.TextIOWrapper`` closes the file in the same way after success and failure, and so commits it.
Looking at the current exception is no remedy: it would also discard a file that is deliberately closed in an
``except`` block.
"""

from __future__ import annotations

import errno
import io
import os
import warnings
from typing import TYPE_CHECKING, Any, Final

from raftfs import limits
from raftfs.client.api.file_objects.open_files import AsyncWriter
from raftfs.client.blocking.local_copy import LocalCopy
from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.http.uploading.buffered_upload import BufferedUpload
from raftfs.client.threads import to_thread
from raftfs.errors import RaftfsError
from raftfs.models import Entry

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer

_WRITTEN_FILE_BUFFER_BYTES: Final = 16 * 1024  # the additional buffer of each blocking file


class RawWriter(io.RawIOBase):
    """The raw stream under ``WritableFile``. ``close`` commits the data and ``abort`` discards it.

    Data goes to the writer's upload, or to a local copy that ``close`` uploads. ``seekable`` is the argument of
    ``Client.open``. With ``keeps_copy``, a streamed file has both until its first seek, because the server is too old
    to patch an upload. Invariant: the upload and the copy each have all data, or are not used any more.
    """

    def __init__(
        self,
        client: object,
        thread: EventLoopThread,
        writer: AsyncWriter,
        name: str,
        *,
        seekable: bool | None,
        keeps_copy: bool,
        readable: bool = False,
    ) -> None:
        super().__init__()
        self._client = client  # its finalizer would stop the thread
        self._thread = thread
        self._writer = writer
        self._upload = writer._content
        self._is_readable = readable
        self._is_seekable = seekable is not False
        self._copy = LocalCopy() if keeps_copy else None
        self._target: BufferedUpload | LocalCopy = self._upload
        if seekable and self._copy is not None:
            self._target = self._copy
        self._why_no_seek = "" if self._is_seekable else "it was opened for appending, with checksum or seekable=False"
        self._start = writer.tell()
        self._position = 0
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
        view = memoryview(data).cast("B")
        try:
            if view:
                self._write_at(self._position, view)
            self._position += len(view)
        except BaseException as error:  # also Ctrl-C: a part of ``data`` is missing
            self._fail(error)
            raise
        return len(view)

    def _write_at(self, offset: int, data: memoryview) -> None:
        if offset + len(data) > limits.FILE_BYTES_MAX:
            raise OSError(errno.EFBIG, os.strerror(errno.EFBIG))
        if isinstance(self._target, LocalCopy):
            self._target.write_at(offset, data)
            return
        while (gap := offset - self._upload.size) > 0:
            self._write_at(self._upload.size, memoryview(bytes(min(gap, limits.CLIENT_BLOCK_BYTES))))
        self._upload.write_blocking(offset, data, lambda: self._thread.run(self._upload.wait_for_space()))
        if self._copy is not None:
            self._copy_streamed(self._copy, data)

    def _copy_streamed(self, copy: LocalCopy, data: memoryview) -> None:
        """Add data to the copy, or drop the copy. A program that never seeks must not fail because of it."""
        if copy.size + len(data) > limits.CLIENT_REWIND_BYTES_MAX:
            mib = limits.CLIENT_REWIND_BYTES_MAX >> 20
            self._drop_copy(f"more than {mib} MiB were streamed to an older server; open it with seekable=True")
            return
        try:
            copy.write_at(copy.size, data)
        except OSError as error:
            self._drop_copy(f"its temporary copy could not be written ({error}); set TMPDIR to another directory")

    def _drop_copy(self, reason: str = "it is closed") -> None:
        if self._copy is not None:
            self._copy.close()
            self._copy = None
            self._why_no_seek = reason

    def _fail(self, error: BaseException) -> None:
        if isinstance(error, OSError) and not isinstance(error, RaftfsError) and error.errno != errno.EFBIG:
            error.add_note(
                f"The temporary data of {self.name} could not be written, so the file was discarded. Set TMPDIR to a "
                "directory with more free space, or open the file with seekable=False."
            )
        self._upload.fail(error)

    def _prepare_seek(self) -> None:
        self._check_open()
        if self._why_no_seek:
            raise io.UnsupportedOperation(f"cannot seek in {self.name}: {self._why_no_seek}")
        if self._copy is not None and self._target is self._upload:
            self._target = self._copy
            self._upload.truncate(0)

    def readinto(self, buffer: WriteableBuffer) -> int:
        if not (self._is_readable and isinstance(self._target, LocalCopy)):
            raise io.UnsupportedOperation("read")
        self._check_open()
        view = memoryview(buffer).cast("B")
        part = self._target.read_at(self._position, len(view))
        view[: len(part)] = part
        self._position += len(part)
        return len(part)

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        if offset == 0 and whence == os.SEEK_CUR:
            return self.tell()
        self._prepare_seek()
        base = {os.SEEK_SET: 0, os.SEEK_CUR: self._position, os.SEEK_END: self._target.size}.get(whence)
        if base is None:
            raise ValueError(f"whence must be 0, 1 or 2, not {whence}")
        if base + offset < 0:
            raise OSError(errno.EINVAL, f"cannot seek to the negative position {base + offset}")
        self._position = base + offset
        return self._position

    def truncate(self, size: int | None = None) -> int:
        if size is None:
            size = self.tell()
        if size < 0:
            raise OSError(errno.EINVAL, f"cannot truncate to the negative size {size}")
        self._prepare_seek()
        try:
            if size > self._target.size:
                self._write_at(size - 1, memoryview(b"\0"))
            else:
                self._target.truncate(size)
        except BaseException as error:
            self._fail(error)
            raise
        return size

    def tell(self) -> int:
        return self._start + self._position

    def _check_open(self) -> None:
        if self.closed:
            raise ValueError("I/O operation on closed file")
        self._upload.raise_if_failed()

    def close(self) -> None:
        if self.closed:
            return
        try:
            self.entry = self._thread.run(self._commit())
        finally:
            self.abort(wait=False)  # in case the call was interrupted before it began

    async def _commit(self) -> Entry | None:
        if not isinstance(self._target, LocalCopy):
            await self._writer.close()
            return self._writer.entry
        self._upload.raise_if_failed()
        await self._writer.abort()
        return await self._writer.upload(await to_thread(self._target.to_body))

    def abort(self, *, wait: bool = True) -> None:
        """Discard everything that was written. ``wait``: block until the upload has stopped."""
        if self.closed:
            return
        super().close()
        self._writer.closed = True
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
        super().__init__(raw, _WRITTEN_FILE_BUFFER_BYTES)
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
        # The default would write the line endings of this platform.
        super().__init__(file, encoding=encoding, errors=errors, newline=newline or "")
        self._below = file
