"""The cluster's members as a client has learned them, so that it outlives those that it was configured with. No I/O.

A client learns members only if one of its endpoints is a member's URL: a frontend or proxy in their place is the
user's choice. The first list comes from an endpoint, and later ones from servers with the same cluster identity. A
member gets requests only after it has confirmed that identity at its URL, which may be unreachable from the client or
lead elsewhere.
"""

import math
import time
from collections.abc import Mapping
from contextlib import suppress
from weakref import WeakValueDictionary

from yarl import URL

from raftfs import limits
from raftfs.client.options import Options
from raftfs.common.net.addresses import in_the_clear
from raftfs.common.outgoing.local_member import LocalMember
from raftfs.models import LeaderStatus


class KnownMembers:
    """Clients in different threads share an instance, so its collections are replaced instead of modified."""

    def __init__(self, endpoints: tuple[str, ...]) -> None:
        self.endpoints = endpoints
        self.is_behind_proxy = False  # no endpoint is a member, so there is nothing to learn
        self.checked_s = time.monotonic()  # when a client last started to query the leader or all servers
        self.surveyed_s = -math.inf  # the same for all servers
        self._forget_cluster()

    def __repr__(self) -> str:
        return f"<KnownMembers {', '.join(self.urls)}>"

    def _forget_cluster(self) -> None:
        self._cluster_id: str | None = None
        self._identity: str | None = None
        self._term = 0
        self._members: Mapping[str, str] = {}  # URL → member ID
        self._confirmed: tuple[str, ...] = ()  # the URLs, other than endpoints, at which a member has responded
        self._retired: frozenset[str] = frozenset()  # the endpoints whose member has been removed or has moved
        self.leader_url: str | None = None  # set only if the leader itself has responded there
        self.local_member = LocalMember(self.endpoints)
        self.urls = self.endpoints
        """Where requests may go, in order of preference."""
        self.fallback: str | None = None
        """The learned member that gets the requests because the endpoints have failed."""

    @property
    def urls_to_query(self) -> list[str]:
        return list(dict.fromkeys([*self.endpoints, *self._members]))

    @property
    def local_member_url(self) -> str | None:
        return self.local_member.url(self._term)

    def is_unchanged(self, status: LeaderStatus | None) -> bool:
        """Return True if ``status``, the response at ``leader_url``, shows the same leader and members."""
        if status is None or not self._is_same_cluster(status):
            return False
        return _is_from_leader(status) and self._usable_members(status) == self._members

    def update(self, statuses: Mapping[str, LeaderStatus]) -> None:
        """Learn from the responses, by URL, to a query of all ``urls_to_query``."""
        self._follow_endpoints_to_their_cluster(statuses)
        trusted = {url: status for url, status in statuses.items() if self._is_trusted(url, status)}
        queried = self.urls_to_query
        self._update_members(trusted)
        for url in queried:
            if url in trusted and url in self.urls_to_query and trusted[url].node in self._members.values():
                self.local_member.observe(url, trusted[url])
            else:
                self.local_member.forget(url)
        # A member that does not respond stays confirmed: it may only be overloaded.
        self._confirmed = tuple(
            url
            for url in self._members
            if url not in self.endpoints and (url in trusted or (url in self._confirmed and url not in statuses))
        )
        has_contact = any(url in self._members for url in trusted)
        endpoints = [url for url in self.endpoints if url not in self._retired or not has_contact]
        self.urls = (*endpoints, *self._confirmed) or self.endpoints
        if self.fallback not in self.urls:
            self.fallback = None

    def _follow_endpoints_to_their_cluster(self, statuses: Mapping[str, LeaderStatus]) -> None:
        """Start over if the endpoints lead to another cluster, for example after a restore. The address of a removed
        member may have been reused, so it counts only if nothing is left of the known cluster."""
        has_contact = any(self._is_trusted(url, status) for url, status in statuses.items())
        endpoints = [url for url in self.endpoints if url in statuses and not (has_contact and url in self._retired)]
        responses = [statuses[url] for url in endpoints]
        if not responses or not all(map(self._is_other_cluster, responses)):
            return
        self._forget_cluster()
        for status in responses:
            if not self._usable_members(status).keys().isdisjoint(self.endpoints):
                self._cluster_id = status.cluster_id
                self._identity = status.identity
                return
        self.is_behind_proxy = len(responses) == len(self.endpoints)

    def _update_members(self, trusted: Mapping[str, LeaderStatus]) -> None:
        """Only the leader's list removes members, because any other node may have been removed without knowing."""
        self._term = max([self._term, *(status.term for status in trusted.values())])
        members = dict(self._members)
        self.leader_url = None
        for url, status in trusted.items():
            if status.term < self._term:
                continue
            self._identity = self._identity or status.identity
            if _is_from_leader(status):
                self.leader_url = url
                members = self._usable_members(status)
                break
            if len(members) < limits.NODES_KNOWN_MAX:
                members |= self._usable_members(status)
        former = self._retired.union(self._members).intersection(self.endpoints)
        self._retired = former.difference(members)
        self._members = members

    def _is_same_cluster(self, status: LeaderStatus) -> bool:
        return status.cluster_id == self._cluster_id and self._identity in (None, status.identity)

    def _is_other_cluster(self, status: LeaderStatus) -> bool:
        """A node without data has no identity yet, so it is neither the same cluster nor another one."""
        return status.cluster_id != self._cluster_id or len({self._identity, status.identity} - {None}) > 1

    def _is_trusted(self, url: str, status: LeaderStatus) -> bool:
        return self._is_same_cluster(status) and (url in self.endpoints or self._members.get(url) == status.node)

    def _usable_members(self, status: LeaderStatus) -> dict[str, str]:
        """Return the IDs, by URL, of the members whose URL is at least as secure as every endpoint."""
        needs_tls = any(endpoint.startswith("https://") for endpoint in self.endpoints)
        allows_cleartext = all(map(in_the_clear, self.endpoints))
        members = {}
        for member in status.members[: limits.NODES_KNOWN_MAX]:
            with suppress(ValueError):
                url = str(URL(member.url)).rstrip("/")
                is_plain_allowed = not needs_tls and (allows_cleartext or not in_the_clear(url))
                if (
                    url in self.endpoints
                    or url.startswith("https://")
                    or (is_plain_allowed and url.startswith("http://"))
                ):
                    members[url] = member.id
        return members


def _is_from_leader(status: LeaderStatus) -> bool:
    return status.leader is not None and status.leader.id == status.node


_shared = WeakValueDictionary[tuple[object, ...], KnownMembers]()


def shared_known_members(options: Options) -> KnownMembers:
    """Return the instance of all open clients with these endpoints and certificates. A program may create a client
    for each task, possibly long after its endpoints have gone."""
    return _shared.setdefault((options.endpoints, options.ca, options.cert), KnownMembers(options.endpoints))
