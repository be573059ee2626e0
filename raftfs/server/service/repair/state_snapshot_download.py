"""The files of a state snapshot while it is fetched, in the directory ``snapshot``.

``download.json`` says which snapshot it is. Each piece is verified as it arrives, and is written to ``incoming.db``
along with its page checksums, which protect it from then on. Nothing is synced before the end: after a restart, the
checksums show which pieces have reached the disk. ``ready.json`` finally hands the files over to
``state_snapshot_installation``.
"""

import os
import shutil
import time
from contextlib import suppress
from pathlib import Path
from typing import Final, Self

import msgspec

from raftfs import limits
from raftfs.common.disk import fsync, portability
from raftfs.common.disk.space import Volume
from raftfs.common.disk.write_pacing import WriteQueue
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import CorruptData
from raftfs.server.service.repair.state_snapshot_installation import (
    DOWNLOAD_FILE,
    SLACK_FILE,
    mark_state_snapshot_ready,
    read_state_snapshot_position,
)
from raftfs.server.service.repair.state_snapshot_protocol import StateSnapshotInfo, hash_piece
from raftfs.server.state.storage.page_checksums import PAGE_BYTES, PageChecksums

SNAPSHOT_RESERVE_BYTES: Final = 512 * 1024  # reserved on a full disk for installing a state snapshot

_PAGES_PER_PIECE: Final = limits.SNAPSHOT_PIECE_BYTES // PAGE_BYTES


class _DownloadRecord(msgspec.Struct, frozen=True):
    """The content of ``download.json``. If it is corrupt, the snapshot fails its verification."""

    source: str
    info: StateSnapshotInfo


class StateSnapshotDownload:
    """A partly fetched state snapshot from the member ``source``. All methods block. They may be repeated after an
    OSError, and must not run concurrently."""

    def __init__(self, directory: Path, source: str, info: StateSnapshotInfo) -> None:
        self.source = source
        self.info = info
        self.received_bytes = 0
        """The length of the verified prefix."""
        self._directory = directory
        self._path = directory / "incoming.db"
        self._checksums = PageChecksums(self._path)
        self._queue = WriteQueue(time.monotonic)

    @classmethod
    def load(cls, directory: Path) -> Self | None:
        """Return the download that a restart interrupted, if any. Call ``skip_stored_pieces`` before continuing it."""
        try:
            record = msgspec.json.decode((directory / DOWNLOAD_FILE).read_bytes(), type=_DownloadRecord)
        except FileNotFoundError:
            return None
        except (OSError, *UNDECODABLE):
            shutil.rmtree(directory, ignore_errors=True)
            return None
        return cls(directory, record.source, record.info)

    def create_files(self, *, preallocate: bool) -> None:
        """Replace the files of any earlier download. ``preallocate``: claim all necessary disk space now."""
        shutil.rmtree(self._directory, ignore_errors=True)
        self._directory.mkdir(mode=0o700)
        fsync.sync_directory(self._directory.parent)
        size = self.info.size
        self._path.touch(mode=0o600)
        self._checksums.create_without_checksums(size // PAGE_BYTES)
        fsync.write_durably(
            self._directory / DOWNLOAD_FILE, msgspec.json.encode(_DownloadRecord(self.source, self.info))
        )
        if preallocate:
            self._checksums.reserve(size // PAGE_BYTES)
            Volume().set_allocation(self._path, size)
            with suppress(OSError):
                Volume().set_allocation(self._directory / SLACK_FILE, SNAPSHOT_RESERVE_BYTES + size // 256)

    def skip_stored_pieces(self, count_max: int) -> bool:
        """Advance ``received_bytes`` over the pieces that are intact on disk. Return True if there may be more than
        ``count_max`` of them."""
        with self._path.open("rb") as file:
            for _ in range(count_max):
                first_page = self.received_bytes // PAGE_BYTES + 1
                try:
                    pages = self._checksums.verify_online(file.fileno(), first_page, _PAGES_PER_PIECE)
                except CorruptData:
                    return False
                if not pages:
                    return False
                self.received_bytes += pages * PAGE_BYTES
        return True

    def append(self, piece: bytes) -> None:
        """Verify and store the next piece. Raises CorruptData, in which case nothing has changed."""
        offset = self.received_bytes
        is_complete = len(piece) == min(limits.SNAPSHOT_PIECE_BYTES, self.info.size - offset)
        if not is_complete or hash_piece(piece) != self.info.digest_of_piece(offset):
            raise CorruptData(f"the piece at offset {offset} of the state snapshot does not match its digest")
        with self._path.open("r+b") as file:

            def write_range(start: int, stop: int) -> None:
                fsync.write_all(file.fileno(), memoryview(piece)[start:stop], offset + start)
                with fsync.guard_write(self._path):  # the final fsync would not report the failure again
                    portability.write_back(file.fileno())

            self._queue.write(len(piece), write_range)
        self._checksums.store(offset // PAGE_BYTES + 1, piece)
        self.received_bytes += len(piece)

    def mark_ready(self, *, renews: bool) -> None:
        """Make the complete snapshot durable, and have the next start install it. Raises CorruptData, or DataTooNew."""
        info = self.info
        applied = read_state_snapshot_position(self._path)
        if (applied.index, applied.term) != (info.index, info.term):
            raise CorruptData(
                f"the state snapshot in {self._path} is at index {applied.index}, but index {info.index} was expected"
            )
        # The data before ``ready.json``, on whose word the next start discards the old state.
        for path in (self._path, self._checksums.path):
            with path.open("rb") as file:
                fsync.sync_data(file.fileno(), path)
        if (slack := self._directory / SLACK_FILE).exists():
            os.truncate(slack, slack.stat().st_size // 2)
        mark_state_snapshot_ready(self._directory / "ready.json", info.index, info.term, info.digest, renews=renews)
