"""Fuzz targets with planted bugs, which the fuzzer must find."""

import asyncio
import re
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from raftfs.client import AsyncClient
from raftfs.common.http import HttpMetrics, HttpServer, Request, Response
from raftfs.common.http.http11 import RequestHead, parse_request_head
from raftfs.common.net import frames
from raftfs.config import FrontendConfig
from raftfs.server.chunks import ChunkStore
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.core.raft import Raft
from raftfs.server.consensus.log import segments
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.log.term_file import TermFile
from raftfs.server.consensus.recovery.rejoin_file import RejoinRecord
from raftfs.server.consensus.transport import rpc
from raftfs.server.consensus.transport.peer_port import PeerHello, PeerTransport
from raftfs.server.data_directory import Identity
from raftfs.server.frontend import Forwarder, FrontendApp, NodeDirectory
from raftfs.server.frontend.upstream import Upstream
from raftfs.server.offline.recovery import Recovery
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import decode_envelope
from raftfs.server.state.reads.connection import ReadConnection
from raftfs.server.state.reads.listings import list_entries
from tests.system.fuzz import file_targets, targets
from tests.system.fuzz import http_targets as over_http


class UnlimitedFrameConnection(frames.Connection):
    """Accepts frames of any length."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**{**options, "frame_bytes_max": 10**9})


class UnvalidatingBulkClient(rpc.PeerRpcClient):
    """Decodes every frame as a response, without handling errors."""

    def _on_frame(self, connection: frames.Connection, raw: bytes) -> None:
        msgspec.msgpack.decode(raw[2:])


class OverwritingRaft(Raft):
    """Lets a leader's entries overwrite committed ones."""

    def _skip_known_entries(self, prev: int, entries: list[m.WireEntry]) -> tuple[int, list[m.WireEntry]]:
        return prev, entries


def journal_without_checksums(directory: Path, **options: Any) -> Journal:
    """Open a journal after recomputing every record's checksum, which hides corruption."""
    for path in directory.glob("*.segment"):
        raw, offset = bytearray(path.read_bytes()), segments.SEGMENT_HEADER_BYTES
        while offset + segments.RECORD_HEADER_BYTES < len(raw):
            length, _, index, term, synced = segments._RECORD_HEADER.unpack_from(raw, offset)
            start = offset + segments.RECORD_HEADER_BYTES
            if length > len(raw) - start:
                break
            data = bytes(raw[start : start + length])
            record = segments.encode_record(segments.segment_number(path), offset, index, term, data, synced)
            raw[offset:start] = record[: segments.RECORD_HEADER_BYTES]
            offset = start + length
        path.write_bytes(raw)
    return Journal(directory, **options)


class GuessingTermFile(TermFile):
    """Treats a corrupt slot as if no vote had been cast."""

    def _load(self) -> None:
        if self._read_slot(0) is None:
            return
        super()._load()


def identity_without_checksum(data_dir: Path) -> Identity | None:
    found = msgspec.json.decode((data_dir / "node.json").read_bytes())
    return Identity(str(found["uuid"]), str(found["id"]), str(found["cluster_id"]))


class UnverifiedChunkStore(ChunkStore):
    """Stores a chunk under any digest."""

    def put(self, digest: bytes, data: Any, *, verified: bool = False) -> bool:
        return super().put(digest, data, verified=True)


def rejoin_without_checksum(data_dir: Path) -> RejoinRecord:
    return msgspec.convert(msgspec.json.decode((data_dir / "rejoin.json").read_bytes())["content"], RejoinRecord)


def recovery_without_checksum(data_dir: Path) -> Recovery:
    found = msgspec.json.decode((data_dir / "recovery.json").read_bytes())
    return msgspec.convert(found["recovery"], Recovery)


def unverified_state_snapshot(data_dir: Path) -> bool:
    """Accept a state snapshot's manifest without checking the snapshot."""
    return "index" in msgspec.json.decode((data_dir / "snapshot" / "ready.json").read_bytes())


class RaisingStateMachine(StateMachine):
    """Raises an exception for a command that it cannot decode."""

    def apply(self, index: int, term: int, commands: Any) -> Any:
        for command in commands:
            decode_envelope(command)
        return super().apply(index, term, commands)


