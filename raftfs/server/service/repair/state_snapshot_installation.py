"""Replaces the state and the log with a fetched state snapshot, in steps that a crash may interrupt at any point.

The term, the vote and the node's guarantees are preserved (docs/design/consensus.md). The installation reads only a few
pages of the snapshot: it comes with page checksums, so the node verifies the others when it reads them.
"""

import logging
import os
import shutil
from contextlib import closing
from pathlib import Path
from typing import Final

import msgspec
from blake3 import blake3

from raftfs import limits
from raftfs.common.disk import fsync
from raftfs.common.disk.read_errors import UnreadableData, open_checked, read_at, read_file, require_working_disk
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import CorruptData
from raftfs.server.consensus import NO_OP, Journal
from raftfs.server.state import AppliedLogPosition, Reader, StateMachine
from raftfs.server.state.storage.packs import PackReader
from raftfs.server.state.storage.page_checksums import PAGE_BYTES, PageChecksums, WalState, page_checksum

log = logging.getLogger(__name__)

DOWNLOAD_FILE: Final = "download.json"
"""A file next to ``incoming.db`` that allows an interrupted download to resume."""
SLACK_FILE: Final = "slack"
"""A file next to ``incoming.db`` that reserves disk space for the installation."""

# The bytes of the first page that select the journal mode: https://www.sqlite.org/fileformat2.html#the_database_header
_JOURNAL_MODE: Final = slice(18, 20)
_ROLLBACK_MODE: Final = b"\1\1"
_WAL_MODE: Final = b"\2\2"


