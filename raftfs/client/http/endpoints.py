"""Chooses the URL for a request: a configured endpoint or, with direct routing, the leader or another member.

An endpoint may include a path, because a proxy can serve the store under a prefix. But if a user pastes the URL of a
file (with ``/v1/files``), writes would land in the wrong directory, so the client checks such an endpoint once. A
member is used only after it has confirmed its cluster identity, because from here its address may lead to another
cluster.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Final, Literal, TypeAlias

from yarl import URL

from raftfs import limits
from raftfs.client.http import responses
from raftfs.client.http.body import SeekableBody
from raftfs.client.http.request import Request
from raftfs.client.options import Options
from raftfs.errors import BadAnswer, ConfigError
from raftfs.models import LeaderStatus, MemberAddress
from raftfs.net.addresses import in_the_clear
from raftfs.outgoing.backoff import Rest
from raftfs.outgoing.sessions import Answer

Ask = Callable[[str], Awaitable[LeaderStatus | None]]
"""Queries the server at a URL for the leader. Returns None if the server does not respond."""

Found: TypeAlias = Literal["root", "below", "other"]
"""A raftfs server's root, a path below that root, or anything else, such as a proxy that forwards only some paths."""

QUESTION: Final = Request("GET", "/v1/cluster/leader", frozenset({200, *range(400, 500)}) - {429})
"""The leader query. It needs no token, so no token is sent to a URL that may belong to another server."""


async def judge(response: Answer) -> Found:
    """Classify a URL by its response to ``LEADER_REQUEST``."""
    body = await responses.read_answer(response)
    if response.status == 200:
        try:
            responses.parse(LeaderStatus, body, str(response.url))
        except BadAnswer:
            pass
        else:
            return "root"
    return "below" if "Raftfs-Error" in response.headers or "Raftfs-Revision" in response.headers else "other"


async def check_folder(endpoint: str, look: Callable[[str], Awaitable[Found]]) -> None:
    """Raise ConfigError, naming the correct endpoint, if ``endpoint`` is a path below the root of a raftfs server.
    ``probe`` sends ``LEADER_REQUEST`` to a URL; its errors propagate."""
    url = URL(endpoint)
    if url.path == "/" or await look(endpoint) != "below":
        return
    while url.path != "/":
        url = url.parent
        meant = str(url).rstrip("/")
        if await look(meant) == "root":
            raise ConfigError(f"use {meant} as the endpoint, not {endpoint}, which is a path within that server")


_READS: Final = "/v1/files/"  # not listings, which may exceed the timeout of a direct request
_WRITES: Final = ("/v1/files/", "/v1/dirs/", "/v1/transactions", "/v1/compose")


class Shortcuts:
    """Discovers and caches the members to which a client sends requests directly. Bound to one event loop.
    ``leader_reads``: send reads to the leader too, because any other member would have to query it."""

    def __init__(self, options: Options, ask: Ask, rng: random.Random, *, reads_lead: bool = False) -> None:
        self._options, self._ask, self._rng, self._reads_lead = options, ask, rng, reads_lead
        self._writes: str | None = None  # the leader
        self._reads: str | None = None  # None: reads go to the endpoints
        self._known = False
        self._looking = False
        self._waited = 0  # since the routes were last cleared
        self._since_s = 0.0  # event loop time
        self._rest = Rest(limits.CLIENT_SHORTCUT_REST_S_MIN, limits.CLIENT_SHORTCUT_REST_S_MAX)

    def __repr__(self) -> str:
        return f"<Shortcuts, writes to {self._writes}, reads from {self._reads}>"

    async def find(self, request: Request, endpoint: str) -> str | None:
        """Return the URL of the member to try first, or None to use ``endpoint``."""
        if not (self._options.direct and _fits(request)):
            return None
        if not self._known:
            self._waited += 1
            if self._is_due(request):
                await self._look(endpoint)
        elif self._reads_lead and not self._looking and self._is_old():
            await self._look(endpoint)  # a former leader still serves reads, but has to query the new leader
        return self._writes if request.mutation else self._reads

    @property
    def reader(self) -> str | None:
        """The URL of the member that serves reads, or None if ``choose_member`` may have to discover it first."""
        return None if self._reads is None or (self._is_old() and not self._looking) else self._reads

    def failed(self) -> None:
        """Clear the routes and use only the endpoints for a backoff period that grows with consecutive failures."""
        if self._known and self._is_old():
            self._rest.end()
        if not self._rest.lasts:  # of several concurrent failures, only the first counts
            self._rest.begin()
        self._writes = self._reads = None
        self._known, self._waited = False, 0

    def _is_old(self) -> bool:
        """Return True if the routes are older than the maximum backoff."""
        return asyncio.get_running_loop().time() - self._since_s > limits.CLIENT_SHORTCUT_REST_S_MAX

    def _is_due(self, request: Request) -> bool:
        """Return True for a large upload, or after several requests: discovery would only delay a single small one."""
        if self._looking or self._rest.lasts:
            return False
        return request.upload is not None or self._waited >= limits.CLIENT_SHORTCUT_REQUESTS

    async def _look(self, endpoint: str) -> None:
        self._looking = True
        try:
            told = await self._ask(endpoint)
            if told is None or told.leader is None or not told.members:
                return self.failed()
            leader = MemberAddress(id=told.leader.id, url=told.leader.url)
            # A node that is a configured endpoint serves reads itself. Behind a frontend, each client picks a member.
            named = any(member.url.rstrip("/") == endpoint for member in told.members)
            reader = leader if self._reads_lead else None if named else self._rng.choice(told.members)
            confirmed = [self._confirm(told, leader, leads=True)]
            if reader not in (None, leader):
                confirmed.append(self._confirm(told, reader, leads=False))
            if not all(await asyncio.gather(*confirmed)):
                return self.failed()
            self._writes, self._reads = leader.url.rstrip("/"), None if reader is None else reader.url.rstrip("/")
            self._known, self._since_s = True, asyncio.get_running_loop().time()
        finally:
            self._looking = False

    async def _confirm(self, told: LeaderStatus, member: MemberAddress, *, leads: bool) -> bool:
        """Return True if ``member`` responds at its URL, and that URL is at least as secure as the endpoints."""
        secure = any(endpoint.startswith("https://") for endpoint in self._options.endpoints)
        if secure and not member.url.startswith("https://"):
            return False
        if self._options.token is not None and in_the_clear(member.url):
            return False
        own = await self._ask(member.url.rstrip("/"))
        if own is None or (own.cluster_id, own.node) != (told.cluster_id, member.id):
            return False
        if told.identity not in (None, own.identity):  # from here, the URL leads to another cluster with the same ID
            return False
        return not leads or (own.leader is not None and own.leader.id == member.id)


def _fits(request: Request) -> bool:
    """Return True if a request may bypass the endpoints. Server-specific and slow requests may not, nor may streamed
    bodies, because a frontend buffers more of a stream for retries than the client does."""
    if request.mutation:
        return request.target.startswith(_WRITES) and (request.body is None or isinstance(request.body, SeekableBody))
    is_entry = request.method == "HEAD" and request.target.startswith("/v1/dirs/")
    return (is_entry or request.target.startswith(_READS)) and "consistency" not in request.query
