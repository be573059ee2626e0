"""Encodes attributes and directory entries for FUSE replies."""

import stat
import time
from typing import Final, NamedTuple

from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.kernel import abi

_BLOCK_BYTES: Final = 512
_PREFERRED_IO_BYTES: Final = 128 * 1024
_SECOND_NS: Final = 10**9
_STARTED_NS: Final = time.time_ns()  # shown for the cluster's root directory, whose stored times are 0


class Owner(NamedTuple):
    """The owner and umask to report for files that were not created through a mount and therefore have none.
    ``is_setgid``: such directories have the set-group-ID bit."""

    uid: int
    gid: int
    umask: int
    is_setgid: bool = False

    def inheriting_setgid(self, top: Inode) -> Owner:
        """If the mounted directory passes this group on to new files, so do the directories without a mode."""
        if file_mode(top, self) & stat.S_ISGID and file_gid(top, self) == self.gid:
            return self._replace(is_setgid=True)
        return self


class FileTimes(NamedTuple):
    atime_ns: int
    mtime_ns: int
    ctime_ns: int


def file_times(node: Inode) -> FileTimes:
    """Return a file's timestamps. Reading a file does not update its atime."""
    entry, stored = node.entry, node.attributes
    modified_ns, atime_ns = entry.modified_ms * 10**6 or _STARTED_NS, stored.atime_ns
    if atime_ns is None:
        atime_ns = entry.created_ms * 10**6 or _STARTED_NS
    if names_changed_ns := node.names_changed_ns or entry.names_changed_ms * 10**6:
        return FileTimes(atime_ns, names_changed_ns, names_changed_ns)
    mtime_ns = modified_ns if stored.mtime_ns is None else stored.mtime_ns
    ctime_ns = modified_ns if stored.ctime_ns is None else stored.ctime_ns
    return FileTimes(atime_ns, mtime_ns, ctime_ns)


def file_mode(node: Inode, owner: Owner) -> int:
    stored = node.attributes.mode
    if stored is not None:
        return node.file_type | stat.S_IMODE(stored)
    if node.is_directory:
        return node.file_type | (0o777 & ~owner.umask) | (stat.S_ISGID if owner.is_setgid else 0)
    return node.file_type | (0o666 & ~owner.umask)


def file_uid(node: Inode, owner: Owner) -> int:
    stored = node.attributes.uid
    return owner.uid if stored is None else stored


def file_gid(node: Inode, owner: Owner) -> int:
    stored = node.attributes.gid
    return owner.gid if stored is None else stored


def encode_attributes(node: Inode, owner: Owner, *, may_write: bool) -> bytes:
    """Encode a ``fuse_attr``. Without ``may_write``, all write permission bits are cleared."""
    shown = file_mode(node, owner) & (~0 if may_write else ~0o222)
    atime_ns, mtime_ns, ctime_ns = file_times(node)
    has_name = node.parent is not None or node.node_id == abi.ROOT_NODE_ID
    size = node.size
    return abi.ATTRIBUTES.pack(
        node.st_ino,
        size,
        -(-size // _BLOCK_BYTES),
        atime_ns // _SECOND_NS,
        mtime_ns // _SECOND_NS,
        ctime_ns // _SECOND_NS,
        atime_ns % _SECOND_NS,
        mtime_ns % _SECOND_NS,
        ctime_ns % _SECOND_NS,
        shown,
        int(has_name),
        file_uid(node, owner),
        file_gid(node, owner),
        node.attributes.device or 0,
        _PREFERRED_IO_BYTES,
        0,
    )


def replace_st_ino(attributes: bytes, st_ino: int) -> bytes:
    return abi.ATTRIBUTES.pack(st_ino, *abi.ATTRIBUTES.unpack(attributes)[1:])


def lookup_reply(node: Inode, attributes: bytes, name_ttl_s: float, attributes_ttl_s: float) -> bytes:
    """Encode a LOOKUP reply. The kernel rounds the times for which it caches it up to its next clock tick."""
    name_s, name_ns = divmod(int(name_ttl_s * _SECOND_NS), _SECOND_NS)
    attributes_s, attributes_ns = divmod(int(attributes_ttl_s * _SECOND_NS), _SECOND_NS)
    return abi.ENTRY_OUT.pack(node.node_id, 0, name_s, attributes_s, name_ns, attributes_ns) + attributes


def encode_attributes_reply(attributes: bytes, ttl_s: float) -> bytes:
    return abi.ATTRIBUTES_OUT.pack(*divmod(int(ttl_s * _SECOND_NS), _SECOND_NS), 0) + attributes


def encode_dirent(st_ino: int, name: bytes, next_offset: int, kind: int) -> bytes:
    head = abi.DIRECTORY_ENTRY.pack(st_ino, next_offset, len(name), stat.S_IFMT(kind) >> 12)
    return (head + name).ljust(-(-(len(head) + len(name)) // 8) * 8, b"\0")
