"""Tracks the nodes of a cluster: their addresses, the leader and recent failures.

The data comes from the configuration, ``/v1/cluster/leader`` and response hints. It may be stale, so callers report
failures. The configured nodes stay known. Other nodes are forgotten when the leader no longer lists them, and are not
used while their address leads to another cluster.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

import msgspec
from yarl import URL

from raftfs import limits
from raftfs.common.backoff import Backoff
from raftfs.common.contexts import fresh_context
from raftfs.common.net.addresses import in_the_clear
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.common.net.overload import AdaptiveTimeout
from raftfs.common.net.resolver import RESOLVER
from raftfs.common.outgoing.route_log import RouteLog
from raftfs.common.outgoing.sessions import ATTEMPT_ERRORS
from raftfs.errors import Unavailable
from raftfs.server.frontend.upstream import Upstream

log = logging.getLogger(__name__)

ROUNDS_S_MIN: Final = 0.01  # each search for the leader queries all nodes
READS_AHEAD_MAX: Final = 64  # the leader gets all reads until it has this many more in flight than another node
NODE_REST_S_MIN: Final = 0.25  # a node that failed is skipped for this long; doubled after each failure
NODE_REST_S_MAX: Final = 2.0

_LEADER_QUERY_S_MAX: Final = 5.0  # lets a distant node respond on a new connection
_LEADER_REFRESH_S: Final = 10.0  # between searches for the leader and the members
_LATENCY_S_MAX: Final = 1.0  # a longer response time is not latency: the node was frozen
_LATE_QUERIES_MAX: Final = 8  # for each node


class _MemberAddress(msgspec.Struct):
    id: str
    url: str


class LeaderQueryResponse(msgspec.Struct):
    """The body of ``/v1/cluster/leader``: the leader, term and members as ``node`` knows them."""

    leader: _MemberAddress | None
    term: int
    node: str
    members: list[_MemberAddress] = []
    cluster_id: str | None = None
    identity: str | None = None


_decode_leader_response = msgspec.json.Decoder(LeaderQueryResponse).decode


class _NodeStats:
    """The recent load and failures of a node, used to balance reads."""

    def __init__(self) -> None:
        self.backoff = Backoff(NODE_REST_S_MIN, NODE_REST_S_MAX)  # starts with each failure
        self.is_foreign = False  # its address leads to another cluster
        self.reads_in_flight = 0  # reads still waiting for response headers
        self.latency_s = 0.0  # of the last leader query
        self.late_queries: set[asyncio.Task[LeaderQueryResponse | None]] = set()  # they have outlived their rounds

    def continue_query(self, query: asyncio.Task[LeaderQueryResponse | None]) -> None:
        """Let ``query`` finish in the background, unless too many are running. Cancelling it closes its connection, and
        a TLS handshake for each search can take all the CPU time of a node that is slow already."""
        if len(self.late_queries) < _LATE_QUERIES_MAX:
            self.late_queries.add(query)
            query.add_done_callback(self.late_queries.discard)
        else:
            query.cancel()


class NodeDirectory:
    """The known nodes of one cluster. ``me``: this node's URL, which is never queried or picked. ``local`` and ``term``
    return the leader and term known to this node. ``members`` returns the URLs that it knows. ``secure``: ignore remote
    addresses without TLS.

    A leader whose term is far below the newest term belongs to the cluster from before a recovery. It is never trusted,
    because the recovered cluster would not have the writes that it acknowledges.
    """

    def __init__(
        self,
        upstream: Upstream,
        nodes: Iterable[str],
        *,
        me: str | None = None,
        local: Callable[[], str | None] | None = None,
        term: Callable[[], int] = lambda: 0,
        secure: bool = False,
        members: Callable[[], Iterable[str]] = tuple,
    ) -> None:
        self._upstream, self._local_leader, self._own_term, self._requires_tls = upstream, local, term, secure
        self._local_members = members
        self._own_url = me.rstrip("/") if me else None
        self.adaptive_timeout = AdaptiveTimeout(time.monotonic)
        """Tracks the recent latency of small requests: a node is slow only if it takes clearly longer."""
        self._nodes: dict[str, _NodeStats] = {}  # by URL
        self._route_log = RouteLog()
        self._leader: str | None = None  # a key of ``_nodes``
        self._leader_term = -1
        self._newest_term = 0  # the highest term that any node has reported
        self._round_robin = 0
        # The running leader search, shared by all callers of ``find_leader``, and the earliest loop time for the next.
        self._search: asyncio.Task[str | None] | None = None
        self._next_search_s = float("-inf")
        self._is_closed = False
        self._tracking_timer: asyncio.TimerHandle | None = None
        self._configured = frozenset(map(self._add_node, nodes))
        self._cluster_id: str | None = None  # like the identity, as a configured node has last reported it
        self._identity: str | None = None

    def __repr__(self) -> str:
        return f"<NodeDirectory of {list(self._nodes)}, leader {self._leader} in term {self._leader_term}>"

    def _add_node(self, url: str) -> str:
        url = url.rstrip("/")
        if url != self._own_url and url not in self._nodes and len(self._nodes) < limits.NODES_KNOWN_MAX:
            self._nodes[url] = _NodeStats()
            with suppress(ValueError):  # an invalid URL fails when it is used
                RESOLVER.prefetch(URL(url).host or "")  # a failover must not wait for DNS
        return url

    def _forget_removed_nodes(self, from_leader: LeaderQueryResponse) -> None:
        members = {member.url.rstrip("/") for member in from_leader.members}
        if not members:
            return
        for url in self._nodes.keys() - members - self._configured:
            for query in self._nodes.pop(url).late_queries:
                query.cancel()

    def is_allowed_url(self, url: str) -> bool:
        return url.startswith(("http://", "https://")) and not (self._requires_tls and in_the_clear(url))

    def known_leader(self) -> str | None:
        """Return the URL of the last known leader, or None if there is none or it is this node."""
        if self._local_leader is not None and (known := self._local_leader()) is not None:
            url = known.rstrip("/")
            if url != self._own_url and self.is_allowed_url(url) and not self._is_in_backoff(url):
                return self._add_node(url)
        return self._leader

    def note_leader_hint(self, url: str) -> None:
        if not self.is_allowed_url(url) or (url := url.rstrip("/")) == self._own_url:
            return
        self._leader = self._add_node(url)

    def forget_leader(self, url: str) -> None:
        if self._leader == url:
            self._leader = None

    def note_failure(self, url: str, reason: str) -> None:
        """Record that ``url`` was unreachable. During its backoff, it gets reads only if no other node is left."""
        self.forget_leader(url)
        if url in self._nodes:
            self._nodes[url].backoff.start()
            self._route_log.record_failure(url, reason)

    def note_success(self, url: str, since_s: float | None = None) -> None:
        """End the backoff of a node that responded. ``since_s``, a small request's send time, tracks latency."""
        if since_s is not None:
            self.adaptive_timeout.record_delay(time.monotonic() - since_s)
        if url in self._nodes:
            self._nodes[url].backoff.reset()
            self._route_log.record_success(url)

    def _is_in_backoff(self, url: str) -> bool:
        return url in self._nodes and self._nodes[url].backoff.is_active

    def pick_read_node(self, tried: set[str], *, prefer_leader: bool = False) -> str | None:
        """Return the least loaded node not in ``tried``, or None if all were tried. Nodes in backoff come last.

        ``prefer_leader``: pick the leader until it has ``READS_AHEAD_MAX`` more reads in flight than the other nodes. A
        follower would have to contact the leader anyway for a linearizable read.
        """
        leader = self.known_leader() if prefer_leader else None
        if leader is not None and leader not in tried and not self._is_in_backoff(leader):
            node = self._nodes.get(leader)
            if node is not None and node.reads_in_flight < READS_AHEAD_MAX:
                return leader  # regardless of the load on the other nodes
        candidates = [url for url, node in self._nodes.items() if url not in tried and not node.is_foreign]
        if not candidates:
            return None
        self._round_robin += 1
        healthy = [url for url in candidates if not self._is_in_backoff(url)] or candidates
        at = self._round_robin % len(healthy)
        return min(
            healthy[at:] + healthy[:at],
            key=lambda url: self._nodes[url].reads_in_flight - READS_AHEAD_MAX * (url == leader),
        )

    @contextmanager
    def count_read_in_flight(self, url: str) -> Iterator[None]:
        self.add_reads_in_flight(url, 1)
        try:
            yield
        finally:
            self.add_reads_in_flight(url, -1)

    def add_reads_in_flight(self, url: str, delta: int) -> None:
        if (node := self._nodes.get(url)) is not None:  # it may have been forgotten, or even added again, meanwhile
            node.reads_in_flight = max(0, node.reads_in_flight + delta)

    async def find_leader(self, suspect: str | None = None) -> str | None:
        """Query all nodes once and return the leader's URL, or None. Concurrent callers share one search, and searches
        are at least ROUNDS_S_MIN apart. ``suspect`` has just failed as leader, and is chosen only if no other node
        claims to lead."""
        if self._search is None or self._search.done():
            self._search = asyncio.create_task(self._query_all_nodes_for_leader(suspect), context=fresh_context())
        # Other callers share the search, so it must survive the cancellation of this caller.
        return await asyncio.shield(self._search)

    def refresh_leader_in_background(self, now_s: float) -> None:
        """Search for the leader, unless that was done recently. Followers serve reads too, only with an extra round
        trip, so a frontend that gets no writes would otherwise never learn the leader."""
        if now_s >= self._next_search_s + _LEADER_REFRESH_S and (self._search is None or self._search.done()):
            self._search = asyncio.create_task(self._query_all_nodes_for_leader(None), context=fresh_context())

    def start_tracking_members(self) -> None:
        """Search regularly, so that an idle frontend learns of new members before the old ones are gone."""
        self._tracking_timer = asyncio.get_running_loop().call_later(
            limits.CLIENT_MEMBERS_CHECK_S, self._on_tracking_timer, context=fresh_context()
        )

    def _on_tracking_timer(self) -> None:
        self.refresh_leader_in_background(asyncio.get_running_loop().time())
        self.start_tracking_members()

    async def close(self) -> None:
        self._is_closed = True
        if self._tracking_timer is not None:
            self._tracking_timer.cancel()
        if self._search is not None and not self._search.done():
            self._search.cancel()
            await asyncio.gather(self._search, return_exceptions=True)
        late = [query for node in self._nodes.values() for query in node.late_queries]
        for task in late:
            task.cancel()
        await asyncio.gather(*late, return_exceptions=True)

    async def _query_all_nodes_for_leader(self, suspect: str | None) -> str | None:
        loop = asyncio.get_running_loop()
        await asyncio.sleep(self._next_search_s - loop.time())
        self._next_search_s = loop.time() + ROUNDS_S_MIN
        for url in filter(self.is_allowed_url, self._local_members()):
            self._add_node(url)
        tasks = {asyncio.create_task(self._query_leader_with_timeout(url)): url for url in self._nodes}
        pending = set(tasks)
        hearsay: dict[str, int] = {}  # URL that other nodes name as the leader → its term
        claims: dict[str, int] = {}  # URL of a node that says it leads → its term
        silent: set[str] = set()  # nodes that did not respond
        leader_responses: dict[str, LeaderQueryResponse] = {}
        try:
            while pending:
                done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    response = task.result()
                    if response is None:
                        silent.add(tasks[task])
                        continue
                    self._newest_term = max(self._newest_term, response.term)
                    if response.leader is not None and self.is_allowed_url(response.leader.url):
                        url = response.leader.url.rstrip("/")
                        into = claims if response.leader.id == response.node else hearsay
                        into[url] = max(response.term, into.get(url, -1))
                        if into is claims:
                            leader_responses[url] = response
                best = self._highest_term_leader(claims, without={suspect} if pending else set())
                if best is not None and claims[best] >= self._leader_term:
                    self._forget_removed_nodes(leader_responses[best])
                    return self._set_leader(best, claims[best])
                if len(silent) < len(tasks) - len(pending) and {tasks[task] for task in pending} == {suspect}:
                    break  # the other nodes have responded; do not wait for the suspect
        finally:
            for task in pending:
                task.cancel()
        for source, without in ((claims, set[str | None]()), (hearsay, {*silent, self._own_url})):
            best = self._highest_term_leader(source, without=without)
            if best is not None:
                return self._set_leader(best, source[best])
        self._leader = None
        return None

    def _highest_term_leader(self, claims: dict[str, int], without: set[str | None]) -> str | None:
        """Return the claimant with the highest term, or None. Skips ``without`` and leaders from before a recovery."""
        oldest = max(self._newest_term, self._own_term()) - limits.RECOVERY_TERMS // 2
        usable = {url: term for url, term in claims.items() if url not in without and term > oldest}
        return max(usable, key=lambda url: usable[url]) if usable else None

    def _set_leader(self, url: str, term: int) -> str:
        self._leader, self._leader_term = self._add_node(url), term
        return self._leader

    async def _query_leader_with_timeout(self, url: str) -> LeaderQueryResponse | None:
        """Query one node for the leader. A slow query continues in the background: it establishes the connection to a
        distant node, and measures how long to wait for that node next time."""
        if (node := self._nodes.get(url)) is None:
            return None
        query = asyncio.create_task(self._fetch_leader_response(url, node))
        try:
            await asyncio.wait(
                [query], timeout=self.adaptive_timeout.load_adjusted_timeout_s(limits.PROBE_S_MAX) + node.latency_s
            )
        except asyncio.CancelledError:
            if self._is_closed or self._nodes.get(url) is not node:
                query.cancel()
            else:  # the response also shows whether the address still belongs to this cluster
                node.continue_query(query)
            raise
        if query.done():
            return query.result()
        node.continue_query(query)
        return None

    async def _fetch_leader_response(self, url: str, node: _NodeStats) -> LeaderQueryResponse | None:
        started_s = time.monotonic()
        try:
            response = _decode_leader_response(
                await self._upstream.get_small_body(url, "/v1/cluster/leader", timeout_s=_LEADER_QUERY_S_MAX)
            )
        except (*ATTEMPT_ERRORS, Unavailable, *UNDECODABLE) as error:
            log.debug("%s did not report a leader: %s", url, error)
            return None
        if url in self._configured:
            self._cluster_id = response.cluster_id
            self._identity = response.identity or self._identity
        is_foreign = self._is_other_cluster(response)
        if is_foreign != node.is_foreign:
            log.info("%s leads to %s", url, "another cluster, and is not used" if is_foreign else "this cluster again")
        node.is_foreign = is_foreign
        if node.is_foreign:
            self.forget_leader(url)
            return None
        node.latency_s = min(time.monotonic() - started_s, _LATENCY_S_MAX)
        for member in response.members:
            if self.is_allowed_url(member.url):
                self._add_node(member.url)
        return response

    def _is_other_cluster(self, response: LeaderQueryResponse) -> bool:
        cluster_ids = {self._cluster_id, response.cluster_id} - {None}
        identities = {self._identity, response.identity} - {None}
        return len(cluster_ids) > 1 or len(identities) > 1
