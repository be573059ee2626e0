"""SQLite's file layout, as far as the mount depends on it.

SQLite changes a database's journal and write-ahead log without locking them: the lock on the database protects them.
So the mount fences and saves them together with the database."""

import re
from collections.abc import Awaitable, Callable
from struct import Struct
from typing import Final

from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.lock_table import RangeLock

JOURNAL_SUFFIX: Final = "-journal"
_WAL_SUFFIX: Final = "-wal"
_WAL_INDEX_SUFFIX: Final = "-shm"
_AUXILIARY_SUFFIX: Final = re.compile(r"-(journal|wal|shm|mj[0-9A-F]{9})\Z")  # "mj": the journal of several databases
_WAL_IN_USE_OFFSET: Final = 128
_WAL_HEADER: Final = Struct(">I4xI20x")  # magic number, page size
_WAL_MAGIC: Final = (0x377F0682, 0x377F0683)
_FRAME_HEADER: Final = Struct(">4xIQ8x")  # pages in the database if this frame commits, else 0; salt


def owning_database_path(path: str) -> str:
    """Return the path of the database to which an SQLite auxiliary file belongs, or any other path unchanged."""
    return _AUXILIARY_SUFFIX.sub("", path)


def is_wal_file(node: Inode) -> bool:
    return node.name.endswith(_WAL_SUFFIX)


def is_wal_index(node: Inode) -> bool:
    return node.name.endswith(_WAL_INDEX_SUFFIX)


def is_wal_index_in_use_lock(node: Inode, lock: RangeLock) -> bool:
    """Return True for the lock that every process holds while it has a WAL index mapped. The index is shared memory, so
    all these processes must be on one machine."""
    return is_wal_index(node) and (lock.start, lock.stop) == (_WAL_IN_USE_OFFSET, _WAL_IN_USE_OFFSET + 1)


def files_covered_by_lock_on(node: Inode) -> list[Inode]:
    """Return the other open files that a lock on this file covers, in the order in which they must be saved."""
    if node.parent is None:
        return []
    database = node.name.removesuffix(_WAL_INDEX_SUFFIX)
    found = (node.parent.children.get(database + suffix) for suffix in (JOURNAL_SUFFIX, _WAL_SUFFIX, ""))
    return [other for other in found if other is not None and other is not node and other.content is not None]


class WalCommitDetector:
    """Detects the writes that commit a transaction in one SQLite write-ahead log. Unless ``synchronous`` is FULL or
    higher, no ``fsync`` follows them, so they are the last calls that can report a failed save of the commit."""

    def __init__(self) -> None:
        self._frame_bytes = 0
        # The end of the header of a commit frame that becomes valid when SQLite rewrites it with its checksum.
        self._awaited_stop = 0

    async def completes_commit(self, stop: int, read: Callable[[int, int], Awaitable[bytes]]) -> bool:
        """Return True if a write that ended at the offset ``stop`` has completed a commit."""
        if stop <= _WAL_HEADER.size:
            return False
        if stop == self._awaited_stop:
            self._awaited_stop = 0
            return True
        if not self._frame_bytes:
            magic, page_bytes = _WAL_HEADER.unpack(await read(0, _WAL_HEADER.size))
            if magic not in _WAL_MAGIC:
                return False
            self._frame_bytes = _FRAME_HEADER.size + page_bytes
        if (stop - _WAL_HEADER.size) % self._frame_bytes:
            return False
        start = stop - self._frame_bytes
        pages, salt = _FRAME_HEADER.unpack(await read(start, _FRAME_HEADER.size))
        if pages and not salt:
            self._awaited_stop = start + _FRAME_HEADER.size
        return bool(pages and salt)
