"""Cloned data directories and outdated configurations, over real sockets."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from typing import Any

import pytest

from raftfs.server.consensus import Configuration, MemberRecord, PeerTransport, Roster
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.transport import clone_detection
from raftfs.server.consensus.transport.address_book import AddressBook
from tests.server.consensus.harness.peers import retry_until_available
from tests.support.polling import until
from tests.support.ports import free_address

TransportFactory = Callable[..., Awaitable[PeerTransport]]


@pytest.fixture
async def start() -> AsyncIterator[TransportFactory]:
    """Start the transport of ``me``, with ``members`` (id → address) as its configuration at ``index``."""
    async with AsyncExitStack() as stack:

        async def start(
            me: str, members: dict[str, str], listen: str = "", index: int = 1, configured: dict[str, str] | None = None
        ) -> Any:
            records = tuple(MemberRecord(name, address, "", f"uuid-{name}") for name, address in members.items())
            roster = Roster(me=me, uuid=f"uuid-{me}", configuration=Configuration(records), index=index)
            addresses = AddressBook(me, [MemberRecord(name, peer, "") for name, peer in (configured or {}).items()])
            transport = PeerTransport(roster=roster, cluster_id="c", listen=listen or members[me], addresses=addresses)
            await transport.start()
            stack.push_async_callback(transport.stop)
            return transport

        yield start


async def wait_connected(one: PeerTransport, peer: str) -> None:
    await retry_until_available(lambda: one.request(peer, clone_detection.LIVENESS_REQUEST, b"", timeout_s=20))
    await until(lambda: one.connected(peer))


async def test_clone_is_rejected_and_reported_and_the_original_stays_connected(
    start: TransportFactory, caplog: pytest.LogCaptureFixture
) -> None:
    members = {"a": free_address(), "b": free_address()}
    original, b = await start("a", members), await start("b", members)
    await wait_connected(original, "b")
    await wait_connected(b, "a")
    events: list[object] = []
    b.on.lost = b.on.disconnected = original.on.disconnected = events.append
    b.on.message = lambda _peer, message: events.append(message)

    clone = await start("a", members, free_address())
    await until(lambda: b.clone_host("a") is not None and "has rejected a clone of this member" in caplog.text)
    assert "is a clone" in (clone.rejection_reason("b") or "")
    assert "rejected a clone of member a" in caplog.text
    clone.send("b", m.Probe(1, 1))
    original.send("b", m.Probe(1, 2))
    await until(lambda: bool(events))
    assert events == [m.Probe(1, 2)]


async def test_process_at_the_members_address_wins_even_if_the_clone_connected_first(start: TransportFactory) -> None:
    members = {"a": free_address(), "b": free_address()}
    b, clone = await start("b", members), await start("a", members, free_address())
    await wait_connected(clone, "b")
    original = await start("a", members)
    await until(lambda: b.clone_host("a") is not None)
    await wait_connected(original, "b")
    assert not clone.connected("b")


async def test_younger_clone_yields_when_members_reach_different_processes(start: TransportFactory) -> None:
    members = {name: free_address() for name in "abc"}
    original, b = await start("a", members), await start("b", members)
    await wait_connected(b, "a")
    await wait_connected(original, "b")
    split = members | {"a": free_address()}
    await start("a", split)
    c = await start("c", split)
    await until(lambda: "is a clone of a" in (c.rejection_reason("a") or "") and not c.connected("a"))
    assert b.connected("a")


async def test_replacement_of_an_unresponsive_process_is_not_a_clone(
    start: TransportFactory, caplog: pytest.LogCaptureFixture
) -> None:
    members = {"a": free_address(), "b": free_address()}
    gone, b = await start("a", members), await start("b", members)
    await wait_connected(b, "a")
    await until(lambda: len(gone._peers["b"].incoming) == 3)  # asyncio leaks a connection that races with close()
    # Simulate a power failure: the process accepts and sends nothing, but its connections stay open.
    gone._server.close()  # type: ignore[union-attr]
    for task in gone._peers["b"].tasks:
        task.cancel()
    for connection in gone._incoming:
        connection.pause_reading()

    successor = await start("a", members)
    await wait_connected(successor, "b")
    await wait_connected(b, "a")
    assert "clone" not in caplog.text.replace("test_clone_detection", "")


async def test_outdated_member_reports_it_and_finds_peers_through_its_config_file(start: TransportFactory) -> None:
    old = {name: free_address() for name in "abc"}
    new = {"a": old["a"], "d": free_address()}
    away, d = await start("a", old, configured=old), await start("d", new, index=9)
    await until(lambda: d.rejection_reason("a") is not None)
    assert "a was offline while the membership changed" in (d.rejection_reason("a") or "")
    assert "cluster add" not in (d.rejection_reason("a") or "")

    await away.stop()
    away = await start("a", old, configured=new)
    await wait_connected(away, "d")
    await wait_connected(d, "a")
