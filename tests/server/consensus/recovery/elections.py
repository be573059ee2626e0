"""Runs an election step by step."""

from tests.server.consensus.harness.cluster import ELECTION_WAIT_S
from tests.server.consensus.harness.guarded_cluster import GuardedCluster


def campaign(cluster: GuardedCluster, name: str) -> None:
    """Let a node campaign after an election timeout: pre-votes, then votes."""
    cluster.clock.advance(ELECTION_WAIT_S)
    for _ in range(2):
        cluster.tick(name)
        cluster.network.drain()
