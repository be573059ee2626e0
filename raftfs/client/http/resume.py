"""Resumable uploads: the store retains the bytes received so far under the upload's name.

While a local file is uploaded, that name is saved in a record file, so that another process can resume if this one is
killed. A record is specific to the local file's state (inode, size, timestamps) and to the path in the store. It is
locked while in use; a concurrent process uploads the file under a new name.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import os
import re
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final, Self

from raftfs import limits
from raftfs.client.http.body import Body, PathBody
from raftfs.disk import portability
from raftfs.outgoing.uploads import NamedUpload

_UPLOAD_NAME: Final = re.compile(r"[A-Za-z0-9_-]{32}")
_MTIME_RESOLUTION_S: Final = 0.02  # two modifications within this time may leave the same timestamps


class ResumableUpload(NamedUpload):
    """The client's state of an upload. As a context manager, it deletes the ``record`` file if the block succeeds.

    ``is_started``: the store may hold some of the data, so its offset must be queried. ``on_resume``: called at most
    once, with the number of bytes that were stored before this process sent any.
    """

    def __init__(self, name: str | None = None, record: Path | None = None, lock_fd: int | None = None) -> None:
        super().__init__(name)
        self.is_started = name is not None
        self.on_resume: Callable[[int], None] | None = None
        self.record, self._lock_fd = record, lock_fd

    def set_offset(self, durable_bytes: int) -> None:
        self.offset = durable_bytes
        if self.on_resume is not None and durable_bytes:
            self.on_resume(durable_bytes)
        self.on_resume = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        if self._lock_fd is not None:
            if kind is None and self.record is not None:
                self.record.unlink(missing_ok=True)
            os.close(self._lock_fd)


def find_or_create_upload(body: Body, path: str) -> ResumableUpload:
    """Return an earlier process's unfinished upload of this local file to ``path``, or a new one. Blocks briefly."""
    if not isinstance(body, PathBody) or body.size is None or body.size <= limits.BUFFERED_BODY_BYTES_MAX:
        return ResumableUpload()
    identity = body.initial_identity
    if time.time_ns() - max(identity[-2:]) < _MTIME_RESOLUTION_S * 1e9:
        time.sleep(_MTIME_RESOLUTION_S)
    if body.stat_identity() != identity:
        return ResumableUpload()
    key = hashlib.sha256(repr((path, identity)).encode()).hexdigest()
    try:
        return _lock_record(_prepare_record_directory() / key)
    except (OSError, RuntimeError):  # no home directory, a full disk, or the record is locked by another process
        return ResumableUpload()


def _prepare_record_directory() -> Path:
    """Create, prune and return the record directory. Raises OSError, or RuntimeError without a home directory."""
    directory = portability.state_directory() / "raftfs" / "uploads"
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    oldest_s = time.time() - limits.CLIENT_UPLOAD_RECORD_S_MAX
    for record in directory.iterdir():
        with contextlib.suppress(OSError):
            if record.stat().st_mtime < oldest_s:
                record.unlink()
    return directory


def _lock_record(record: Path) -> ResumableUpload:
    """Lock a record and return its upload, writing a new name if the record has none. Raises OSError."""
    if sys.platform == "win32":
        raise OSError(errno.ENOTSUP, "file locks are not available, so two processes could resume the same upload")
    import fcntl

    fd = os.open(record, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        name = os.read(fd, 100).decode("ascii", "replace")
        if _UPLOAD_NAME.fullmatch(name):
            return ResumableUpload(name, record, fd)
        upload = ResumableUpload(None, record, fd)
        os.ftruncate(fd, 0)
        os.pwrite(fd, upload.name.encode(), 0)
        return upload
    except BaseException:
        os.close(fd)
        raise
