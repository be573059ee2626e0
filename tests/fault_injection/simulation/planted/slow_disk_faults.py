"""Planted bugs in the reactions to slow disks. Each switches off one rule."""

from collections.abc import Mapping

from raftfs.server.service.cluster.slow_leader import PeerLatency
from raftfs.server.service.cluster.status import NodeStatus
from raftfs.server.service.service import Service
from tests.fault_injection.overrides import override


def skip_prefetching(service: Service) -> None:
    override(service.proposer, prefetcher=None)


def admit_all_large_commands(service: Service) -> None:
    assert service.proposer.admission is not None
    service.proposer.admission._large_commands.set_limit(1000)


def admit_all_smaller_commands(service: Service) -> None:
    assert service.proposer.admission is not None
    override(service.proposer.admission._items_of_others, _fits=lambda _amount: True)


def accept_any_disk(service: Service) -> None:
    override(service.slow_leader, _is_acceptable=lambda _own_s: True)


def assume_others_are_faster(service: Service) -> None:
    def find_successors(_own_s: float, statuses: Mapping[str, NodeStatus | None]) -> dict[str, PeerLatency]:
        return dict.fromkeys(statuses, PeerLatency(0.0, 0.0))

    override(service.slow_leader, _find_successors=find_successors)
