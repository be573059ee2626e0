"""Installing a state snapshot: the next start completes any step that a crash interrupted, and no newer data is
lost."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import msgspec
import pytest
from blake3 import blake3

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.disk import fsync
from raftfs.errors import CorruptData
from raftfs.fault_injection.in_memory.fakes import WatchedKernel
from raftfs.server.consensus import NO_OP, Journal
from raftfs.server.service.repair.state_transfer import install
from raftfs.server.state import Envelope, MakeDirectory, Reader, StateMachine, check_copy, copy_database, encode

OURS, THEIRS = 5, 40


def build_state(path: Path, entries: int) -> None:
    state = StateMachine(path, version=FORMAT_VERSION)
    for index in range(state.applied_index + 1, entries + 1):
        state.apply(index, 1, [encode(Envelope(MakeDirectory(f"/d{index}"), index))])
    state.close()


def build_journal(data_dir: Path, entries: int, *, term: int = 1) -> None:
    journal = Journal(data_dir / "journal", commit_floor=None)
    for index in range(journal.last_index + 1, entries + 1):
        journal.add(b"\x10" + b"x" * 20, index, term)
    journal.flush()
    journal.setCurrentTerm(7, "n3")
    journal.close()


@pytest.fixture
def behind(tmp_path: Path) -> Path:
    """A data directory with 5 log entries and a fetched state snapshot at index 40."""
    data_dir = tmp_path / "n1"
    data_dir.mkdir()
    build_state(data_dir / "state.db", OURS)
    build_journal(data_dir, OURS)
    build_state(tmp_path / "leader.db", THEIRS)
    (data_dir / "snapshot").mkdir()
    copy_database(tmp_path / "leader.db", data_dir / "snapshot" / "incoming.db")
    announce(data_dir)
    return data_dir


def announce(data_dir: Path, *, renews: bool = False) -> None:
    folder = data_dir / "snapshot"
    digest = blake3((folder / "incoming.db").read_bytes()).digest()
    (folder / "ready.json").write_bytes(
        msgspec.json.encode({"index": THEIRS, "term": 1, "digest": digest, "renews": renews})
    )


def check_installed(data_dir: Path) -> None:
    state = StateMachine(data_dir / "state.db")
    journal = Journal(data_dir / "journal", commit_floor=state.applied_index)
    assert state.applied_index == THEIRS
    assert (journal.first_index, journal.last_index, journal.last_term) == (THEIRS, THEIRS, 1)
    assert (journal.getCurrentTerm(), journal.getVotedForNodeId()) == (7, "n3"), "a vote is never forgotten"
    journal.add(b"\x10next", THEIRS + 1, 7)
    journal.flush()
    journal.close()
    assert state.apply(THEIRS + 1, 7, [encode(Envelope(MakeDirectory("/next"), THEIRS + 1))])[0].stat is not None
    state.close()
    reader = Reader(data_dir / "state.db")
    assert all(reader.stat(f"/d{index}") is not None for index in range(1, THEIRS + 1))
    reader.close()
    assert not (data_dir / "snapshot").exists()


def test_a_copy_is_whole_and_says_how_far_it_is(tmp_path: Path) -> None:
    state = StateMachine(tmp_path / "state.db", version=FORMAT_VERSION)
    state.apply(1, 1, [encode(Envelope(MakeDirectory("/in"), 1))])
    copy_database(tmp_path / "state.db", tmp_path / "copy.db")
    state.apply(2, 1, [encode(Envelope(MakeDirectory("/after"), 2))])
    assert check_copy(tmp_path / "copy.db").index == 1
    assert check_copy(tmp_path / "copy.db").state_hash != state.state_hash
    state.close()
    raw = bytearray((tmp_path / "copy.db").read_bytes())
    raw[4096 * 3 : 4096 * 3 + 200] = b"\xff" * 200
    (tmp_path / "copy.db").write_bytes(raw)
    with pytest.raises(CorruptData):
        check_copy(tmp_path / "copy.db")


def test_a_snapshot_takes_the_place_of_state_and_log(behind: Path) -> None:
    assert install(behind)
    check_installed(behind)
    assert not install(behind)


def test_the_new_database_never_meets_the_old_write_ahead_log(behind: Path) -> None:
    """If both directory changes shared one fsync, a disk could persist only the rename. SQLite would then replay the
    old write-ahead log into the new database."""
    log, incoming = behind / "state.db-wal", behind / "snapshot" / "incoming.db"
    synced_without_log = False

    def look(what: str, path: Path) -> None:
        nonlocal synced_without_log
        if incoming.exists():
            synced_without_log = (what, path) == ("directory", behind) and not log.exists()
        assert incoming.exists() or synced_without_log

    with fsync.simulated(WatchedKernel(look)):
        assert install(behind)
    check_installed(behind)


def test_without_a_snapshot_nothing_happens(tmp_path: Path) -> None:
    assert not install(tmp_path)


def test_a_snapshot_that_is_not_whole_is_dropped(behind: Path) -> None:
    (behind / "snapshot" / "ready.json").unlink()
    assert not install(behind)
    assert not (behind / "snapshot").exists()
    state = StateMachine(behind / "state.db")
    assert state.applied_index == OURS
    state.close()


def begin_log(data_dir: Path) -> None:
    Journal.begin_at(data_dir / "journal", THEIRS, 1, NO_OP)


def drop_wal(data_dir: Path) -> None:
    begin_log(data_dir)
    for suffix in ("-wal", "-shm", "-sums"):
        (data_dir / f"state.db{suffix}").unlink(missing_ok=True)


def replace_state(data_dir: Path) -> None:
    drop_wal(data_dir)
    os.replace(data_dir / "snapshot" / "incoming.db", data_dir / "state.db")


@pytest.mark.parametrize("step", [begin_log, drop_wal, replace_state], ids=lambda step: step.__name__)
def test_an_interrupted_installation_is_finished(behind: Path, step: object) -> None:
    assert callable(step)
    step(behind)
    install(behind)
    check_installed(behind)


def test_an_installation_may_be_interrupted_again_and_again(behind: Path) -> None:
    for _ in range(3):
        begin_log(behind)
    assert install(behind)
    check_installed(behind)


def test_a_crash_after_the_announcement_was_removed_leaves_a_whole_node(behind: Path) -> None:
    replace_state(behind)
    (behind / "snapshot" / "ready.json").unlink()
    assert not install(behind)
    check_installed(behind)


def test_entries_beyond_the_snapshot_are_never_thrown_away(behind: Path) -> None:
    """After the fetch, the member caught up from a new leader with a longer log, and acknowledged those entries."""
    build_journal(behind, THEIRS + 10)
    assert install(behind)
    journal = Journal(behind / "journal", commit_floor=OURS)
    assert journal.last_index == THEIRS + 10
    journal.close()


def test_a_state_beyond_the_snapshot_is_never_thrown_away(behind: Path) -> None:
    build_journal(behind, THEIRS + 10)
    build_state(behind / "state.db", THEIRS + 5)
    assert install(behind)
    state = StateMachine(behind / "state.db")
    assert state.applied_index == THEIRS + 5
    state.close()


def test_a_log_that_differs_at_the_snapshot_gives_way(behind: Path) -> None:
    """Entries that conflict with a committed entry cannot have been acknowledged by a majority."""
    shutil.rmtree(behind / "journal")
    build_journal(behind, THEIRS + 10, term=3)
    assert install(behind)
    check_installed(behind)


def test_a_damaged_announcement_is_refused_by_name(behind: Path) -> None:
    (behind / "snapshot" / "ready.json").write_bytes(b"{")
    with pytest.raises(CorruptData, match=r"ready\.json is corrupt"):
        install(behind)


@pytest.mark.parametrize("file", ["incoming.db", "ready.json"])
def test_a_snapshot_that_was_damaged_on_the_disk_is_never_installed(behind: Path, file: str) -> None:
    """Flip a bit in the database, or one in the ready file's index that leaves it a valid number."""
    path = behind / "snapshot" / file
    raw = bytearray(path.read_bytes())
    raw[raw.index(b"40") if file == "ready.json" else len(raw) - 3000] ^= 1
    path.write_bytes(raw)
    install(behind)
    assert not (behind / "snapshot").exists()
    state = StateMachine(behind / "state.db")
    journal = Journal(behind / "journal", commit_floor=state.applied_index)
    assert (state.applied_index, journal.first_index, journal.last_index) == (OURS, 1, OURS)
    journal.close()
    state.close()


