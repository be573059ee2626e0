"""A throwaway view of the database as of one commit, in the writer's process. Its changes stay in memory.

SQLite opens the null device and gets its pages from a virtual file, so it has no descriptor through which it could
change the database. The view takes no lock either, and so never delays a commit or a checkpoint.
"""

import os
import sqlite3
from collections.abc import Callable

from raftfs.limits import STATE_READER_CACHE_BYTES
from raftfs.server.state.storage.database_view import with_virtual_header
from raftfs.server.state.storage.packs import PackReader, StateConnection
from raftfs.server.state.storage.page_checksums import PAGE_BYTES, page_checksum
from raftfs.server.state.storage.page_verifier import PageVerifier
from raftfs.server.state.storage.read_hooks import VirtualFile, hookable_vfs, record_opened_files
from raftfs.server.state.storage.released_chunks import ReleasedChunks
from raftfs.server.state.storage.wal_checksums import frame_page_offset


class ScratchView:
    """``read`` returns the page at an offset of a file descriptor."""

    def __init__(self, verifier: PageVerifier, read: Callable[[int, int], bytes]) -> None:
        self._verifier = verifier
        self._read = read
        with verifier.wal.frozen_frames() as frames:
            self._checksums = verifier.copy_checksums()
            self._pages = verifier.wal.database_pages
            self._frames = frames
        self._newest_frames = {page: number for number, (page, _) in enumerate(self._frames)}
        self.has_lost_page = False
        """A query has failed because the writer has overwritten a page since, or because that is corrupt."""

    def connect(self, packs: PackReader) -> StateConnection:
        """Return a connection with an open transaction, which cannot be committed. Raises sqlite3.DatabaseError."""
        uri = f"file:{os.devnull}?mode=rw&nolock=1&vfs={hookable_vfs()}"
        with record_opened_files() as files:
            db = sqlite3.connect(uri, uri=True, isolation_level=None, factory=StateConnection)
        db.packs = packs
        db.released_chunks = ReleasedChunks()
        try:
            db.execute("PRAGMA mmap_size = 0")
            db.hooks = (VirtualFile(files.database, self._read_page, lambda: self._pages),)
            db.execute("PRAGMA journal_mode = MEMORY")
            db.execute("PRAGMA temp_store = MEMORY")
            db.execute(f"PRAGMA cache_size = -{STATE_READER_CACHE_BYTES // 1024}")
            db.execute("PRAGMA cache_spill = OFF")  # a changed page could not be read back
            db.execute("PRAGMA secure_delete = ON")  # like the writer, which therefore reads the pages that it frees
            db.execute("BEGIN")
        except BaseException:
            db.close()
            raise
        return db

    def _read_page(self, offset: int) -> bytes | None:
        page = offset // PAGE_BYTES + 1
        if page > self._pages:  # SQLite reads some pages that it is adding
            return bytes(PAGE_BYTES)
        places = [(self._verifier.fd, offset)]
        frame = self._newest_frames.get(page)
        if frame is None:
            checksum = self._checksums[page - 1]
        else:  # it is in the database once the WAL has been emptied
            _, checksum = self._frames[frame]
            places.insert(0, (self._verifier.wal.fd, frame_page_offset(frame)))
        for fd, start in places:
            data = self._read(fd, start)
            if len(data) == PAGE_BYTES and page_checksum(page, data) == checksum:
                return with_virtual_header(data, 0) if page == 1 else data
        self.has_lost_page = True
        return None
