"""The position, seeks and writes of a written file, which the files of ``Client`` and of fsspec share."""

import errno
import io
import operator
import os
from collections.abc import Buffer, Callable
from contextlib import suppress
from typing import Final

from raftfs import limits
from raftfs.client.api.file_objects.unwinding import UnwindingDetector, raise_for_discarded
from raftfs.client.blocking.local_copy import LocalCopy
from raftfs.client.blocking.standard_io import FileMode, find_position, require_open
from raftfs.client.finalizers import park_if_exiting
from raftfs.client.http.uploading.buffered_upload import BufferedUpload
from raftfs.errors import RaftfsError

WRITE_BUFFER_BYTES: Final = 16 * 1024  # in front of the stream, for short writes


class UploadStream(io.RawIOBase):
    """A raw stream whose owner commits or discards the data. ``close`` only deletes the local copy.

    Data goes to a local copy if ``seekable``, the argument of ``Client.open``, is True, and otherwise to the upload.

    ``wait_for_space`` blocks in the upload's method of that name. ``start`` is the size of a file that is appended to.
    """

    has_text_layer = False

    def __init__(
        self,
        upload: BufferedUpload,
        wait_for_space: Callable[[], object],
        name: str,
        mode: FileMode,
        *,
        start: int,
        seekable: bool | None,
    ) -> None:
        super().__init__()
        self._upload = upload
        self._wait_for_space = wait_for_space
        self._is_readable = mode.is_read_write
        self._is_appending = mode.kind == "a"
        self._target: BufferedUpload | LocalCopy = LocalCopy() if seekable else upload
        self.may_seek = seekable is not False
        self._start = start  # the offset in the file of the target's first byte
        self._position = start
        self.name = name
        self.mode = mode.raw_name
        self._unwinding = UnwindingDetector()

    def discard_if_unwinding(self, discard: Callable[[], object]) -> None:
        """Call this before a commit. If an exception is unwinding, it calls ``discard`` and raises that exception."""
        if self._unwinding.find_exception() is not None:
            with suppress(RuntimeError):  # the client is closed, and has discarded the upload itself
                discard()
            raise_for_discarded(self.name)

    @property
    def size(self) -> int:
        return self._start + self._target.size

    def writable(self) -> bool:
        require_open(self)
        return True

    def readable(self) -> bool:
        require_open(self)
        return self._is_readable

    def seekable(self) -> bool:
        require_open(self)
        # Otherwise io.TextIOWrapper has no ``tell``, and omits or repeats the byte order mark.
        return self.may_seek or self.has_text_layer

    def write(self, data: Buffer) -> int:
        self._check_open()
        view = memoryview(data)
        if not view.nbytes:
            return 0
        view = view.cast("B")
        if self._is_appending:
            self._position = self.size
        try:
            self._write_at(self._position - self._start, view)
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
        self._upload.write_blocking(offset, data, self._wait_for_space)

    def _fail(self, error: BaseException) -> None:
        park_if_exiting()
        if isinstance(error, OSError) and not isinstance(error, RaftfsError) and error.errno not in (None, errno.EFBIG):
            error.add_note(
                f"The temporary data of {self.name} could not be written, so the file was discarded. Set TMPDIR to a "
                "directory with more free space, or open the file with seekable=False."
            )
        self._upload.fail(error)

    def _check_seekable(self) -> None:
        self._check_open()
        if not self.may_seek:
            raise io.UnsupportedOperation(f"cannot seek in {self.name}: it was opened with checksum or seekable=False")

    def readinto(self, buffer: Buffer) -> int:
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
        self._check_seekable()
        position = find_position(offset, whence, self._position, self.size)
        # zipfile tests with this call whether it can overwrite its headers, and would then append them as garbage.
        is_probe = whence == os.SEEK_SET and position == self._position == self.size and not self.has_text_layer
        if is_probe and self._is_appending:
            raise io.UnsupportedOperation(f"{self.name} was opened for appending, and is at its end already")
        self._position = position
        return position

    def truncate(self, size: int | None = None) -> int:
        size = self.tell() if size is None else operator.index(size)
        if size < 0:
            raise OSError(errno.EINVAL, f"cannot truncate to the negative size {size}")
        self._check_seekable()
        if size < self._start:
            raise io.UnsupportedOperation(f"cannot remove the stored bytes of {self.name} in append mode: use mode 'w'")
        try:
            if size > self.size:
                self._write_at(size - self._start - 1, memoryview(b"\0"))
            else:
                self._target.truncate(size - self._start)
        except BaseException as error:
            self._fail(error)
            raise
        return size

    def tell(self) -> int:
        require_open(self)
        return self._position

    def _check_open(self) -> None:
        require_open(self)
        if self._upload.error is not None:
            park_if_exiting()
            raise self._upload.error

    def move_copy_to_upload(self) -> None:
        """Write the data of a file that was opened with ``seekable=True`` to its upload, which is still empty."""
        copy = self._target
        if not isinstance(copy, LocalCopy):
            return
        try:
            for start in range(0, copy.size, limits.CLIENT_BLOCK_BYTES):
                block = copy.read_at(start, limits.CLIENT_BLOCK_BYTES)
                self._upload.write_blocking(start, memoryview(block), self._wait_for_space)
        except BaseException as error:
            self._upload.fail(error)
            raise

    def close(self) -> None:
        if isinstance(self._target, LocalCopy):
            self._target.close()
        super().close()
