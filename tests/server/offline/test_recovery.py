"""Recovery loses no data, at whichever step a crash or power loss interrupts it: the next start or try completes it."""

import os
import shutil
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.errors import ConfigError, Conflict, CorruptData, NotFound
from raftfs.server.consensus import Configuration, Journal, RejoinFile
from raftfs.server.consensus.log.entries import decode_entries
from raftfs.server.data_directory import lock
from raftfs.server.offline.recovery import finish, survivor
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import CommitFile, Envelope, LeaseAcquire, encode
from tests.server.offline.interrupted_recovery import (
    LAST,
    SYNCS_TO_DECIDE,
    PowerLossKernel,
    check_recovered,
    interrupt,
    recover,
)
from tests.server.offline.stopped_nodes import MEMBERS, TERM, build_node, fully_applied_node, node_with_unapplied


def test_survivor_becomes_a_single_member_cluster(tmp_path: Path) -> None:
    data_dir = node_with_unapplied(tmp_path / "n3")
    assert recover(data_dir).index == LAST + 1
    check_recovered(data_dir)
    assert finish(data_dir) is None


RESUMERS: dict[str, Callable[[Path], object]] = {"command": recover, "start": finish}


def count_recovery_fsyncs(folder: Path) -> int:
    data_dir = node_with_unapplied(folder / "n3")
    kernel = PowerLossKernel(data_dir, None)
    recover(data_dir, kernel)
    return kernel.syncs


@pytest.mark.sample(1)
@pytest.mark.parametrize("again", RESUMERS)
@pytest.mark.parametrize("power", [False, True], ids=["killed", "power"])
def test_recovery_can_be_interrupted_at_every_step(tmp_path: Path, power: bool, again: str) -> None:
    """The process is killed, or a power loss discards everything that was not fsynced."""
    original = node_with_unapplied(tmp_path / "original")
    steps = count_recovery_fsyncs(tmp_path / "count")
    assert steps >= 8
    undone = 0
    for step in range(steps):
        data_dir = tmp_path / f"step-{step}"
        shutil.copytree(original, data_dir)
        kernel = interrupt(data_dir, step)
        if power:
            kernel.lose_power()
        if not (data_dir / "recovery.json").exists() and not (data_dir / "recovered.json").exists():
            undone += 1
            with survivor(data_dir) as found:
                assert found.survey().last_term_and_index == (TERM, LAST), "nothing was decided, so nothing was changed"
            recover(data_dir)
        RESUMERS[again](data_dir) if (data_dir / "recovery.json").exists() else None
        check_recovered(data_dir)
    assert 1 <= undone < steps


def test_recovery_can_be_interrupted_repeatedly(tmp_path: Path) -> None:
    data_dir = node_with_unapplied(tmp_path / "n3")
    for step in (SYNCS_TO_DECIDE, 0, 1, 2, 0, 3):
        interrupt(data_dir, step)
    assert (data_dir / "recovery.json").exists()
    finish(data_dir)
    check_recovered(data_dir)


def test_recovery_decided_for_another_log_is_rejected(tmp_path: Path) -> None:
    data_dir = node_with_unapplied(tmp_path / "n3")
    interrupt(data_dir, SYNCS_TO_DECIDE)
    with closing(Journal(data_dir / "journal", commit_floor=None)) as journal:
        journal.add(b"\x10other", journal.last_index + 1, TERM)
        journal.flush()
    with pytest.raises(CorruptData, match="expects the Raft log to end at index 13"):
        finish(data_dir)


@pytest.mark.parametrize("name", ["recovery.json", "recovered.json"])
def test_corrupt_recovery_file_is_reported(tmp_path: Path, name: str) -> None:
    data_dir = node_with_unapplied(tmp_path / "n3")
    recover(data_dir) if name == "recovered.json" else interrupt(data_dir, SYNCS_TO_DECIDE)
    path = data_dir / name
    raw = path.read_bytes()
    for damaged in (raw.replace(b'"old_uuid": "uuid-3"', b'"old_uuid": "uuid-2"'), raw[:-5], b""):
        path.write_bytes(damaged)
        with pytest.raises(CorruptData, match=rf"{name} is corrupt at offset 0"), survivor(data_dir):
            pass


def test_running_node_cannot_be_recovered(tmp_path: Path) -> None:
    data_dir = fully_applied_node(tmp_path / "n3")
    fd = lock(data_dir)
    try:
        with pytest.raises(ConfigError, match="in use by another process"), survivor(data_dir):
            pass
    finally:
        os.close(fd)
    with survivor(data_dir), pytest.raises(ConfigError, match="in use"):
        lock(data_dir)


def test_unused_data_directory_has_nothing_to_recover(tmp_path: Path) -> None:
    for name in ("absent", "empty"):
        if name == "empty":
            (tmp_path / name).mkdir()
        with pytest.raises(NotFound, match="no node has ever been started"), survivor(tmp_path / name):
            pass
        assert not (tmp_path / name / "lock").exists()


