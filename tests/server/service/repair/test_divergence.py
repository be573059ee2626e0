"""Divergence detection: a member whose state differs from a majority's fetches that state, and no other member
stops."""

import random
from contextlib import suppress

import msgspec
import pytest

from raftfs.errors import InvalidRequest, Unavailable
from raftfs.server.service.repair.divergence import StateComparison, compare_state_hashes
from raftfs.server.state import verify_database_copy
from raftfs.server.state.commands import Copy
from raftfs.server.state.rules import RULES
from tests.support.three_services import STALE, FakeCluster, until

A, B, C, D = b"a", b"b", b"c", b"d"


@pytest.mark.parametrize(
    ("mine", "others", "verdict"),
    [
        ({1: A, 9: A}, [{1: A, 9: A}, {1: A, 9: A}], StateComparison()),
        ({1: A, 9: B}, [{1: A, 9: A}, {1: A, 9: A}], StateComparison(opposing_majority=("n2", "n3"), first_index=9)),
        ({1: A, 9: A}, [{1: A, 9: A}, {1: A, 9: B}], StateComparison()),  # n3 detects its own divergence
        (
            {1: A, 9: B},
            [{1: A, 9: A}, {1: A}],
            StateComparison(disputed_with=("n2",), first_index=9),
        ),  # no majority yet
        ({1: A, 5: B, 9: D}, [{1: A, 5: B}, {1: A, 5: C, 9: C}], StateComparison()),  # a diverged member stays diverged
        ({1: A, 5: B, 9: B}, [{1: A, 5: B}, {1: A, 5: B, 9: C}], StateComparison(disputed_with=("n3",), first_index=9)),
        ({9: B}, [{9: A}, {}], StateComparison(disputed_with=("n2",), first_index=9)),
        ({9: B}, [{9: A}, {9: C}], StateComparison(disputed_with=("n2", "n3"), first_index=9)),
        ({9: B}, [{8: A}, {10: A}], StateComparison()),
        ({}, [{9: A}, {9: A}], StateComparison()),
        ({9: B}, [{9: A}], StateComparison(disputed_with=("n2",), first_index=9)),
        ({9: B}, [{9: A}, {9: A}, {9: C}, {}], StateComparison(disputed_with=("n2", "n3", "n4"), first_index=9)),
        (
            {9: B},
            [{9: A}, {9: A}, {9: A}, {9: B}],
            StateComparison(opposing_majority=("n2", "n3", "n4"), first_index=9),
        ),
    ],
)
def test_member_classifies_its_own_state_from_the_hashes(
    mine: dict[int, bytes], others: list[dict[int, bytes]], verdict: StateComparison
) -> None:
    hashes = {"n1": mine, **{f"n{number}": other for number, other in enumerate(others, 2)}}
    assert compare_state_hashes("n1", hashes, hashes.keys()) == verdict


def test_learners_do_not_count_towards_the_majority() -> None:
    hashes = {"n1": {9: A}, "n2": {9: B}, "n3": {9: B}}
    assert compare_state_hashes("n1", hashes, {"n1", "n2"}) == StateComparison(
        disputed_with=("n2", "n3"), first_index=9
    )
    assert compare_state_hashes("n3", {"n1": {9: A}, "n2": {9: A}, "n3": {9: B}}, {"n1", "n2"}) == StateComparison(
        ("n1", "n2"), first_index=9
    )


def test_majority_always_keeps_serving() -> None:
    """For random hash histories and divergence points, only diverged members stop, and they are a minority."""
    rng = random.Random(1)
    runs_with_stops = 0
    for _ in range(3000):
        count = rng.choice((2, 3, 4, 5))
        diverged_at = {f"n{number}": rng.choice((99, 99, rng.randrange(20))) for number in range(count)}
        hashes = {
            name: {
                index: A if index < since else f"{name} since {since}".encode()
                for index in range(rng.randrange(18), rng.randrange(18, 21))
                if rng.random() < 0.8
            }
            for name, since in diverged_at.items()
        }
        stopped = {name for name in hashes if compare_state_hashes(name, hashes, hashes.keys()).opposing_majority}
        assert all(diverged_at[name] < 20 for name in stopped)
        assert len(stopped) <= (count - 1) // 2
        runs_with_stops += bool(stopped)
    assert runs_with_stops > 300


