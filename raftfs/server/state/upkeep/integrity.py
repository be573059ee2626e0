"""Finds corruption in the database of a running member, and corrects flipped bits."""

from concurrent.futures import Future
from pathlib import Path

from raftfs.errors import CorruptData
from raftfs.server.state.storage.pack_writer import PackWriter
from raftfs.server.state.storage.packs import CorruptContent, StateConnection
from raftfs.server.state.storage.page_checksums import CorruptPage, PageChecksums
from raftfs.server.state.upkeep.wal import WriteAheadLog


class IntegrityChecker:
    def __init__(self, path: Path, db: StateConnection, packs: PackWriter, wal: WriteAheadLog) -> None:
        self._path = path
        self._verifier = db.verifier
        self._fd = db.verifier.fd
        self._packs = packs
        self._wal = wal

    @property
    def corruption(self) -> Future[CorruptData]:
        """Resolves to the first corruption that the writer or a reader in this process meets in the database."""
        return self._verifier.corruption

    def verify_pages(self, first: int, count: int) -> int:
        """Verify up to ``count`` pages on disk against their checksums, starting at page ``first`` (1-based), and
        return the number verified. Page 1 includes the WAL. Thread-safe. Raises CorruptData (with file and offset) or
        OSError."""
        try:
            with self._wal.checkpoint_lock:
                if first == 1:
                    self._verifier.wal.verify_on_disk()
                verified = PageChecksums(self._path).verify_online(self._fd, first, count)
                if self._verifier.vfs is None:  # that skipped the pages with a copy in the WAL
                    self._verifier.verify_source_pages(range(first, first + verified))
                return verified
        except CorruptData as error:
            self._verifier.report(error)
            raise

    def try_correct_bit_flips(self, found: CorruptData) -> bool:
        """Correct single flipped bits in the database and its WAL; see ``PageChecksums.correct_bit_flips``. Return True
        if that repairs the corruption that was ``found``. Reopen all connections afterwards. Raises OSError."""
        try:
            corrected = self._correct_bit_flips()
        except CorruptData:
            return False
        if not isinstance(found, CorruptPage):  # SQLite reports a flip in the file's header before it is verified
            return 1 in corrected
        # A page that was rewritten in the meantime is intact only if it was verified when it was read.
        return found.page in corrected or self._verifier.vfs is not None

    def _correct_bit_flips(self) -> list[int]:
        checksums = PageChecksums(self._path)
        with self._wal.checkpoint_lock:
            corrected = self._verifier.wal.correct_bit_flips() + checksums.correct_bit_flips(self._fd)
        self._wal.try_empty()  # a page of the database is skipped while the WAL has a copy of it
        with self._wal.checkpoint_lock:
            return corrected + checksums.correct_bit_flips(self._fd)

    def take_corrupt_contents(self) -> list[CorruptContent]:
        """Return the corrupt contents found in packs since the last call."""
        found = self._packs.corrupt_contents
        self._packs.corrupt_contents = {}
        return [*found.values()]

    def detach(self) -> None:
        """Call this before the database is closed, after which its descriptor may stand for another file."""
        self._fd = -1
