"""Installing a state snapshot: the next start completes any step that a crash interrupted, and no newer data is
lost."""

import os
import shutil
from pathlib import Path

import msgspec
import pytest
from blake3 import blake3

from raftfs.common.disk import fsync
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.errors import CorruptData
from raftfs.server.consensus import NO_OP, Journal
from raftfs.server.service.repair.state_snapshot_installation import install_state_snapshot
from raftfs.server.state import Reader, StateMachine, copy_database, verify_database_copy
from raftfs.server.state.commands import Envelope, MakeDirectory, encode
from raftfs.server.state.reads.entries import stat_path
from tests.fault_injection.in_memory.fakes import WatchedKernel
from tests.server.service.repair.journals import build_journal

LOCAL_INDEX, SNAPSHOT_INDEX = 5, 40


def build_state(path: Path, entries: int) -> None:
    state = StateMachine(path, version=FORMAT_VERSION)
    for index in range(state.applied_index + 1, entries + 1):
        state.apply(index, 1, [encode(Envelope(MakeDirectory(f"/d{index}"), index))])
    state.close()


@pytest.fixture
def behind(tmp_path: Path) -> Path:
    """A data directory with 5 log entries and a fetched state snapshot at index 40."""
    data_dir = tmp_path / "n1"
    data_dir.mkdir()
    build_state(data_dir / "state.db", LOCAL_INDEX)
    build_journal(data_dir, LOCAL_INDEX)
    build_state(tmp_path / "leader.db", SNAPSHOT_INDEX)
    (data_dir / "snapshot").mkdir()
    copy_database(tmp_path / "leader.db", data_dir / "snapshot" / "incoming.db")
    mark_snapshot_ready(data_dir)
    return data_dir


def mark_snapshot_ready(data_dir: Path, *, renews: bool = False) -> None:
    directory = data_dir / "snapshot"
    digest = blake3((directory / "incoming.db").read_bytes()).digest()
    (directory / "ready.json").write_bytes(
        msgspec.json.encode({"index": SNAPSHOT_INDEX, "term": 1, "digest": digest, "renews": renews})
    )


def check_installed(data_dir: Path) -> None:
    state = StateMachine(data_dir / "state.db")
    journal = Journal(data_dir / "journal", commit_floor=state.applied_index)
    assert state.applied_index == SNAPSHOT_INDEX
    assert (journal.first_index, journal.last_index, journal.last_term) == (SNAPSHOT_INDEX, SNAPSHOT_INDEX, 1)
    assert (journal.getCurrentTerm(), journal.getVotedForNodeId()) == (7, "n3"), "a vote is never forgotten"
    journal.add(b"\x10next", SNAPSHOT_INDEX + 1, 7)
    journal.flush()
    journal.close()
    assert (
        state.apply(SNAPSHOT_INDEX + 1, 7, [encode(Envelope(MakeDirectory("/next"), SNAPSHOT_INDEX + 1))])[0].stat
        is not None
    )
    state.close()
    reader = Reader(data_dir / "state.db")
    assert all(reader.run_query(stat_path, f"/d{index}") is not None for index in range(1, SNAPSHOT_INDEX + 1))
    reader.close()
    assert not (data_dir / "snapshot").exists()


def test_database_copy_is_a_verified_point_in_time_image(tmp_path: Path) -> None:
    state = StateMachine(tmp_path / "state.db", version=FORMAT_VERSION)
    state.apply(1, 1, [encode(Envelope(MakeDirectory("/in"), 1))])
    copy_database(tmp_path / "state.db", tmp_path / "copy.db")
    state.apply(2, 1, [encode(Envelope(MakeDirectory("/after"), 2))])
    assert verify_database_copy(tmp_path / "copy.db").index == 1
    assert verify_database_copy(tmp_path / "copy.db").state_hash != state.state_hash
    state.close()
    raw = bytearray((tmp_path / "copy.db").read_bytes())
    raw[4096 * 3 : 4096 * 3 + 200] = b"\xff" * 200
    (tmp_path / "copy.db").write_bytes(raw)
    with pytest.raises(CorruptData):
        verify_database_copy(tmp_path / "copy.db")


def test_snapshot_replaces_the_state_and_the_log(behind: Path) -> None:
    assert install_state_snapshot(behind)
    check_installed(behind)
    assert not install_state_snapshot(behind)


def test_old_write_ahead_log_is_durably_removed_before_the_database_is_replaced(behind: Path) -> None:
    """If both directory changes shared one fsync, a disk could persist only the rename. SQLite would then replay the
    old write-ahead log into the new database."""
    log, incoming = behind / "state.db-wal", behind / "snapshot" / "incoming.db"
    synced_without_log = False

    def on_fsync(what: str, path: Path) -> None:
        nonlocal synced_without_log
        if incoming.exists():
            synced_without_log = (what, path) == ("directory", behind) and not log.exists()
        assert incoming.exists() or synced_without_log

    with fsync.simulated(WatchedKernel(on_fsync)):
        assert install_state_snapshot(behind)
    check_installed(behind)


def test_install_does_nothing_without_a_snapshot(tmp_path: Path) -> None:
    assert not install_state_snapshot(tmp_path)


def test_incomplete_snapshot_is_discarded(behind: Path) -> None:
    (behind / "snapshot" / "ready.json").unlink()
    assert not install_state_snapshot(behind)
    assert not (behind / "snapshot").exists()
    state = StateMachine(behind / "state.db")
    assert state.applied_index == LOCAL_INDEX
    state.close()


