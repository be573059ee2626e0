"""Divergence detection: a member whose state differs from a majority's fetches that state, and no other member
stops."""

from __future__ import annotations

import random
from contextlib import suppress

import msgspec
import pytest

from raftfs.errors import InvalidRequest, Unavailable
from raftfs.server.service.repair.divergence import Verdict, judge
from raftfs.server.state import Copy, check_copy
from raftfs.server.state.rules import RULES
from tests.support.three_services import STALE, Trio, until

A, B, C, D = b"a", b"b", b"c", b"d"


@pytest.mark.parametrize(
    ("mine", "others", "verdict"),
    [
        ({1: A, 9: A}, [{1: A, 9: A}, {1: A, 9: A}], Verdict()),
        ({1: A, 9: B}, [{1: A, 9: A}, {1: A, 9: A}], Verdict(right=("n2", "n3"), entry=9)),
        ({1: A, 9: A}, [{1: A, 9: A}, {1: A, 9: B}], Verdict()),  # n3 detects its own divergence
        ({1: A, 9: B}, [{1: A, 9: A}, {1: A}], Verdict(doubt=("n2",), entry=9)),  # no majority yet
        ({1: A, 5: B, 9: D}, [{1: A, 5: B}, {1: A, 5: C, 9: C}], Verdict()),  # a diverged member stays diverged
        ({1: A, 5: B, 9: B}, [{1: A, 5: B}, {1: A, 5: B, 9: C}], Verdict(doubt=("n3",), entry=9)),
        ({9: B}, [{9: A}, {}], Verdict(doubt=("n2",), entry=9)),
        ({9: B}, [{9: A}, {9: C}], Verdict(doubt=("n2", "n3"), entry=9)),
        ({9: B}, [{8: A}, {10: A}], Verdict()),
        ({}, [{9: A}, {9: A}], Verdict()),
        ({9: B}, [{9: A}], Verdict(doubt=("n2",), entry=9)),
        ({9: B}, [{9: A}, {9: A}, {9: C}, {}], Verdict(doubt=("n2", "n3", "n4"), entry=9)),
        ({9: B}, [{9: A}, {9: A}, {9: A}, {9: B}], Verdict(right=("n2", "n3", "n4"), entry=9)),
    ],
)
def test_a_member_judges_itself(mine: dict[int, bytes], others: list[dict[int, bytes]], verdict: Verdict) -> None:
    hashes = {"n1": mine, **{f"n{number}": other for number, other in enumerate(others, 2)}}
    assert judge("n1", hashes, hashes.keys()) == verdict


def test_who_only_listens_decides_nothing() -> None:
    hashes = {"n1": {9: A}, "n2": {9: B}, "n3": {9: B}}
    assert judge("n1", hashes, {"n1", "n2"}) == Verdict(doubt=("n2", "n3"), entry=9)
    assert judge("n3", {"n1": {9: A}, "n2": {9: A}, "n3": {9: B}}, {"n1", "n2"}) == Verdict(("n1", "n2"), entry=9)


def test_a_majority_always_goes_on() -> None:
    """For random hash histories and divergence points, only diverged members stop, and they are a minority."""
    dice = random.Random(1)
    told = 0
    for _ in range(3000):
        count = dice.choice((2, 3, 4, 5))
        astray = {f"n{number}": dice.choice((99, 99, dice.randrange(20))) for number in range(count)}
        hashes = {
            name: {
                index: A if index < since else f"{name} since {since}".encode()
                for index in range(dice.randrange(18), dice.randrange(18, 21))
                if dice.random() < 0.8
            }
            for name, since in astray.items()
        }
        ended = {name for name in hashes if judge(name, hashes, hashes.keys()).right}
        assert all(astray[name] < 20 for name in ended)
        assert len(ended) <= (count - 1) // 2
        told += bool(ended)
    assert told > 300