class _SnapshotReadyMarker(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of ``ready.json``, which records that ``incoming.db`` is a complete, verified state snapshot."""

    index: int
    term: int
    digest: bytes  # BLAKE3 of the whole file
    renews: bool = False  # True if it replaces a corrupt state while the log is intact


def mark_state_snapshot_ready(path: Path, index: int, term: int, digest: bytes, *, renews: bool = False) -> None:
    fsync.write_durably(path, msgspec.json.encode(_SnapshotReadyMarker(index, term, digest, renews)))


def install_state_snapshot(data_dir: Path, *, verify_all: bool = False, keep_download: bool = True) -> bool:
    """Replace the state and the log with a fetched snapshot; return True if there was one. Call at startup, before
    anything is opened. Resumes after a crash: every step is idempotent, and ``ready.json`` is deleted last.

    ``verify_all``: read the whole snapshot first, because no other member could repair it later. ``keep_download``:
    keep an incomplete snapshot, so that its download can resume.
    """
    directory = data_dir / "snapshot"
    ready = _load_snapshot_ready_marker(directory)
    if ready is None:
        if not (keep_download and (directory / DOWNLOAD_FILE).exists()):
            shutil.rmtree(directory, ignore_errors=True)
        return False
    incoming, state = directory / "incoming.db", data_dir / "state.db"
    for name in (SLACK_FILE, DOWNLOAD_FILE):
        (directory / name).unlink(missing_ok=True)
    if incoming.exists() and not _is_snapshot_intact(incoming, ready, verify_all=verify_all):
        log.error("the state snapshot in %s became corrupt after it was fetched; discarded it", directory)
    elif incoming.exists() and not _is_snapshot_superseded(data_dir, ready):
        log.info("installing the snapshot at index %d", ready.index)
        # The log first: once ``incoming`` is renamed, a resumed installation skips this block. A log that continues
        # the snapshot is kept, because its later entries may be acknowledged.
        if not (ready.renews and _log_contains_snapshot_entry(data_dir, ready)):
            Journal.reset_to_entry(data_dir / "journal", ready.index, ready.term, NO_OP)
        for suffix in ("-wal", "-shm", "-sums"):
            state.with_name(state.name + suffix).unlink(missing_ok=True)
        # Make the unlinks durable first, or SQLite could replay the old write-ahead log into the new database.
        fsync.sync_directory(data_dir)
        os.replace(incoming, state)
        fsync.sync_directory(data_dir)
        for pack in PackReader(state).directory.glob("*.pack"):  # delete now: opening the new database needs space
            pack.unlink()
    if not incoming.exists():
        _install_checksums(PageChecksums(incoming), state)
    # Last: while this file exists, the next start completes the installation.
    (directory / "ready.json").unlink()
    fsync.sync_directory(directory)
    shutil.rmtree(directory)
    return True


def _install_checksums(fetched: PageChecksums, state: Path) -> None:
    """Move the snapshot's checksums next to the installed database, unless that is done or release 0.2.0 fetched it.

    First switch the database to WAL mode. Otherwise SQLite would, and its first page would no longer match.
    """
    target = PageChecksums(state).path
    if target.exists() or not fetched.path.exists():
        return
    with state.open("r+b") as file:
        page = read_at(state, file.fileno(), PAGE_BYTES, 0)
        if fetched.read(1, 1) == (page_checksum(1, _with_journal_mode(page, _ROLLBACK_MODE)),):
            with fsync.guard_write(state):
                fsync.write_all(file.fileno(), _WAL_MODE, _JOURNAL_MODE.start)
            fsync.sync_data(file.fileno(), state)
            fetched.store(1, _with_journal_mode(page, _WAL_MODE))
    with fetched.path.open("rb") as file:
        fsync.sync_data(file.fileno(), fetched.path)
    os.replace(fetched.path, target)
    fsync.sync_directory(state.parent)


def _with_journal_mode(page: bytes, mode: bytes) -> bytes:
    return page[: _JOURNAL_MODE.start] + mode + page[_JOURNAL_MODE.stop :]


def verify_pending_state_snapshot(data_dir: Path) -> bool:
    """Return True if a fetched snapshot is waiting for the next start. Raise CorruptData if it is corrupt."""
    directory = data_dir / "snapshot"
    ready, incoming = _load_snapshot_ready_marker(directory), directory / "incoming.db"
    if ready is None or not incoming.exists():
        return False
    if not _is_snapshot_intact(incoming, ready, verify_all=True):
        raise CorruptData(
            f"{incoming} does not match the state snapshot that was fetched (from offset 0 to "
            f"{incoming.stat().st_size})"
        )
    return True


def _load_snapshot_ready_marker(directory: Path) -> _SnapshotReadyMarker | None:
    path = directory / "ready.json"
    try:
        return msgspec.json.decode(read_file(path), type=_SnapshotReadyMarker)
    except FileNotFoundError:
        return None
    except UnreadableData as error:
        raise CorruptData(f"{error.detail}; delete the directory {directory}") from error
    except UNDECODABLE as error:
        raise CorruptData(f"{path} is corrupt at offset 0: {error}; delete the directory {directory}") from error


def _is_snapshot_intact(incoming: Path, ready: _SnapshotReadyMarker, *, verify_all: bool) -> bool:
    """Return True if the snapshot still matches its checksums, and has the recorded index and term. Otherwise it can be
    deleted safely, unless the log was already reset for it; the log then reports that it does not match the state."""
    checksums = PageChecksums(incoming)
    try:
        if checksums.path.exists():
            checksums.verify_offline(WalState(b"", 0), None if verify_all else limits.STATE_STARTUP_PAGES)
        elif hash_file(incoming) != ready.digest:
            return False
        applied = read_state_snapshot_position(incoming)
    except CorruptData:
        require_working_disk(incoming.parent)  # SQLite reports a read from a failed disk as corruption
        return False
    return (applied.index, applied.term) == (ready.index, ready.term)


def _is_snapshot_superseded(data_dir: Path, ready: _SnapshotReadyMarker) -> bool:
    """Return True if the log or state advanced past the snapshot after it was fetched, under a leader with a longer
    log. Those entries may be acknowledged, so they must be kept. A log that starts at the snapshot's index, with an
    older state, indicates an interrupted installation. If the state is corrupt, only the log counts: its entries after
    the snapshot are reapplied."""
    if ready.renews:
        with closing(Journal(data_dir / "journal", commit_floor=None, read_only=True)) as journal:
            return journal.first_index > ready.index
    with closing(StateMachine(data_dir / "state.db")) as state:
        applied = state.applied_index
    return applied >= ready.index or _log_contains_snapshot_entry(data_dir, ready, after_first=True)


def _log_contains_snapshot_entry(data_dir: Path, ready: _SnapshotReadyMarker, *, after_first: bool = False) -> bool:
    """Return True if the log contains the snapshot's last entry, and can therefore continue from it."""
    with closing(Journal(data_dir / "journal", commit_floor=None, read_only=True)) as journal:
        first, last = journal.first_index + after_first, journal.last_index
        return first <= ready.index <= last and journal.term(ready.index) == ready.term


def read_state_snapshot_position(path: Path) -> AppliedLogPosition:
    """Raises CorruptData, DataTooNew or DataTooOld."""
    with closing(Reader(path)) as reader:
        return reader.applied_position()


def hash_file(path: Path) -> bytes:
    hasher = blake3()
    with open_checked(path) as file:
        while block := file.read(limits.SNAPSHOT_PIECE_BYTES):
            hasher.update(block)
    return hasher.digest()
