"""Frames of any length arrive intact, however the byte stream is split."""

import asyncio
import random
import socket
import struct

import pytest
import uvloop

from raftfs.common.net.frames import Connection

SHORT = 64 * 1024
LENGTHS = (0, 1, 4, SHORT - 5, SHORT - 4, SHORT - 3, SHORT, 3 * SHORT + 7)


def receive(connection: Connection, data: bytes, rng: random.Random) -> None:
    while data:
        buffer = connection.get_buffer(-1)
        assert len(buffer) > 0
        size = min(rng.choice((1, 3, 4, 5, 1000, SHORT, 10 * SHORT)), len(data), len(buffer))
        buffer[:size] = data[:size]
        connection.buffer_updated(size)
        data = data[size:]


@pytest.mark.parametrize("seed", range(50))
def test_frames_arrive_intact(seed: int) -> None:
    rng = random.Random(seed)
    frames = [rng.randbytes(rng.choice(LENGTHS)) for _ in range(20)]
    got: list[memoryview] = []
    connection = Connection(
        frame_bytes_max=max(LENGTHS), on_frame=lambda _, frame: got.append(frame), on_lost=lambda _: None
    )
    receive(connection, b"".join(struct.pack(">I", len(frame)) + frame for frame in frames), rng)
    assert not connection.closed
    assert got == frames  # compared at the end, to show that later data overwrote no frame


def test_oversized_frame_closes_the_connection_immediately() -> None:
    connection = Connection(frame_bytes_max=SHORT, on_frame=lambda *_: None, on_lost=lambda _: None)
    receive(connection, struct.pack(">I", SHORT + 1), random.Random(0))
    assert connection.closed


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop])
def test_sending_to_a_dead_process_raises_no_error_on_the_loop(new_loop) -> None:
    errors: list[object] = []

    async def talk() -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: errors.append(context))
        lost = asyncio.Event()
        with socket.create_server(("127.0.0.1", 0)) as listener:
            _, connection = await loop.create_connection(
                lambda: Connection(frame_bytes_max=SHORT, on_frame=lambda *_: None, on_lost=lambda _: lost.set()),
                *listener.getsockname(),
            )
            peer, _ = listener.accept()
        peer.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        peer.close()  # the kernel responds with a reset, as for a killed process
        connection.send(bytes(2 * SHORT))  # discovers the reset
        connection.send(b"short")
        await lost.wait()
        connection.send(b"late")
        connection.close()

    with asyncio.Runner(loop_factory=new_loop) as runner:
        for _ in range(20):
            runner.run(talk())
    assert errors == []
