"""Local copies of files that could not be saved to the store, retained in a private directory for manual recovery.

Each copy is a subdirectory with the file's data, and an ``about.json`` with its store path and the reason.
"""

from __future__ import annotations

import fcntl
import json
import logging
import os
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

log = logging.getLogger(__name__)

_ABOUT_FILE: Final = "about.json"
_DATA_DIRECTORY: Final = "bytes"
_LOCK_FILE_PREFIX: Final = "mounted-"  # of the files that ``hold_mount_running_lock`` locks
_POLL_INTERVAL_S: Final = 0.05


class LocalCopy(NamedTuple):
    """A file's length and its (offset, data) extents. Gaps are zeros, except for ``missing_bytes`` not held locally."""

    size: int
    extents: list[tuple[int, bytes | bytearray]]
    missing_bytes: int = 0


class UnsavedFileRecord(NamedTuple):
    """Describes the local copy of an unsaved file: its ``path`` in the store, the ``mount`` point through which it was
    written, the local ``file`` with its data, and the number of ``missing_bytes`` that only the store has."""

    path: str
    mount: str
    why: str
    time_s: float
    missing_bytes: int
    file: Path

    def describe(self) -> str:
        missing = f", except for {self.missing_bytes} bytes that are only in the store" if self.missing_bytes else ""
        return f"{self.path} could not be saved: {self.why}. Its contents are in {self.file}{missing}"


def default_unsaved_directory() -> Path:
    if state := os.environ.get("XDG_STATE_HOME"):
        return Path(state, "raftfs", "unsaved").absolute()
    return Path("/var/lib/raftfs-mount") if os.getuid() == 0 else Path.home() / ".local/state/raftfs/unsaved"


def list_unsaved(directory: Path) -> Iterator[UnsavedFileRecord]:
    """Yield the unsaved files in a directory, oldest first. Raise PermissionError if it belongs to another user."""
    try:
        copies = sorted(directory.iterdir())  # ``glob`` would treat an unreadable directory as empty
    except (FileNotFoundError, NotADirectoryError):
        return
    for copy in copies:
        try:
            fields = json.loads((copy / _ABOUT_FILE).read_bytes())
        except (FileNotFoundError, NotADirectoryError):  # a copy that is being written or deleted, or a lock file
            continue
        yield UnsavedFileRecord(**fields, file=_copy_data_file_path(copy, fields["path"]))


@contextmanager
def hold_mount_running_lock(directory: Path, mount: Path) -> Iterator[None]:
    """Hold a lock on a file that names the mount point, for as long as the process may have unsaved data."""
    with ExitStack() as stack:
        with suppress(OSError):  # the machine may have no writable location for it
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            file = stack.enter_context(tempfile.NamedTemporaryFile("w", prefix=_LOCK_FILE_PREFIX, dir=directory))
            fcntl.flock(file, fcntl.LOCK_EX)
            file.write(str(mount))
            file.flush()
        yield


def wait_for_mount_exit(directory: Path, mount: Path, within_s: float) -> bool:
    """Wait until the mount's processes have saved everything and exited. Return False on timeout."""
    deadline_s = time.monotonic() + within_s
    while any(_is_lock_held_by_mount(file, mount) for file in directory.glob(f"{_LOCK_FILE_PREFIX}*")):
        if time.monotonic() > deadline_s:
            return False
        time.sleep(_POLL_INTERVAL_S)
    return True


def _is_lock_held_by_mount(file: Path, mount: Path) -> bool:
    """Return True if the lock file belongs to this mount point and its process is still running."""
    try:
        with file.open() as opened:
            if opened.read() != str(mount):
                return False
            fcntl.flock(opened, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except FileNotFoundError:
        return False
    file.unlink(missing_ok=True)  # its process was killed
    return False


def _copy_data_file_path(directory: Path, path: str) -> Path:
    return directory / _DATA_DIRECTORY / path.rpartition("/")[2]


class UnsavedCopyStore:
    def __init__(self, directory: Path, mount: Path) -> None:
        self._directory, self._mount = directory, str(mount)

    def write_copy(self, path: str, copy: LocalCopy, reason: str) -> Path | None:
        """Write and log a local copy of a file. Return its directory for ``delete_copy``, or None on failure."""
        try:
            self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            directory = Path(tempfile.mkdtemp(prefix=time.strftime("%Y%m%d-%H%M%S-"), dir=self._directory))
            file = _copy_data_file_path(directory, path)
            file.parent.mkdir(mode=0o700)
            with open(os.open(file, os.O_CREAT | os.O_WRONLY, 0o600), "wb") as opened:
                opened.truncate(copy.size)
                for start, data in copy.extents:
                    opened.seek(start)
                    opened.write(data)
            record = UnsavedFileRecord(path, self._mount, reason, time.time(), copy.missing_bytes, file)
            about = {name: value for name, value in record._asdict().items() if name != "file"}
            with open(os.open(directory / "new", os.O_CREAT | os.O_WRONLY, 0o600), "w") as opened_about:
                json.dump(about, opened_about)
            (directory / "new").rename(directory / _ABOUT_FILE)
        except OSError as error:
            log.error("%s is lost: %s; saving a local copy also failed: %s", path, reason, error)
            return None
        log.error("%s", record.describe())
        return directory

    def delete_copy(self, directory: Path | None) -> None:
        """Delete a local copy, because its file has since been saved to the store or deleted by a program."""
        if directory is not None:
            shutil.rmtree(directory, ignore_errors=True)
