"""GET and HEAD on the fast path of a node.

Requests that arrive at about the same time share one read barrier. Their chunks are then read together (see
``chunk_read_queue``). A missing or corrupt chunk is left to the slow path, which
continues with the version that was opened here. A lookup that needs the disk leaves its batch, and waits alone.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from raftfs import limits
from raftfs.common.disk.cached_reads import NotCached, if_cached, when_cached
from raftfs.common.http.conditions import parse_range
from raftfs.common.http.dispatcher import error_response, retry_over_http
from raftfs.common.http.fast_path import FastPathCall, return_or_raise
from raftfs.common.http.http11 import encode_response
from raftfs.common.http.response import Response
from raftfs.common.protocol.headers import ANCESTORS_REVISION, GRANTS_DIGEST, LOOKUP
from raftfs.common.protocol.misses import with_miss
from raftfs.common.revisions import StoreRevision
from raftfs.errors import IsADirectory, NotADirectory, NotFound, RaftfsError
from raftfs.server.api.files.mount_lookup import mount_lookup_response
from raftfs.server.api.files.reading import file_response, head_response, may_exceed_frame, size_exceeding_frame
from raftfs.server.consensus import MovableRead
from raftfs.server.service.files.chunk_read_queue import ChunkRead, ChunkReadQueue
from raftfs.server.service.files.reads import framed_entry
from raftfs.server.service.options import ReadInfo, ReadOptions
from raftfs.server.service.visible_past import VisiblePast
from raftfs.server.service.work_budget import OverBudget
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.tables.namespace import ancestors_revision
lazy from raftfs.common.http import Request
lazy from raftfs.models import Consistency
lazy from raftfs.server.service.caller import Caller
lazy from raftfs.server.service.files.reads import OpenFile
lazy from raftfs.server.service.service import Service

_LOOKUPS_AT_ONCE: Final = 64  # before yielding to the event loop

_QueuedRead = tuple[FastPathCall, "Caller"]
_Reply = Callable[[], None]  # sends a response, or passes the request to the slow path
_Outcome = tuple[FastPathCall, _Reply | ChunkRead]


class FastPathReads:
    """Serves the reads that ``NodeFastPath`` has authorized."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._queued: dict[Consistency, list[_QueuedRead]] = {}  # for the next barrier
        self._latest_batch: asyncio.Task[None] | None = None
        self._chunk_reads = ChunkReadQueue(service.context.workers, service.context.background)

    def __repr__(self) -> str:
        return f"<FastPathReads, {sum(map(len, self._queued.values()))} waiting>"

    def add(self, call: FastPathCall, caller: Caller) -> None:
        consistency: Consistency = "bounded" if call.request.query_contains("consistency=bounded") else "linearizable"
        if consistency not in self._queued:
            self._queued[consistency] = []
            previous = self._latest_batch if consistency == "linearizable" else None
            batch = self._service.context.background.spawn(self._serve_queued(consistency, previous), "fast-path reads")
            if consistency == "linearizable":
                self._latest_batch = batch
        self._queued[consistency].append((call, caller))

    async def _serve_queued(self, consistency: Consistency, previous: asyncio.Task[None] | None) -> None:
        if previous is not None and not previous.done():  # no new round would start sooner, so let the batch grow
            await asyncio.wait((previous,), timeout=limits.PIPELINE_INTERVAL_S)
        # Close the batch before its barrier starts: a read that arrives later needs a barrier of its own.
        queued = self._queued.pop(consistency)
        try:
            # Before the barrier, so that a read that is repeated over HTTP waits for only one.
            reads = [read async for some in _in_slices(queued) for read in self._reject_oversized(some)]
            if not reads:
                return
            # The slow path takes over in time to enforce each request's own deadline.
            timeout_s = min(limits.READ_TRY_S, *(call.request.timeout_s / 2 for call, _ in reads))
            options = ReadOptions(consistency, timeout_s=timeout_s)
            with MovableRead():
                age_ms = await self._service.read_gate.authorize_and_wait(None, options)
            async for some in _in_slices(reads):
                self._look_up_cached(deque(some), consistency, age_ms)
        except Exception:  # the slow path will hit the same error
            for call, _ in queued:
                call.fall_back_to_slow_path()  # does nothing if the call already has its response

    def _reject_oversized(self, reads: Sequence[_QueuedRead]) -> list[_QueuedRead]:
        """Have the senders retry over HTTP if a response will not fit into its frame. Return the other reads."""
        if not any(may_exceed_frame(call.request) for call, _ in reads):
            return list(reads)
        reader = self._service.reader
        pending = deque(reads)
        remaining = []
        # After a miss, the lookup decides: it has the sender retry too, only one barrier later.
        with suppress(NotCached), reader.transaction():
            while pending:
                call, _ = pending[0]
                if size := if_cached(size_exceeding_frame, call.request, call.request.path, reader):
                    call.fall_back_to_slow_path(partial(return_or_raise, retry_over_http(call.request, size)))
                    pending.popleft()
                else:
                    remaining.append(pending.popleft())
        return [*remaining, *pending]

    def _look_up_cached(self, pending: deque[_QueuedRead], consistency: Consistency, age_ms: int | None) -> None:
        outcomes: list[_Outcome] = []
        while pending:
            try:
                if_cached(self._look_up, pending, outcomes, consistency, age_ms)
            except NotCached:
                lookup = self._look_up_uncached(pending.popleft(), consistency, age_ms)
                self._service.context.background.spawn(lookup, "uncached read")
        self._finish(outcomes)

    async def _look_up_uncached(self, read: _QueuedRead, consistency: Consistency, age_ms: int | None) -> None:
        call, _ = read
        outcomes: list[_Outcome] = []
        try:
            async with asyncio.timeout(call.request.timeout_s / 2):
                await when_cached(self._look_up, deque([read]), outcomes, consistency, age_ms)
        except Exception:  # the slow path will hit the same error, or enforce the deadline
            call.fall_back_to_slow_path()
        self._finish(outcomes)

    def _finish(self, outcomes: Sequence[_Outcome]) -> None:
        """Not part of a lookup, because a response starts the connection's next request, which cannot be repeated."""
        chunk_reads = []
        for call, outcome in outcomes:
            if isinstance(outcome, ChunkRead):
                chunk_reads.append(outcome)
                continue
            try:
                outcome()
            except Exception as error:
                call.fall_back_to_slow_path(partial(return_or_raise, error))
        self._chunk_reads.add(chunk_reads)

    def _look_up(
        self, pending: deque[_QueuedRead], outcomes: list[_Outcome], consistency: Consistency, age_ms: int | None
    ) -> None:
        """Move reads that the read gate has admitted to ``outcomes``. One that raises NotCached stays first."""
        infos: dict[tuple[int, int | None], ReadInfo] = {}  # by the caller's token and the requested revision
        with self._service.reader.transaction():
            while pending:
                call, caller = pending[0]
                query = call.request.target.partition("?")[2]
                revision = StoreRevision(int(query.removeprefix("revision=").partition("&")[0])) if query else None
                key = caller.token, revision
                try:
                    if key not in infos:
                        infos[key] = self._read_info(caller, ReadOptions(consistency, revision=revision), age_ms)
                    outcome = self._prepare_reply(call, caller, infos[key], revision)
                except Exception as error:
                    outcome = _reply_on_slow_path(call, error)
                outcomes.append((call, outcome))
                pending.popleft()

    def _prepare_reply(
        self, call: FastPathCall, caller: Caller, info: ReadInfo, revision: StoreRevision | None
    ) -> _Reply | ChunkRead:
        request = call.request
        files = self._service.files
        if not info.stale:
            request.grants_digest = caller.grants_digest()
        is_lookup = revision is None and LOOKUP in request.headers and "Range" not in request.headers
        try:
            if revision is not None:
                past = VisiblePast(self._service.reader, "get-versions", caller)
                past.require_revisions_briefly([(request.path, revision)])
            if not request.is_head:
                opened = files.open_unchecked(request.path, info, revision, caller)
                ancestors = self._service.reader.run_query(ancestors_revision, request.path) if is_lookup else None
                return _prepare_get(call, opened, ancestors)
            if is_lookup:
                return self._prepare_mount_lookup(call, info)
            return self._prepare_head(call, info, revision)
        except OverBudget:
            return call.fall_back_to_slow_path
        except (NotFound, NotADirectory, IsADirectory) as error:
            miss = files.describe_miss(request.path, caller) if revision is None else None
            return partial(_send_miss, call, with_miss(error, miss))

    def _read_info(self, caller: Caller, options: ReadOptions, age_ms: int | None) -> ReadInfo:
        """Return the revision and freshness of a caller's read. Raises Unauthorized if its token is no longer valid."""
        with self._service.access.acting_as(caller, counted=False):
            return self._service.read_gate.build_read_info(self._service.reader, options, age_ms)

    def _prepare_mount_lookup(self, call: FastPathCall, info: ReadInfo) -> _Reply:
        reader = self._service.reader
        if (stat := reader.run_query(stat_path, call.request.path)) is not None:
            stat, info = self._service.files.with_bucket_state(stat, info)
        response = mount_lookup_response(reader, stat, info, call.request)
        return _reply_on_slow_path(call, response)  # which frames it for the kind of connection

    def _prepare_head(self, call: FastPathCall, info: ReadInfo, revision: StoreRevision | None) -> _Reply:
        if (stat := self._service.reader.run_query(stat_path, call.request.path, revision)) is None:
            raise NotFound(f"{call.request.path} does not exist")
        stat, info = self._service.files.with_bucket_state(stat, self._service.files.with_object_lock(info, stat))
        if stat.is_directory:  # without a Content-Length, the framing depends on the kind of connection
            return _reply_on_slow_path(call, head_response(stat, info, call.request))
        if _wants_entry(call.request, info):
            return partial(call.respond_with_entry, 200, framed_entry(stat, info.revision, info.bucket_stamp, 0), b"")
        return partial(_send, call, head_response(stat, info, call.request), b"")


