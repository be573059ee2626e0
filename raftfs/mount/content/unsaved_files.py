"""Files that the store has not taken. They stay in a folder of this machine, which other users cannot read, until a
person has dealt with them.

Each has a folder of its own with two files: one of the same name with its bytes, and ``about.json``, which says where
it belongs and why it is not there."""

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
_SERVED: Final = "mounted-"  # prefix of the files that ``shown_to_umount`` locks
_PAUSE_S: Final = 0.05


class Copy(NamedTuple):
    """The content of a file: its length, and bytes with their places. All others are zeros, except for
    ``missing_bytes`` that only the store has."""

    size: int
    pieces: list[tuple[int, bytes | bytearray]]
    missing_bytes: int = 0


class Unsaved(NamedTuple):
    """A file in the folder. ``path``: where it belongs in the store; ``mount``: the directory in which a program wrote
    it; ``file``: its bytes. ``missing_bytes``: as in ``Copy``."""

    path: str
    mount: str
    why: str
    time_s: float
    missing_bytes: int
    file: Path

    def describe(self) -> str:
        """Return one line for people."""
        missing = f", except for {self.missing_bytes} bytes that are only in the store" if self.missing_bytes else ""
        return f"{self.path} could not be saved: {self.why}. Its contents are in {self.file}{missing}"


def default_folder() -> Path:
    """Return the folder for unsaved files of this user's mounts."""
    if state := os.environ.get("XDG_STATE_HOME"):
        return Path(state, "raftfs", "unsaved").absolute()
    return Path("/var/lib/raftfs-mount") if os.getuid() == 0 else Path.home() / ".local/state/raftfs/unsaved"


def unsaved_in(folder: Path) -> Iterator[Unsaved]:
    """Yield the unsaved files in a folder, the oldest first. Raises PermissionError for another user's folder."""
    for about in sorted(folder.glob(f"*/{_ABOUT}")):
        fields = json.loads(about.read_bytes())
        yield Unsaved(**fields, file=_file(about.parent, fields["path"]))


@contextmanager
def shown_to_umount(folder: Path, mount: Path) -> Iterator[None]:
    """Hold a lock on a file that names the mount, while its process may have something to save. ``wait_for_end`` looks
    for it."""
    with ExitStack() as stack:
        with suppress(OSError):  # a machine without a place for it
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            file = stack.enter_context(tempfile.NamedTemporaryFile("w", prefix=_SERVED, dir=folder))
            fcntl.flock(file, fcntl.LOCK_EX)
            file.write(str(mount))
            file.flush()
        yield


def wait_for_end(folder: Path, mount: Path, within_s: float) -> bool:
    """Wait until the processes of this mount have saved everything and ended. Returns False if they have not within
    this time."""
    deadline_s = time.monotonic() + within_s
    while any(_is_served(file, mount) for file in folder.glob(f"{_SERVED}*")):
        if time.monotonic() > deadline_s:
            return False
        time.sleep(_PAUSE_S)
    return True


def _is_served(file: Path, mount: Path) -> bool:
    """Return True if the process that made this file still runs and belongs to the mount."""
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
    """The unsaved files of one mount."""

    def __init__(self, folder: Path, mount: Path) -> None:
        self._folder, self._mount = folder, str(mount)

    def keep(self, path: str, copy: Copy, why: str) -> Path | None:
        """Keep a copy of a file, and log where it is. Returns its folder for ``forget``; None if this machine cannot
        keep it, either."""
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
        """Delete a copy, as the file was saved later or a program has removed it."""
        if folder is not None:
            shutil.rmtree(folder, ignore_errors=True)
