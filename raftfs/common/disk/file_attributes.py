"""Conversion between the attributes of a local file (mode, owner, times) and the metadata of a file in the store.

Keys and formats are those of s3fs and rclone, so the mount, S3 and the command line agree on which files are
executable. The state machine uses this module (``server.state.files.attributes``), so any change to how modes and
owners are parsed, or to what ``for_new_contents`` removes, needs a new data format.
"""

import calendar
import os
import re
import stat
import sys
from collections.abc import Mapping
from typing import Final, NamedTuple

MODE: Final = "mode"
UID: Final = "uid"
GID: Final = "gid"
MTIME: Final = "mtime"
ATIME: Final = "atime"
CTIME: Final = "ctime"
DEVICE: Final = "rdev"
MOUNT_MARK: Final = "inode"
"""A random value that a mount writes when it creates a file, and another one with all saves of one open file. Pruning
recognizes those saves by it (``server.state.history.version_limit``). The key's name is that of its first use."""

SYMLINK_TYPE: Final = "inode/symlink"
"""The content type of a file whose content is the target of a symbolic link."""

TIMES: Final = frozenset({MTIME, ATIME, CTIME})
OWNERSHIP: Final = (MODE, UID, GID)
"""The attributes that a file retains when it is overwritten."""
CHANGEABLE_WHILE_LOCKED: Final = frozenset({"s3:tags", "mc-attrs", "s3cmd-attrs", *TIMES, *OWNERSHIP})
"""The metadata of a locked version that may change: S3 allows tagging it, and rsync or cp set attributes last."""

HAS_EXECUTABLE_BIT: Final = sys.platform != "win32"
"""Whether local files have one. On Windows, Python makes it up from the file name's extension."""
EXECUTABLE_MODE: Final = stat.S_IFREG | 0o755
EXECUTABLE: Final = "00100755"
"""A special mode for a write: "make the file executable, but keep its other permissions". The second leading zero
distinguishes it from every mode that a client stores; a cluster before format 5 reads it as ``EXECUTABLE_MODE``."""

S3_SUMS: Final = ("s3:sums", "s3:parts", "s3:partsums", "s3:upload")
"""Metadata keys that the S3 gateway derives from a file's contents."""
CHECKSUM_KEYS: Final = (*S3_SUMS, "md5chksum")  # the last one is rclone's
_CONTENT_KEYS: Final = frozenset({MTIME, CTIME, *CHECKSUM_KEYS, "mm-source-mtime"})  # the last one is mc's
_PACKED_KEYS: Final = ("mc-attrs", "s3cmd-attrs")  # all attributes in one value: "gid:0/mode:33188/mtime:1700000000"
_PACKED_CONTENT_PREFIXES: Final = ("mtime:", "ctime:", "md5:")
_SET_ID_BITS: Final = stat.S_ISUID | stat.S_ISGID
_RFC_3339: Final = re.compile(
    r"([1-9]\d{3})-(0[1-9]|1[0-2])-(0[1-9]|[12]\d|3[01])T([01]\d|2[0-3]):([0-5]\d):([0-5]\d)(?:\.(\d+))?"
    r"(?:Z|([+-])([01]\d|2[0-3]):([0-5]\d))",
    re.ASCII,
)
_DISPLAYABLE_MS: Final = range(-30_610_137_600_000, 253_402_214_400_000)  # the years 1000 to 9999, in every time zone

_FILE_TYPES: Final = frozenset(
    {
        stat.S_IFREG,
        stat.S_IFDIR,
        stat.S_IFLNK,
        stat.S_IFIFO,
        stat.S_IFSOCK,
        stat.S_IFCHR,
        stat.S_IFBLK,
    }
)
_SECOND_NS: Final = 10**9
_INVALID_ID: Final = 2**32 - 1


class FileAttributes(NamedTuple):
    """The POSIX attributes in a file's metadata, or None where missing. ``mode`` includes the file type."""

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
        _parse_uint32(metadata.get(UID, "")),
        _parse_uint32(metadata.get(GID, "")),
        _read_mtime(metadata),
        _parse_time(metadata.get(ATIME, "")),
        _parse_time(metadata.get(CTIME, "")),
        _parse_uint32(metadata.get(DEVICE, "")),
    )


def ownership_of(metadata: Mapping[str, str]) -> dict[str, str]:
    """Return the mode, owner and group in the metadata. An application's own use of these keys is left out."""
    found = read_attributes(metadata)
    values = {MODE: found.mode, UID: found.uid, GID: found.gid}
    return {name: metadata[name] for name, value in values.items() if value is not None}


def modification_ms(metadata: Mapping[str, str], stored_ms: int) -> int:
    """Return the modification time to display: the preserved mtime if it is a valid date, otherwise ``stored_ms``."""
    time_ns = _read_mtime(metadata) if metadata else None
    return time_ns // 10**6 if time_ns is not None and time_ns // 10**6 in _DISPLAYABLE_MS else stored_ms


def for_new_contents(metadata: Mapping[str, str]) -> dict[str, str]:
    """Return the metadata that survives an in-place write: everything but times, checksums and setuid/setgid bits."""
    result = {name: value for name, value in metadata.items() if name not in _CONTENT_KEYS}
    for name in _PACKED_KEYS:
        if name in result:
            result[name] = "/".join(
                field for field in result[name].split("/") if not field.startswith(_PACKED_CONTENT_PREFIXES)
            )
    return without_privileges(result)