def list_ignoring_cursor(db: ReadConnection, path: str, *, limit: int, cursor: str, recursive: bool) -> Any:
    """Return the first page for any cursor, with one entry too many."""
    return list_entries(db, path, limit=limit + 1, recursive=True)


def parse_without_error_handling(model: Any, body: bytes, url: str) -> Any:
    return model(**msgspec.json.decode(body))


class _BuggyApp:
    metrics, deadline_s, has_audit_log = HttpMetrics(), 2.0, False

    async def respond(self, request: Request) -> Response:
        if request.route == "files":
            raise ZeroDivisionError("a planted bug")
        return Response(b"ok\n")


@contextmanager
def http_with_a_bug() -> Iterator[Callable[[bytes], None]]:
    loop, started = asyncio.new_event_loop(), threading.Event()
    urls: list[str] = []

    async def serve(stop: asyncio.Event) -> None:
        async with HttpServer(_BuggyApp(), "127.0.0.1:0", grace_s=0.1) as server:
            urls.append(server.url)
            started.set()
            await stop.wait()

    stop = asyncio.Event()
    thread = threading.Thread(target=loop.run_until_complete, args=(serve(stop),))
    thread.start()
    started.wait()
    try:
        with over_http.node_target(urls[0]) as check:
            yield check
    finally:
        loop.call_soon_threadsafe(stop.set)
        thread.join()
        loop.close()


class GuessingForwarder(Forwarder):
    """Assumes that every ETag from a node has raftfs's format."""

    async def read(self, request: Request, *, leader_first: bool = False) -> Response:
        response = await super().read(request, leader_first=leader_first)
        int(response.headers.get("ETag", '"r0"')[2:-1])
        return response


@asynccontextmanager
async def frontend_that_guesses(config: FrontendConfig) -> AsyncIterator[HttpServer]:
    upstream = Upstream()
    directory = NodeDirectory(upstream, config.nodes)
    app = FrontendApp(GuessingForwarder(directory, upstream), deadline_s=config.request_deadline_s)
    try:
        async with HttpServer(app, config.listen) as server:
            yield server
    finally:
        await directory.close()
        await upstream.close()


class RaisingClient(AsyncClient):
    """Raises an exception that is not a RaftfsError."""

    async def stat(self, *arguments: Any, **options: Any) -> Any:
        raise KeyError("size")


class PermissivePeerTransport(PeerTransport):
    """Accepts every handshake that names a member."""

    def _check_hello(self, hello: PeerHello, connection: frames.Connection) -> str | None:
        return None if hello.sender in self._peers else "no member"


def read_lenient_head(data: bytes) -> RequestHead | None:
    """Parse a request head, but tolerate spaces before a header's colon."""
    head = parse_request_head(re.sub(rb" +:", b":", data))
    return head if head is None or head.body_end is None else head._replace(body_end=len(data))


BROKEN_TARGETS: dict[str, Any] = {
    "frames": partial(targets.frames_target, UnlimitedFrameConnection),
    "greetings": partial(targets.handshake_target, PermissivePeerTransport),
    "bulk": partial(targets.bulk_target, UnvalidatingBulkClient),
    "messages": partial(targets.raft_messages_target, OverwritingRaft),
    "journal": partial(file_targets.journal_target, journal_without_checksums),
    "term": partial(file_targets.term_file_target, GuessingTermFile),
    "identity": partial(file_targets.identity_target, identity_without_checksum),
    "commands": partial(targets.commands_target, RaisingStateMachine),
    "cursors": partial(targets.cursors_target, list_ignoring_cursor),
    "bodies": partial(targets.response_bodies_target, parse_without_error_handling),
    "heads": partial(targets.request_heads_target, read_lenient_head),
    "handlers": partial(targets.bulk_handlers_target, UnverifiedChunkStore),
    "rejoin": partial(file_targets.rejoin_target, rejoin_without_checksum),
    "recovery": partial(file_targets.recovery_target, recovery_without_checksum),
    "snapshot": partial(file_targets.state_snapshot_target, unverified_state_snapshot),
    "http": http_with_a_bug,
    "frontend": partial(over_http.frontend_target, frontend_that_guesses),
    "client": partial(over_http.client_target, RaisingClient),
}
