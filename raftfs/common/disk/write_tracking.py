"""Counts a component's writes and probes its directories, so that a node notices when it cannot store data."""

import os
import tempfile
import threading
from pathlib import Path
from types import TracebackType
from typing import Final, Protocol

from raftfs.common.disk import fsync
from raftfs.common.disk.space import is_out_of_space
from raftfs.errors import RaftfsError

_PROBE_BYTES: Final = 4096


class WriteTracker:
    """A thread-safe context manager to put around each write. A full disk is no failure here: ``Space`` handles it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.pending = 0
        self.finished = 0  # including the failed writes
        self.failed = 0
        self.last_error = ""

    def __enter__(self) -> None:
        with self._lock:
            self.pending += 1

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        with self._lock:
            self.pending -= 1
            self.finished += 1
            if isinstance(error, OSError) and not is_out_of_space(error):
                self.last_error = describe_error(error)
                self.failed += 1


class TrackedStorage(Protocol):
    """A component whose writes can fail or stall while the node keeps running."""

    @property
    def directory(self) -> Path: ...

    @property
    def writes(self) -> WriteTracker: ...

    def probe(self, *, write: bool) -> None:
        """Raise OSError if a write would fail now. With ``write``, also sync a file. Blocks; safe in any thread."""


def describe_error(error: OSError) -> str:
    """Return the system's message without the file's name, which differs for each write."""
    if isinstance(error, RaftfsError):
        return str(error)
    return error.strerror or str(error)


def probe_directory(directory: str | Path, *, write: bool) -> None:
    """Raise OSError unless files can be created in ``directory``. With ``write``, also write and sync one."""
    if not write and os.access(f"{directory}/.", os.W_OK | os.X_OK):
        return
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:  # unlike ``access``, this tells the reason
        if write:
            fsync.write_all(file.fileno(), os.urandom(_PROBE_BYTES))
            fsync.sync_data(file.fileno(), directory)
