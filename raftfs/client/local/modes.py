"""The modes of transferred files. A transfer never widens a mode, in either direction.

A mode is *restricted* if it lacks a permission of the usual 0644, or of 0755 for executables and directories. A new
file gets the mode of its source. A replaced file keeps its own, minus what a restricted source denies to other users.
"""

import stat
from collections.abc import Mapping

from raftfs.common.disk.file_attributes import (
    EXECUTABLE,
    HAS_EXECUTABLE_BIT,
    MODE,
    OWNERSHIP,
    mode_text,
)
from raftfs.common.disk.file_attributes import stored_mode as stored_mode


def is_restricted(mode: int) -> bool:
    """Always False on Windows, where Python makes modes up."""
    return HAS_EXECUTABLE_BIT and _lacks_usual_permission(mode)


def _lacks_usual_permission(mode: int) -> bool:
    usual = 0o755 if mode & stat.S_IXUSR else 0o644
    return mode & usual != usual


def for_new_file(stored: int | None) -> int:
    """Return the mode with which to create a download. The umask still applies."""
    if stored is None or not HAS_EXECUTABLE_BIT:
        return 0o666
    return stored & 0o777


def for_new_directory(metadata: Mapping[str, str]) -> int:
    """Return the mode with which to create the local copy of a directory. Its owner must be able to fill it."""
    stored = stored_mode(metadata)
    if stored is None or not HAS_EXECUTABLE_BIT:
        return 0o777
    return stored & 0o777 | stat.S_IRWXU


def for_replaced_file(old: int, source: int | None) -> int:
    """Return the permission bits of a file with the mode ``old`` after a transfer has replaced it."""
    if source is None or not is_restricted(source):
        return old & 0o777
    return old & 0o777 & (stat.S_IRWXU | _with_execution(source))


def _with_execution(mode: int) -> int:
    return mode if mode & stat.S_IXUSR else mode | (mode & 0o444) >> 2


def metadata_for_upload(mode: int, replaced: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the metadata for uploading a local file with this ``st_mode``, which is 0 for a stream.

    ``replaced``: the metadata of the file that it replaces. It matters only if the mode is restricted; otherwise the
    store keeps that file's mode.
    """
    if not HAS_EXECUTABLE_BIT or not stat.S_ISREG(mode):
        return {}
    if not is_restricted(mode):
        return metadata_for_new_file(mode)
    old = stored_mode(replaced or {})
    if old is not None and stat.S_IFMT(old) in (0, stat.S_IFREG):
        if mode & stat.S_IXUSR:
            old = _with_execution(old)
        mode = for_replaced_file(old, mode)
    return {MODE: mode_text(stat.S_IFREG | mode & 0o777)}


def metadata_for_new_file(mode: int) -> dict[str, str]:
    """Return the metadata for a mode that is not made up, such as a caller's argument. It applies on Windows too."""
    if _lacks_usual_permission(mode):
        return {MODE: mode_text(stat.S_IFREG | mode & 0o777)}
    return {MODE: EXECUTABLE} if mode & stat.S_IXUSR else {}


def metadata_for_directory(mode: int) -> dict[str, str]:
    """Return the metadata for the stored copy of a local directory."""
    return metadata_for_new_directory(mode) if HAS_EXECUTABLE_BIT else {}


def metadata_for_new_directory(mode: int) -> dict[str, str]:
    """Like ``metadata_for_new_file``, for a directory. Its owner must be able to fill it."""
    mode = mode & 0o777 | stat.S_IRWXU
    return {MODE: mode_text(stat.S_IFDIR | mode)} if _lacks_usual_permission(mode) else {}


def metadata_for_directory_copy(source: Mapping[str, str]) -> dict[str, str]:
    """Return the mode and owner of a stored directory. Its other metadata may be the settings of a bucket."""
    return {name: source[name] for name in OWNERSHIP if name in source}