def without_privileges(metadata: dict[str, str]) -> dict[str, str]:
    """Return the metadata without the set-user-ID and set-group-ID bits."""
    mode = parse_mode(metadata.get(MODE, "")) or 0
    return metadata | {MODE: mode_text(mode & ~_SET_ID_BITS)} if mode & _SET_ID_BITS else metadata


def executable_mode(metadata: Mapping[str, str]) -> dict[str, str]:
    """Return the ``mode`` metadata that makes a file executable by its owner and by everyone who can read it. The mode
    of a file that is already executable stays unchanged."""
    mode = parse_mode(metadata.get(MODE, ""))
    if mode is None:
        return {MODE: mode_text(EXECUTABLE_MODE)}
    return {MODE: metadata[MODE] if mode & stat.S_IXUSR else mode_text(mode | stat.S_IXUSR | (mode & 0o044) >> 2)}


def execution_changes(metadata: Mapping[str, str], *, executable: bool) -> dict[str, str | None]:
    """Return the metadata changes for ``chmod +x`` or ``chmod -x``; empty if there is nothing to change."""
    if executable == is_executable(metadata):
        return {}
    if executable:
        return {**executable_mode(metadata)}
    mode = parse_mode(metadata[MODE]) or 0
    return {MODE: None if mode == EXECUTABLE_MODE and UID not in metadata else mode_text(mode & ~0o111)}


def undo_inherited(desired: Mapping[str, str], current: Mapping[str, str]) -> dict[str, str | None]:
    """Return the metadata changes that remove the mode and owner that an overwritten file inherits from its old
    version, leaving only those in ``desired``. The result is empty if the file inherits nothing. ``desired`` is the
    metadata of the overwriting write, and ``current`` the file's metadata before or after that write."""
    if desired.get(MODE) != EXECUTABLE and not any(name in current and name not in desired for name in OWNERSHIP):
        return {}
    return {name: desired.get(name) for name in (*OWNERSHIP, CTIME)}  # a change removes the ctime unless it sets one


def metadata_for_stat(status: os.stat_result) -> dict[str, str]:
    """Return the metadata that preserves a file's mtime, which a sync may need to select the newer of two files."""
    return {MTIME: time_text(status.st_mtime_ns)}


def stored_mode(metadata: Mapping[str, str], content_type: str | None = None) -> int | None:
    """Return the ``st_mode`` of an entry in the store, or None if it has none."""
    mode = parse_mode(metadata.get(MODE, ""))
    if content_type == SYMLINK_TYPE and stat.S_IFMT(mode or 0) in (0, stat.S_IFDIR):  # as the mount decides it
        return stat.S_IFLNK | 0o777
    return mode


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
    """Parse an octal (rclone) or decimal (s3fs) mode. The file type bits show which base is meant."""
    number = _parse_uint32(text)
    if number is None:
        return None
    if not text.startswith("0") and stat.S_IFMT(number) in _FILE_TYPES and number >> 16 == 0:
        return number
    try:
        octal = int(text, 8)
    except ValueError:
        return None
    return octal if octal >> 16 == 0 else None


def _parse_uint32(text: str) -> int | None:
    """Parse an unsigned 32-bit number. Return None if it is invalid or the maximum, which means "no user"."""
    number = int(text) if text.isascii() and text.isdecimal() and len(text) <= 10 else _INVALID_ID
    return number if number < _INVALID_ID else None


def _read_mtime(metadata: Mapping[str, str]) -> int | None:
    """Return the mtime from the key that raftfs, rclone and s3fs use, or else from the packed keys of mc and s3cmd."""
    if (found := _parse_time(metadata.get(MTIME, ""))) is not None:
        return found
    for name in _PACKED_KEYS:
        for field in metadata.get(name, "").split("/"):
            if field.startswith("mtime:"):
                seconds, _, nanoseconds = field.removeprefix("mtime:").partition("#")
                return _parse_time(f"{seconds}.{nanoseconds.rjust(9, '0')}" if nanoseconds else seconds)
    return None


def _parse_rfc3339_ns(text: str) -> int | None:
    if (match := _RFC_3339.fullmatch(text)) is None:
        return None
    fraction, sign, hours, minutes = match.groups("0")[6:]
    offset_s = (int(hours) * 3600 + int(minutes) * 60) * (-1 if sign == "-" else 1)
    seconds = calendar.timegm(tuple(map(int, match.groups()[:6]))) - offset_s
    return seconds * _SECOND_NS + int(fraction[:9].ljust(9, "0"))


def _parse_time(text: str) -> int | None:
    """Parse decimal seconds since 1970, or an RFC 3339 timestamp, into nanoseconds."""
    if "T" in text:
        return _parse_rfc3339_ns(text)
    seconds, _, fraction = text.partition(".")
    whole = seconds.removeprefix("-")
    if not (whole.isascii() and whole.isdecimal() and len(whole) <= 12):
        return None
    if fraction and not (fraction.isascii() and fraction.isdecimal()):
        return None
    return int(seconds) * _SECOND_NS + int(fraction[:9].ljust(9, "0"))
