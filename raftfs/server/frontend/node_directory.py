"""Tracks the nodes of a cluster: their addresses, the leader and recent failures.

The data comes from the configuration, ``/v1/cluster/leader`` and response hints. It may be stale, so callers report
failures.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

import msgspec
from yarl import URL

from raftfs import limits
from raftfs.errors import Unavailable
from raftfs.net.addresses import in_the_clear
from raftfs.net.decoding import UNDECODABLE
from raftfs.net.overload import Lateness
from raftfs.net.resolver import RESOLVER
from raftfs.outgoing.backoff import Rest
from raftfs.outgoing.sessions import ATTEMPT_ERRORS
from raftfs.server.frontend.upstream import Upstream

if TYPE_CHECKING:
    from raftfs.models import LeaderRef

log = logging.getLogger(__name__)

_MEASURED_S_MAX: Final = 5.0  # lets a distant node respond on a new connection
_RESPONSE_S_MAX: Final = 1.0  # a longer response time is not latency: the node was frozen


class _Ref(msgspec.Struct):
    id: str
    url: str


class LeaderAnswer(msgspec.Struct):
    """The body of ``/v1/cluster/leader``: the leader, term and members as ``node`` knows them."""

    leader: _Ref | None
    term: int
    node: str
    members: list[_Ref] = []


_decode = msgspec.json.Decoder(LeaderAnswer).decode


class _Node:
    """The recent load and failures of a node, used to balance reads."""

    def __init__(self) -> None:
        self.rest = Rest(limits.NODE_REST_S_MIN, limits.NODE_REST_S_MAX)  # starts with each failure
        self.asked = 0  # reads still waiting for response headers
        self.response_s = 0.0  # of the last leader query
        self.late: asyncio.Task[LeaderAnswer | None] | None = None  # a leader query that outlived its round


class NodeDirectory:
    """The known nodes of one cluster. ``me``: this node's URL, which is never queried or picked. ``local`` and ``term``
    return the leader and term known to this node. ``secure``: ignore remote addresses without TLS.

    A leader whose term is far below the newest term belongs to the cluster from before a recovery. It is never trusted,
    because the recovered cluster would not have the writes that it acknowledges.
    """

    def __init__(
        self, upstream: Upstream, nodes: Iterable[str], *, me: str | None = None,
        local: Callable[[], LeaderRef | None] | None = None, term: Callable[[], int] = lambda: 0, secure: bool = False,
    ) -> None:  # fmt: skip
        self._upstream, self._local, self._own_term, self._secure = upstream, local, term, secure
        self._me = me.rstrip("/") if me else None
        self.lateness = Lateness(time.monotonic)
        """Tracks the recent latency of small requests: a node is slow only if it takes clearly longer."""
        self._nodes: dict[str, _Node] = {}  # by URL
        self._leader: str | None = None  # a key of ``_nodes``
        self._term = -1
        self._newest_term = 0  # the highest term that any node has reported
        self._turn = 0
        # The running leader search, shared by all callers of ``find_leader``, and the earliest loop time for the next.
        self._round: asyncio.Task[str | None] | None = None
        self._next_round_s = float("-inf")
        for url in nodes:
            self._add(url)

    def __repr__(self) -> str:
        return f"<NodeDirectory of {list(self._nodes)}, leader {self._leader} in term {self._term}>"

    def _add(self, url: str) -> str:
        url = url.rstrip("/")
        if url != self._me and url not in self._nodes and len(self._nodes) < limits.NODES_KNOWN_MAX:
            self._nodes[url] = _Node()
            with suppress(ValueError):  # an invalid URL fails when it is used
                RESOLVER.prefetch(URL(url).host or "")  # a failover must not wait for DNS
        return url

    def _usable(self, url: str) -> bool:
        return url.startswith(("http://", "https://")) and not (self._secure and in_the_clear(url))

    def leader(self) -> str | None:
        """Return the URL of the last known leader, or None if there is none or it is this node."""
        if self._local is not None and (known := self._local()) is not None:
            url = known.url.rstrip("/")
            if url != self._me and self._usable(url) and not self._resting(url):
                return self._add(url)
        return self._leader

    def hint(self, url: str) -> None:
        if not self._usable(url) or (url := url.rstrip("/")) == self._me:
            return
        self._leader = self._add(url)

    def forget(self, url: str) -> None:
        """Stop treating ``url`` as the leader."""
        if self._leader == url:
            self._leader = None

    def failed(self, url: str) -> None:
        """Record that ``url`` was unreachable. During its backoff, it gets reads only if no other node is left."""
        self.forget(url)
        if url in self._nodes:
            self._nodes[url].rest.begin()

    def worked(self, url: str, since_s: float | None = None) -> None:
        """End the backoff of a node that responded. ``since_s``: when the request was sent, for small requests only."""
        if since_s is not None:
            self.lateness.note(time.monotonic() - since_s)
        if url in self._nodes:
            self._nodes[url].rest.end()

    def _resting(self, url: str) -> bool:
        return url in self._nodes and self._nodes[url].rest.lasts

    def pick(self, tried: set[str], *, leads: bool = False) -> str | None:
        """Return the least loaded node not in ``tried``, or None if all were tried. Nodes in backoff come last.

        ``prefer_leader``: pick the leader until it has ``READS_AHEAD_MAX`` more reads in flight than the other nodes. A
        follower would have to contact the leader anyway for a linearizable read.
        """
        leader = self.leader() if leads else None
        if leader is not None and leader not in tried and not self._resting(leader):
            node = self._nodes.get(leader)
            if node is not None and node.asked < limits.READS_AHEAD_MAX:
                return leader  # regardless of the load on the other nodes
        candidates = [url for url in self._nodes if url not in tried]
        if not candidates:
            return None
        self._turn += 1
        rested = [url for url in candidates if not self._resting(url)] or candidates
        at = self._turn % len(rested)
        return min(
            rested[at:] + rested[:at], key=lambda url: self._nodes[url].asked - limits.READS_AHEAD_MAX * (url == leader)
        )

    @contextmanager
    def asking(self, url: str) -> Iterator[None]:
        """Count a read as in flight at ``url`` for the duration of the block."""
        self.count(url, 1)
        try:
            yield
        finally:
            self.count(url, -1)

    def count(self, url: str, reads: int) -> None:
        self._nodes[url].asked += reads

    async def find(self, suspect: str | None = None) -> str | None:
        """Query all nodes once and return the leader's URL, or None. Concurrent callers share one search, and searches
        are at least ROUNDS_S_MIN apart. ``suspect`` has just failed as leader, and is chosen only if no other node
        claims to lead."""
        if self._round is None or self._round.done():
            self._round = asyncio.create_task(self._ask_all(suspect))
        # Other callers share the search, so it must survive the cancellation of this caller.
        return await asyncio.shield(self._round)

    async def close(self) -> None:
        if self._round is not None and not self._round.done():
            self._round.cancel()
            await asyncio.gather(self._round, return_exceptions=True)
        late = [node.late for node in self._nodes.values() if node.late is not None]
        for task in late:
            task.cancel()
        await asyncio.gather(*late, return_exceptions=True)

    async def _ask_all(self, suspect: str | None) -> str | None:
        loop = asyncio.get_running_loop()
        await asyncio.sleep(self._next_round_s - loop.time())
        self._next_round_s = loop.time() + limits.ROUNDS_S_MIN
        tasks = {asyncio.create_task(self._ask(url)): url for url in self._nodes}
        pending = set(tasks)
        hearsay: dict[str, int] = {}  # URL that other nodes name as the leader → its term
        claims: dict[str, int] = {}  # URL of a node that says it leads → its term
        silent: set[str] = set()  # nodes that did not respond
        try:
            while pending:
                done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    answer = task.result()
                    if answer is None:
                        silent.add(tasks[task])
                        continue
                    self._newest_term = max(self._newest_term, answer.term)
                    if answer.leader is not None and self._usable(answer.leader.url):
                        url = answer.leader.url.rstrip("/")
                        into = claims if answer.leader.id == answer.node else hearsay
                        into[url] = max(answer.term, into.get(url, -1))
                best = self._best(claims, without={suspect} if pending else set())
                if best is not None and claims[best] >= self._term:
                    return self._elect(best, claims[best])
                if len(silent) < len(tasks) - len(pending) and {tasks[task] for task in pending} == {suspect}:
                    break  # the other nodes have responded; do not wait for the suspect
        finally:
            for task in pending:
                task.cancel()
        for source, without in ((claims, set[str | None]()), (hearsay, {*silent, self._me})):
            best = self._best(source, without=without)
            if best is not None:
                return self._elect(best, source[best])
        self._leader = None
        return None

    def _best(self, claims: dict[str, int], without: set[str | None]) -> str | None:
        """Return the URL with the highest term, or None. Excludes ``without`` and leaders from before a recovery."""
        oldest = max(self._newest_term, self._own_term()) - limits.RECOVERY_TERMS // 2
        usable = {url: term for url, term in claims.items() if url not in without and term > oldest}
        return max(usable, key=lambda url: usable[url]) if usable else None

    def _elect(self, url: str, term: int) -> str:
        self._leader, self._term = self._add(url), term
        return self._leader

    async def _ask(self, url: str) -> LeaderAnswer | None:
        """Query one node for the leader. A slow query continues in the background: it establishes the connection to a
        distant node, and measures how long to wait for that node next time."""
        node, asking = self._nodes[url], asyncio.create_task(self._request(url))
        try:
            await asyncio.wait([asking], timeout=self.lateness.allow(limits.PROBE_S_MAX) + node.response_s)
        except asyncio.CancelledError:
            asking.cancel()
            raise
        if asking.done():
            return asking.result()
        if node.late is None or node.late.done():
            node.late = asking
        else:
            asking.cancel()
        return None

    async def _request(self, url: str) -> LeaderAnswer | None:
        begun_s = time.monotonic()
        try:
            answer = _decode(await self._upstream.ask(url, "/v1/cluster/leader", timeout_s=_MEASURED_S_MAX))
        except (*ATTEMPT_ERRORS, Unavailable, *UNDECODABLE) as error:
            log.debug("%s did not report a leader: %s", url, error)
            return None
        self._nodes[url].response_s = min(time.monotonic() - begun_s, _RESPONSE_S_MAX)
        for member in answer.members:
            if self._usable(member.url):
                self._add(member.url)
        return answer
