"""Fuzz targets. Each is a context manager that yields an oracle: a function that takes bytes and raises AssertionError
if the parser misbehaves. The parser is a parameter, so that tests can substitute a broken one."""

from __future__ import annotations

import asyncio
import base64
import itertools
import random
import struct
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from typing import Any

import msgspec
from aiohttp.base_protocol import BaseProtocol
from aiohttp.http import HttpRequestParser
from aiohttp.http_exceptions import HttpProcessingError

from raftfs.client.http import responses
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.config import NodeConfig
from raftfs.disk.space import Space
from raftfs.errors import DataTooNew, InvalidRequest, RaftfsError
from raftfs.fault_injection.in_memory.fakes import (
    FakeConsensus,
    FakeLog,
    FakeNetwork,
    FakeTransport,
    FakeVolume,
    ManualClock,
)
from raftfs.http import connection as fastpath
from raftfs.limits import HEADER_LINE_BYTES_MAX, HEADERS_MAX
from raftfs.models import ClusterStatus, Entry, EntryList
from raftfs.net import frames
from raftfs.net.decoding import UNDECODABLE
from raftfs.net.paced_connection import PacedConnection
from raftfs.server.chunks import DIGEST_BYTES, ChunkStore, hash_chunk
from raftfs.server.consensus import Configuration, MemberRecord, PeerTransport, Roster, our_versions
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.core.raft import Raft, SafetyViolation
from raftfs.server.consensus.transport import rpc
from raftfs.server.consensus.transport.compatibility import disagreement
from raftfs.server.consensus.transport.peer_port import Hello, Welcome
from raftfs.server.service import Service
from raftfs.server.state import Reader, StateMachine
from raftfs.server.state.commands import encode
from tests.server.consensus.harness.guarded_cluster import GuardedCluster
from tests.server.consensus.harness.plain_cluster import virtual_engine
from tests.support.ports import free_address
from tests.system.fuzz import file_targets
from tests.system.fuzz.seeds import KEPT_CHUNK
from tests.system.fuzz.workspace import Check, folder_in_memory

Target = Callable[..., AbstractContextManager[Check]]


# --- the peer port -------------------------------------------------------------------------------------------------


class _Wire(asyncio.Transport):
    """A transport that discards all writes."""

    def __init__(self) -> None:
        super().__init__()
        self.closed = False

    def write(self, data: Any) -> None:
        pass

    def is_closing(self) -> bool:
        return self.closed

    def close(self) -> None:
        self.closed = True

    def abort(self) -> None:
        self.closed = True

    def pause_reading(self) -> None:
        pass

    def resume_reading(self) -> None:
        pass


FRAME_BYTES_MAX = 2000


@contextmanager
def frames_(connection: type[frames.Connection] = frames.Connection) -> Iterator[Check]:
    """Frames are delivered unchanged however the stream is split, and an oversized frame closes the connection."""

    def expected(data: bytes) -> tuple[list[bytes], bool]:
        found = []
        while len(data) >= 4:
            (length,) = struct.unpack_from(">I", data)
            if length > FRAME_BYTES_MAX:
                return found, True
            if len(data) < 4 + length:
                break
            found.append(data[4 : 4 + length])
            data = data[4 + length :]
        return found, False

    def check(data: bytes) -> None:
        got: list[memoryview] = []
        wire, dice = _Wire(), random.Random(data)
        under_test = connection(
            frame_bytes_max=FRAME_BYTES_MAX, on_frame=lambda _, frame: got.append(frame), on_lost=lambda _: None
        )
        under_test.connection_made(wire)
        rest = data
        while rest and not wire.closed:
            room = under_test.get_buffer(-1)
            size = min(dice.choice((1, 3, 7, 64, 5000)), len(rest), len(room))
            room[:size] = rest[:size]
            under_test.buffer_updated(size)
            rest = rest[size:]
        assert (got, wire.closed) == expected(data)

    yield check


