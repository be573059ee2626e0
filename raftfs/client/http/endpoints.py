"""Chooses the URL for a request: a configured endpoint or, with direct routing, the leader or another member.

An endpoint may include a path, because a proxy can serve the store under a prefix. The client checks such an endpoint
once, because a pasted file URL (``/v1/files/...``) would send writes to the wrong directory. A member must confirm its
cluster identity before it is used, because on the client's network its address may belong to another cluster.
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
from raftfs.outgoing.node_backoff import Backoff
from raftfs.outgoing.sessions import NodeResponse

LeaderQuery = Callable[[str], Awaitable[LeaderStatus | None]]
"""Queries the server at a URL for the leader. Returns None if the server does not respond."""

UrlKind: TypeAlias = Literal["root", "below", "other"]
"""A raftfs server's root, a path below that root, or anything else, such as a proxy that forwards only some paths."""

LEADER_REQUEST: Final = Request("GET", "/v1/cluster/leader", frozenset({200, *range(400, 500)}) - {429})
"""The leader query. It needs no token, so no token is sent to a URL that may belong to another server."""


async def classify_endpoint_response(response: NodeResponse) -> UrlKind:
    body = await responses.read_response(response)
    if response.status == 200:
        try:
            responses.parse_model(LeaderStatus, body, str(response.url))
        except BadAnswer:
            pass
        else:
            return "root"
    return "below" if "Raftfs-Error" in response.headers or "Raftfs-Revision" in response.headers else "other"


async def check_endpoint_path(endpoint: str, probe: Callable[[str], Awaitable[UrlKind]]) -> None:
    """Raise ConfigError, naming the correct endpoint, if ``endpoint`` is a path below the root of a raftfs server.
    ``probe`` sends ``LEADER_REQUEST`` to a URL; its errors propagate."""
    url = URL(endpoint)
    if url.path == "/" or await probe(endpoint) != "below":
        return
    while url.path != "/":
        url = url.parent
        candidate = str(url).rstrip("/")
        if await probe(candidate) == "root":
            raise ConfigError(f"use {candidate} as the endpoint, not {endpoint}, which is a path within that server")


_DIRECT_READS: Final = "/v1/files/"  # not listings, which may exceed the timeout of a direct request
_DIRECT_WRITES: Final = ("/v1/files/", "/v1/dirs/", "/v1/transactions", "/v1/compose")


class DirectRouter:
    """Discovers and caches the members to which a client sends requests directly. Bound to one event loop. With
    ``leader_reads``, reads also go to the leader, which any other member would have to contact anyway."""

    def __init__(self, options: Options, query: LeaderQuery, rng: random.Random, *, leader_reads: bool = False) -> None:
        self._options, self._query_leader, self._rng, self._leader_reads = options, query, rng, leader_reads
        self._write_url: str | None = None  # the leader
        self._read_url: str | None = None  # None: reads go to the endpoints
        self._has_routes = False
        self._is_discovering = False
        self._unrouted_requests = 0  # since the routes were last cleared
        self._discovered_s = 0.0  # event loop time
        self._backoff = Backoff(limits.CLIENT_SHORTCUT_REST_S_MIN, limits.CLIENT_SHORTCUT_REST_S_MAX)

    def __repr__(self) -> str:
        return f"<DirectRouter, writes to {self._write_url}, reads from {self._read_url}>"

    async def choose_member_url(self, request: Request, endpoint: str) -> str | None:
        """Return the URL of the member to try first, or None to use ``endpoint``."""
        if not (self._options.direct and _can_route_directly(request)):
            return None
        if not self._has_routes:
            self._unrouted_requests += 1
            if self._should_discover_members(request):
                await self._discover_members(endpoint)
        elif self._leader_reads and not self._is_discovering and self._routes_are_stale():
            # A former leader still serves reads, but has to query the new leader.
            await self._discover_members(endpoint)
        return self._write_url if request.mutation else self._read_url

    @property
    def cached_read_member_url(self) -> str | None:
        """The URL of the member that serves reads, or None if ``choose_member_url`` may have to discover it first."""
        if self._read_url is None or (self._routes_are_stale() and not self._is_discovering):
            return None
        return self._read_url

    def clear_routes_and_back_off(self) -> None:
        """Use only the configured endpoints for a backoff period that grows with consecutive failures."""
        if self._has_routes and self._routes_are_stale():
            self._backoff.reset()
        if not self._backoff.is_active:  # of several concurrent failures, only the first counts
            self._backoff.start()
        self._write_url = self._read_url = None
        self._has_routes, self._unrouted_requests = False, 0

    def _routes_are_stale(self) -> bool:
        """Return True if the cached member URLs are older than the maximum backoff."""
        return asyncio.get_running_loop().time() - self._discovered_s > limits.CLIENT_SHORTCUT_REST_S_MAX

    def _should_discover_members(self, request: Request) -> bool:
        """Return True if looking up the members' URLs pays off: for a large upload, or after several requests."""
        if self._is_discovering or self._backoff.is_active:
            return False
        return request.upload is not None or self._unrouted_requests >= limits.CLIENT_SHORTCUT_REQUESTS

    async def _discover_members(self, endpoint: str) -> None:
        self._is_discovering = True
        try:
            status = await self._query_leader(endpoint)
            if status is None or status.leader is None or not status.members:
                return self.clear_routes_and_back_off()
            leader = MemberAddress(id=status.leader.id, url=status.leader.url)
            # A node that is a configured endpoint serves reads itself. Behind a frontend, each client picks a member.
            is_member = any(member.url.rstrip("/") == endpoint for member in status.members)
            reader = leader if self._leader_reads else None if is_member else self._rng.choice(status.members)
            confirmed = [self._is_member_url_usable(status, leader, must_lead=True)]
            if reader not in (None, leader):
                confirmed.append(self._is_member_url_usable(status, reader, must_lead=False))
            if not all(await asyncio.gather(*confirmed)):
                return self.clear_routes_and_back_off()
            self._write_url, self._read_url = leader.url.rstrip("/"), None if reader is None else reader.url.rstrip("/")
            self._has_routes, self._discovered_s = True, asyncio.get_running_loop().time()
        finally:
            self._is_discovering = False

    async def _is_member_url_usable(self, status: LeaderStatus, member: MemberAddress, *, must_lead: bool) -> bool:
        """Return True if ``member`` responds at its URL, and that URL is at least as secure as the endpoints."""
        secure = any(endpoint.startswith("https://") for endpoint in self._options.endpoints)
        if secure and not member.url.startswith("https://"):
            return False
        if self._options.token is not None and in_the_clear(member.url):
            return False
        reported = await self._query_leader(member.url.rstrip("/"))
        if reported is None or (reported.cluster_id, reported.node) != (status.cluster_id, member.id):
            return False
        if status.identity not in (
            None,
            reported.identity,
        ):  # from here, the URL leads to another cluster with the same ID
            return False
        return not must_lead or (reported.leader is not None and reported.leader.id == member.id)


def _can_route_directly(request: Request) -> bool:
    """Return True if a request may bypass the endpoints. Server-specific and slow requests may not, nor may streamed
    bodies, because a frontend buffers more of a stream for retries than the client does."""
    if request.mutation:
        return request.target.startswith(_DIRECT_WRITES) and (
            request.body is None or isinstance(request.body, SeekableBody)
        )
    is_entry = request.method == "HEAD" and request.target.startswith("/v1/dirs/")
    return (is_entry or request.target.startswith(_DIRECT_READS)) and "consistency" not in request.query
