"""Small per-user state files that persist between runs of a command."""

import hashlib
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftfs.common.disk import portability
from raftfs.errors import ConfigError, Conflict


@contextmanager
def locked_state_file(kind: str, *identity: str) -> Iterator[Path]:
    """Lock the state file named by a hash of ``identity`` in the subdirectory ``kind``, and yield its path; the file
    may not exist yet. Raise Conflict if another process holds the lock, and ConfigError if state cannot be saved."""
    if sys.platform == "win32":
        raise ConfigError(
            "cannot save state for the next run: this feature requires POSIX file locks, "
            "which are available only on Linux and macOS"
        )
    import fcntl

    try:
        directory = portability.state_directory() / "raftfs" / kind
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        path = directory / hashlib.sha256(repr(identity).encode("utf-8", "surrogatepass")).hexdigest()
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