@contextmanager
def greetings(transport: type[PeerTransport] = PeerTransport) -> Iterator[Check]:
    """Only a valid handshake from a cluster member is accepted, and an invalid one does not affect the next."""
    address = free_address()
    records = (MemberRecord("a", address, "", "ua"), MemberRecord("b", "127.0.0.1:1", "", "ub"))
    under_test = transport(
        roster=Roster(me="a", uuid="ua", configuration=Configuration(records), index=5), cluster_id="c", listen=address
    )

    def may_come(data: bytes) -> bool:
        try:
            hello = msgspec.msgpack.decode(data, type=Hello)
        except UNDECODABLE:
            return False
        who = (hello.cluster_id, hello.receiver, hello.sender, hello.uuid)
        return who == ("c", "a", "b", "ub") and disagreement("a", our_versions(), "b", hello.versions) is None

    async def greet(data: bytes) -> Welcome | None:
        reader, writer = await asyncio.open_connection("127.0.0.1", int(address.rpartition(":")[2]))
        try:
            writer.write(struct.pack(">I", len(data)) + data)
            async with asyncio.timeout(20):
                (length,) = struct.unpack(">I", await reader.readexactly(4))
                return msgspec.msgpack.decode(await reader.readexactly(length), type=Welcome)
        except (asyncio.IncompleteReadError, ConnectionError):
            return None
        finally:
            writer.close()

    async def check(data: bytes) -> None:
        welcome = await greet(data)
        welcomed = welcome is not None and welcome.refused is None
        assert welcomed == may_come(data), welcome
        good = Hello("c", "b", "a", "raft", our_versions(), "ub", False)
        answer = await greet(msgspec.msgpack.encode(good))
        assert answer is not None
        assert answer.refused is None

    with asyncio.Runner() as runner:
        runner.run(under_test.start())
        try:
            yield lambda data: runner.run(check(data))
        finally:
            runner.run(under_test.stop())


@contextmanager
def bulk(
    client: type[rpc.BulkClient] = rpc.BulkClient, server: type[rpc.BulkServer] = rpc.BulkServer
) -> Iterator[Check]:
    """A malformed bulk request or response closes its connection and has no other effect."""

    async def run(data: bytes) -> None:
        answering, wires = server(), [_Wire(), _Wire()]
        ends = [PacedConnection(frame_bytes_max=10**6, on_frame=lambda *_: None, on_lost=lambda _: None) for _ in wires]
        for end, wire in zip(ends, wires, strict=True):
            end.connection_made(wire)
        asking = client("n2", ends[0])
        request = asyncio.create_task(asking.request("echo", [b"x"], timeout_s=5))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        answering.frame(ends[1], "n2", data)
        ends[0].on_frame(ends[0], data)
        asking.close()
        await asyncio.gather(request, return_exceptions=True)
        error = request.exception()
        assert error is None or isinstance(error, RaftfsError), repr(error)
        await answering.close()

    with asyncio.Runner() as runner:
        yield lambda data: runner.run(run(data))


