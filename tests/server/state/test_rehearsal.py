"""A rehearsal does what the state machine would do, and leaves no trace."""

from itertools import count
from pathlib import Path

import pytest

from raftfs.server.state import StateMachine
from raftfs.server.state import commands as c
from raftfs.server.state.rehearsal import Rehearser
from tests.server.state.driver import Driver
from tests.server.state.recorded_logs import log_path, read_log

PATHS = [f"/b/{number:0100}" for number in range(200)]
WRITES = c.Transaction([], [c.CommitFile(path, 3000, bytes(3000), parents=True) for path in PATHS])
DELETION = c.encode(c.Envelope(c.DeleteKeys([c.KeyDeletion(path) for path in PATHS]), 5000))


def read_files(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@pytest.mark.parametrize(("entries", "stride"), [(300, 3), pytest.param(None, 7, marks=pytest.mark.deep)])
def test_rehearsal_predicts_the_results_of_a_recorded_log(tmp_path: Path, entries: int | None, stride: int) -> None:
    with Driver(tmp_path / "state.db", StateMachine) as driver:
        rehearser = Rehearser.open(driver.path)
        for index, entry in enumerate(read_log(log_path(8))[:entries], 1):
            sampled = entry.commands[:1] if index % stride == 0 else []
            predicted = [rehearser.rehearse(command, lambda: False) for command in sampled]
            results = driver.machine.apply(index, entry.term, entry.commands, entry.configuration)
            assert predicted == results[: len(predicted)]
            assert driver.machine.state_hash.startswith(entry.state_hash_prefix)
            driver.machine.pacer.empty_if_too_large()


def test_rehearsal_changes_no_file(driver: Driver) -> None:
    driver.do(WRITES)
    before = read_files(driver.path.parent)
    for envelope in (c.encode(c.Envelope(WRITES, 5000, "key")), DELETION):
        result = Rehearser.open(driver.path).rehearse(envelope, lambda: False)
        assert result.revision > driver.machine.revision
    assert read_files(driver.path.parent) == before


def test_rehearsal_does_not_hold_up_the_writer_and_starts_again_after_a_checkpoint(driver: Driver) -> None:
    driver.do(WRITES)
    pages = count()
    emptied = []

    def overwrite_at_the_tenth_page() -> bool:
        if next(pages) == 10:
            driver.do(WRITES)
            emptied.append(driver.machine.wal.try_empty())
        return False

    predicted = Rehearser.open(driver.path).rehearse(DELETION, overwrite_at_the_tenth_page)
    assert emptied == [True]
    assert [predicted] == driver.apply_entry(DELETION)
    assert not driver.machine.integrity.corruption.done()


@pytest.mark.parametrize("pages_max", [0, 10, 30])
def test_rehearsal_can_be_stopped(driver: Driver, pages_max: int) -> None:
    driver.do(WRITES)
    pages = count()
    assert Rehearser.open(driver.path).rehearse(DELETION, lambda: next(pages) >= pages_max) is None
