"""Local copies of the symbolic links that a mount has stored.

Transfers follow the user's own links, as ``cp`` does. They never follow a link that a download has created, because
whoever can write to the store has chosen its target. One-way transfers keep no state, so such a link is marked by a
fixed modification time, which survives a rename. Linux allows no extended attributes on links.
"""

import errno
import os
import stat
import sys
from collections.abc import Mapping
from itertools import dropwhile
from pathlib import Path
from typing import Final, Protocol

from raftfs.client.local import modes
from raftfs.client.local.temporary_files import new_partial_path
from raftfs.errors import InvalidRequest

TARGET_BYTES_MAX: Final = 4096
_MARK_NS: Final = 1_000_000_082 * 10**9  # an even number of seconds, which every file system can store


class _StoredEntry(Protocol):
    @property
    def type(self) -> str: ...
    @property
    def metadata(self) -> Mapping[str, str]: ...
    @property
    def content_type(self) -> str | None: ...


def is_stored_link(entry: _StoredEntry) -> bool:
    return entry.type == "file" and stat.S_ISLNK(modes.stored_mode(entry.metadata, entry.content_type) or 0)


def is_created_link(path: Path) -> bool:
    """Return True if the path is a symbolic link that a download has created."""
    try:
        found = os.lstat(path)
    except OSError:
        return False
    return stat.S_ISLNK(found.st_mode) and found.st_mtime_ns == _MARK_NS


def reject_created_links(directory: Path) -> None:
    """Raise InvalidRequest if writing into a directory would write through a link that a download has created."""
    for path in (directory, *directory.parents):
        if is_created_link(path):
            raise InvalidRequest(
                f"{path} is a symbolic link from the store, which downloads do not follow: delete it, or name "
                f"{os.path.realpath(path)} instead",
                outcome="not_applied",
            )


def read_link(path: Path) -> bytes | None:
    """Return the target of a symbolic link as the store holds it, or None if the path is not a link."""
    try:
        return os.fsencode(os.readlink(path))
    except OSError:
        return None


def create_link(top: Path, path: Path, target: bytes) -> None:
    """Create a link below ``top``, atomically replacing any file or link at ``path``. Raises OSError, also for a link
    that leaves ``top``: a program that reads the downloaded tree would be shown any file of this machine."""
    if read_link(path) == target:
        return
    text = os.fsdecode(target)
    if sys.platform == "win32":
        raise _not_created(path, text, "downloads create none on Windows")
    if not target or b"\0" in target or len(target) >= TARGET_BYTES_MAX:
        raise _not_created(path, text[:50], "that is not a valid path")
    if not _stays_inside(top, path, text):
        raise _not_created(path, text, "it may lead out of the downloaded directory")
    temporary = new_partial_path(path.parent, path.name)
    try:
        os.symlink(text, temporary)
        os.utime(temporary, ns=(_MARK_NS, _MARK_NS), follow_symlinks=False)
        if not is_created_link(temporary):
            raise OSError(errno.ENOTSUP, "this file system cannot set the time of a symbolic link")
        os.replace(temporary, path)
    except OSError as error:
        if os.path.lexists(temporary):
            temporary.unlink()
        raise OSError(error.errno, f"cannot create a symbolic link: {error.strerror}", str(path)) from None


def _not_created(path: Path, target: str, reason: str) -> OSError:
    detail = f"the symbolic link to {target!r} was not created, because {reason}"
    return OSError(errno.EINVAL, f"{detail}; create it yourself, or skip it with `raftfs sync --exclude`", str(path))


def _stays_inside(top: Path, path: Path, target: str) -> bool:
    # After a name, which may be or become another link, ".." can lead anywhere.
    if os.path.isabs(target) or ".." in dropwhile("..".__eq__, Path(target).parts):
        return False
    directory = Path(os.path.realpath(path.parent))
    for _ in range(Path(target).parts.count("..")):
        directory = directory.parent
    return directory.is_relative_to(os.path.realpath(top))
