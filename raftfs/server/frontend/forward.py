"""Forwards requests to nodes. A read can be retried on any node; ``write_forwarding`` sends writes to the leader."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator
from functools import partial
from typing import Final

import aiohttp

from raftfs import errors, limits
from raftfs.http import Request, Response, header_names, json_response
from raftfs.http.routes import ROUTES
from raftfs.net.file_parts import SocketPart
from raftfs.outgoing.liveness import Health, Heartbeat, postpone
from raftfs.outgoing.sessions import ATTEMPT_ERRORS, Answer, next_piece, take_socket
from raftfs.server.frontend.error_details import more_telling
from raftfs.server.frontend.node_directory import NodeDirectory
from raftfs.server.frontend.upstream import Upstream, answer_headers, forward_headers, read_response
from raftfs.server.frontend.write_forwarding import Begun, LocalWriter, Write

_FRAMED: Final = ("files", "dirs")  # their short read responses may arrive in a frame


class Forwarder:
    """Forwards requests to the nodes of one cluster. ``requires_auth``: only to nodes that authenticate callers."""

    def __init__(self, directory: NodeDirectory, upstream: Upstream, *, guarded: bool = False) -> None:
        self.directory, self.upstream, self.guarded = directory, upstream, guarded

    async def write(self, request: Request, local: LocalWriter | None = None, begun: Begun | None = None) -> Response:
        """Send a write to the leader. ``pending``: the fast path's attempt, if any. Raises Unavailable (not applied),
        UnknownOutcome, IncompleteBody."""
        _check_hops(request)
        if request.has_query("forward=never") and not (local is not None and local.leads()):
            leader = self.directory.leader() or await self.directory.find()
            if leader is None:
                raise errors.Unavailable("no leader is known at the moment", outcome="not_applied")
            return _redirect(request, leader)
        data = await request.body.buffer()
        return await Write(self.directory, self.upstream, request, data, local, begun, guarded=self.guarded).run()

    async def read(self, request: Request, *, leader_first: bool = False, begun: Begun | None = None) -> Response:
        """Send a read to a node, failing over to other nodes until the deadline. ``leader_first``: find the leader
        first, because it knows the most about the cluster. ``pending``: the fast path's attempt, if any."""
        _check_hops(request)
        if request.has_query("forward=never") and request.route == "files" and (other := self.directory.pick(set())):
            return _redirect(request, other)
        if leader_first and self.directory.leader() is None:
            await self.directory.find()
        current = _is_linearizable(request)
        tried: set[str] = set()
        last: Response | None = None
        best: Response | None = None
        reason = "no node is known"
        try_s, pause_s = self.directory.lateness.allow(limits.READ_TRY_S), limits.RETRY_PAUSE_S_MIN
        while True:
            node = self.directory.pick(tried, leads=current) if begun is None else begun.node
            if node is None:
                if last is not None and last.headers.get(header_names.ERROR) not in ("unavailable", "not_leader"):
                    break
                if request.remaining_s() <= pause_s:
                    break
                await asyncio.sleep(pause_s)
                tried.clear()
                try_s, pause_s = try_s * 2, min(pause_s * 2, limits.RETRY_PAUSE_S_MAX)
                continue
            tried.add(node)
            if (left_s := request.remaining_s()) <= 0:
                break
            try:
                with self.directory.asking(node):
                    first, begun = begun, None
                    answer = await self._ask(request, node, try_s, left_s, first)
            except errors.Overloaded:
                raise
            except ATTEMPT_ERRORS as error:
                self.directory.failed(node)
                reason = f"{node}: {str(error) or 'timed out'}"
                continue
            if answer.status == errors.DeadlineExceeded.status:
                self.directory.failed(node)  # its disk may hang: the client's retry should go to another node
            else:
                self.directory.worked(node)
            if answer.status < 500:
                return await self._relay(request, answer)
            with contextlib.suppress(*ATTEMPT_ERRORS):
                last = await read_response(request, answer)
                best = more_telling(best, last)
        if best is not None:
            return best
        raise errors.Unavailable(f"no node responded in time; the last attempt failed with {reason}")

    async def _ask(self, request: Request, node: str, try_s: float, left_s: float, begun: Begun | None) -> Answer:
        """Send a read to one node and wait until the node has been silent for ``silence_s``. Raises ATTEMPT_ERRORS, and
        Overloaded if too many requests are in flight."""
        needed = Health.READY if _is_linearizable(request) else Health.RUNNING
        framed = request.route in _FRAMED
        async with self.upstream.turn(left_s) if framed and begun is None else contextlib.nullcontext():
            left_s = request.remaining_s()
            headers = forward_headers(request, timeout_s=left_s, guarded=self.guarded)
            upstream, answer = self.upstream, None if begun is None else begun.answer
            async with asyncio.timeout(min(try_s, left_s)) as timeout:
                extend = partial(postpone, timeout, request.deadline)
                with Heartbeat(upstream.liveness, node, try_s, needed, request.deadline, extend):
                    if framed:
                        return await upstream.exchange(node, request.method, request.target, headers, begun=answer)
                    return await upstream.send(node, request.method, request.target, headers, None)

    async def _relay(self, request: Request, answer: Answer) -> Response:
        """Stream a node's response to the client; a small response is buffered instead."""
        size = answer.content_length
        if request.is_head or (size is not None and size <= limits.INLINE_BYTES_MAX):
            try:
                return await read_response(request, answer)
            except aiohttp.ClientPayloadError as error:
                raise _broken_off(answer, error) from error
        silence_s = limits.WATCH_SILENCE_S_MAX if ROUTES[request.route].endless else None
        return Response(
            _pieces(answer, silence_s, request.peer.takes_sockets), status=answer.status, headers=answer_headers(answer)
        )


def _is_linearizable(request: Request) -> bool:
    return not (request.has_query("consistency=stale") or request.has_query("consistency=bounded"))


def _redirect(request: Request, node: str) -> Response:
    request.relayed = True  # the target node checks permissions
    response = json_response({"node": node}, status=307)
    response.headers["Location"] = node + request.target
    return response


async def _pieces(
    answer: Answer, silence_s: float | None, takes_sockets: bool
) -> AsyncGenerator[bytes | SocketPart, None]:
    """Yield the body of a node's response. If it is interrupted, or stalls for ``silence_s`` (a frozen or powered-off
    node), the client's connection is aborted too, so a truncated file never looks complete."""
    left_bytes = answer.content_length or 0
    try:
        while True:
            async with asyncio.timeout(silence_s):
                piece = await next_piece(answer)
            if not piece:
                return
            yield piece
            left_bytes -= len(piece)
            if takes_sockets and (source := take_socket(answer, left_bytes)) is not None:
                arrived, socket = source
                if arrived:
                    yield arrived
                yield SocketPart(socket, left_bytes - len(arrived))
                return
    except TimeoutError:
        raise errors.Unavailable(f"{answer.host} sent no data for {silence_s:g} s") from None
    except aiohttp.ClientPayloadError as error:
        raise _broken_off(answer, error) from error
    finally:
        answer.close()


def _broken_off(answer: Answer, error: aiohttp.ClientPayloadError) -> errors.Unavailable:
    return errors.Unavailable(f"the response from {answer.host} was interrupted: {error}")


def _check_hops(request: Request) -> None:
    if request.hops() >= header_names.HOPS_MAX:
        raise errors.Unavailable(
            "the request was forwarded too many times: the servers are forwarding it in a loop", outcome="not_applied"
        )
