"""Fuzz targets. Each is a context manager that yields an oracle: a function that takes bytes and raises AssertionError
if the parser misbehaves. The parser is a parameter, so that tests can substitute a broken one."""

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
from raftfs.common.disk.space import Space
from raftfs.common.http import http11
from raftfs.common.net import frames
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.common.net.paced_connection import PacedConnection
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.config import NodeConfig
from raftfs.errors import DataTooNew, InvalidRequest, RaftfsError
from raftfs.limits import HEADER_LINE_BYTES_MAX, HEADERS_MAX
from raftfs.models import ClusterStatus, Entry, EntryList
from raftfs.server.chunks import DIGEST_BYTES, ChunkStore, hash_chunk
from raftfs.server.consensus import Configuration, MemberRecord, PeerTransport, Roster, local_versions
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.core.raft import Raft, SafetyViolation
from raftfs.server.consensus.transport import rpc
from raftfs.server.consensus.transport.compatibility import find_incompatibility
from raftfs.server.consensus.transport.peer_port import PeerHello, PeerWelcome
from raftfs.server.service import Service
from raftfs.server.state import Reader, StateMachine
from raftfs.server.state.commands import encode
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.listings import list_entries
from tests.fault_injection.in_memory.fakes import (
    FakeConsensus,
    FakeLog,
    FakeNetwork,
    FakeTransport,
    FakeVolume,
    ManualClock,
)
from tests.server.consensus.harness.guarded_cluster import GuardedCluster
from tests.server.consensus.harness.plain_cluster import virtual_engine
from tests.support.ports import free_address
from tests.system.fuzz import file_targets
from tests.system.fuzz.seeds import STORED_CHUNK
from tests.system.fuzz.workspace import Check, in_memory_directory

Target = Callable[..., AbstractContextManager[Check]]


# --- the peer port -------------------------------------------------------------------------------------------------


class _NullTransport(asyncio.Transport):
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
def frames_target(connection: type[frames.Connection] = frames.Connection) -> Iterator[Check]:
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
        transport, rng = _NullTransport(), random.Random(data)
        under_test = connection(
            frame_bytes_max=FRAME_BYTES_MAX, on_frame=lambda _, frame: got.append(frame), on_lost=lambda _: None
        )
        under_test.connection_made(transport)
        rest = data
        while rest and not transport.closed:
            buffer = under_test.get_buffer(-1)
            size = min(rng.choice((1, 3, 7, 64, 5000)), len(rest), len(buffer))
            buffer[:size] = rest[:size]
            under_test.buffer_updated(size)
            rest = rest[size:]
        assert (got, transport.closed) == expected(data)

    yield check


@contextmanager
def handshake_target(transport: type[PeerTransport] = PeerTransport) -> Iterator[Check]:
    """Only a valid handshake from a cluster member is accepted, and an invalid one does not affect the next."""
    address = free_address()
    records = (MemberRecord("a", address, "", "ua"), MemberRecord("b", "127.0.0.1:1", "", "ub"))
    under_test = transport(
        roster=Roster(me="a", uuid="ua", configuration=Configuration(records), index=5), cluster_id="c", listen=address
    )

    def is_valid_hello(data: bytes) -> bool:
        try:
            hello = msgspec.msgpack.decode(data, type=PeerHello)
        except UNDECODABLE:
            return False
        who = (hello.cluster_id, hello.receiver, hello.sender, hello.uuid)
        return who == ("c", "a", "b", "ub") and find_incompatibility("a", local_versions(), "b", hello.versions) is None

    async def handshake(data: bytes) -> PeerWelcome | None:
        reader, writer = await asyncio.open_connection("127.0.0.1", int(address.rpartition(":")[2]))
        try:
            writer.write(struct.pack(">I", len(data)) + data)
            async with asyncio.timeout(20):
                (length,) = struct.unpack(">I", await reader.readexactly(4))
                return msgspec.msgpack.decode(await reader.readexactly(length), type=PeerWelcome)
        except asyncio.IncompleteReadError, ConnectionError:
            return None
        finally:
            writer.close()

    async def check(data: bytes) -> None:
        welcome = await handshake(data)
        welcomed = welcome is not None and welcome.refused is None
        assert welcomed == is_valid_hello(data), welcome
        good = PeerHello("c", "b", "a", "raft", local_versions(), "ub", False)
        response = await handshake(msgspec.msgpack.encode(good))
        assert response is not None
        assert response.refused is None

    with asyncio.Runner() as runner:
        runner.run(under_test.start())
        try:
            yield lambda data: runner.run(check(data))
        finally:
            runner.run(under_test.stop())


