"""The constants and structures of ``linux/fuse.h``, protocol version 7.31 (Linux 5.4). Newer kernels support it too."""

from enum import IntEnum, IntFlag
from struct import Struct
from typing import Final, NamedTuple

PROTOCOL_MAJOR: Final = 7
PROTOCOL_MINOR: Final = 31
ROOT_NODE_ID: Final = 1
INVALID_ID: Final = 2**32 - 1  # as a request's user or group

IN_HEADER: Final = Struct("<IIQQIIII")  # length, opcode, unique, node, uid, gid, pid, padding
OUT_HEADER: Final = Struct("<IiQ")  # length, error, unique
INIT: Final = Struct("<IIII")  # major, minor, readahead, flags
INIT_HIGH_FLAGS: Final = Struct("<I")  # follows INIT if that has ``InitFlag.EXTENDED``
# As INIT, and background, congestion, write size, granularity, pages, alignment, high flags.
INIT_OUT: Final = Struct("<IIIIHHIIHHI28x")
ATTRIBUTES: Final = Struct("<3Q3q10I")
ENTRY_OUT: Final = Struct("<4Q2I")  # node ID, generation, entry and attribute TTLs (seconds), their nanoseconds
ATTRIBUTES_OUT: Final = Struct("<QII")
SET_ATTRIBUTES: Final = Struct("<2I3Q3q8I")
OPEN: Final = Struct("<II")
OPEN_OUT: Final = Struct("<QII")
CREATE: Final = Struct("<IIII")  # flags, mode, umask, open flags
MAKE_NODE: Final = Struct("<IIII")  # mode, device, umask, padding
MAKE_DIRECTORY: Final = Struct("<II")  # mode, umask
LINK: Final = Struct("<Q")  # the node ID of the existing file
RENAME: Final = Struct("<Q")
RENAME2: Final = Struct("<QII")
READ: Final = Struct("<QQIIQII")  # handle, offset, size, read flags, lock owner, open flags, padding
WRITE: Final = READ
WRITE_OUT: Final = Struct("<II")
RELEASE: Final = Struct("<QIIQ")  # handle, open flags, release flags, lock owner
FLUSH: Final = Struct("<QIIQ")  # handle, 0, 0, lock owner
FORGET: Final = Struct("<Q")
FORGET_MANY: Final = Struct("<II")
FORGET_ONE: Final = Struct("<QQ")
STATFS_OUT: Final = Struct("<5Q4I24x")
GET_XATTR: Final = Struct("<II")
SET_XATTR: Final = Struct("<II")
XATTR_OUT: Final = Struct("<II")
FALLOCATE: Final = Struct("<QQQII")
COPY_FILE_RANGE: Final = Struct("<7Q")  # handle, offset; node, handle, offset; length, flags
LOCK: Final = Struct("<QQQQIIII")  # handle, owner, start, end, type, pid, flags, padding
LOCK_OUT: Final = Struct("<QQII")
INTERRUPT: Final = Struct("<Q")
DIRECTORY_ENTRY: Final = Struct("<QQII")  # inode number, next offset, name length, type
INVALIDATE_NODE: Final = Struct("<Qqq")
INVALIDATE_ENTRY: Final = Struct("<QII")  # directory, name length, flags


class Opcode(IntEnum):
    LOOKUP = 1
    FORGET = 2
    GETATTR = 3
    SETATTR = 4
    READLINK = 5
    SYMLINK = 6
    MKNOD = 8
    MKDIR = 9
    UNLINK = 10
    RMDIR = 11
    RENAME = 12
    LINK = 13
    OPEN = 14
    READ = 15
    WRITE = 16
    STATFS = 17
    RELEASE = 18
    FSYNC = 20
    SETXATTR = 21
    GETXATTR = 22
    LISTXATTR = 23
    REMOVEXATTR = 24
    FLUSH = 25
    INIT = 26
    OPENDIR = 27
    READDIR = 28
    RELEASEDIR = 29
    FSYNCDIR = 30
    GETLK = 31
    SETLK = 32
    SETLKW = 33
    CREATE = 35
    INTERRUPT = 36
    DESTROY = 38
    BATCH_FORGET = 42
    FALLOCATE = 43
    READDIRPLUS = 44
    RENAME2 = 45
    COPY_FILE_RANGE = 47