def _reply_on_slow_path(call: FastPathCall, result: Response | Exception) -> _Reply:
    return partial(call.fall_back_to_slow_path, partial(return_or_raise, result))


async def _in_slices(reads: Sequence[_QueuedRead]) -> AsyncIterator[Sequence[_QueuedRead]]:
    for start in range(0, len(reads), _LOOKUPS_AT_ONCE):
        if start:
            await asyncio.sleep(0)
        yield reads[start : start + _LOOKUPS_AT_ONCE]


def _prepare_get(call: FastPathCall, opened: OpenFile, ancestors_revision: int | None) -> _Reply | ChunkRead:
    request, size = call.request, opened.stat.size
    with suppress(RaftfsError):  # the slow path reports a bad range or a failed condition, and repairs corruption
        send: Callable[[bytes], None]
        if _wants_entry(request, opened.info):
            part = parse_range(request.headers.get("Range"), size)
            entry = framed_entry(opened.stat, opened.info.revision, opened.info.bucket_stamp, part[0] if part else 0)
            send = partial(call.respond_with_entry, 206 if part else 200, entry)
        else:
            response = file_response(opened, request)
            if ancestors_revision is not None:
                response.headers[ANCESTORS_REVISION] = str(ancestors_revision)
            if isinstance(response.body, bytes):
                return partial(_send, call, response, response.body)
            part = parse_range(request.headers["Range"], size) if response.status == 206 else None
            send = partial(_send, call, response)
        start, stop = part or (0, size)
        if (data := opened.read_inline(start, stop) if size else b"") is not None:
            return partial(send, data)
        if call.try_reserve_memory(stop - start):
            return ChunkRead(
                opened.prepare_local_read(start, stop), send, partial(_continue_on_slow_path, call, opened)
            )
    return partial(_continue_on_slow_path, call, opened)


def _wants_entry(request: Request, info: ReadInfo) -> bool:
    """Return True if the response should be a ``FramedEntry``. Only an HTTP response evaluates conditions and reports
    an object lock."""
    is_possible = request.accepts_entry and info.object_lock is None
    return is_possible and not any(name[:3].lower() == "if-" for name in request.headers)


def _send(call: FastPathCall, response: Response, body: bytes) -> None:
    response.body = body
    if call.request.grants_digest:
        response.headers[GRANTS_DIGEST] = call.request.grants_digest
    call.respond(response, encode_response(response))


def _send_miss(call: FastPathCall, error: RaftfsError) -> None:
    if not call.request.accepts_entry:  # the slow path frames it for the kind of connection
        call.fall_back_to_slow_path(partial(return_or_raise, error))
        return
    response = error_response(call.request, error)
    assert isinstance(response.body, bytes)
    headers = {str(name): value for name, value in response.headers.items()}
    call.respond_to_framed_write(response.status, headers, response.body)


def _continue_on_slow_path(call: FastPathCall, opened: OpenFile) -> None:
    async def respond() -> Response:
        return file_response(opened, call.request)

    call.fall_back_to_slow_path(respond)