@contextmanager
def bulk_target(
    client: type[rpc.PeerRpcClient] = rpc.PeerRpcClient, server: type[rpc.PeerRpcServer] = rpc.PeerRpcServer
) -> Iterator[Check]:
    """A malformed bulk request or response closes its connection and has no other effect."""

    async def run(data: bytes) -> None:
        responder, wires = server(), [_NullTransport(), _NullTransport()]
        ends = [PacedConnection(frame_bytes_max=10**6, on_frame=lambda *_: None, on_lost=lambda _: None) for _ in wires]
        for end, wire in zip(ends, wires, strict=True):
            end.connection_made(wire)
        requester = client("n2", ends[0])
        request = asyncio.create_task(requester.request("echo", [b"x"], timeout_s=5))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        responder.handle_frame(ends[1], "n2", data)
        ends[0].on_frame(ends[0], data)
        requester.close()
        await asyncio.gather(request, return_exceptions=True)
        error = request.exception()
        assert error is None or isinstance(error, RaftfsError), repr(error)
        await responder.close()

    with asyncio.Runner() as runner:
        yield lambda data: runner.run(run(data))


@contextmanager
def bulk_handlers_target(store: type[ChunkStore] = ChunkStore) -> Iterator[Check]:
    """A member's bulk request is served or rejected, and no chunk is stored or returned under a wrong digest. The first
    input byte selects the kind of request."""
    with in_memory_directory() as folder, asyncio.Runner() as runner:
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
        service.replicas.store.put(hash_chunk(STORED_CHUNK), STORED_CHUNK)
        kinds = [  # the seeds refer to these by index
            "chunk.get",
            "chunk.put",
            "chunk.have",
            "snapshot.read",
            "chunk.puts",
            "chunk.add",
            "chunk.part",
            "chunk.end",
            "chunk.confirm",
            "chunk.reclaim",
            "chunk.gets",
            "chunk.lost",
        ]

        async def run(data: bytes) -> None:
            if not data:
                return
            kind = kinds[data[0] % len(kinds)]
            with suppress(RaftfsError):
                response = await network.handlers["n1", kind]("n2", data[1:])
                if kind in ("chunk.put", "chunk.add"):
                    assert hash_chunk(data[1 + DIGEST_BYTES :]) == data[1 : 1 + DIGEST_BYTES], "another chunk is taken"
                elif kind == "chunk.puts":
                    for digest, chunk in msgspec.msgpack.decode(data[1:], type=dict[bytes, bytes]).items():
                        assert hash_chunk(chunk) == digest, "another chunk is taken"
                elif kind == "chunk.part":
                    assert response[DIGEST_BYTES:] in STORED_CHUNK, "another chunk is given"
                elif kind == "chunk.get":
                    assert response in (b"", STORED_CHUNK), "another chunk is given"

        try:
            yield lambda data: runner.run(run(data))
        finally:
            runner.run(service.stop())
            machine.close()


@contextmanager
def raft_messages_target(raft: type[Raft] = Raft) -> Iterator[Check]:
    """No Raft message changes committed entries; at worst it is rejected as a protocol violation or stops the node for
    safety. The first input byte selects sender and receiver."""
    with in_memory_directory() as folder, virtual_engine() as clock:
        clusters: list[GuardedCluster] = []
        numbers = itertools.count()

        def reset_cluster() -> GuardedCluster:
            if clusters:
                clusters.pop().close()
            path = folder / str(next(numbers))
            path.mkdir()
            clusters.append(GuardedCluster("abc", clock, path, raft=raft))
            clusters[0].elect("a")
            for number in range(3):
                clusters[0].put("a", f"value {number}")
            clusters[0].run(0.3)
            return clusters[0]

        reset_cluster()

        def check(data: bytes) -> None:
            try:
                message = m.decode(data[1:])
            except UNDECODABLE:
                return
            cluster = clusters[0]
            source, target = ("ab", "ba", "ca", "cb", "bc", "ac")[data[0] % 6]
            before = {name: (cluster.term(name), _committed_entries(cluster, name)) for name in cluster.names}
            try:
                cluster.inject(source, target, message)
                cluster.tick(target)
                cluster.network.drain()
            except m.ProtocolViolation:
                pass
            except SafetyViolation:
                cluster = reset_cluster()
                return
            for name, (term, committed) in before.items():
                assert cluster.term(name) >= term, f"{name} went back to term {cluster.term(name)}"
                assert _committed_entries(cluster, name)[: len(committed)] == committed, (
                    f"{name} lost what was committed"
                )
            if not cluster.is_leader("a"):
                reset_cluster()  # a newer term deposed the leader, and the next input should meet a leader again

        yield check
        clusters.pop().close()


