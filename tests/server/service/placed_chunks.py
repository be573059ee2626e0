"""Helpers that set the placement table of an in-process cluster, and store chunks on chosen members."""

from collections.abc import Iterable
from itertools import count

from raftfs.server.chunks import FOLDERS, hash_chunk
from raftfs.server.state.commands import ChunkRef, CommitFile, SetPlacement, UploadBegin, UploadChunk
from tests.support.three_services import FakeCluster

HALF_OF_SLOTS = FOLDERS // 2


def data_in_half(half: int, number: int = 0) -> bytes:
    """Return bytes whose chunk falls in the lower (0) or the upper (1) half of the slots."""
    found = (b"%d %d" % (number, n) * 1000 for n in count())
    return next(data for data in found if hash_chunk(data)[0] // HALF_OF_SLOTS == half)


async def set_placement(cluster: FakeCluster, lower: str, upper: str, *, copies: int = 3, leaving: str = "") -> None:
    """Set a placement table with these replica owners for the lower and the upper half of the slots."""
    present = cluster.leader.reader.placement().number
    slots = [lower.split()] * HALF_OF_SLOTS + [upper.split()] * HALF_OF_SLOTS
    await cluster.leader.proposer.propose(SetPlacement(present, copies, slots, leaving.split()))


async def store_on(cluster: FakeCluster, members: Iterable[str], path: str, data: bytes) -> bytes:
    """Store a one-chunk file on only these members, and return the chunk's digest."""
    digest, propose = hash_chunk(data), cluster.leader.proposer.propose
    for name in members:
        cluster.stores[name].put(digest, data)
    upload = (await propose(UploadBegin(path, 60_000))).upload
    assert upload is not None
    await propose(UploadChunk(upload.id, 0, ChunkRef(digest, len(data)), sorted(members)))
    await propose(CommitFile(path, len(data), upload=upload.id))
    return digest
