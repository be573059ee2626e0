"""Rule 9: nothing is unpickled from the network or the disk, and only members' messages are accepted."""

import asyncio
import contextlib
import pickle
import socket
import struct
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pysyncobj.tcp_connection
import pytest
from cryptography.fernet import Fernet
from pysyncobj import SyncObj, SyncObjConf, replicated
from pysyncobj.encryptor import getEncryptor

from raftfs.server.consensus import messages as m
from raftfs.server.consensus.log.entries import NO_OP
from raftfs.server.consensus.transport.peer_port import PEER_FRAME_BYTES_MAX, PeerCallbacks
from raftfs.testing.ports import free_ports
from tests.server.consensus.harness.guarded_cluster import GuardedFactory
from tests.server.consensus.harness.plain_cluster import PySyncObjFactory, type_byte
from tests.support.ports import free_address, peer_transport

TICKS_MAX = 1000  # how long a test drives a real node before giving up; at most 10 ms per tick
PASSWORD = "a password"


def test_pysyncobj_lets_a_non_member_join_although_membership_is_fixed(plain: PySyncObjFactory) -> None:
    cluster = plain(dynamicMembershipChange=False)
    cluster.elect("a")
    cluster.run(0.5)
    command = type_byte["membership"] + pickle.dumps(["add", "stranger:1"])
    cluster.inject("stranger:1", "a", {"type": "apply_command", "command": command})
    cluster.run(1.0)
    for name in "abc":
        assert "stranger:1" in {node.id for node in cluster.nodes[name].otherNodes}


def test_pysyncobj_accepts_entries_and_a_term_from_a_non_member(plain: PySyncObjFactory) -> None:
    cluster = plain()
    cluster.elect("a")
    cluster.run(0.5)
    last, term, _ = cluster.log("b")[-1]
    message = {"type": "append_entries", "term": 10**6, "commit_index": last + 1}
    message |= {"prevLogIdx": last, "prevLogTerm": term, "entries": [(type_byte["no-op"], last + 1, 10**6)]}
    cluster.inject("stranger:1", "b", message)
    assert cluster.log("b")[-1] == (last + 1, 10**6, type_byte["no-op"])
    assert cluster.nodes["b"].raftCommitIndex == last + 1
    cluster.run(10.0)
    assert all(cluster.term(name) >= 10**6 for name in "abc")


class ReplicatedList(SyncObj):
    def __init__(self, address: str, conf: SyncObjConf) -> None:
        super().__init__(address, [], conf=conf)
        self.items: list[Any] = []

    @replicated
    def put(self, value: Any) -> None:
        self.items.append(value)


class PySyncObjServer:
    """A one-node cluster of unmodified PySyncObj on a loopback port, and a client that speaks its wire format."""

    def __init__(self, **configuration: Any) -> None:
        (port,) = free_ports(1)
        conf = SyncObjConf(
            autoTick=False, raftMinTimeout=0.05, raftMaxTimeout=0.06, appendEntriesPeriod=0.01, **configuration
        )
        self.node = ReplicatedList(f"127.0.0.1:{port}", conf)
        self.client = socket.create_connection(("127.0.0.1", port))
        self.client.settimeout(0)
        self.fernet: Fernet | None = None
        self.keys: tuple[bytes, ...] = ()
        self.received = b""

    def close(self) -> None:
        self.client.close()
        self.node.destroy()

    def frame(self, message: Any, *, raw: bool = False) -> bytes:
        data = message if raw else zlib.compress(pickle.dumps((*self.keys, message) if self.keys else message))
        if self.fernet is not None:
            data = self.fernet.encrypt(data)
        return struct.pack("i", len(data)) + data

    def read(self) -> Any:
        """Return the next message from the server."""
        while len(self.received) < 4 or len(self.received) < 4 + struct.unpack("i", self.received[:4])[0]:
            assert self.tick_until(self._receive), "the server sent nothing"
        size = 4 + struct.unpack("i", self.received[:4])[0]
        data, self.received = self.received[4:size], self.received[size:]
        if self.fernet is not None:
            data = self.fernet.decrypt(data)
        return pickle.loads(zlib.decompress(data))

    def _receive(self) -> bool:
        try:
            part = self.client.recv(1 << 16)
        except BlockingIOError:
            return False
        self.received += part
        return True

    def tick_until(self, condition: Any) -> bool:
        for _ in range(TICKS_MAX):
            self.node.doTick(0.01)
            if condition():
                return True
        return False


@pytest.fixture
def servers() -> Iterator[Any]:
    created: list[PySyncObjServer] = []

    def make(**configuration: Any) -> PySyncObjServer:
        created.append(PySyncObjServer(**configuration))
        return created[-1]

    yield make
    for server in created:
        server.close()