class InitFlag(IntFlag):
    """Features that the kernel offers and the mount accepts in its INIT reply."""

    ASYNC_READ = 1 << 0
    POSIX_LOCKS = 1 << 1
    ATOMIC_O_TRUNC = 1 << 3
    BIG_WRITES = 1 << 5
    FLOCK_LOCKS = 1 << 10
    DO_READDIRPLUS = 1 << 13
    PARALLEL_DIROPS = 1 << 18
    MAX_PAGES = 1 << 22
    CACHE_SYMLINKS = 1 << 23
    KILL_PRIVILEGES = 1 << 28
    EXTENDED = 1 << 30  # there are flags beyond the first 32 (Linux 5.17)
    ALLOW_IDMAP = 1 << 40  # Linux 6.12; requires the mount option default_permissions


class SetattrFlag(IntFlag):
    MODE = 1 << 0
    UID = 1 << 1
    GID = 1 << 2
    SIZE = 1 << 3
    HANDLE = 1 << 6
    ATIME = 1 << 4
    MTIME = 1 << 5
    ATIME_NOW = 1 << 7
    MTIME_NOW = 1 << 8
    KILL_PRIVILEGES = 1 << 11


OPEN_FOR_EXEC: Final = 1 << 5
"""Appears among the flags of open(2) when the kernel opens a program in order to run it."""
OPEN_KILL_SUIDGID: Final = 1 << 0
"""A flag of OPEN, which requests clearing the set-user-ID and set-group-ID bits together with O_TRUNC."""

WRITE_FROM_CACHE: Final = 1 << 0
WRITE_KILL_SUIDGID: Final = 1 << 2
"""Flags of WRITE. The first marks pages of a mapped file, which keep their offset even with O_APPEND. The second
requests clearing the set-user-ID and set-group-ID bits, because another user is writing."""

COPIED_BYTES_MAX: Final = 2**32 - 4096
"""The limit for one COPY_FILE_RANGE, because WRITE_OUT has a 32-bit length. Programs repeat the call for the rest."""

KEEP_CACHE: Final = 1 << 1
"""Flag of OPEN_OUT: the kernel's cached pages of the file are up to date."""

INVALIDATE_NODE_CODE: Final = 2
"""The code of the notification that invalidates the kernel's cache for an inode."""

INVALIDATE_ENTRY_CODE: Final = 3
EXPIRE_ONLY: Final = 1
EXPIRE_ONLY_MINOR: Final = 38
"""The notification that invalidates a name, and its flag that spares mounts and working directories (Linux 6.2)."""

CLONE_DEVICE: Final = 0x8004E500
"""The ioctl that attaches a new descriptor of /dev/fuse to the connection of another."""


class FuseRequest(NamedTuple):
    """A request from the kernel. ``unique``: the request ID, which the reply repeats. ``node_id``: the file or
    directory. ``uid``, ``gid``, ``pid``: the calling thread.

    With ``InitFlag.ALLOW_IDMAP``, only requests that create a file have a ``uid`` and ``gid``, which the kernel has
    mapped for the file's owner. All others have ``INVALID_ID``, even if no mount is ID-mapped.
    """

    opcode: int
    unique: int
    node_id: int
    uid: int
    gid: int
    pid: int
    body: bytes


class SetattrArgs(NamedTuple):
    valid: int
    size: int
    atime_ns: int
    mtime_ns: int
    mode: int
    uid: int
    gid: int


def parse_request(buffer: memoryview, length: int) -> FuseRequest:
    _, opcode, unique, node, uid, gid, pid, _ = IN_HEADER.unpack_from(buffer)
    return FuseRequest(opcode, unique, node, uid, gid, pid, bytes(buffer[IN_HEADER.size : length]))


def parse_init_flags(body: bytes) -> int:
    flags: int = INIT.unpack_from(body)[3]
    if flags & InitFlag.EXTENDED:
        flags |= INIT_HIGH_FLAGS.unpack_from(body, INIT.size)[0] << 32
    return flags


def parse_setattr(body: bytes) -> SetattrArgs:
    """Parse the body of SETATTR. Only the fields that ``valid`` selects are meaningful."""
    (
        valid,
        _,
        _,
        size,
        _,
        atime,
        mtime,
        _,
        atime_ns,
        mtime_ns,
        _,
        mode,
        _,
        uid,
        gid,
        _,
    ) = SET_ATTRIBUTES.unpack_from(body)
    return SetattrArgs(valid, size, atime * 10**9 + atime_ns, mtime * 10**9 + mtime_ns, mode, uid, gid)


def parse_names(body: bytes, start: int = 0) -> list[bytes]:
    """Return the NUL-terminated strings that follow a structure of ``start`` bytes."""
    return body[start:].split(b"\0")[:-1]
