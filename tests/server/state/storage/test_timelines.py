"""Timelines distinguish two histories that reach the same revision."""

from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from raftfs.errors import Diverged
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import ClockStep, CommitFile, Envelope, Prune, SwitchFormat, encode
from raftfs.server.state.reads.position import read_cluster_identity, read_timeline_id_at, require_on_timeline
from tests.server.state.driver import Driver, open_test_machine


def write(driver: Driver, term: int, time_ms: int, clock_step: ClockStep | None = None) -> tuple[int, str | None]:
    """Apply a write, and return the bookmark after it."""
    command = encode(Envelope(CommitFile("/f", 0, data=b""), time_ms, clock_step=clock_step))
    driver.machine.apply(driver.machine.applied_index + 1, term, [command])
    return driver.machine.revision, driver.reader.run_query(read_timeline_id_at, driver.machine.revision)


@pytest.fixture
def twins(tmp_path: Path) -> Iterator[tuple[Driver, Driver]]:
    """Two states with the same history, like a cluster and a snapshot of its disks."""
    with ExitStack() as stack:
        one, two = (stack.enter_context(Driver(tmp_path / name)) for name in "ab")
        for time_ms in (1, 2):
            assert write(one, 1, time_ms) == write(two, 1, time_ms)
        yield one, two


def test_a_bookmark_stays_valid_across_elections_and_restarts(twins: tuple[Driver, Driver]) -> None:
    driver, _ = twins
    bookmarks = [write(driver, 1, 3), write(driver, 2, 4)]
    driver.reopen()
    bookmarks += [write(driver, 2, 5), write(driver, 7, 6)]
    assert len({timeline for _, timeline in bookmarks}) == 3
    for bookmark in bookmarks:
        driver.reader.run_query(require_on_timeline, *bookmark)


@pytest.mark.parametrize("lost_term", [1, 2])
def test_a_rollback_is_detected_after_the_revision_is_reached_again(
    twins: tuple[Driver, Driver], lost_term: int
) -> None:
    original, restored = twins
    shared, lost = (2, original.reader.run_query(read_timeline_id_at, 2)), write(original, lost_term, 3)
    with pytest.raises(Diverged):
        restored.reader.run_query(require_on_timeline, lost[0], None)
    assert write(restored, 2, 4)[0] == lost[0]
    with pytest.raises(Diverged):
        restored.reader.run_query(require_on_timeline, *lost)
    restored.reader.run_query(require_on_timeline, *shared)


def test_a_clock_step_starts_a_timeline_without_an_election(twins: tuple[Driver, Driver]) -> None:
    """Models virtual machines restored with their memory. The step arrives with a command that changes nothing."""
    original, restored = twins
    lost = write(original, 1, 3)
    restored.apply_entry(encode(Envelope(Prune(), 90_000, clock_step=ClockStep(2, 89_998))))
    restored.reopen()
    write(restored, 1, 90_001)
    with pytest.raises(Diverged):
        restored.reader.run_query(require_on_timeline, *lost)


def test_revisions_from_before_the_switch_get_a_timeline(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(StateMachine, version=4)) as driver:
        assert write(driver, 1, 1) == (1, None)
        driver.do(SwitchFormat(4, 5))
        assert (
            driver.reader.run_query(read_timeline_id_at, 0)
            == driver.reader.run_query(read_timeline_id_at, 1)
            is not None
        )
        driver.reader.run_query(require_on_timeline, 1, None)


def test_the_identity_comes_from_the_nonce_and_outlives_its_timeline(tmp_path: Path) -> None:
    identities = set()
    for nonce in (b"a", b"b"):
        with Driver(tmp_path / nonce.hex(), partial(StateMachine, version=4)) as driver:
            assert driver.reader.run_query(read_cluster_identity) is None
            driver.do(SwitchFormat(4, 5, nonce))
            identities.add(driver.reader.run_query(read_cluster_identity))
    assert len(identities - {None}) == 2
    with Driver(tmp_path / "state.db", partial(open_test_machine, timelines_max=1)) as driver:
        write(driver, 1, 1)
        identity = driver.reader.run_query(read_cluster_identity)
        driver.reopen()
        for term in (2, 3):
            write(driver, term, term)
        assert driver.reader.run_query(read_cluster_identity) == identity is not None


def test_a_bookmark_whose_timeline_was_pruned_is_rejected(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(open_test_machine, timelines_max=2)) as driver:
        first, second, _ = (write(driver, term, term) for term in (1, 2, 3))
        driver.reader.run_query(require_on_timeline, *second)
        with pytest.raises(Diverged):
            driver.reader.run_query(require_on_timeline, *first)
