"""Forwards requests to nodes. A read can be retried on any node; ``write_forwarding`` sends writes to the leader."""

import asyncio
import contextlib
import math
from collections.abc import AsyncGenerator, AsyncIterator
from functools import partial

from raftfs import errors, limits
from raftfs.common.backoff import Backoff
from raftfs.common.http import Request, Response, header_names, json_response
from raftfs.common.net.file_parts import SocketPart, WaitLimit
from raftfs.common.outgoing.buffered_response import BufferedResponse
from raftfs.common.outgoing.liveness import LivenessWatch, ProbeResult, extend_timeout
from raftfs.common.outgoing.sessions import ATTEMPT_ERRORS, NodeResponse, detach_socket, read_next_body_bytes
from raftfs.common.protocol.routes import ROUTES, Delivery
from raftfs.common.redaction import redact
from raftfs.common.wording import NO_MAJORITY
from raftfs.server.frontend.error_details import more_specific_error
from raftfs.server.frontend.node_directory import NodeDirectory
from raftfs.server.frontend.upstream import RequestHead, Upstream, buffer_response, end_to_end_headers, forward_headers
from raftfs.server.frontend.write_forwarding import ForwardedWrite, LocalWriter, PendingFastPathAttempt


class Forwarder:
    """Forwards requests to the nodes of one cluster. With ``requires_auth``, a node must authenticate the caller."""

    def __init__(self, directory: NodeDirectory, upstream: Upstream, *, requires_auth: bool = False) -> None:
        self.directory, self.upstream, self.requires_auth = directory, upstream, requires_auth

    async def write(
        self, request: Request, local: LocalWriter | None = None, pending: PendingFastPathAttempt | None = None
    ) -> Response:
        """Send a write to the leader. ``pending``: the fast path's attempt, if any. Raises Unavailable (not applied),
        UnknownOutcome, IncompleteBody."""
        _check_hop_limit(request)
        if request.query_contains("forward=never") and not (local is not None and local.is_leader()):
            leader = self.directory.known_leader() or await self.directory.find_leader()
            if leader is None:
                raise errors.Unavailable(NO_MAJORITY, outcome="not_applied")
            return _redirect_to_node(request, leader)
        data = await request.body.try_buffer_whole_body()
        if request.route != "files":  # file contents are no credentials, and too large to copy
            data = redact(data)
        return await ForwardedWrite(
            self.directory, self.upstream, request, data, local, pending, requires_auth=self.requires_auth
        ).run()

    async def read(
        self, request: Request, *, leader_first: bool = False, pending: PendingFastPathAttempt | None = None
    ) -> Response:
        """Send a read to a node, failing over to other nodes until the deadline. ``leader_first``: find the leader
        first, because it knows the most about the cluster. ``pending``: the fast path's attempt, if any."""
        _check_hop_limit(request)
        if (
            request.query_contains("forward=never")
            and request.route == "files"
            and (other := self.directory.pick_read_node(set()))
        ):
            return _redirect_to_node(request, other)
        if leader_first and self.directory.known_leader() is None:
            await self.directory.find_leader()
        is_linearizable = _is_linearizable(request)
        if is_linearizable and _is_framed(request):
            self.directory.refresh_leader_in_background(request.clock())
        tried: set[str] = set()
        last: Response | None = None
        best: Response | None = None
        reason = "no node is known"
        silence_s = self.directory.adaptive_timeout.load_adjusted_timeout_s(limits.READ_TRY_S)
        backoff = Backoff(limits.RETRY_PAUSE_S_MIN, limits.RETRY_PAUSE_S_MAX)
        while True:
            node = (
                self.directory.pick_read_node(tried, prefer_leader=is_linearizable) if pending is None else pending.node
            )
            if node is None:
                if last is not None and last.headers.get(header_names.ERROR) not in ("unavailable", "not_leader"):
                    break
                if request.remaining_s() <= backoff.delay_s:
                    break
                await backoff.sleep()
                tried.clear()
                silence_s *= 2
                continue
            tried.add(node)
            if request.remaining_s() <= 0:
                break
            try:
                with self.directory.count_read_in_flight(node):
                    first, pending = pending, None
                    response = await self._try_read_from_node(request, node, silence_s, first)
            except ATTEMPT_ERRORS as error:
                problem = str(error) or "timed out"
                self.directory.note_failure(node, problem)
                reason = f"{node}: {problem}"
                continue
            if response.status == errors.DeadlineExceeded.status:
                # Its disk may hang: the client's retry should go to another node.
                self.directory.note_failure(node, "a read exceeded its deadline")
            else:
                self.directory.note_success(node)
            if response.status < 500:
                request.relayed = True
                return await self._relay_response(request, node, response)
            with contextlib.suppress(*ATTEMPT_ERRORS):
                last = await buffer_response(request, response)
                best = more_specific_error(best, last)
        if best is not None:
            return best
        raise errors.Unavailable(f"no node responded in time; the last attempt failed with {reason}")

    async def _try_read_from_node(
        self, request: Request, node: str, silence_s: float, pending: PendingFastPathAttempt | None
    ) -> NodeResponse:
        """Send a read to one node and return its response, giving up if the node is silent for ``silence_s``. Raises
        ATTEMPT_ERRORS."""
        left_s = request.remaining_s()
        needed = ProbeResult.READY if _is_linearizable(request) else ProbeResult.RUNNING
        headers = forward_headers(request, timeout_s=left_s, requires_auth=self.requires_auth)
        upstream = self.upstream
        future = None if pending is None else pending.response
        async with asyncio.timeout(min(silence_s, left_s)) as timeout:
            extend = partial(extend_timeout, timeout, request.deadline)
            with LivenessWatch(upstream.liveness, node, silence_s, needed, request.deadline, extend):
                head = RequestHead(node, request.method, request.target, headers)
                if _is_framed(request):
                    return await upstream.send_prefer_multiplexed(head, pending=future)
                return await upstream.send(head, None)

    async def _relay_response(self, request: Request, node: str, response: NodeResponse) -> Response:
        """Stream a node's response to the client; a small response is buffered instead."""
        if isinstance(response, BufferedResponse) and _is_relayed_whole(request, response):
            return Response(response.body, status=response.status, headers=end_to_end_headers(response))
        size = response.content_length
        has_body = not request.is_head and response.status not in (204, 304)
        if not has_body or (size is not None and size <= limits.INLINE_BYTES_MAX):
            try:
                return await buffer_response(request, response)
            except ATTEMPT_ERRORS as error:
                raise _interrupted_error(response, error) from error
        wait_limit: WaitLimit
        if ROUTES[request.route].endless:
            wait_limit = partial(asyncio.timeout, limits.WATCH_SILENCE_S_MAX)
        else:
            wait_limit = partial(self._limit_wait_for_body, node)
        body = _stream_body(response, wait_limit, request.peer.supports_zero_copy)
        return Response(body, status=response.status, headers=end_to_end_headers(response))

    @contextlib.asynccontextmanager
    async def _limit_wait_for_body(self, node: str) -> AsyncIterator[None]:
        """Raise TimeoutError if the node is frozen or powered off. One that responds to probes gets longer, because it
        may be waiting for a slow disk or link, and a frontend cannot resume the download elsewhere."""
        silence_s = limits.UPSTREAM_SILENCE_S_MAX
        deadline_s = asyncio.get_running_loop().time() + limits.RESPONSE_IDLE_S_MAX
        async with asyncio.timeout(silence_s) as timeout:
            extend = partial(extend_timeout, timeout, math.inf)  # the watch has its own bounds
            with LivenessWatch(self.upstream.liveness, node, silence_s, ProbeResult.RUNNING, deadline_s, extend):
                yield


