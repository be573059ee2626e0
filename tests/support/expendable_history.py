"""Prunes expendable history without waiting for a shortage."""

from raftfs.server.state.bucket_history import find_oldest_candidates
from raftfs.server.state.commands import PruneExpendable
from tests.fault_injection.in_memory.cluster import InProcessCluster


async def prune_expendable_history(cluster: InProcessCluster) -> None:
    leader = cluster.nodes["n1"].service
    candidates = find_oldest_candidates(leader.reader, None, 100)
    await leader.proposer.propose(PruneExpendable([one.version for one in candidates], chunk_grace_ms=0))