class TouchOnUnpickle:
    """Creates a file when it is unpickled, as proof that code was executed."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def __reduce__(self) -> Any:
        return (Path.touch, (self.path,))


def test_pysyncobj_executes_code_from_a_single_frame_of_a_non_member(servers: Any, tmp_path: Path) -> None:
    server = servers()
    proof = tmp_path / "made by the server"
    server.client.sendall(server.frame(TouchOnUnpickle(proof)))
    assert server.tick_until(proof.exists)


def test_pysyncobj_listens_on_every_address_of_the_machine(servers: Any) -> None:
    server = servers()  # its own address is 127.0.0.1
    listener = server.node._SyncObj__transport._server._TcpServer__socket
    assert listener.getsockname()[0] == "0.0.0.0"


def test_pysyncobj_sends_every_entry_to_a_non_member(servers: Any) -> None:
    server = servers()
    assert server.tick_until(server.node.isReady)
    server.client.sendall(server.frame("readonly"))
    assert server.tick_until(lambda: server.node.readonlyNodes)
    server.node.put("a secret")
    for _ in range(100):
        if any(b"a secret" in entry[0] for entry in server.read().get("entries", ())):
            break
    else:
        pytest.fail("the secret was not sent")


def test_pysyncobj_decompresses_a_small_frame_without_a_limit(servers: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    inflated: list[int] = []
    original = zlib.decompress

    def decompress(data: bytes) -> bytes:
        result = original(data)
        inflated.append(len(result))
        return result

    server = servers()
    monkeypatch.setattr(pysyncobj.tcp_connection.zlib, "decompress", decompress)
    bomb = zlib.compress(bytes(32 * 1024 * 1024), 9)
    server.client.sendall(server.frame(bomb, raw=True))
    assert server.tick_until(lambda: inflated)
    assert inflated[0] > 1000 * len(bomb)


def test_pysyncobj_always_derives_the_same_key_from_a_password() -> None:
    """The salt is a constant of the library, so one precomputed table works against every cluster."""
    secret = getEncryptor(PASSWORD).encrypt(b"of one cluster")
    assert getEncryptor(PASSWORD).decrypt(secret) == b"of one cluster"


def test_pysyncobj_with_a_password_accepts_replayed_frames(servers: Any) -> None:
    server = servers(password=PASSWORD)
    assert server.tick_until(server.node.isReady)
    server.fernet = getEncryptor(PASSWORD)
    server.client.sendall(server.frame(b"the client's random key"))
    client_key, server_key = server.read()
    assert client_key == b"the client's random key"
    server.keys = (server_key,)
    server.client.sendall(server.frame("readonly"))
    put = type_byte["regular"] + pickle.dumps((server.node._methodToID["put_v0"], ("recorded",)))
    recorded = server.frame({"type": "apply_command", "command": put})
    server.client.sendall(recorded)
    assert server.tick_until(lambda: server.node.items == ["recorded"])
    server.client.sendall(5 * recorded)  # replaying the bytes requires no key
    assert server.tick_until(lambda: len(server.node.items) == 6)


async def test_raftfs_unpickles_and_inflates_nothing_and_closes_the_connection(tmp_path: Path) -> None:
    address = free_address()
    heard: list[Any] = []
    transport = peer_transport("a", {"a": address, "b": "127.0.0.1:1"})
    transport.on = PeerCallbacks(message=lambda peer, message: heard.append(message))
    await transport.start()
    proof = tmp_path / "made by the server"
    pickled = pickle.dumps(TouchOnUnpickle(proof))
    large = PEER_FRAME_BYTES_MAX + 1
    try:
        for body in (pickled, zlib.compress(pickled), zlib.compress(bytes(32 * 1024 * 1024)), b"", b"." * 2048):
            for length in (struct.pack(">I", len(body)), struct.pack("i", len(body)), struct.pack(">I", large)):
                reader, writer = await asyncio.open_connection("127.0.0.1", int(address.rsplit(":", 1)[1]))
                writer.write(length + body)
                writer.write_eof()
                async with asyncio.timeout(20):
                    with contextlib.suppress(ConnectionResetError):
                        assert await reader.read() == b""
                writer.close()
    finally:
        await transport.stop()
    assert heard == []
    assert not proof.exists()


def test_raftfs_listens_only_on_the_configured_address() -> None:
    async def listening() -> list[str]:
        address = free_address()
        transport = peer_transport("a", {"a": address})
        await transport.start()
        try:
            server = transport._server
            assert server is not None
            return [listener.getsockname()[0] for listener in server.sockets]
        finally:
            await transport.stop()

    assert asyncio.run(listening()) == ["127.0.0.1"]


@pytest.mark.parametrize("type_name", ["regular", "membership"])
def test_raftfs_rejects_entries_that_pysyncobj_would_unpickle(guarded: GuardedFactory, type_name: str) -> None:
    """Such entries are rejected even from a member."""
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.5)
    before = cluster.log("b")
    entry = m.WireEntry(cluster.term("a"), type_byte[type_name] + pickle.dumps(["add", "stranger:1"]))
    message = m.Append(cluster.term("a"), 10**6, before[-1][0], before[-1][1], 0, [entry])
    with pytest.raises(m.ProtocolViolation):
        cluster.inject("a", "b", message)
    assert cluster.log("b") == before


def test_raftfs_rejects_an_entry_with_a_future_term(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.5)
    last, term, _ = cluster.log("b")[-1]
    with pytest.raises(m.ProtocolViolation):
        cluster.inject("a", "b", m.Append(term, 10**6, last, term, 0, [m.WireEntry(10**6, NO_OP)]))
    assert cluster.term("b") == term
    assert cluster.log("b")[-1][0] == last


def test_raftfs_log_is_unchanged_by_replayed_messages(guarded: GuardedFactory) -> None:
    """This covers connections without TLS; TLS rejects replayed data altogether."""
    cluster = guarded()
    network = cluster.network
    cluster.elect("a")
    cluster.run(0.5)
    write = cluster.put("a", "once")
    recorded = network.messages_in_flight("a", "b")
    cluster.run(0.5)
    assert write.acknowledged
    before = cluster.log("b")
    for raw in 5 * recorded:
        cluster.inject("a", "b", m.decode(raw))
    cluster.run(0.5)
    assert cluster.log("b") == before
    assert cluster.values("b") == ["once"]