@contextmanager
def handlers(store: type[ChunkStore] = ChunkStore) -> Iterator[Check]:
    """A member's bulk request is served or rejected, and no chunk is stored or returned under a wrong digest. The first
    input byte selects the kind of request."""
    with folder_in_memory() as folder, asyncio.Runner() as runner:
        network = FakeNetwork(["n1"])
        machine = StateMachine(folder / "state.db", version=FORMAT_VERSION)
        transport = FakeTransport(network, "n1")
        members = [{"id": "n1", "peer": "127.0.0.1:7411", "url": "http://127.0.0.1:7401"}]

        async def make_service() -> Service:
            return Service(
                config=NodeConfig(id="n1", cluster_id="c", data_dir=folder, members=members),  # type: ignore[arg-type]
                consensus=FakeConsensus(FakeLog(network, {"n1": machine}, "n1"), "n1", ManualClock()),
                transport=transport,
                chunks=store(folder / "chunks"),
                open_reader=lambda: Reader(folder / "state.db"),
                clock=ManualClock(),
                space=Space(folder, volume=FakeVolume()),
            )

        service = runner.run(make_service())
        service.replicas.store.put(hash_chunk(KEPT_CHUNK), KEPT_CHUNK)
        kinds = [  # the seeds refer to these by index
            "chunk.get", "chunk.put", "chunk.have", "snapshot.read", "chunk.puts", "chunk.add", "chunk.part",
            "chunk.end", "chunk.confirm", "chunk.reclaim",
        ]  # fmt: skip

        async def run(data: bytes) -> None:
            if not data:
                return
            kind = kinds[data[0] % len(kinds)]
            with suppress(RaftfsError):
                answer = await network.handlers["n1", kind]("n2", data[1:])
                if kind in ("chunk.put", "chunk.add"):
                    assert hash_chunk(data[1 + DIGEST_BYTES :]) == data[1 : 1 + DIGEST_BYTES], "another chunk is taken"
                elif kind == "chunk.puts":
                    for digest, chunk in msgspec.msgpack.decode(data[1:], type=dict[bytes, bytes]).items():
                        assert hash_chunk(chunk) == digest, "another chunk is taken"
                elif kind == "chunk.part":
                    assert answer[DIGEST_BYTES:] in KEPT_CHUNK, "another chunk is given"
                elif kind == "chunk.get":
                    assert answer in (b"", KEPT_CHUNK), "another chunk is given"

        try:
            yield lambda data: runner.run(run(data))
        finally:
            runner.run(service.stop())
            machine.close()


@contextmanager
def messages(raft: type[Raft] = Raft) -> Iterator[Check]:
    """No Raft message changes committed entries; at worst it is rejected as a protocol violation or stops the node for
    safety. The first input byte selects sender and receiver."""
    with folder_in_memory() as folder, virtual_engine() as clock:
        made: list[GuardedCluster] = []
        numbers = itertools.count()

        def fresh() -> GuardedCluster:
            if made:
                made.pop().close()
            path = folder / str(next(numbers))
            path.mkdir()
            made.append(GuardedCluster("abc", clock, path, raft=raft))
            made[0].elect("a")
            for number in range(3):
                made[0].put("a", f"value {number}")
            made[0].run(0.3)
            return made[0]

        fresh()

        def check(data: bytes) -> None:
            try:
                message = m.decode(data[1:])
            except UNDECODABLE:
                return
            cluster = made[0]
            source, target = ("ab", "ba", "ca", "cb", "bc", "ac")[data[0] % 6]
            before = {name: (cluster.term(name), _committed(cluster, name)) for name in cluster.names}
            try:
                cluster.inject(source, target, message)
                cluster.tick(target)
                cluster.network.drain()
            except m.ProtocolViolation:
                pass
            except SafetyViolation:
                cluster = fresh()
                return
            for name, (term, committed) in before.items():
                assert cluster.term(name) >= term, f"{name} went back to term {cluster.term(name)}"
                assert _committed(cluster, name)[: len(committed)] == committed, f"{name} lost what was committed"
            if not cluster.is_leader("a"):
                fresh()  # a newer term deposed the leader, and the next input should meet a leader again

        yield check
        made.pop().close()


def _committed(cluster: GuardedCluster, name: str) -> list[Any]:
    return cluster.log(name)[: cluster.nodes[name].raft.state.commit_index]


# --- the state -----------------------------------------------------------------------------------------------------


@contextmanager
def commands(machine: type[StateMachine] = StateMachine) -> Iterator[Check]:
    """Applying any log entry yields the same result on two nodes and leaves a readable state. Only a switch to an
    unknown future format is not applied."""

    def apply(node: StateMachine, data: bytes) -> Any:
        index = node.applied_index + 1
        try:
            return node.apply(index, 1, [data])
        except DataTooNew:
            assert node.applied_index == index - 1
            return None

    with folder_in_memory() as folder:
        pair = [machine(folder / name, version=FORMAT_VERSION) for name in ("one.db", "two.db")]
        reader = Reader(folder / "one.db")

        def check(data: bytes) -> None:
            results = [apply(one, data) for one in pair]
            assert results[0] == results[1]
            if results[0] is not None:
                encode(results[0][0])
            assert pair[0].state_hash == pair[1].state_hash
            reader.list("/", limit=100, recursive=True)

        yield check
        reader.close()
        for one in pair:
            one.close()