async def _diverge(three: Trio, *names: str) -> None:
    """Make the first member reject all directory copies, and the second only larger ones. The others apply them."""
    for number, name in enumerate(names):
        other = {version: msgspec.structs.replace(rules, copy_entries_max=number) for version, rules in RULES.items()}
        meta = three.machines[name]._meta
        meta.formats = other
        meta.switch(meta.version)
    await three.put("/d/a/f", b"1", parents=True)
    await three.put("/d/b/f", b"2", parents=True)
    for source in ("/d/a", "/d"):
        with suppress(InvalidRequest):  # the leader may be one of the diverging members
            await three.leader.proposer.propose(Copy(source, f"{source}-copy"))


async def _compare(three: Trio) -> None:
    for service in three.services.values():
        await service.divergence.round()


def _rejoining(three: Trio) -> dict[str, str]:
    found = {name: service.cluster.report().checks for name, service in three.services.items()}
    return {name: check.text for name, checks in found.items() for check in checks if not check.ok}


async def test_members_that_agree_go_on(three: Trio) -> None:
    await _diverge(three)
    await _compare(three)
    assert _rejoining(three) == {}
    assert [member.differs for member in (await three.leader.cluster.status()).members] == [False, False, False]


@pytest.mark.parametrize("odd", ["n1", "n3"])
async def test_who_differs_from_a_majority_stops_serving_and_gets_their_state(three: Trio, odd: str) -> None:
    """If the diverged member is the leader (n1), it first transfers the leadership."""
    await _diverge(three, odd)
    others = ", ".join(name for name in three.names if name != odd)
    await _compare(three)
    said = (
        f"this member's state database differs from that of {others} at log entry {three.machines[odd].applied_index}"
    )
    assert _rejoining(three).keys() == {odd}
    assert said in _rejoining(three)[odd]
    with pytest.raises(Unavailable, match="differs from that of"):
        await three.read(odd, "/d/a/f", STALE)
    service = three.services[odd]
    await until(service.snapshots.ready.is_set)
    assert three.log.leader != odd
    assert three.log.leader is not None
    copied = check_copy(three.folder / odd / "snapshot" / "incoming.db")
    assert copied.state_hash == three.machines[three.log.leader].state_hash != three.machines[odd].state_hash
    report = service.scrub.report()
    assert [(damage.what, damage.repaired_from) for damage in report.damages] == [(said, three.log.leader)]
    assert await three.read(three.log.leader, "/d-copy/a/f") == b"1"


async def test_who_differs_again_soon_stays_out_for_a_while(three: Trio) -> None:
    """The cooldown survives a restart."""
    await _diverge(three, "n3")
    first = three.services["n3"]
    await first.divergence.round()
    await until(first.snapshots.ready.is_set)
    three.clock.advance(600)
    again = await three.restart("n3")
    await again.divergence.round()
    await until(lambda: "second time: this member serves no reads for 50 minutes" in _rejoining(three)["n3"])
    assert not again.snapshots.ready.is_set()


async def test_without_a_majority_nothing_is_guessed(three: Trio, caplog: pytest.LogCaptureFixture) -> None:
    await _diverge(three, "n2", "n3")
    await _compare(three)
    await _compare(three)
    assert _rejoining(three) == {}
    assert [member.differs for member in (await three.leader.cluster.status()).members] == [False, True, True]
    assert caplog.text.count("no majority to decide which is correct") == 3, "each member says it once"
    for name in three.names:
        assert await three.read(name, "/d/a/f") == b"1"
    with pytest.raises(Unavailable, match="no majority to decide which is correct"):
        await three.services["n3"].snapshots._transport.request("n1", "snapshot.open", b"", timeout_s=30.0)


async def test_a_member_that_comes_back_says_who_is_right(three: Trio) -> None:
    async with three.without("n2"):
        await _diverge(three, "n3")
        await _compare(three)
        assert _rejoining(three).keys() <= {"n2"}
        assert three.services["n1"].divergence.doubt == ("n3",)
    three.log.catch_up("n2")
    await _compare(three)
    assert _rejoining(three).keys() == {"n3"}
    assert three.services["n1"].divergence.doubt == ()