def reset_log(data_dir: Path) -> None:
    Journal.reset_to_entry(data_dir / "journal", SNAPSHOT_INDEX, 1, NO_OP)


def drop_wal(data_dir: Path) -> None:
    reset_log(data_dir)
    for suffix in ("-wal", "-shm", "-sums"):
        (data_dir / f"state.db{suffix}").unlink(missing_ok=True)


def replace_state(data_dir: Path) -> None:
    drop_wal(data_dir)
    os.replace(data_dir / "snapshot" / "incoming.db", data_dir / "state.db")


@pytest.mark.parametrize("step", [reset_log, drop_wal, replace_state], ids=lambda step: step.__name__)
def test_interrupted_installation_is_completed(behind: Path, step: object) -> None:
    assert callable(step)
    step(behind)
    install_state_snapshot(behind)
    check_installed(behind)


def test_installation_survives_repeated_interruptions(behind: Path) -> None:
    for _ in range(3):
        reset_log(behind)
    assert install_state_snapshot(behind)
    check_installed(behind)


def test_crash_after_the_ready_file_is_removed_leaves_an_intact_node(behind: Path) -> None:
    replace_state(behind)
    (behind / "snapshot" / "ready.json").unlink()
    assert not install_state_snapshot(behind)
    check_installed(behind)


def test_log_entries_beyond_the_snapshot_are_preserved(behind: Path) -> None:
    """After the fetch, the member caught up from a new leader with a longer log, and acknowledged those entries."""
    build_journal(behind, SNAPSHOT_INDEX + 10)
    assert install_state_snapshot(behind)
    journal = Journal(behind / "journal", commit_floor=LOCAL_INDEX)
    assert journal.last_index == SNAPSHOT_INDEX + 10
    journal.close()


def test_state_newer_than_the_snapshot_is_preserved(behind: Path) -> None:
    build_journal(behind, SNAPSHOT_INDEX + 10)
    build_state(behind / "state.db", SNAPSHOT_INDEX + 5)
    assert install_state_snapshot(behind)
    state = StateMachine(behind / "state.db")
    assert state.applied_index == SNAPSHOT_INDEX + 5
    state.close()


def test_log_that_conflicts_with_the_snapshot_is_replaced(behind: Path) -> None:
    """Entries that conflict with a committed entry cannot have been acknowledged by a majority."""
    shutil.rmtree(behind / "journal")
    build_journal(behind, SNAPSHOT_INDEX + 10, term=3)
    assert install_state_snapshot(behind)
    check_installed(behind)


def test_corrupt_ready_file_is_rejected_with_its_name(behind: Path) -> None:
    (behind / "snapshot" / "ready.json").write_bytes(b"{")
    with pytest.raises(CorruptData, match=r"ready\.json is corrupt"):
        install_state_snapshot(behind)


@pytest.mark.parametrize("file", ["incoming.db", "ready.json"])
def test_snapshot_corrupted_on_disk_is_never_installed(behind: Path, file: str) -> None:
    """Flip a bit in the database, or one in the ready file's index that leaves it a valid number."""
    path = behind / "snapshot" / file
    raw = bytearray(path.read_bytes())
    raw[raw.index(b"40") if file == "ready.json" else len(raw) - 3000] ^= 1
    path.write_bytes(raw)
    install_state_snapshot(behind)
    assert not (behind / "snapshot").exists()
    state = StateMachine(behind / "state.db")
    journal = Journal(behind / "journal", commit_floor=state.applied_index)
    assert (state.applied_index, journal.first_index, journal.last_index) == (LOCAL_INDEX, 1, LOCAL_INDEX)
    journal.close()
    state.close()


def corrupt_state(data_dir: Path) -> None:
    raw = bytearray((data_dir / "state.db").read_bytes())
    raw[4096 * 3 + 50] ^= 1
    (data_dir / "state.db").write_bytes(raw)
    with pytest.raises(CorruptData):
        StateMachine(data_dir / "state.db")


@pytest.mark.parametrize("interrupted", [False, True])
def test_snapshot_that_replaces_a_corrupt_state_preserves_the_log(behind: Path, *, interrupted: bool) -> None:
    """The log entries after the snapshot may be acknowledged."""
    build_journal(behind, SNAPSHOT_INDEX + 20)
    corrupt_state(behind)
    mark_snapshot_ready(behind, renews=True)
    if interrupted:
        for suffix in ("-wal", "-shm", "-sums"):
            (behind / f"state.db{suffix}").unlink(missing_ok=True)
    assert install_state_snapshot(behind)
    state = StateMachine(behind / "state.db")
    journal = Journal(behind / "journal", commit_floor=state.applied_index)
    assert (state.applied_index, journal.first_index, journal.last_index) == (SNAPSHOT_INDEX, 1, SNAPSHOT_INDEX + 20)
    journal.close()
    state.close()


def test_snapshot_older_than_the_start_of_the_log_is_discarded(behind: Path) -> None:
    corrupt_state(behind)
    Journal.reset_to_entry(behind / "journal", SNAPSHOT_INDEX + 5, 1, NO_OP)
    mark_snapshot_ready(behind, renews=True)
    assert install_state_snapshot(behind)
    with pytest.raises(CorruptData):
        StateMachine(behind / "state.db")
    journal = Journal(behind / "journal", commit_floor=None)
    assert journal.first_index == SNAPSHOT_INDEX + 5
    journal.close()
