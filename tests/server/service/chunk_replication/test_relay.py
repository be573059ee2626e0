"""The acknowledgements of a member of a relay chain."""

import pytest

from raftfs.errors import DigestMismatch, InvalidRequest, Unavailable
from raftfs.server.chunks import hash_chunk
from raftfs.server.service.chunk_replication.relay.messages import StoreOrder, encode_order

DATA = b"relayed" * 100
DIGEST = hash_chunk(DATA)


async def order(three, member: str, source: str | None, data: bytes = b"", *, is_passed_on: bool = False) -> None:
    payload = encode_order(StoreOrder(0, DIGEST, source, grouped=False, is_passed_on=is_passed_on)) + data
    await three.network.deliver("n1", member, "chunk.relay", payload)


@pytest.mark.parametrize("is_in_memory", [True, False])
async def test_member_stores_what_it_pulls(three, is_in_memory: bool) -> None:
    await order(three, "n2", None, DATA, is_passed_on=is_in_memory)
    await order(three, "n3", "n2")
    assert three.services["n3"].replicas.store.get(DIGEST) == DATA


async def test_member_rejects_missing_and_corrupt_bytes_of_a_relay(three) -> None:
    with pytest.raises(Unavailable):
        await order(three, "n3", "n2")
    await order(three, "n2", None, DATA, is_passed_on=True)
    three.network.corrupt_responses("n2")
    with pytest.raises(DigestMismatch):
        await order(three, "n3", "n2")
    assert not three.services["n3"].replicas.store.has(DIGEST)


@pytest.mark.parametrize("kind", ["chunk.relay", "chunk.pull", "chunk.progress"])
async def test_invalid_requests_are_rejected(three, kind: str) -> None:
    for payload in (b"", b"\xff" * 50, encode_order(StoreOrder(0, b"short", None, False, False)) + DATA):
        with pytest.raises(InvalidRequest):
            await three.network.deliver("n1", "n2", kind, payload)
