"""Conversion between the attributes of a local file (mode, owner, times) and the metadata of a file in the store.

Names and formats are those of s3fs and rclone, so that a file which is stored as an executable through the mount, S3 or
the command line is an executable for all of them.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Mapping
from typing import Final, NamedTuple

MODE: Final = "mode"
UID: Final = "uid"
GID: Final = "gid"
MTIME: Final = "mtime"
ATIME: Final = "atime"
CTIME: Final = "ctime"
DEVICE: Final = "rdev"

SYMLINK_TYPE: Final = "inode/symlink"
"""The content type of a file whose content is the target of a symbolic link."""

TIMES: Final = frozenset({MTIME, ATIME, CTIME})

_KINDS: Final = frozenset({
    stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK, stat.S_IFIFO, stat.S_IFSOCK, stat.S_IFCHR, stat.S_IFBLK,
})  # fmt: skip
_SECOND_NS: Final = 10**9
_NOBODY: Final = 2**32 - 1


class FileAttributes(NamedTuple):
    """The attributes in a file's metadata; None where the metadata have none. ``mode`` includes the file type, as
    ``st_mode`` does."""

    mode: int | None = None
    uid: int | None = None
    gid: int | None = None
    mtime_ns: int | None = None
    atime_ns: int | None = None
    ctime_ns: int | None = None
    device: int | None = None


def read_attributes(metadata: Mapping[str, str]) -> FileAttributes:
    """Return the attributes in a file's metadata. Invalid values count as missing."""
    return FileAttributes(
        parse_mode(metadata.get(MODE, "")),
        _parse_number(metadata.get(UID, "")),
        _parse_number(metadata.get(GID, "")),
        _parse_time(metadata.get(MTIME, "")),
        _parse_time(metadata.get(ATIME, "")),
        _parse_time(metadata.get(CTIME, "")),
        _parse_number(metadata.get(DEVICE, "")),
    )


def kept_of(mode: int) -> dict[str, str]:
    """Return the metadata for the mode of a local file that is copied to the store: only executable files get any."""
    return {MODE: mode_text(mode)} if mode & stat.S_IXUSR else {}


def kept_of_file(found: os.stat_result) -> dict[str, str]:
    """Like ``kept_of``, with the time of the last change. For synchronised trees, where the newer of two files may have
    to be kept."""
    return kept_of(found.st_mode) | {MTIME: time_text(found.st_mtime_ns)}


def is_executable(metadata: Mapping[str, str]) -> bool:
    """Return True if a local copy of a file with this metadata should be executable."""
    return bool((parse_mode(metadata.get(MODE, "")) or 0) & stat.S_IXUSR)


def mode_text(mode: int) -> str:
    """Return ``st_mode`` in octal with a leading 0, as rclone writes it."""
    return f"0{mode:o}"


def time_text(time_ns: int) -> str:
    """Return a time in nanoseconds since 1970 as decimal seconds."""
    seconds, fraction = divmod(time_ns, _SECOND_NS)
    return f"{seconds}.{fraction:09}" if fraction else str(seconds)


def parse_mode(text: str) -> int | None:
    """Parse a mode: octal, as rclone writes it, or decimal, as s3fs does. As the mode always includes a file type, only
    one of the two readings can be valid."""
    number = _parse_number(text)
    if number is None:
        return None
    if not text.startswith("0") and stat.S_IFMT(number) in _KINDS and number >> 16 == 0:
        return number
    try:
        octal = int(text, 8)
    except ValueError:
        return None
    return octal if octal >> 16 == 0 else None


def _parse_number(text: str) -> int | None:
    """Parse a number of 32 bits. The highest one stands for "no user" and counts as missing."""
    number = int(text) if text.isascii() and text.isdecimal() and len(text) <= 10 else _NOBODY
    return number if number < _NOBODY else None


def _parse_time(text: str) -> int | None:
    """Parse decimal seconds since 1970 into nanoseconds."""
    seconds, _, fraction = text.partition(".")
    whole = seconds.removeprefix("-")
    if not (whole.isascii() and whole.isdecimal() and len(whole) <= 12):
        return None
    if fraction and not (fraction.isascii() and fraction.isdecimal()):
        return None
    return int(seconds) * _SECOND_NS + int(fraction[:9].ljust(9, "0"))
