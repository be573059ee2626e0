"""Detects symbolic links in a local directory. A link can point anywhere, so uploading, writing or deleting through it
would affect files that the user did not specify."""

import errno
import os
import stat
import sys
from collections.abc import Iterable, Set
from pathlib import Path

from raftfs.client.local.names import ancestor_paths


def is_symlink_or_junction(path: Path) -> bool:
    try:
        found = os.lstat(path)
    except OSError:
        return False
    if sys.platform == "win32" and getattr(found, "st_reparse_tag", 0) == 0xA0000003:  # IO_REPARSE_TAG_MOUNT_POINT
        return True
    return stat.S_ISLNK(found.st_mode)


def reject_outside_target(path: Path, directories: Set[Path]) -> None:
    """Raise OSError unless ``path`` leads to a place in one of the ``directories``, which must be real paths."""
    target = Path(os.path.realpath(path))
    if directories.isdisjoint((target, *target.parents)):
        reason = f"a symbolic link leads out of the directory, to {target}"
        raise OSError(errno.EXDEV, f"{reason}; to upload that, pass --follow-links or follow_links=True", str(path))


def has_link_ancestor(top: Path, name: str) -> bool:
    return any(is_symlink_or_junction(top / above) for above in ancestor_paths(name))


def map_paths_to_first_symlink(top: Path, names: Iterable[str]) -> dict[str, str]:
    """Map each name that is a symbolic link or lies below one to the first link on its path. ``names`` are relative to
    ``top``, and must include all parent directories."""
    found: dict[str, str] = {}
    for name in sorted(names) if top.is_dir() else ():  # a directory comes before its entries
        if (above := name.rpartition("/")[0]) in found:
            found[name] = found[above]
        elif is_symlink_or_junction(top / name):
            found[name] = name
    return found
