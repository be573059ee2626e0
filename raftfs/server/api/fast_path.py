"""The lane of a node: puts that need no task, and gets that share a barrier.

``raftfs.http.fast_path`` explains lanes. A put is proposed at once if this node leads. The gets that arrive in one turn
of the event loop wait for one barrier, and those that arrive meanwhile for the next one.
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
_GETS_AT_ONCE_MAX: Final = 64  # answered before the rest of the node has its turn


@lru_cache(256)
def _read_put(headers: SentHeaders, parents: bool) -> tuple[CommitFile, str | None]:
    """Return what the headers of a PUT say: the command without path and bytes, and the idempotency key."""
    return file_command(headers, parents), parse_key(headers)


class NodeLane:
    """Takes gets of small files on any node, and puts on the leader, of callers whose token is known here."""

    def __init__(self, app: NodeApp, service: Service) -> None:
        self._app, self._service = app, service
        self._parents = Query("", WriteRoutes(service).handlers()["files", "PUT"].query).get("parents")
        self._trusts = lru_cache(256)(app.trusts)
        self._gets: list[tuple[Call, Caller | None]] = []  # wait for the next barrier
        self._reads = False  # True while ``_read`` runs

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
            if isinstance(error, TooManyRequests | Overloaded):  # it is not counted, or checked, twice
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
            if self._app.audited:  # the audit log needs no more of the response
                call.answer(Response(status=status, headers=revision_headers(result)), data)
            else:
                call.relay(status, data)
        except (Exception, asyncio.CancelledError):  # the general way finds it, too, and decides what follows
            call.leave()

    async def _read(self) -> None:
        """Answer the gets that wait, until there are none."""
        try:
            while self._gets:
                gets, self._gets = self._gets, []
                try:
                    await self._service.freshness.authorize_and_sync(None, _READ)
                    for start in range(0, len(gets), _GETS_AT_ONCE_MAX):
                        self._answer(gets[start : start + _GETS_AT_ONCE_MAX])
                        await asyncio.sleep(0)
                except Exception:  # the general way finds it, too
                    for call, _ in gets:
                        call.leave()  # if it is not answered yet
        finally:
            self._reads = False

    def _answer(self, gets: list[tuple[Call, Caller | None]]) -> None:
        """Answer gets from the present state, after a barrier."""
        infos: dict[int, ReadInfo] = {}  # by the caller's token
        answers: dict[str, tuple[Response, bytes]] = {}  # by path: no header of a plain request changes them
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
        """Return which state a caller gets to see. Raises Unauthorized if its token is not valid any more."""
        with nullcontext() if caller is None else self._service.access.acting(caller, counted=False):
            return self._service.freshness.info(self._service.reader, _READ, None)


async def _written_response(begun: asyncio.Future[Result]) -> Response:
    return entry_response(check(await begun))
