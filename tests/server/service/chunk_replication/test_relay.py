"""The routes of relayed chunks, and what a member acknowledges."""

from __future__ import annotations

import pytest

from raftfs.errors import DigestMismatch, InvalidRequest, Unavailable
from raftfs.server.chunks import hash_chunk
from raftfs.server.service.chunk_replication.relay.messages import StoreOrder, encode_order
from raftfs.server.service.chunk_replication.relay.routes import RoutePlanner

DATA = b"relayed" * 100
DIGEST = hash_chunk(DATA)


def planner(**rates: float) -> RoutePlanner:
    routes = RoutePlanner()
    for member, rate in rates.items():
        routes.record_rate(member, rate)
    return routes


def test_chain_has_the_measured_members_by_speed() -> None:
    assert planner(a=1, b=3, c=2).plan("abcd", 0) == [["b", "c", "a"]]


def test_unfit_members_pass_nothing_on() -> None:
    assert planner(a=9, b=8, c=1).plan("abc", 0, unfit="ab") == [["c", "a"]]


def test_uploader_relays_only_if_the_other_link_is_slow() -> None:
    assert planner(a=10, b=8).plan("ab", 0, uploaders="a") == [["b", "a"]]
    assert planner(a=10, b=2).plan("ab", 0, uploaders="a") == [["a", "b"]]


def test_slow_disk_stays_last_after_it_has_caught_up() -> None:
    routes = planner(a=10, b=8)
    routes.backlog.update(a=12, b=10)
    assert routes.plan("ab", 0) == [["a", "b"]]
    routes.backlog["b"] = 0
    assert routes.plan("ab", 0) == [["b", "a"]]
    routes.backlog.clear()
    assert routes.plan("ab", 1e6) == [["b", "a"]]


def test_chain_avoids_a_suspended_hop() -> None:
    routes = planner(a=4, b=3, c=2, d=1)
    routes.suspend("b", "a", 0)
    assert routes.plan("abcd", 1) == [["a", "c", "b", "d"]]


def test_failing_hop_is_tried_less_and_less_often() -> None:
    routes = planner(a=1, b=1)
    tried_s = []
    for now_s in range(0, 10_000, 10):
        if routes.plan("ab", now_s):
            tried_s.append(now_s)
            routes.suspend("a", "b", now_s)
    assert tried_s == [0, 30, 150, 630, 2550, 6150, 9750]


def test_outdated_rates_are_measured_in_turn_and_rarely() -> None:
    routes = planner(a=1, b=1, c=1)
    measured = []
    for _ in range(200):
        if member := routes.choose_member_to_measure("bc"):
            measured.append(member)
            routes.record_rate(member, 1)
    assert measured == ["b", "c", "b"]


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