@contextmanager
def cursors(list_page: Callable[..., Any] = Reader.list) -> Iterator[Check]:
    """A listing cursor yields a valid page or is rejected. The first two input bytes select encoding and listing."""
    with folder_in_memory() as folder:
        machine = StateMachine(folder / "state.db", version=FORMAT_VERSION)
        from tests.system.fuzz.seeds import FURNITURE

        for index, entry in enumerate(FURNITURE, 1):
            machine.apply(index, 1, [entry])
        with closing(Reader(folder / "state.db")) as reader:

            def check(data: bytes) -> None:
                text = base64.urlsafe_b64encode(data[2:]).decode().rstrip("=")
                if data[:1] > b"\x80":
                    text = data[2:].decode("latin-1")
                recursive = data[1:2] > b"\x80"
                try:
                    page = list_page(reader, "/", limit=3, cursor=text, recursive=recursive)
                except InvalidRequest:
                    return
                paths = [entry.path for entry in page.entries]
                assert all(reader.stat(path) is not None for path in paths)
                assert len(set(paths)) == len(paths) <= 3

            yield check
        machine.close()


# --- the HTTP server -----------------------------------------------------------------------------------------------


@contextmanager
def heads(read: Callable[[bytes], fastpath.Head | None] = fastpath.read_head) -> Iterator[Check]:
    """aiohttp's parser accepts every request that the fast parser accepts, and parses it identically."""

    def check(data: bytes) -> None:
        head = read(data)
        if head is None or not head.plain or head.ends is None or len(data) < head.ends:
            return
        parser = HttpRequestParser(
            BaseProtocol(loop), loop, 2**16, max_line_size=HEADER_LINE_BYTES_MAX, max_field_size=HEADER_LINE_BYTES_MAX,
            max_headers=HEADERS_MAX,
        )  # fmt: skip
        try:
            [(message, payload)], upgraded, rest = parser.feed_data(data[: head.ends])
        except (HttpProcessingError, ValueError) as error:
            raise AssertionError(f"refused by aiohttp: {error}") from error
        assert (message.method, message.path) == (head.method, head.target)
        theirs, ours = (
            [(name.lower(), value) for name, value in one.items()] for one in (message.headers, head.headers)
        )
        assert theirs == ours
        assert (payload.at_eof() or payload.read_nowait()) in (True, data[head.begins : head.ends])
        assert (upgraded, rest, message.should_close) == (False, b"", False)

    with closing(asyncio.new_event_loop()) as loop:
        yield check


# --- the client ----------------------------------------------------------------------------------------------------


@contextmanager
def bodies(
    parse: Callable[..., Any] = responses.parse, error_of: Callable[..., Any] = responses.error_of
) -> Iterator[Check]:
    """Any response body is parsed into a model or raises a RaftfsError. The first input byte selects the status."""

    def check(data: bytes) -> None:
        for model in (Entry, EntryList, ClusterStatus):
            with suppress(RaftfsError):
                assert isinstance(parse(model, data[2:], "http://server"), model)
        status = 300 + (data[0] if data else 0)
        value = data[2:40].decode("latin-1")
        headers = {"Raftfs-Error": value, "Retry-After": value, "Content-Type": "text/plain"}
        assert isinstance(error_of(status, headers, data[2:], "http://server"), RaftfsError)

    yield check


TARGETS: dict[str, Target] = {
    "frames": frames_,
    "greetings": greetings,
    "bulk": bulk,
    "handlers": handlers,
    "messages": messages,
    "journal": file_targets.journal,
    "term": file_targets.term_file,
    "identity": file_targets.identity,
    "rejoin": file_targets.rejoin,
    "recovery": file_targets.recovery,
    "snapshot": file_targets.snapshot,
    "commands": commands,
    "cursors": cursors,
    "bodies": bodies,
    "heads": heads,
}
