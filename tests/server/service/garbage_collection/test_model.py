"""The garbage collector follows its rules in random histories, and the same histories detect each omitted rule."""

import math
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest

from raftfs.server.chunks import FOLDERS
from raftfs.server.chunks.garbage_queue import QueueContents
from raftfs.server.state.storage.released_chunks import ReleasedChunks
from tests.fault_injection.overrides import OverridingProxy, override
from tests.fault_injection.simulation.planted.chunk_faults import keep_grace_period_on_release, keeping_grace_periods
from tests.server.service.garbage_collection.model import History, Violation
from tests.support.seeds import choose_seed
from tests.support.stages import quick_first
from tests.support.three_services import fake_cluster

STEPS_TO_DETECT_MAX = 10_000


@pytest.mark.parametrize("steps", [300, pytest.param(5000, marks=pytest.mark.deep)])
async def test_only_garbage_is_deleted_and_all_of_it(tmp_path: Path, steps: int) -> None:
    async with fake_cluster(tmp_path, 1) as single:
        history = History(single, choose_seed())
        await history.run(steps)
        assert history.deletions > 0


def skip_final_check(node: History) -> None:
    collect = node.store.collect
    override(node.store, collect=lambda _, due_s, is_spared: collect(lambda _: False, due_s, is_spared))


def skip_grace_period(node: History) -> None:
    collect = node.store.collect
    override(node.store, collect=lambda is_referenced, _, is_spared: collect(is_referenced, math.inf, is_spared))


def ignore_undecided_proposals(node: History) -> None:
    collect = node.store.collect
    override(node.store, collect=lambda is_referenced, due_s, _: collect(is_referenced, due_s))


def count_undecided_proposals_as_references(node: History) -> None:
    collect = node.store.collect

    def collect_wrongly(is_referenced: Callable[[bytes], bool], due_s: float, is_spared: Callable[[bytes], bool]):
        return collect(lambda digest: is_spared(digest) or is_referenced(digest), due_s)

    override(node.store, collect=collect_wrongly)


def ignore_pins(node: History) -> None:
    override(node.store, _is_pinned=lambda _: False)


def keep_grace_period_when_released(node: History) -> None:
    keep_grace_period_on_release(node.store.garbage)


def keep_grace_period_when_stored(node: History) -> None:
    def add_suspect(digest: bytes) -> None:
        with keeping_grace_periods(node.store.garbage, [digest]):
            node.store.garbage.add_suspect(digest)

    override(node.store, _cancel_pending_deletion=add_suspect)


def forget_stored_chunks(node: History) -> None:
    override(node.store, _cancel_pending_deletion=node.store.garbage.stop_waiting)


def forget_released_chunks(node: History) -> None:
    async def forget() -> None:
        for digest in node.machine.space.take_released_chunks().digests:
            node.store.garbage.stop_waiting(digest)

    override(node.collector, _queue_released_chunks=forget)


def forget_overflow(node: History) -> None:
    garbage = node.store.garbage
    start_grace_period = garbage.start_grace_period
    override(garbage, start_grace_period=lambda digest: garbage.has_capacity and start_grace_period(digest))


def skip_comparison_after_crash(node: History) -> None:
    node.store.garbage.restore(QueueContents([], []))


def save_queue_without_last_releases(node: History) -> None:
    space = OverridingProxy(node.machine.space, take_released_chunks=ReleasedChunks)
    override(node, machine=OverridingProxy(node.machine, space=space))


def trust_queue_of_another_state(node: History) -> None:
    override(node, machine=OverridingProxy(node.machine, state_hash=b""))


def trust_queue_of_other_files(node: History) -> None:
    override(node.store, directory_times_ns=lambda: [0] * FOLDERS)


def finish_erasure_before_deletion(node: History) -> None:
    override(node.store.garbage, oldest_waiting_s=lambda: math.inf)


def finish_erasure_before_comparison(node: History) -> None:
    advance = node.collector._advance_collected_index

    def advance_wrongly(sealed: int) -> None:
        garbage = node.store.garbage
        slots = garbage.slots_to_compare()
        with garbage.comparing(slots):
            advance(sealed)
        garbage.add(QueueContents([], slots))

    override(node.collector, _advance_collected_index=advance_wrongly)


class PlantedBug(NamedTuple):
    plant: Callable[[History], None]
    violation: str


PLANTED_BUGS = [
    PlantedBug(skip_final_check, "a referenced chunk"),
    PlantedBug(skip_grace_period, "within its grace period"),
    PlantedBug(ignore_undecided_proposals, "undecided proposal"),
    PlantedBug(ignore_pins, "a pinned chunk"),
    PlantedBug(keep_grace_period_when_released, "within its grace period"),
    PlantedBug(keep_grace_period_when_stored, "within its grace period"),
    PlantedBug(count_undecided_proposals_as_references, "never deleted|too early"),
    PlantedBug(forget_stored_chunks, "never deleted|too early"),
    PlantedBug(forget_released_chunks, "never deleted|too early"),
    PlantedBug(forget_overflow, "never deleted|too early"),
    PlantedBug(skip_comparison_after_crash, "never deleted|too early"),
    PlantedBug(save_queue_without_last_releases, "never deleted|too early"),
    PlantedBug(trust_queue_of_another_state, "never deleted|too early"),
    PlantedBug(trust_queue_of_other_files, "never deleted|too early"),
    PlantedBug(finish_erasure_before_deletion, "too early"),
    PlantedBug(finish_erasure_before_comparison, "too early"),
]
BUGS_BY_NAME = {bug.plant.__name__: bug for bug in PLANTED_BUGS}


@pytest.mark.sample(2)
@pytest.mark.parametrize("name", quick_first(6, list(BUGS_BY_NAME)))
async def test_planted_bug_is_detected(tmp_path: Path, name: str) -> None:
    bug = BUGS_BY_NAME[name]
    async with fake_cluster(tmp_path, 1) as single:
        with pytest.raises(Violation, match=bug.violation):
            await History(single, seed=1, plant=bug.plant).run(STEPS_TO_DETECT_MAX)
