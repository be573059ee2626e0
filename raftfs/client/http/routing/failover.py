"""Rotates through a client's endpoints and the members that it has learned, and keeps that list current.

The queries run in the background and carry no token. The first is sent only after a delay, so that a short-lived
client sends none.
"""

import asyncio
import time
import weakref
from collections.abc import Awaitable, Callable
from typing import Final, TypeAlias

from raftfs import limits
from raftfs.client.http import responses
from raftfs.client.http.routing.endpoints import LEADER_REQUEST
from raftfs.client.http.routing.known_members import KnownMembers, shared_known_members
from raftfs.client.options import Options
from raftfs.common.contexts import fresh_context
from raftfs.common.outgoing.liveness import PROBE_TARGET
from raftfs.common.outgoing.sessions import ATTEMPT_ERRORS, NodeResponse
from raftfs.errors import RaftfsError
from raftfs.models import LeaderStatus

CLIENT_MEMBERS_SURVEY_S: Final = 10.0  # how often any client queries all members, even if it is idle

AnonymousGet: TypeAlias = Callable[[str, str], Awaitable[NodeResponse]]
"""Sends a GET for a target (the second argument) to a server, without a token or a retry."""


class Failover:
    def __init__(self, options: Options, get: AnonymousGet) -> None:
        self._options = options
        self._get = get
        self.members = shared_known_members(options) if options.direct else KnownMembers(options.endpoints)
        self.endpoint = options.endpoints[0]
        """The endpoint that gets the next request, unless there is a fallback."""
        self._loop: asyncio.AbstractEventLoop | None = None  # None unless members are being tracked
        self._timer: asyncio.TimerHandle | None = None
        self._refresh: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        return f"<Failover at {self.url}>"

    @property
    def url(self) -> str:
        """The URL that the next attempt uses."""
        urls = self.members.urls
        return self.members.fallback or (self.endpoint if self.endpoint in urls else urls[0])

    def record_failure(self, url: str, failed: set[str]) -> None:
        """Move on to the next URL, unless another call has already done so. ``failed`` collects the URLs that have
        failed in a call's current round, so that a learned member is tried only after all endpoints."""
        urls = self.members.urls
        failed.add(url)
        if failed.issuperset(urls):
            failed.clear()
        if url != self.url:
            return
        start = urls.index(url) + 1 if url in urls else 0
        untried = [one for one in urls[start:] + urls[:start] if one not in failed]
        following = min(untried, key=lambda one: one not in self._options.endpoints)
        if following in self._options.endpoints:
            self.endpoint = following
            self.members.fallback = None
        else:
            self.members.fallback = following

    def start(self) -> None:
        """Track the members on the running event loop, instead of any earlier one."""
        if self._options.direct:
            self._loop = asyncio.get_running_loop()
            self._refresh = None
            self._set_timer(limits.CLIENT_MEMBERS_CHECK_S)

    def _set_timer(self, delay_s: float) -> None:
        # The reference is weak, so that a client which was dropped without being closed stops querying.
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(delay_s, self._on_timer, weakref.ref(self), context=fresh_context())

    @staticmethod
    def _on_timer(reference: weakref.ref[Failover]) -> None:
        failover = reference()
        if failover is None or failover._loop is not asyncio.get_running_loop() or failover.members.is_behind_proxy:
            return
        delay_s = failover.members.surveyed_s + CLIENT_MEMBERS_SURVEY_S - time.monotonic()
        if delay_s <= 0:
            failover._start_refresh()
        failover._set_timer(max(delay_s, limits.CLIENT_MEMBERS_CHECK_S))

    def refresh_if_due(self) -> None:
        """Call this before each attempt: a client that is in use learns of changes sooner than an idle one."""
        is_due = time.monotonic() - self.members.checked_s >= limits.CLIENT_MEMBERS_CHECK_S
        if is_due and self._loop is asyncio.get_running_loop():
            self._start_refresh()

    def _start_refresh(self) -> None:
        if self.members.is_behind_proxy or (self._refresh is not None and not self._refresh.done()):
            return
        self.members.checked_s = time.monotonic()
        self._refresh = asyncio.create_task(self.refresh(), name="raftfs-members", context=fresh_context())

    async def refresh(self) -> None:
        """Update the members, and return to an endpoint that is ready again. Usually, only the leader is queried."""
        members = self.members
        leader_url = members.leader_url
        is_recent = time.monotonic() - members.surveyed_s < CLIENT_MEMBERS_SURVEY_S
        if not (is_recent and leader_url is not None and members.is_unchanged(await self.query_leader(leader_url))):
            await self._survey()
        if members.fallback is None:
            return
        for endpoint in members.urls:
            if endpoint in members.endpoints and await self._fetch(endpoint, PROBE_TARGET) is not None:
                self.endpoint = endpoint
                members.fallback = None
                return

    async def _survey(self) -> None:
        """Query all servers, and then the new members that they name."""
        members = self.members
        members.surveyed_s = time.monotonic()
        queried: set[str] = set()
        statuses: dict[str, LeaderStatus] = {}
        for _ in range(2):
            if not (urls := [url for url in members.urls_to_query if url not in queried]):
                return
            queried.update(urls)
            for url, status in zip(urls, await asyncio.gather(*map(self.query_leader, urls)), strict=True):
                if status is not None:
                    statuses[url] = status
            members.update(statuses)

    async def query_leader(self, url: str, timeout_s: float | None = None) -> LeaderStatus | None:
        body = await self._fetch(url, LEADER_REQUEST.target, timeout_s)
        try:
            return None if body is None else responses.parse_model(LeaderStatus, body, url)
        except RaftfsError:
            return None

    async def _fetch(self, url: str, target: str, timeout_s: float | None = None) -> bytes | None:
        """Return the body of a response with the status 200, or else None."""
        try:
            async with asyncio.timeout(timeout_s or self._options.connect_s):
                response = await self._get(url, target)
                try:
                    return await responses.read_response(response) if response.status == 200 else None
                finally:
                    response.close()
        except (*ATTEMPT_ERRORS, RaftfsError, ValueError):
            return None

    async def close(self) -> None:
        loop, self._loop = self._loop, None
        self.members = KnownMembers(self._options.endpoints)  # what was learned ends with the last open client
        if loop is not asyncio.get_running_loop():
            return
        if self._timer is not None:
            self._timer.cancel()
        if self._refresh is not None and self._refresh.cancel():
            await asyncio.wait([self._refresh])
