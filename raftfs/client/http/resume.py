"""Uploads that can be continued: the store keeps what has arrived under the name of the upload.

The name of a local file's upload is recorded in a small file until the upload has ended, so that the next process can
continue if this one is killed. A record belongs to one local file in its present state (inode, size, times) and to one
path of the store. It is locked while a process uses it; a second process sends the file under another name.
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
_TICK_S: Final = 0.02  # two changes of a file within this time may leave the same times


class Upload(NamedUpload):
    """An upload of a client. ``begun``: the store may have some of its bytes, and has to be asked. ``on_found`` is
    called once, with the number of bytes that were there before this process sent any. ``record``: the file that keeps
    the name for the next process. Use it in ``with``, which deletes the record unless there was an exception."""

    def __init__(self, name: str | None = None, record: Path | None = None, lock: int | None = None) -> None:
        super().__init__(name)
        self.begun = name is not None
        self.on_found: Callable[[int], None] | None = None
        self.record, self._lock = record, lock

    def note(self, held_bytes: int) -> None:
        """Take the number of bytes that the store has."""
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
    """Return the upload of a local file to this path of the store: the unfinished one of an earlier process, or a new
    one. Blocks for a moment."""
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
    except (OSError, RuntimeError):  # no home, no room, or another process is at work with it
        return Upload()


def _folder() -> Path:
    """Return the folder of the records, without those that are too old. Raises OSError, and RuntimeError if there is no
    home directory."""
    folder = portability.state_folder() / "raftfs" / "uploads"
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    oldest_s = time.time() - limits.CLIENT_UPLOAD_RECORD_S_MAX
    for record in folder.iterdir():
        with contextlib.suppress(OSError):
            if record.stat().st_mtime < oldest_s:
                record.unlink()
    return folder


def _take(record: Path) -> Upload:
    """Lock a record and return its upload, or write a new one. Raises OSError."""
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
