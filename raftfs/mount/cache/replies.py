"""Encodes attributes and directory entries for FUSE replies."""

from __future__ import annotations

import stat
import time
from typing import Final, NamedTuple

from raftfs.mount.cache.inodes import Node
from raftfs.mount.kernel import abi

_BLOCK_BYTES: Final = 512
_IO_BYTES: Final = 128 * 1024
_SECOND_NS: Final = 10**9
_STARTED_NS: Final = time.time_ns()  # shown for the cluster's root directory, whose stored times are 0


class Owner(NamedTuple):
    """The default owner and umask for files that have none because they were not created through a mount."""

    uid: int
    gid: int
    umask: int


class Times(NamedTuple):
    atime_ns: int
    mtime_ns: int
    ctime_ns: int


def times(node: Node) -> Times:
    """Return a file's timestamps. Reading a file does not update its atime."""
    entry, kept = node.entry, node.attributes
    modified_ns, atime_ns = entry.modified_ms * 10**6 or _STARTED_NS, kept.atime_ns
    if atime_ns is None:
        atime_ns = entry.created_ms * 10**6 or _STARTED_NS
    if node.changed_ns:
        return Times(atime_ns, node.changed_ns, node.changed_ns)
    return Times(
        atime_ns,
        modified_ns if kept.mtime_ns is None else kept.mtime_ns,
        modified_ns if kept.ctime_ns is None else kept.ctime_ns,
    )


def mode(node: Node, owner: Owner) -> int:
    kept = node.attributes.mode
    if kept is not None:
        return node.kind | stat.S_IMODE(kept)
    return node.kind | ((0o777 if node.is_directory else 0o666) & ~owner.umask)


def uid(node: Node, owner: Owner) -> int:
    kept = node.attributes.uid
    return owner.uid if kept is None else kept


def gid(node: Node, owner: Owner) -> int:
    kept = node.attributes.gid
    return owner.gid if kept is None else kept


def attributes(node: Node, owner: Owner, *, may_write: bool) -> bytes:
    """Encode a ``fuse_attr``. Without ``may_write``, all write permission bits are cleared."""
    shown = mode(node, owner) & (~0 if may_write else ~0o222)
    atime_ns, mtime_ns, ctime_ns = times(node)
    is_there = node.parent is not None or node.number == abi.ROOT
    return abi.ATTRIBUTES.pack(
        node.inode, node.size, -(-node.size // _BLOCK_BYTES),
        *(time_ns // _SECOND_NS for time_ns in (atime_ns, mtime_ns, ctime_ns)),
        *(time_ns % _SECOND_NS for time_ns in (atime_ns, mtime_ns, ctime_ns)),
        shown, int(is_there), uid(node, owner), gid(node, owner), node.attributes.device or 0, _IO_BYTES, 0,
    )  # fmt: skip


def with_inode(attributes: bytes, inode: int) -> bytes:
    return abi.ATTRIBUTES.pack(inode, *abi.ATTRIBUTES.unpack(attributes)[1:])


def entry(node: Node, attributes: bytes, kept_s: float) -> bytes:
    """Encode a LOOKUP reply, which the kernel caches for ``ttl_s``, rounded up to its next tick."""
    seconds, rest_ns = divmod(int(kept_s * _SECOND_NS), _SECOND_NS)
    return abi.ENTRY_OUT.pack(node.number, 0, seconds, seconds, rest_ns, rest_ns) + attributes


def kept_attributes(attributes: bytes, kept_s: float) -> bytes:
    """Encode a GETATTR or SETATTR reply, which the kernel caches for ``ttl_s``."""
    return abi.ATTRIBUTES_OUT.pack(*divmod(int(kept_s * _SECOND_NS), _SECOND_NS), 0) + attributes


def directory_entry(number: int, name: bytes, following: int, kind: int) -> bytes:
    """Encode one entry of a READDIR reply."""
    head = abi.DIRECTORY_ENTRY.pack(number, following, len(name), stat.S_IFMT(kind) >> 12)
    return (head + name).ljust(-(-(len(head) + len(name)) // 8) * 8, b"\0")
