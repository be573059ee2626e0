"""Small files in which a program of this user remembers something until its next run."""

from __future__ import annotations

import hashlib
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftfs.disk import portability
from raftfs.errors import ConfigError, Conflict


@contextmanager
def remembering(kind: str, *identity: str) -> Iterator[Path]:
    """Give the path of the file for ``identity`` in the folder ``kind``. The file is missing before the first run. Only
    one process can have it; Conflict for others. Raises ConfigError if this machine cannot keep it."""
    if sys.platform == "win32":
        raise ConfigError(
            "cannot save state for the next run: this feature requires POSIX file locks, "
            "which are available only on Linux and macOS"
        )
    import fcntl

    try:
        folder = portability.state_folder() / "raftfs" / kind
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        path = folder / hashlib.sha256(repr(identity).encode("utf-8", "surrogatepass")).hexdigest()
        lock = os.open(path.with_suffix(".lock"), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except (OSError, RuntimeError) as error:
        raise ConfigError(
            f"cannot save state for the next run: {error}; set XDG_STATE_HOME to a writable directory"
        ) from error
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            raise Conflict(
                "another process is already running the same operation "
                "(a two-way sync of the same directories, or a watch of the same path with the same command or URL)",
                outcome="not_applied",
            ) from None
        yield path
    finally:
        os.close(lock)
