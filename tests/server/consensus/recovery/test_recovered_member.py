"""A member that was recovered as a one-node cluster never communicates with its former peers again.

The former peers are a majority of the old cluster and may continue as that cluster, so no message may pass either way.
"""

import asyncio

import pytest

from raftfs.server.consensus import Configuration
from tests.server.consensus.harness.peers import RecordingPeer, make_configuration
from tests.support.ports import free_address


async def connect_old_and_recovered(
    recovered: tuple[str, Configuration], old: Configuration, at: dict[str, str]
) -> list[RecordingPeer]:
    """Let the old members n1 and n2 and the recovered n3 try to connect to each other. Return all three."""
    peers = [RecordingPeer(name, f"uuid-{name[1]}", old, 2, at[name]) for name in ("n1", "n2")]
    peers.append(RecordingPeer("n3", recovered[0], recovered[1], 20, at["n3"]))
    for peer in peers:
        await peer.port.start()
    try:
        async with asyncio.timeout(60):
            while not all(peer.port.connected(other) for peer, other in ((peers[0], "n2"), (peers[1], "n1"))):  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            for peer in peers[:2]:
                while not (peer.port.rejection_reason("n3") or peer.port.connected("n3")):  # noqa: ASYNC110
                    await asyncio.sleep(0.01)
        await asyncio.sleep(0.2)  # give unwanted connections time to appear
    finally:
        for peer in peers:
            await peer.port.stop()
    return peers


@pytest.fixture
def at() -> dict[str, str]:
    return {name: free_address() for name in ("n1", "n2", "n3")}


async def test_old_members_and_the_recovered_member_reject_each_other(at: dict[str, str]) -> None:
    old = make_configuration(*((name, at[name], f"uuid-{name[1]}", True) for name in at))
    n1, n2, n3 = await connect_old_and_recovered(("new", make_configuration(("n3", at["n3"], "new", True))), old, at)
    assert (n1.heard, n2.heard, n3.heard) == ({"n2"}, {"n1"}, set())
    for peer in (n1, n2):
        assert "not a member of this cluster" in str(peer.port.rejection_reason("n3"))


async def test_old_members_are_rejected_when_new_members_reuse_their_names(at: dict[str, str]) -> None:
    """n1 and n2 were added again, but their machines started with the old data, and the recovered node dials them."""
    old = make_configuration(*((name, at[name], f"uuid-{name[1]}", True) for name in at))
    grown = make_configuration(
        ("n3", at["n3"], "new", True), ("n1", at["n1"], "new-1", True), ("n2", at["n2"], "", False)
    )
    n1, n2, n3 = await connect_old_and_recovered(("new", grown), old, at)
    assert (n1.heard, n2.heard, n3.heard) == ({"n2"}, {"n1"}, set())
    for name in ("n1", "n2"):
        assert "a different data directory" in str(n3.port.rejection_reason(name))
    assert n3.roster.configuration == grown
    assert n1.roster.configuration == old
    assert (n1.roster.other_members["n3"].uuid, n3.roster.other_members["n1"].uuid) == ("uuid-3", "new-1"), (
        "nobody learned anything"
    )


async def test_old_members_would_admit_the_recovered_member_with_its_old_uuid(at: dict[str, str]) -> None:
    """This is why recovery assigns a new UUID: with the old one, they would admit the node as soon as it dials them."""
    old = make_configuration(*((name, at[name], f"uuid-{name[1]}", True) for name in at))
    grown = make_configuration(
        ("n3", at["n3"], "uuid-3", True), ("n1", at["n1"], "new-1", True), ("n2", at["n2"], "", False)
    )
    n1, _, _ = await connect_old_and_recovered(("uuid-3", grown), old, at)
    hello = n1.roster.admit("n3", "uuid-3", fresh=False)
    assert hello is None
    assert n1.roster.admit("n3", "new", fresh=False) is not None
