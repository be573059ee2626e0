"""The files and directories that raftfs itself creates inside a local tree. No sync uploads them, and those that a
killed process left behind are removed by the next run."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftfs.disk import portability

STAGED: Final = ".raftfs-sync-"
"""The prefix of the directories into which ``sync_both`` downloads files."""

TRASH: Final = ".raftfs-trash"
"""The name of the trash of ``sync_both`` on a file system other than that of the user's state directory."""

PARTIAL_PATTERNS: Final = (f".*.{'[0-9a-f]' * 12}.part", ".*.sync.part")
"""Exclude patterns for unfinished downloads (``localfiles`` and ``partial``)."""

_PARTIAL: Final = re.compile(r"\..*\.([0-9a-f]{12}|sync)\.part", re.DOTALL)


def private_patterns(top: Path) -> list[str]:
    """Return exclude patterns for the trash, the staging directories and the state of raftfs inside ``top``."""
    patterns = [f"{STAGED}*", TRASH]
    with suppress(RuntimeError, ValueError):  # there is no state directory, or it is somewhere else
        state = Path(os.path.realpath(portability.state_folder() / "raftfs")).relative_to(os.path.realpath(top))
        if state.parts:
            patterns.append("/" + re.sub(r"[*?\[\\]", r"\\\g<0>", state.as_posix()) + "/***")
    return patterns


def is_partial(name: str) -> bool:
    """Return True if the last component of a path is the name of an unfinished download."""
    return _PARTIAL.fullmatch(name.rpartition("/")[2]) is not None


def mark_in_use(file: int) -> None:
    """Protect an unfinished download from ``remove_abandoned`` for as long as it is open."""
    if sys.platform != "win32":  # where an open file cannot be deleted anyway
        import fcntl

        with suppress(OSError):  # a file system without locks: no such file counts as abandoned there
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)


def find_abandoned(directories: Iterable[Path]) -> list[Path]:
    """Return the unfinished downloads in these directories that no process is writing."""
    found: list[Path] = []
    for directory in directories:
        with suppress(OSError), os.scandir(directory) as entries:
            found += [Path(one) for one in entries if is_partial(one.name) and one.is_file(follow_symlinks=False)]
    return [path for path in found if not _is_in_use(path)]


def remove_abandoned(found: Iterable[Path]) -> None:
    """Delete what ``find_abandoned`` returned at the start of a run. A live download is unlocked for a moment before
    its rename, but not at both times."""
    for path in found:
        if not _is_in_use(path):
            with suppress(OSError):
                path.unlink()


def _is_in_use(path: Path) -> bool:
    if sys.platform != "win32":
        import fcntl

        try:
            with path.open("rb") as file:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError:
            return True
    return False
