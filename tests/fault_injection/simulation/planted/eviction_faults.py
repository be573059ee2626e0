"""Planted bugs in replica eviction, for ``catalog``. Each omits a part of ``placement.eviction_rule``."""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from raftfs.server.service.placement import eviction_rule
from raftfs.server.service.placement.eviction_rule import CONDITIONS, Condition
from raftfs.server.service.service import Service
from raftfs.server.state import StateMachine
from raftfs.server.state.chunks.placement import load_placement
from raftfs.server.state.commands import Code, Placement, Result, SetPlacement, encode_placement
from raftfs.server.state.context import CommandContext
from tests.fault_injection.overrides import OverridingProxy, override
from tests.fault_injection.simulation.environment.chunk_files import SimChunkStore
from tests.fault_injection.simulation.planted.chunk_faults import keep_grace_period_on_release, keeping_grace_periods
from tests.fault_injection.simulation.planted.handler_table import handlers_of


def _eviction_conditions_except(*omitted: Condition) -> tuple[Condition, ...]:
    return tuple(condition for condition in CONDITIONS if condition not in omitted)


def _override_replica_confirmation(service: Service, confirm: Callable[[bytes], bool]) -> None:
    """Make a node confirm its replicas with ``confirm`` instead of ``ChunkStore.confirm``."""
    override(service.evictor, _store=OverridingProxy(service.evictor._store, confirm=confirm))


def evict_after_one_confirmation(service: Service) -> None:
    evictor = service.evictor

    async def locate_replicas(digests: Sequence[bytes]) -> tuple[dict[bytes, frozenset[str]], bool]:
        return dict.fromkeys(digests, service.context.consensus.configuration.ids), True

    override(evictor, _replicas=OverridingProxy(evictor._replicas, locate_replicas=locate_replicas))
    evictor.conditions = (
        *_eviction_conditions_except(eviction_rule.all_owners_confirmed, eviction_rule.enough_owners_confirmed),
        lambda case: bool(case.agreed),
    )


def confirm_without_renewing_grace(service: Service) -> None:
    """Planted bug: confirming a replica neither restarts its grace period nor cancels its pending eviction. The release
    of a chunk, which would mostly hide this, does not restart its grace period either."""
    store = service.replicas.store
    keep_grace_period_on_release(store.garbage)

    def confirm(digest: bytes) -> bool:
        is_candidate = digest in store._eviction_candidates
        with keeping_grace_periods(store.garbage, [digest]):
            found = store.confirm(digest)
        if is_candidate:
            store._eviction_candidates.add(digest)
        return found

    _override_replica_confirmation(service, confirm)


def confirm_without_reading(service: Service) -> None:
    """Planted bug: a member confirms a replica if the chunk's file exists, without verifying its content."""
    store = service.replicas.store

    def confirm(digest: bytes) -> bool:
        store._cancel_pending_deletion(digest)
        return store.has(digest)

    _override_replica_confirmation(service, confirm)


def confirm_before_durable(service: Service) -> None:
    """Planted bug: a member confirms a replica although the name of the chunk's file may not be durable."""
    store = service.replicas.store

    def confirm(digest: bytes) -> bool:
        store._cancel_pending_deletion(digest)
        return store.has(digest) and store._verify_or_quarantine(digest, store._chunk_file_path(digest))

    _override_replica_confirmation(service, confirm)


def confirm_without_owning_slot(service: Service) -> None:
    """Planted bug: a member confirms a replica in a slot that it does not own, and continues to evict that replica."""
    confirm_without_renewing_grace(service)
    service.evictor.may_confirm = lambda member, slot, newest: True


def evict_with_stale_table(service: Service) -> None:
    """Planted bug: a newer placement table does not cancel a pending eviction."""
    service.evictor.conditions = _eviction_conditions_except(eviction_rule.table_is_unchanged)


def evict_with_stale_confirmations(service: Service) -> None:
    service.evictor.conditions = _eviction_conditions_except(eviction_rule.confirmations_are_fresh)


def accept_ownerless_slots(machine: StateMachine) -> None:
    """Planted bug: the state machine stores a placement table in which half of the slots have no owner."""
    placement: Any = handlers_of(machine)[SetPlacement].__self__  # type: ignore[attr-defined]

    def accept(context: CommandContext, command: SetPlacement) -> Result:
        result: Result = placement.set(context, command)
        if result.code is Code.OK:
            table = load_placement(placement._db)
            slots = [row if number % 2 else [] for number, row in enumerate(table.slots)]
            data = encode_placement(Placement(table.number, table.replicas, slots, table.draining, table.witness))
            placement._db.execute("REPLACE INTO placement VALUES (1, ?, ?)", (table.number, data))
        return result

    handlers_of(machine)[SetPlacement] = accept


def evict_without_replica_minimum(service: Service) -> None:
    """Planted bug: if the placement table names no owner, a replica is evicted without any confirmation."""
    service.evictor.conditions = _eviction_conditions_except(eviction_rule.enough_owners_confirmed)


class EvictsDespiteNewPut(SimChunkStore):
    """Planted bug: storing a chunk again does not cancel its pending eviction."""

    def evict(self, digests: Iterable[bytes], may_evict: Callable[[bytes], bool]) -> list[bytes]:
        digests = list(digests)
        self._eviction_candidates.update(digests)
        return super().evict(digests, may_evict)
