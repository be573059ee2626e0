"""Symbolic links in a local directory that a download or a sync writes to. A link can lead anywhere, so writing or
deleting through it would change files that the user did not name."""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Collection, Iterable
from pathlib import Path

from raftfs.client.localnames import parents_of
from raftfs.errors import Conflict


def is_link(path: Path) -> bool:
    """Return True for a symbolic link, and on Windows also for a junction."""
    try:
        found = os.lstat(path)
    except OSError:
        return False
    if sys.platform == "win32" and getattr(found, "st_reparse_tag", 0) == 0xA0000003:  # IO_REPARSE_TAG_MOUNT_POINT
        return True
    return stat.S_ISLNK(found.st_mode)


def is_behind_link(top: Path, name: str) -> bool:
    """Return True if one of the directories between ``top`` and the relative path ``name`` is a link."""
    return any(is_link(top / above) for above in parents_of(name))


def find_links(top: Path, names: Iterable[str], *, only_outward: bool) -> dict[str, str]:
    """Return the names that are links below ``top`` or lie behind one, each with the first link on its path. ``names``
    must include the directories above each name. ``only_outward``: ignore links that lead to a place inside ``top``."""
    found: dict[str, str] = {}
    real_top = os.path.realpath(top)
    for name in sorted(names) if top.is_dir() else ():  # a directory comes before its entries
        path = top / name
        if (above := name.rpartition("/")[0]) in found:
            found[name] = found[above]
        elif is_link(path) and not (only_outward and Path(os.path.realpath(path)).is_relative_to(real_top)):
            found[name] = name
    return found


def link_in_the_way(link: Path) -> Conflict:
    """Return the error for a download that would write into a directory through a link."""
    return Conflict(
        f"{link} is a symbolic link that leads out of the destination, and raftfs does not write through it. Remove "
        "the link, or fetch that directory separately with the link as the destination",
        outcome="not_applied",
    )


def remove_outward_links(top: Path, names: Collection[str]) -> None:
    """Prepare ``top`` for the download of these relative paths: remove the links among them that lead out of ``top``.
    Raises Conflict, and removes nothing, if such a link stands for a directory."""
    directories = {above for name in names for above in parents_of(name)}
    links = sorted({*find_links(top, {*names, *directories}, only_outward=True).values()})
    for name in links:
        if name in directories or (top / name).is_dir():
            raise link_in_the_way(top / name)
    for name in links:
        (top / name).unlink()
