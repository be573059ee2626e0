"""Planted bugs in replica eviction, for ``catalog``. Each omits a part of ``placement.eviction_rule``."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from raftfs.fault_injection.simulation.environment.chunk_files import SimulatedChunks
from raftfs.fault_injection.simulation.planted.chunk_faults import With
from raftfs.server.service.placement import eviction_rule
from raftfs.server.service.placement.eviction_rule import CONDITIONS, Condition
from raftfs.server.service.service import Service
from raftfs.server.state import Code, Place, Placement, Result, StateMachine, encode
from raftfs.server.state.chunks.placement import load_placement


def _without(*left_out: Condition) -> tuple[Condition, ...]:
    return tuple(condition for condition in CONDITIONS if condition not in left_out)


def _confirm_by(service: Service, confirm: Callable[[bytes], bool]) -> None:
    """Make a node confirm its replicas with ``confirm`` instead of ``ChunkStore.confirm``."""
    trimmer: Any = service.trimmer
    trimmer._store = With(trimmer._store, confirm=confirm)


def ask_one_holder(service: Service) -> None:
    trimmer: Any = service.trimmer

    async def who_has(digests: Sequence[bytes]) -> tuple[dict[bytes, frozenset[str]], bool]:
        return dict.fromkeys(digests, service.context.consensus.configuration.ids), True

    trimmer._replicas = With(trimmer._replicas, who_has=who_has)
    trimmer.conditions = (
        *_without(eviction_rule.every_holder_agreed, eviction_rule.enough_agreed), lambda case: bool(case.agreed)
    )  # fmt: skip


def vouch_without_a_put(service: Service) -> None:
    """Planted bug: confirming a replica neither restarts its grace period nor cancels its pending eviction."""
    store: Any = service.replicas.store

    def confirm(digest: bytes) -> bool:
        noted, asked = store._unreferenced[digest[0]].get(digest), digest in store._asked_for
        found: bool = store.confirm(digest)
        if noted is not None:
            store._unreferenced[digest[0]][digest] = noted
        if asked:
            store._asked_for.add(digest)
        return found

    _confirm_by(service, confirm)


def vouch_without_reading(service: Service) -> None:
    """Planted bug: a member confirms a replica if the chunk's file exists, without verifying its content."""
    store: Any = service.replicas.store

    def confirm(digest: bytes) -> bool:
        store._note_needed(digest)
        return bool(store.has(digest))

    _confirm_by(service, confirm)


def vouch_before_durable(service: Service) -> None:
    """Planted bug: a member confirms a replica although the name of the chunk's file may not be durable."""
    store: Any = service.replicas.store

    def confirm(digest: bytes) -> bool:
        store._note_needed(digest)
        return bool(store.has(digest) and store._holds_undamaged(digest, store._path(digest)))

    _confirm_by(service, confirm)


def vouch_without_holding(service: Service) -> None:
    """Planted bug: a member confirms a replica in a slot that it does not own, and continues to evict that replica."""
    vouch_without_a_put(service)
    service.trimmer.may_vouch = lambda member, slot, newest: True


def give_up_by_an_old_table(service: Service) -> None:
    """Planted bug: a newer placement table does not cancel a pending eviction."""
    service.trimmer.conditions = _without(eviction_rule.table_is_the_same)


def give_up_by_old_answers(service: Service) -> None:
    service.trimmer.conditions = _without(eviction_rule.answers_are_young)


def accept_any_table(machine: StateMachine) -> None:
    """Planted bug: the state machine stores a placement table in which half of the slots have no owner."""
    places: Any = machine._handlers[Place].__self__  # type: ignore[attr-defined]

    def accept(command: Place) -> Result:
        result: Result = places.set(command)
        if result.code is Code.OK:
            table = load_placement(places._db)
            slots = [row if number % 2 else [] for number, row in enumerate(table.slots)]
            data = encode(Placement(table.number, table.copies, slots, table.leaving))
            places._db.execute("REPLACE INTO placement VALUES (1, ?, ?)", (table.number, data))
        return result

    machine._handlers[Place] = accept


def believe_the_table(service: Service) -> None:
    """Planted bug: if the placement table names no owner, a replica is evicted without any confirmation."""
    service.trimmer.conditions = _without(eviction_rule.enough_agreed)


class GivesUpWhatWasPut(SimulatedChunks):
    """Planted bug: putting a chunk again does not cancel its pending eviction."""

    def give_up(self, digests: Iterable[bytes], may_go: Callable[[bytes], bool]) -> list[bytes]:
        digests = list(digests)
        self._asked_for.update(digests)
        return super().give_up(digests, may_go)
