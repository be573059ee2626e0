"""The peer port over a slow link."""

import asyncio
import logging
import os
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftfs.common.limit_waits import waits_at
from raftfs.common.net.addresses import split_address
from raftfs.common.net.paced_connection import PacedConnection
from raftfs.errors import Unavailable
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.transport.compatibility import local_versions
from raftfs.server.consensus.transport.link_state import OutageTracker
from raftfs.server.consensus.transport.peer_port import PeerCallbacks, PeerHello, PeerTransport
from tests.support.polling import until
from tests.support.ports import free_address, peer_transport
from tests.support.slow_network import MBIT, SlowNetwork

MIB = 2**20


async def echo(peer: str, payload: memoryview) -> bytes:
    return bytes(payload)


@asynccontextmanager
async def slow_pair(bytes_per_s: float) -> AsyncIterator[tuple[PeerTransport, PeerTransport, SlowNetwork]]:
    listen = {"a": free_address(), "b": free_address()}
    async with SlowNetwork(listen) as network:
        a, b = (peer_transport(me, network.addresses | {me: listen[me]}) for me in listen)
        for kind in ("status", "echo"):
            b.set_handler(kind, echo)
        await a.start()
        await b.start()
        try:
            await until(lambda: a.outage_reason("b") is None and b.outage_reason("a") is None)
            network.limit(bytes_per_s)
            yield a, b, network
        finally:
            await a.stop()
            await b.stop()


async def test_request_and_response_outlast_the_timeout_while_data_flows() -> None:
    data = os.urandom(2 * MIB)
    async with slow_pair(12 * MBIT) as (a, _, network):
        assert await a.request("b", "echo", data, timeout_s=1.0) == data
        assert network.received_bytes("b") < 1.01 * len(data)


async def test_request_times_out_when_data_stops_flowing() -> None:
    async with slow_pair(2 * MBIT) as (a, _, network):
        request = asyncio.create_task(a.request("b", "echo", bytes(4 * MIB), timeout_s=0.3))
        await until(lambda: network.received_bytes("b") > 16 * 1024)
        network.flowing.clear()
        with pytest.raises(Unavailable, match="did not respond"):
            await request


async def test_small_requests_overtake_chunks_and_cancelled_ones_are_not_sent() -> None:
    async with slow_pair(2 * MBIT) as (a, _, network):
        chunks = [asyncio.create_task(a.request("b", "echo", bytes(4 * MIB), timeout_s=60)) for _ in range(3)]
        await until(lambda: network.received_bytes("b") > 16 * 1024)
        assert await a.request("b", "status", b"x", timeout_s=60) == b"x"
        assert await a.request("b", "echo", bytes(40_000), timeout_s=60) == bytes(40_000)
        assert network.received_bytes("b") < 2 * MIB
        for chunk in chunks:
            chunk.cancel()
        await asyncio.gather(*chunks, return_exceptions=True)
        assert 0 < a.link_state("b").queued_bytes < 4 * MIB


async def test_wait_for_the_send_window_is_counted_until_the_connection_ends() -> None:
    waits = waits_at("send_window")
    async with slow_pair(2 * MBIT) as (a, _, network):
        before_s = waits.total_s()
        request = asyncio.create_task(a.request("b", "echo", bytes(4 * MIB), timeout_s=60))
        await until(lambda: network.received_bytes("b") > 16 * 1024)
        assert waits.total_s() > before_s
    with pytest.raises(Unavailable):
        await request
    await until(lambda: waits.total_s() == waits.total_s())


async def test_entries_keep_their_order_and_both_sides_see_liveness_meanwhile() -> None:
    appends = [m.Append(1, seq, seq, 1, 0, [m.WireEntry(1, os.urandom(size))]) for seq, size in enumerate((200_000, 9))]
    async with slow_pair(4 * MBIT) as (a, b, _):
        heard: list[m.Message] = []
        alive: set[tuple[str, int]] = set()  # with the number of messages that had arrived
        a.on = PeerCallbacks(alive=lambda peer: alive.add((peer, len(heard))))
        b.on = PeerCallbacks(message=lambda _, message: heard.append(message), alive=a.on.alive)
        for message in (*appends, m.Probe(1, 7)):
            a.send("b", message)
        assert a.entry_budget_bytes("b") <= 0
        await until(lambda: len(heard) == 3)
    assert heard == [m.Probe(1, 7), *appends]
    assert {("a", 1), ("b", 1)} <= alive


