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

_NAME: Final = re.compile(r"[A-Za-z0-9_-]{32}")
_TICK_S: Final = 0.02  # two modifications within this time may leave the same timestamps


class Upload(NamedUpload):
    """The client's state of an upload. As a context manager, it deletes the ``record`` file if the block succeeds.

    ``is_started``: the store may hold some of the data, so its offset must be queried. ``on_resume``: called at most
    once, with the number of bytes that were stored before this process sent any.
    """

    def __init__(self, name: str | None = None, record: Path | None = None, lock: int | None = None) -> None:
        super().__init__(name)
        self.begun = name is not None
        self.on_found: Callable[[int], None] | None = None
        self.record, self._lock = record, lock

    def note(self, held_bytes: int) -> None:
        self.offset = held_bytes
        if self.on_found is not None and held_bytes:
            self.on_found(held_bytes)
        self.on_found = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        if self._lock is not None:
            if kind is None and self.record is not None:
                self.record.unlink(missing_ok=True)
            os.close(self._lock)


def find(body: Body, path: str) -> Upload:
    """Return an earlier process's unfinished upload of this local file to ``path``, or a new one. Blocks briefly."""
    if not isinstance(body, PathBody) or body.size is None or body.size <= limits.BUFFERED_BODY_BYTES_MAX:
        return Upload()
    identity = body.first_identity
    if time.time_ns() - max(identity[-2:]) < _TICK_S * 1e9:
        time.sleep(_TICK_S)
    if body.identity() != identity:
        return Upload()
    key = hashlib.sha256(repr((path, identity)).encode()).hexdigest()
    try:
        return _take(_folder() / key)
    except (OSError, RuntimeError):  # no home directory, a full disk, or the record is locked by another process
        return Upload()


def _folder() -> Path:
    """Create, prune and return the record directory. Raises OSError, or RuntimeError without a home directory."""
    folder = portability.state_folder() / "raftfs" / "uploads"
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    oldest_s = time.time() - limits.CLIENT_UPLOAD_RECORD_S_MAX
    for record in folder.iterdir():
        with contextlib.suppress(OSError):
            if record.stat().st_mtime < oldest_s:
                record.unlink()
    return folder


def _take(record: Path) -> Upload:
    """Lock a record and return its upload, writing a new name if the record has none. Raises OSError."""
    if sys.platform == "win32":
        raise OSError(errno.ENOTSUP, "file locks are not available, so two processes could resume the same upload")
    import fcntl

    lock = os.open(record, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        known = os.read(lock, 100).decode("ascii", "replace")
        if _NAME.fullmatch(known):
            return Upload(known, record, lock)
        upload = Upload(None, record, lock)
        os.ftruncate(lock, 0)
        os.pwrite(lock, upload.name.encode(), 0)
        return upload
    except BaseException:
        os.close(lock)
        raise