def break_state(data_dir: Path) -> None:
    raw = bytearray((data_dir / "state.db").read_bytes())
    raw[4096 * 3 + 50] ^= 1
    (data_dir / "state.db").write_bytes(raw)
    with pytest.raises(CorruptData):
        StateMachine(data_dir / "state.db")


@pytest.mark.parametrize("interrupted", [False, True])
def test_a_copy_in_the_place_of_a_damaged_state_leaves_the_log_as_it_is(behind: Path, *, interrupted: bool) -> None:
    """The log entries after the snapshot may be acknowledged."""
    build_journal(behind, THEIRS + 20)
    break_state(behind)
    announce(behind, renews=True)
    if interrupted:
        for suffix in ("-wal", "-shm", "-sums"):
            (behind / f"state.db{suffix}").unlink(missing_ok=True)
    assert install(behind)
    state = StateMachine(behind / "state.db")
    journal = Journal(behind / "journal", commit_floor=state.applied_index)
    assert (state.applied_index, journal.first_index, journal.last_index) == (THEIRS, 1, THEIRS + 20)
    journal.close()
    state.close()


def test_a_copy_that_the_log_does_not_reach_back_to_is_dropped(behind: Path) -> None:
    break_state(behind)
    Journal.begin_at(behind / "journal", THEIRS + 5, 1, NO_OP)
    announce(behind, renews=True)
    assert install(behind)
    with pytest.raises(CorruptData):
        StateMachine(behind / "state.db")
    journal = Journal(behind / "journal", commit_floor=None)
    assert journal.first_index == THEIRS + 5
    journal.close()