def test_node_with_an_empty_log_and_no_state_cannot_be_recovered(tmp_path: Path) -> None:
    data_dir = fully_applied_node(tmp_path / "n3")
    for name in ("journal", "state.db"):
        path = data_dir / name
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    with closing(Journal(data_dir / "journal")):
        pass
    (data_dir / "state.db-sums").unlink()
    with pytest.raises(CorruptData, match=r"state\.db is missing"), survivor(data_dir):
        pass


@pytest.mark.parametrize("name", ["node.json", "state.db", "journal/term"])
def test_missing_file_is_reported_by_name(tmp_path: Path, name: str) -> None:
    data_dir = fully_applied_node(tmp_path / "n3")
    (data_dir / name).unlink()
    with pytest.raises(CorruptData, match=rf"{name} is missing.*raftfs cluster fsck"), survivor(data_dir) as found:
        found.survey()


@pytest.mark.parametrize("name", ["state.db", "journal/000000000001.segment"])
def test_corruption_is_reported_with_its_offset(tmp_path: Path, name: str) -> None:
    data_dir = fully_applied_node(tmp_path / "n3")
    with closing(Journal(data_dir / "journal", segment_bytes=1, commit_floor=None)) as journal:
        journal.add(b"\x10more", journal.last_index + 1, TERM)  # a new segment: the earlier ones count as durable
        journal.flush()
    path = data_dir / name
    raw = bytearray(path.read_bytes())
    raw[len(raw) // 2] ^= 0x40
    path.write_bytes(raw)
    with (
        pytest.raises(CorruptData, match=rf"{Path(name).name}.* offset \d+.*raftfs cluster fsck"),
        survivor(data_dir) as found,
    ):
        found.survey()


def test_node_that_is_rejoining_after_data_loss_is_rejected(tmp_path: Path) -> None:
    data_dir = fully_applied_node(tmp_path / "n3")
    (data_dir / "rejoin.json").write_text("{}")
    with pytest.raises(Conflict, match=r"rejoin\.json shows that this node lost data"), survivor(data_dir):
        pass


def test_a_node_that_rejoins_after_a_rollback_can_be_the_survivor(tmp_path: Path) -> None:
    data_dir = node_with_unapplied(tmp_path / "n3")
    RejoinFile(data_dir).record_rollback("it had reached a later index")
    recover(data_dir)
    check_recovered(data_dir)
    assert RejoinFile(data_dir).stage is None


def test_single_member_cluster_needs_no_recovery(tmp_path: Path) -> None:
    with closing(build_node(tmp_path / "n3", members=Configuration(MEMBERS.members[2:]))):
        pass
    with survivor(tmp_path / "n3") as found, pytest.raises(Conflict, match="only voting member"):
        found.recover(found.survey())


def test_removed_member_needs_its_configuration_file_for_its_addresses(tmp_path: Path) -> None:
    with closing(build_node(tmp_path / "n3", members=MEMBERS.without_member("n3"))):
        pass
    with survivor(tmp_path / "n3") as found, pytest.raises(ConfigError, match="pass its configuration file"):
        found.recover(found.survey())


def test_recovery_keeps_entries_that_may_be_uncommitted(tmp_path: Path) -> None:
    data_dir = node_with_unapplied(tmp_path / "n3")
    with closing(Journal(data_dir / "journal", commit_floor=None)) as journal:
        before = [journal.data(index) for index in range(1, LAST + 1)]
    recover(data_dir)
    with closing(Journal(data_dir / "journal", commit_floor=None)) as journal:
        assert [journal.data(index) for index in range(1, LAST + 1)] == before


def use_numbers(data_dir: Path) -> tuple[int, int]:
    """Apply the rest of the log, and return the revision of the next write and the token of the next lease."""
    with closing(StateMachine(data_dir / "state.db")) as machine:
        with closing(Journal(data_dir / "journal", commit_floor=None)) as journal:
            for entry in decode_entries(journal, machine.applied_index + 1, journal.last_index):
                machine.apply(entry.index, entry.term, entry.commands, entry.configuration)
            term = journal.last_term
        commands = [encode(Envelope(one, 9_000)) for one in (CommitFile("/f", 0, b""), LeaseAcquire("/a", "me", 5000))]
        written, acquired = machine.apply(machine.applied_index + 1, term, commands)
    return written.revision, acquired.lease.token


def test_recovery_skips_the_revisions_and_fencing_tokens_that_lost_members_may_have_used(tmp_path: Path) -> None:
    lost = use_numbers(node_with_unapplied(tmp_path / "lost"))
    data_dir = node_with_unapplied(tmp_path / "survivor")
    recover(data_dir)
    assert lost == (5, 1)
    assert use_numbers(data_dir) == (5 + limits.RECOVERY_GAP_REVISIONS, 5 + limits.RECOVERY_GAP_REVISIONS)
