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

_ABOUT: Final = "about.json"
_BYTES: Final = "bytes"
_SERVED: Final = "mounted-"  # of the files that ``hold_running_lock`` locks
_PAUSE_S: Final = 0.05


class Copy(NamedTuple):
    """A file's length and (offset, data) extents. Gaps are zeros, except ``missing_bytes`` that only the store has."""

    size: int
    pieces: list[tuple[int, bytes | bytearray]]
    missing_bytes: int = 0


class Unsaved(NamedTuple):
    """The record of a local copy. ``path``: its path in the store. ``mount``: the mount point through which it was
    written. ``file``: the local file with its data. ``missing_bytes``: as in ``LocalCopy``."""

    path: str
    mount: str
    why: str
    time_s: float
    missing_bytes: int
    file: Path

    def describe(self) -> str:
        """Return a one-line message for the user."""
        missing = f", except for {self.missing_bytes} bytes that are only in the store" if self.missing_bytes else ""
        return f"{self.path} could not be saved: {self.why}. Its contents are in {self.file}{missing}"


def default_folder() -> Path:
    """Return the directory in which this user's mounts put unsaved files."""
    if state := os.environ.get("XDG_STATE_HOME"):
        return Path(state, "raftfs", "unsaved").absolute()
    return Path("/var/lib/raftfs-mount") if os.getuid() == 0 else Path.home() / ".local/state/raftfs/unsaved"


def unsaved_in(folder: Path) -> Iterator[Unsaved]:
    """Yield the unsaved files in a directory, oldest first. Raise PermissionError if it belongs to another user."""
    for about in sorted(folder.glob(f"*/{_ABOUT}")):
        fields = json.loads(about.read_bytes())
        yield Unsaved(**fields, file=_file(about.parent, fields["path"]))


@contextmanager
def shown_to_umount(folder: Path, mount: Path) -> Iterator[None]:
    """Hold a lock on a file that names the mount point, for as long as the process may have unsaved data."""
    with ExitStack() as stack:
        with suppress(OSError):  # the machine may have no writable location for it
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            file = stack.enter_context(tempfile.NamedTemporaryFile("w", prefix=_SERVED, dir=folder))
            fcntl.flock(file, fcntl.LOCK_EX)
            file.write(str(mount))
            file.flush()
        yield


def wait_for_end(folder: Path, mount: Path, within_s: float) -> bool:
    """Wait until the mount's processes have saved everything and exited. Return False on timeout."""
    deadline_s = time.monotonic() + within_s
    while any(_is_served(file, mount) for file in folder.glob(f"{_SERVED}*")):
        if time.monotonic() > deadline_s:
            return False
        time.sleep(_PAUSE_S)
    return True


def _is_served(file: Path, mount: Path) -> bool:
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


def _file(folder: Path, path: str) -> Path:
    return folder / _BYTES / path.rpartition("/")[2]


class UnsavedFiles:
    """Writes and deletes the local copies of one mount's unsaved files."""

    def __init__(self, folder: Path, mount: Path) -> None:
        self._folder, self._mount = folder, str(mount)

    def keep(self, path: str, copy: Copy, why: str) -> Path | None:
        """Write and log a local copy of a file. Return its directory for ``delete_copy``, or None on failure."""
        try:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            folder = Path(tempfile.mkdtemp(prefix=time.strftime("%Y%m%d-%H%M%S-"), dir=self._folder))
            file = _file(folder, path)
            file.parent.mkdir(mode=0o700)
            with open(os.open(file, os.O_CREAT | os.O_WRONLY, 0o600), "wb") as opened:
                opened.truncate(copy.size)
                for start, data in copy.pieces:
                    opened.seek(start)
                    opened.write(data)
            kept = Unsaved(path, self._mount, why, time.time(), copy.missing_bytes, file)
            about = {name: value for name, value in kept._asdict().items() if name != "file"}
            with open(os.open(folder / "new", os.O_CREAT | os.O_WRONLY, 0o600), "w") as opened_about:
                json.dump(about, opened_about)
            (folder / "new").rename(folder / _ABOUT)
        except OSError as error:
            log.error("%s is lost: %s; saving a local copy also failed: %s", path, why, error)
            return None
        log.error("%s", kept.describe())
        return folder

    def forget(self, folder: Path | None) -> None:
        """Delete a copy after the file was saved after all, or deleted by a program."""
        if folder is not None:
            shutil.rmtree(folder, ignore_errors=True)