async def test_older_release_receives_unsegmented_frames() -> None:
    members = {"a": free_address(), "b": free_address()}
    a = peer_transport("a", members)
    a.set_handler("large", lambda _peer, _payload: asyncio.sleep(0, bytes(3 * MIB)))
    await a.start()
    try:
        reader, writer = await asyncio.open_connection(*split_address(members["a"]))
        request = msgspec.msgpack.encode([1, "large"])
        for frame in (
            msgspec.msgpack.encode(PeerHello("c", "b", "a", "bulk", local_versions())),
            len(request).to_bytes(2) + request,
        ):
            writer.write(len(frame).to_bytes(4) + frame)
            response = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
        assert response.endswith(bytes(3 * MIB))
        writer.close()
        await writer.wait_closed()
    finally:
        await a.stop()


async def test_lasting_outage_is_logged_once_with_its_cause(caplog: pytest.LogCaptureFixture) -> None:
    outage, now_s = OutageTracker(), asyncio.get_running_loop().time()
    outage.record_failure("b", split_address("b.test:7"), ConnectionRefusedError(), now_s + 3600)
    outage.record_success("b")
    for _ in range(3):
        outage.record_failure("b", split_address("b.test:7"), TimeoutError(), now_s - 10)
    (warning,) = [record.message for record in caplog.records if record.levelno == logging.WARNING]
    assert warning.startswith("cannot connect to member b: b.test:7 does not respond")


class RecordingTransport(asyncio.Transport):
    def __init__(self) -> None:
        super().__init__()
        self.written = bytearray()

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.written += data

    def is_closing(self) -> bool:
        return False

    def close(self) -> None:
        pass


def paced_connection(frames: list[bytes]) -> tuple[PacedConnection, RecordingTransport]:
    connection = PacedConnection(
        frame_bytes_max=MIB, on_frame=lambda _, frame: frames.append(bytes(frame)), on_lost=lambda _: None
    )
    connection.paced = True
    connection.connection_made(wire := RecordingTransport())
    return connection, wire


def feed(connection: PacedConnection, data: bytes, step: int) -> None:
    view = memoryview(data)
    while view and not connection.closed:
        buffer = connection.get_buffer(-1)
        size = min(step, len(buffer), len(view))
        buffer[:size], view = view[:size], view[size:]
        connection.buffer_updated(size)


SIZES = st.sampled_from([0, 1, 4095, 4096, 4097, 65_532, 65_537, 300_000])


@given(st.lists(st.tuples(st.integers(0, 1), SIZES), max_size=6), st.sampled_from([1021, 4103, MIB]))
def test_frames_arrive_intact_however_the_stream_is_split(sizes: list[tuple[int, int]], step: int) -> None:
    async def run() -> None:
        sent = [(lane, os.urandom(size)) for lane, size in sizes]
        received: list[bytes] = []
        (sender, forth), (receiver, back) = paced_connection([]), paced_connection(received)
        for lane, frame in sent:
            sender.enqueue([frame[:3], frame[3:]], lane)
        while len(received) < len(sent):
            for wire, end in ((forth, receiver), (back, sender)):
                data, wire.written = bytes(wire.written), bytearray()
                feed(end, data, step)
            assert not sender.closed
            assert not receiver.closed
            await asyncio.sleep(0)
        assert sorted(received) == sorted(frame for _, frame in sent)

    asyncio.run(run())


@pytest.mark.parametrize(
    "records",
    [[(3, 1)], [(1, 4), (3, 5)], [(1, 4), (1, 4)], [(1, MIB + 1)], [(1, 4), (3, 0)], [(6, 0)], [(200, 0)]],
    ids=["no frame", "overrun", "begun twice", "too long", "empty segment", "no mark", "unknown"],
)
async def test_invalid_record_closes_the_connection(records: list[tuple[int, int]]) -> None:
    received: list[bytes] = []
    connection, _ = paced_connection(received)
    feed(connection, b"".join(struct.pack(">I", kind << 24 | length) for kind, length in records) + bytes(8), 99)
    assert (connection.closed, received) == (True, [])