async def _diverge(three: FakeCluster, *names: str) -> None:
    """Make the first member reject all directory copies, and the second only larger ones. The others apply them."""
    for number, name in enumerate(names):
        other = {version: msgspec.structs.replace(rules, copy_entries_max=number) for version, rules in RULES.items()}
        meta = three.machines[name]._meta
        meta.formats = other
        meta.switch_format(meta.format)
    await three.put("/d/a/f", b"1", parents=True)
    await three.put("/d/b/f", b"2", parents=True)
    for source in ("/d/a", "/d"):
        with suppress(InvalidRequest):  # the leader may be one of the diverging members
            await three.leader.proposer.propose(Copy(source, f"{source}-copy"))


async def _compare_states(three: FakeCluster) -> None:
    for service in three.services.values():
        await service.divergence.run_round()


def _failed_readiness_checks(three: FakeCluster) -> dict[str, str]:
    found = {name: service.cluster.node_report().checks for name, service in three.services.items()}
    return {name: check.text for name, checks in found.items() for check in checks if not check.ok}


async def test_members_with_equal_states_keep_serving(three: FakeCluster) -> None:
    await _diverge(three)
    await _compare_states(three)
    assert _failed_readiness_checks(three) == {}
    assert [member.differs for member in (await three.leader.cluster.status()).members] == [False, False, False]


@pytest.mark.parametrize("odd", ["n1", "n3"])
async def test_diverged_member_stops_serving_and_fetches_the_majority_state(three: FakeCluster, odd: str) -> None:
    """If the diverged member is the leader (n1), it first transfers the leadership."""
    await _diverge(three, odd)
    others = ", ".join(name for name in three.names if name != odd)
    await _compare_states(three)
    message = (
        f"this member's state database differs from that of {others} at log entry {three.machines[odd].applied_index}"
    )
    assert _failed_readiness_checks(three).keys() == {odd}
    assert message in _failed_readiness_checks(three)[odd]
    with pytest.raises(Unavailable, match="differs from that of"):
        await three.read(odd, "/d/a/f", STALE)
    service = three.services[odd]
    await until(service.snapshot_fetcher.restart_needed.is_set)
    assert three.log.leader != odd
    assert three.log.leader is not None
    copied = verify_database_copy(three.folder / odd / "snapshot" / "incoming.db")
    assert copied.state_hash == three.machines[three.log.leader].state_hash != three.machines[odd].state_hash
    report = service.scrub.report()
    assert [(damage.what, damage.repaired_from) for damage in report.damages] == [(message, three.log.leader)]
    assert await three.read(three.log.leader, "/d-copy/a/f") == b"1"


async def test_member_that_diverges_again_soon_waits_out_a_cooldown(three: FakeCluster) -> None:
    """The cooldown survives a restart."""
    await _diverge(three, "n3")
    first = three.services["n3"]
    await first.divergence.run_round()
    await until(first.snapshot_fetcher.restart_needed.is_set)
    three.clock.advance(600)
    again = await three.restart("n3")
    await again.divergence.run_round()
    await until(
        lambda: "second time: this member serves no reads for 50 minutes" in _failed_readiness_checks(three)["n3"]
    )
    assert not again.snapshot_fetcher.restart_needed.is_set()


async def test_without_a_majority_no_member_stops_or_provides_a_state_snapshot(
    three: FakeCluster, caplog: pytest.LogCaptureFixture
) -> None:
    await _diverge(three, "n2", "n3")
    await _compare_states(three)
    await _compare_states(three)
    assert _failed_readiness_checks(three) == {}
    assert [member.differs for member in (await three.leader.cluster.status()).members] == [False, True, True]
    assert caplog.text.count("no majority to decide which is correct") == 3, "each member says it once"
    for name in three.names:
        assert await three.read(name, "/d/a/f") == b"1"
    with pytest.raises(Unavailable, match="no majority to decide which is correct"):
        await three.services["n3"].snapshot_fetcher._transport.request("n1", "snapshot.open", b"", timeout_s=30.0)


async def test_returning_member_breaks_the_tie_between_two_states(three: FakeCluster) -> None:
    async with three.member_down("n2"):
        await _diverge(three, "n3")
        await _compare_states(three)
        assert _failed_readiness_checks(three).keys() <= {"n2"}
        assert three.services["n1"].divergence.disputed_with == ("n3",)
    three.log.catch_up("n2")
    await _compare_states(three)
    assert _failed_readiness_checks(three).keys() == {"n3"}
    assert three.services["n1"].divergence.disputed_with == ()
