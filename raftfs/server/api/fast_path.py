"""The fast path of a node (see ``raftfs.http.fast_path``): PUTs that need no task, and GETs that share a read barrier.

The leader proposes a PUT immediately. GETs that arrive in the same event loop iteration wait for one read barrier; GETs
that arrive during that wait share the next.
"""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from raftfs import limits
from raftfs.errors import Overloaded, RaftfsError, TooManyRequests
from raftfs.http.connection import write_whole
from raftfs.http.fast_path import Call, Resume, outcome
from raftfs.http.interned_headers import SentHeaders
from raftfs.http.request import Query
from raftfs.http.response import Response
from raftfs.server.api.files.reading import file_response
from raftfs.server.api.files.writing import WriteRoutes, entry_response, file_command, revision_headers
from raftfs.server.api.protocol.entry_fields import parse_key
from raftfs.server.api.write_response import write_entry
from raftfs.server.service.authorization import Caller
from raftfs.server.service.options import ReadInfo, ReadOptions, WriteOptions
from raftfs.server.service.proposals import check

if TYPE_CHECKING:
    from raftfs.http import Request
    from raftfs.server.api.app import NodeApp
    from raftfs.server.service.service import Service
    from raftfs.server.state import CommitFile, Result

_READ: Final = ReadOptions(timeout_s=limits.SLOW_S)
_GETS_AT_ONCE_MAX: Final = 64  # served before yielding to the event loop


@lru_cache(256)
def _read_put(headers: SentHeaders, parents: bool) -> tuple[CommitFile, str | None]:
    """Return the command (without path and data) and the idempotency key that the headers of a PUT specify."""
    return file_command(headers, parents), parse_key(headers)


class NodeLane:
    """Serves small-file GETs on any node and PUTs on the leader, if this node already knows the caller's token."""

    def __init__(self, app: NodeApp, service: Service) -> None:
        self._app, self._service = app, service
        self._parents = Query("", WriteRoutes(service).handlers()["files", "PUT"].query).get("parents")
        self._trusts = lru_cache(256)(app.trusts)
        self._gets: list[tuple[Call, Caller | None]] = []  # waiting for the next read barrier
        self._reads = False

    def __repr__(self) -> str:
        return f"<NodeLane, {len(self._gets)} gets waiting>"

    def take(self, call: Call) -> Resume | None:
        request, auth, caller = call.request, self._app.authenticator, None
        if request.write and not self._service.cluster.is_leader:
            return None
        if auth is not None:
            if (caller := auth.recognize(request)) is None:
                return None
        elif not self._trusts(request.headers):
            return None
        go_on: Resume = partial(self._app.go_on, request, caller)
        try:
            if auth is None or caller is None:
                begun = self._put(request) if request.write else None
            else:
                auth.admit(request, caller)
                with self._service.access.acting(caller):
                    begun = self._put(request) if request.write else None
        except RaftfsError as error:
            if isinstance(error, TooManyRequests | Overloaded):  # the slow path must not count or check it again
                go_on = partial(outcome, error)
            asyncio.get_running_loop().call_soon(call.leave)  # nothing was proposed
            return go_on
        if begun is not None:
            begun.add_done_callback(partial(self._written, call))
            return partial(self._app.go_on, request, caller, partial(_written_response, begun))
        self._gets.append((call, caller))
        if not self._reads:
            self._reads = True
            self._service.context.background.spawn(self._read(), "gets in the lane")
        return go_on

    def _put(self, request: Request) -> asyncio.Future[Result]:
        data = request.body.content()
        assert isinstance(data, bytes), "the lane takes complete bodies"
        assert isinstance(request.headers, SentHeaders), "the lane takes no others"
        command, key = _read_put(request.headers, self._parents)
        command = replace(command, path=request.path, size=len(data), data=data)
        return self._service.proposer.begin(command, WriteOptions(key or request.spare_key, request.timeout_s))

    def _written(self, call: Call, begun: asyncio.Future[Result]) -> None:
        try:
            result = check(begun.result())
            status, data = write_entry(result)
            if self._app.audited:  # the audit log needs only the status and revision
                call.answer(Response(status=status, headers=revision_headers(result)), data)
            else:
                call.relay(status, data)
        except (Exception, asyncio.CancelledError):  # the slow path sees the same error and handles it
            call.leave()

    async def _read(self) -> None:
        try:
            while self._gets:
                gets, self._gets = self._gets, []
                try:
                    await self._service.freshness.authorize_and_sync(None, _READ)
                    for start in range(0, len(gets), _GETS_AT_ONCE_MAX):
                        self._answer(gets[start : start + _GETS_AT_ONCE_MAX])
                        await asyncio.sleep(0)
                except Exception:  # the slow path will hit the same error
                    for call, _ in gets:
                        call.leave()  # does nothing if the call already has its response
        finally:
            self._reads = False

    def _answer(self, gets: list[tuple[Call, Caller | None]]) -> None:
        """Serve GETs from the current state. A read barrier must have completed."""
        infos: dict[int, ReadInfo] = {}  # by the caller's token
        answers: dict[str, tuple[Response, bytes]] = {}  # by path; no fast-path header affects the response
        with self._service.reader.snapshot():
            for call, caller in gets:
                token, path = 0 if caller is None else caller.token, call.request.path
                try:
                    if (info := infos.get(token)) is None:
                        info = infos[token] = self._look(caller)
                    if path not in answers:
                        found = file_response(self._service.files.open_now(path, info), call.request)
                        if not isinstance(found.body, bytes):
                            call.leave(partial(outcome, found))
                            continue
                        answers[path] = found, write_whole(found)
                    call.answer(*answers[path])
                except Exception as error:
                    call.leave(partial(outcome, error))

    def _look(self, caller: Caller | None) -> ReadInfo:
        """Return the revision and freshness of a caller's read. Raises Unauthorized if its token is no longer valid."""
        with nullcontext() if caller is None else self._service.access.acting(caller, counted=False):
            return self._service.freshness.info(self._service.reader, _READ, None)


async def _written_response(begun: asyncio.Future[Result]) -> Response:
    return entry_response(check(await begun))