def _committed_entries(cluster: GuardedCluster, name: str) -> list[Any]:
    return cluster.log(name)[: cluster.nodes[name].raft.state.commit_index]


# --- the state -----------------------------------------------------------------------------------------------------


@contextmanager
def commands_target(machine: type[StateMachine] = StateMachine) -> Iterator[Check]:
    """Applying any log entry yields the same result on two nodes and leaves a readable state. Only a switch to an
    unknown future format is not applied."""

    def apply(node: StateMachine, data: bytes) -> Any:
        index = node.applied_index + 1
        try:
            return node.apply(index, 1, [data])
        except DataTooNew:
            assert node.applied_index == index - 1
            return None

    with (
        in_memory_directory() as folder,
        closing(machine(folder / "one.db", version=FORMAT_VERSION)) as first,
        closing(machine(folder / "two.db", version=FORMAT_VERSION)) as second,
        closing(Reader(folder / "one.db")) as reader,
    ):
        pair = [first, second]

        def check(data: bytes) -> None:
            results = [apply(one, data) for one in pair]
            assert results[0] == results[1]
            if results[0] is not None:
                encode(results[0][0])
            assert pair[0].state_hash == pair[1].state_hash
            reader.run_query(list_entries, "/", limit=100, recursive=True)

        yield check


@contextmanager
def cursors_target(list_page: Callable[..., Any] = list_entries) -> Iterator[Check]:
    """A listing cursor yields a valid page or is rejected. The first two input bytes select encoding and listing."""
    with in_memory_directory() as folder, closing(StateMachine(folder / "state.db", version=FORMAT_VERSION)) as machine:
        from tests.system.fuzz.seeds import INITIAL_ENTRIES

        for index, entry in enumerate(INITIAL_ENTRIES, 1):
            machine.apply(index, 1, [entry])
        with closing(Reader(folder / "state.db")) as reader:

            def check(data: bytes) -> None:
                text = base64.urlsafe_b64encode(data[2:]).decode().rstrip("=")
                if data[:1] > b"\x80":
                    text = data[2:].decode("latin-1")
                recursive = data[1:2] > b"\x80"
                try:
                    page = reader.run_query(list_page, "/", limit=3, cursor=text, recursive=recursive)
                except InvalidRequest:
                    return
                paths = [entry.path for entry in page.entries]
                assert all(reader.run_query(stat_path, path) is not None for path in paths)
                assert len(set(paths)) == len(paths) <= 3

            yield check


# --- the HTTP server -----------------------------------------------------------------------------------------------


@contextmanager
def request_heads_target(
    read: Callable[[bytes], http11.RequestHead | None] = http11.parse_request_head,
) -> Iterator[Check]:
    """aiohttp's parser accepts every request that the fast parser accepts, and parses it identically."""

    def check(data: bytes) -> None:
        head = read(data)
        if head is None or not head.is_simple or head.body_end is None or len(data) < head.body_end:
            return
        parser = HttpRequestParser(
            BaseProtocol(loop),
            loop,
            2**16,
            max_line_size=HEADER_LINE_BYTES_MAX,
            max_field_size=HEADER_LINE_BYTES_MAX,
            max_headers=HEADERS_MAX,
        )
        try:
            [(message, payload)], upgraded, rest = parser.feed_data(data[: head.body_end])
        except (HttpProcessingError, ValueError) as error:
            raise AssertionError(f"refused by aiohttp: {error}") from error
        assert (message.method, message.path) == (head.method, head.target)
        theirs, ours = (
            [(name.lower(), value) for name, value in one.items()] for one in (message.headers, head.headers)
        )
        assert theirs == ours
        assert (payload.at_eof() or payload.read_nowait()) in (True, data[head.body_start : head.body_end])
        assert (upgraded, rest, message.should_close) == (False, b"", False)

    with closing(asyncio.new_event_loop()) as loop:
        yield check


# --- the client ----------------------------------------------------------------------------------------------------


@contextmanager
def response_bodies_target(
    parse: Callable[..., Any] = responses.parse_model, error_of: Callable[..., Any] = responses.parse_error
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
    "frames": frames_target,
    "greetings": handshake_target,
    "bulk": bulk_target,
    "handlers": bulk_handlers_target,
    "messages": raft_messages_target,
    "journal": file_targets.journal_target,
    "term": file_targets.term_file_target,
    "identity": file_targets.identity_target,
    "rejoin": file_targets.rejoin_target,
    "recovery": file_targets.recovery_target,
    "snapshot": file_targets.state_snapshot_target,
    "commands": commands_target,
    "cursors": cursors_target,
    "bodies": response_bodies_target,
    "heads": request_heads_target,
}
