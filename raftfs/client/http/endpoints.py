"""Chooses the URL for a request: an endpoint that the user named, or directly the leader or another member.

An endpoint may have a path, as a proxy can show the store as one of its folders. But if a user copies the address of a
file, with ``/v1/files`` in it, writes would go below a directory of that name. So the client asks the server once which
of the two the URL is. A member is used only after it has confirmed at its own address that it belongs to the cluster,
as the address could lead to another cluster from here.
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
"""asks the server at a URL for the leader; None if it gives no answer"""

Found: TypeAlias = Literal["root", "below", "other"]
"""what is at a URL: raftfs, something below it, or something else, such as a proxy that forwards only some paths"""

QUESTION: Final = Request("GET", "/v1/cluster/leader", frozenset({200, *range(400, 500)}) - {429})
"""the request for it; it needs no token, so none is sent to a URL that may belong to another server"""


async def judge(response: Answer) -> Found:
    """Return what the answer to ``QUESTION`` shows."""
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
    """Raises ConfigError, which names the right endpoint, if this one leads below the root of raftfs.

    ``look`` sends ``QUESTION`` to a URL. It raises the error of a failed attempt if there is no answer.
    """
    url = URL(endpoint)
    if url.path == "/" or await look(endpoint) != "below":
        return
    while url.path != "/":
        url = url.parent
        meant = str(url).rstrip("/")
        if await look(meant) == "root":
            raise ConfigError(f"use {meant} as the endpoint, not {endpoint}, which is a path within that server")


_READS: Final = "/v1/files/"  # not lists, which may take longer than a direct request may
_WRITES: Final = ("/v1/files/", "/v1/dirs/", "/v1/transactions", "/v1/compose")


class Shortcuts:
    """The members that one client sends requests to directly. Belongs to one event loop. ``reads_lead``: reads go to
    the leader, too, which another member would have to ask."""

    def __init__(self, options: Options, ask: Ask, rng: random.Random, *, reads_lead: bool = False) -> None:
        self._options, self._ask, self._rng, self._reads_lead = options, ask, rng, reads_lead
        self._writes: str | None = None  # URL of the leader
        self._reads: str | None = None  # URL of a member; None: reads go to the endpoints
        self._known = False  # ``_writes`` and ``_reads`` are set
        self._looking = False  # a request asks for the members
        self._waited = 0  # requests since the members were forgotten
        self._since_s = 0.0  # when they became known (time of the event loop)
        self._rest = Rest(limits.CLIENT_SHORTCUT_REST_S_MIN, limits.CLIENT_SHORTCUT_REST_S_MAX)

    def __repr__(self) -> str:
        return f"<Shortcuts, writes to {self._writes}, reads from {self._reads}>"

    async def find(self, request: Request, endpoint: str) -> str | None:
        """Return the URL of the member to try first; None if the request goes to ``endpoint``."""
        if not (self._options.direct and _fits(request)):
            return None
        if not self._known:
            self._waited += 1
            if self._is_due(request):
                await self._look(endpoint)
        elif self._reads_lead and not self._looking and self._is_old():
            await self._look(endpoint)  # a former leader still answers reads, but has to ask the new one
        return self._writes if request.mutation else self._reads

    @property
    def reader(self) -> str | None:
        """The URL of the member that gets reads, None if ``find`` might have to look for it first."""
        return None if self._reads is None or (self._is_old() and not self._looking) else self._reads

    def failed(self) -> None:
        """A member did not answer as expected: use the endpoints alone for a while, which is longer after each failure
        in a row."""
        if self._known and self._is_old():
            self._rest.end()
        if not self._rest.lasts:  # of many requests that fail at a time, only the first counts
            self._rest.begin()
        self._writes = self._reads = None
        self._known, self._waited = False, 0

    def _is_old(self) -> bool:
        """Return True if the members have been known for longer than the longest rest."""
        return asyncio.get_running_loop().time() - self._since_s > limits.CLIENT_SHORTCUT_REST_S_MAX

    def _is_due(self, request: Request) -> bool:
        """Return True if it is time to look for members: after some requests, as a single one would only be delayed, or
        for a large body."""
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
            # A node that the user named answers reads itself. Behind a frontend, each client chooses a member.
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
        """Return True if this member answers at its URL, and the way there is no less safe than that to the
        endpoints."""
        secure = any(endpoint.startswith("https://") for endpoint in self._options.endpoints)
        if secure and not member.url.startswith("https://"):
            return False
        if self._options.token is not None and in_the_clear(member.url):
            return False
        own = await self._ask(member.url.rstrip("/"))
        if own is None or (own.cluster_id, own.node) != (told.cluster_id, member.id):
            return False
        if told.identity not in (None, own.identity):  # from here, the URL leads to another cluster of the same name
            return False
        return not leads or (own.leader is not None and own.leader.id == member.id)


def _fits(request: Request) -> bool:
    """Return True if a member may get a request directly. Requests for a certain server, or those that take long, go to
    the endpoints, and so do bodies that can be read once, as frontends keep more of them than a client does."""
    if request.mutation:
        return request.target.startswith(_WRITES) and (request.body is None or isinstance(request.body, SeekableBody))
    is_entry = request.method == "HEAD" and request.target.startswith("/v1/dirs/")
    return (is_entry or request.target.startswith(_READS)) and "consistency" not in request.query