def _is_framed(request: Request) -> bool:
    """Return True if a short response to this read may arrive in a frame."""
    return ROUTES[request.route].delivery_of(request.method) is not Delivery.ENDPOINT


def _is_relayed_whole(request: Request, response: BufferedResponse) -> bool:
    """A streamed listing would not fit into a frame, so a gateway would have to request it again over HTTP. Long file
    content is passed on whole so that the server can move it to the disk if the client is slow."""
    is_long = response.content_length > limits.WRITE_SLICE_BYTES
    return request.route != "files" or (is_long and request.frame_bytes_max is None)


def _is_linearizable(request: Request) -> bool:
    return not (request.query_contains("consistency=stale") or request.query_contains("consistency=bounded"))


def _redirect_to_node(request: Request, node: str) -> Response:
    request.relayed = True  # the target node checks permissions
    response = json_response({"node": node}, status=307)
    response.headers["Location"] = node + request.target
    return response


async def _stream_body(
    response: NodeResponse, wait_limit: WaitLimit, takes_sockets: bool
) -> AsyncGenerator[bytes | SocketPart]:
    """Yield the body of a node's response. If it is interrupted, or stalls beyond ``wait_limit``,
    the client's connection is aborted too, so a truncated file never looks complete."""
    left_bytes = response.content_length or 0
    try:
        while True:
            async with wait_limit():
                piece = await read_next_body_bytes(response)
            if not piece:
                return
            yield piece
            left_bytes -= len(piece)
            if takes_sockets and (source := detach_socket(response, left_bytes)) is not None:
                arrived, socket = source
                if arrived:
                    yield arrived
                left_bytes -= len(arrived)
                del piece, arrived, source  # the rest may take hours
                part = SocketPart(socket, left_bytes, wait_limit)
                yield part
                if missing := left_bytes - len(part):
                    raise errors.Unavailable(f"the response from {response.host} lacks its last {missing} bytes")
                return
    except ATTEMPT_ERRORS as error:
        raise _interrupted_error(response, error) from error
    finally:
        response.close()


def _interrupted_error(response: NodeResponse, error: Exception) -> errors.Unavailable:
    return errors.Unavailable(f"the response from {response.host} was interrupted: {str(error) or 'timed out'}")


def _check_hop_limit(request: Request) -> None:
    if request.hop_count() >= header_names.HOPS_MAX:
        raise errors.Unavailable(
            "the request was forwarded too many times: the servers are forwarding it in a loop", outcome="not_applied"
        )
