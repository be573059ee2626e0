"""Local files that record unfinished uploads, so that another process can resume them after this one is killed.

A record holds the upload's name. It is specific to the local file's state (inode, size, timestamps) and to the path in
the store. It is locked while in use; a concurrent process uploads the file under a new name.

Deriving the name from the file's digest would need no record, but would require reading the whole file first.
"""

import contextlib
import errno
import hashlib
import os
import re
import sys
import time
from pathlib import Path
from typing import Final

from raftfs import limits
from raftfs.client.http.body import Body, PathBody
from raftfs.client.http.resume import ResumableUpload
from raftfs.common.disk import portability

CLIENT_UPLOAD_RECORD_S_MAX: Final = 30 * 24 * 3600.0  # an interrupted upload can be resumed for this long

_UPLOAD_NAME: Final = re.compile(r"[A-Za-z0-9_-]{32}")
_MTIME_RESOLUTION_S: Final = 0.02  # two modifications within this time may leave the same timestamps


def find_or_create_upload(body: Body, path: str) -> ResumableUpload | None:
    """Return an earlier process's unfinished upload of this local file to ``path``, or a new one. Return None if the
    upload cannot be recorded. Blocks briefly."""
    if not isinstance(body, PathBody) or body.size is None or body.size <= limits.BUFFERED_BODY_BYTES_MAX:
        return None
    identity = body.initial_identity
    if time.time_ns() - max(identity[-2:]) < _MTIME_RESOLUTION_S * 1e9:
        time.sleep(_MTIME_RESOLUTION_S)
    if body.stat_identity() != identity:
        return None
    key = hashlib.sha256(repr((path, identity)).encode()).hexdigest()
    try:
        return _lock_and_load_upload(_prepare_record_directory() / key)
    except OSError, RuntimeError:  # no home directory, a full disk, or the record is locked by another process
        return None


def _prepare_record_directory() -> Path:
    """Return the directory of upload records, creating and pruning it. Raises OSError, or RuntimeError (no home)."""
    directory = portability.state_directory() / "raftfs" / "uploads"
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    oldest_s = time.time() - CLIENT_UPLOAD_RECORD_S_MAX
    for record in directory.iterdir():
        with contextlib.suppress(OSError):
            if record.stat().st_mtime < oldest_s:
                record.unlink()
    return directory


def _lock_and_load_upload(record: Path) -> ResumableUpload:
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
