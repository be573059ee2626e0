"""Creates the file of a tar backup so that two overlapping runs cannot write into or replace each other's file."""

import errno
import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from raftfs.common.disk import fsync
from raftfs.common.disk.private_files import open_private
from raftfs.errors import AlreadyExists, Conflict


@contextmanager
def create_file_exclusively(path: Path) -> Iterator[BinaryIO]:
    """Yield a private temporary file, which appears at ``path`` once the block has succeeded and the data is durable.
    Raises AlreadyExists, Conflict if another process is creating the file, and OSError."""
    _require_absent(path)
    temporary = path.with_name(path.name + ".part")
    with open_private(temporary, "ab") as stream:  # not truncated yet, because another run may be writing it
        if not _try_lock(stream, temporary):
            raise Conflict(f"another backup is being written to {path}: choose another name", outcome="not_applied")
        try:
            stream.truncate(0)
            stream.seek(0)
            yield stream
            stream.flush()
            fsync.sync_data(stream.fileno(), temporary)
            _require_absent(path)  # the first check may be hours old
            temporary.rename(path)
        except BaseException:
            temporary.unlink(missing_ok=True)
            raise
    fsync.sync_directory(path.absolute().parent)


def _require_absent(path: Path) -> None:
    if path.exists():
        raise AlreadyExists(f"{path} already exists, and a tar file can hold only one backup", outcome="not_applied")


def _try_lock(stream: BinaryIO, temporary: Path) -> bool:
    """Return False if another run holds the lock, or has just renamed or deleted the file."""
    try:
        fcntl.flock(stream, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return os.path.samestat(os.fstat(stream.fileno()), temporary.stat())
    except BlockingIOError, FileNotFoundError:
        return False
    except OSError as error:
        if error.errno not in (errno.ENOLCK, errno.ENOTSUP, errno.ENOSYS):
            raise
        return True  # a file system without locks is no reason to go without a backup
