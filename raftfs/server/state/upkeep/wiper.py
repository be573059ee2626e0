"""The steps of ``wipe_deleted_data``, which remember between its runs what they have already wiped."""

from pathlib import Path

from raftfs import limits
from raftfs.server.state.erasure.pack_wiping import PackWiper
from raftfs.server.state.erasure.page_wiping import PageWiper
from raftfs.server.state.storage.pack_writer import PackWriter
from raftfs.server.state.storage.packs import StateConnection
from raftfs.server.state.upkeep.checkpoint_pacing import CheckpointPacer
from raftfs.server.state.upkeep.wal import WriteAheadLog


class Wiper:
    def __init__(
        self, path: Path, db: StateConnection, packs: PackWriter, wal: WriteAheadLog, pacer: CheckpointPacer
    ) -> None:
        self._db = db
        self._wal = wal
        self._pacer = pacer
        self._pages = PageWiper(path, db.verifier.fd)
        self.packs = PackWiper(db, packs)

    def wipe_unused_page_space(self, last: int | None) -> int:
        """Run one step of ``PageWiper``. Call this immediately after the WAL was emptied."""
        try:
            with self._wal.checkpoint_lock, self._db.verifier.rewrite_lock:
                regions_max = self._pacer.regions_per_checkpoint // 3  # it must read them too
                clock = self._pacer.clock
                deadline_s = clock() + limits.STATE_CHECKPOINT_S / 2  # leaves time for the step's fsync
                return self._pages.step(last, regions_max, lambda: clock() > deadline_s)
        finally:
            self._db.execute("PRAGMA shrink_memory")  # or a cached page would bring the wiped bytes back
