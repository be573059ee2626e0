"""Temporary files that raftfs creates in a local tree. A sync never uploads them, and cleans up abandoned ones."""

import glob
import os
import re
import secrets
import shutil
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from raftfs.common.disk import portability
from raftfs.limits import INLINE_BYTES_MAX

STAGED: Final = ".raftfs-sync-"
"""The name prefix of the staging directories into which ``sync.both`` downloads files."""

TRASH_DIR: Final = ".raftfs-trash"
"""The trash directory of a sync on file systems that do not hold the user's state directory."""

PARTIAL_FILE_PATTERNS: Final = (f".*.{'[0-9a-f]' * 12}.part", ".*.sync.part")
"""Exclude patterns for the unfinished downloads of ``files`` and ``delta_download``."""

_PARTIAL_FILE_NAME: Final = re.compile(r"\..*\.([0-9a-f]{12}|sync)\.part", re.DOTALL)


def internal_exclude_patterns(top: Path) -> list[str]:
    """Return exclude patterns for the trash, the staging directories and raftfs's state directory inside ``top``."""
    patterns = [f"{STAGED}*", TRASH_DIR]
    with suppress(RuntimeError, ValueError):  # there is no state directory, or it is outside ``top``
        state = Path(os.path.realpath(portability.state_directory() / "raftfs")).relative_to(os.path.realpath(top))
        if state.parts:
            patterns.append("/" + glob.escape(state.as_posix()).replace("\\", r"\\") + "/***")
    return patterns


def new_partial_path(directory: Path, name: str) -> Path:
    """Return a new path for the unfinished download of the file ``name``."""
    # A name is limited to 255 bytes, and a character takes up to 4.
    return directory / f".{name[:50]}.{secrets.token_hex(6)}.part"


def is_partial_download(name: str) -> bool:
    return _PARTIAL_FILE_NAME.fullmatch(name.rpartition("/")[2]) is not None


def mark_in_use(file: int) -> None:
    """Protect an unfinished download from ``remove_abandoned_downloads`` for as long as it is open."""
    if sys.platform != "win32":  # on Windows, an open file cannot be deleted anyway
        import fcntl

        with suppress(OSError):  # on a file system without locks, no download is ever considered abandoned
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)


@contextmanager
def keeping_in_use(file: int) -> Iterator[None]:
    """Extend ``mark_in_use`` to the end of the block, even if the file is closed earlier."""
    duplicate = None if sys.platform == "win32" else os.dup(file)  # Windows cannot rename an open file
    try:
        yield
    finally:
        if duplicate is not None:
            os.close(duplicate)


def free_space_for(path: Path, size: int) -> None:
    """If a download does not fit, delete what killed downloads of the same file have left behind."""
    with suppress(OSError):
        if shutil.disk_usage(path.parent).free <= size:
            prefix = f".{path.name[:50]}."
            remove_abandoned_downloads(one for one in find_abandoned([path.parent]) if one.name.startswith(prefix))


def remove_large_leftovers(found: Iterable[Path]) -> None:
    """Delete results of ``find_abandoned`` at once, because the run may need their space. Small ones may be waiting,
    unlocked, for the flush of their batch, and delta downloads can be resumed."""
    for path in found:
        with suppress(OSError):
            if path.lstat().st_size > INLINE_BYTES_MAX and not path.name.endswith(".sync.part"):
                remove_abandoned_downloads([path])


def find_abandoned(directories: Iterable[Path]) -> list[Path]:
    """Return the unfinished downloads in these directories that no process is writing."""
    found: list[Path] = []
    for directory in directories:
        with suppress(OSError), os.scandir(directory) as entries:
            partial = [one for one in entries if is_partial_download(one.name)]
            found += [Path(one) for one in partial if one.is_symlink() or one.is_file()]
    return [path for path in found if not _is_in_use(path)]


def remove_abandoned_downloads(found: Iterable[Path]) -> None:
    """Delete the files that ``find_abandoned`` returned at the start of a run, if they are still unlocked. One check
    would not be enough, because an active download is briefly unlocked just before its rename."""
    for path in found:
        if not _is_in_use(path):
            with suppress(OSError):
                path.unlink()


def _is_in_use(path: Path) -> bool:
    if sys.platform != "win32" and not os.path.islink(path):
        import fcntl

        try:
            with path.open("rb") as file:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError:
            return True
    return False
