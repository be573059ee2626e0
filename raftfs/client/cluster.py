"""The calls of ``AsyncClient`` about the cluster itself: its members, its settings, and which clients it admits."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final
from urllib.parse import quote

from raftfs import limits
from raftfs.client import encoding
from raftfs.client.answers import read_answer
from raftfs.client.base import Calls
from raftfs.client.erasure import ErasureWatch
from raftfs.client.request import Request, change
from raftfs.errors import ConfigError, DeadlineExceeded, InvalidRequest, Unavailable
from raftfs.models import (
    ClusterStatus,
    Grant,
    Member,
    MemberRequest,
    MoveMemberRequest,
    PlacementReport,
    PlacementRequest,
    S3Secret,
    ScrubReport,
    ScrubReports,
    Settings,
    TokenEntry,
    TokenList,
    TokenRequest,
    TransferRequest,
    Whoami,
)
from raftfs.net.tokens import digest_of, make_s3_secret, make_token, s3_token
from raftfs.validation import made

_ROLES: Final = ("reader", "writer", "admin")


class ClusterCalls(Calls):
    """The part of ``AsyncClient`` that is about servers and access, not files."""

    async def cluster_status(self, *, timeout: float | None = None) -> ClusterStatus:
        """Return the leader, the members and their health, as the answering node sees them. Works without a quorum."""
        return await self._json(Request("GET", "/v1/cluster", timeout_s=timeout), ClusterStatus)

    async def cluster_scrub(self, *, start: bool = False, timeout: float | None = None) -> list[ScrubReport]:
        """Return for each member the result of scrubbing, the regular reading of all its data in search of damage.
        ``start``: also start a new scrub on every member now."""
        request = Request("POST" if start else "GET", "/v1/cluster/scrub", timeout_s=timeout)
        return (await self._json(request, ScrubReports)).members

    async def cluster_add(self, member: str, peer: str, url: str, *, timeout: float | None = None) -> Member:
        """Add a member, and return it. Its machine must start with an empty data directory. The member is a learner
        until it has the log and the chunks; then it votes.

        - ``member``: its id.
        - ``peer``: its peer address, ``host:port``.
        - ``url``: the URL of its client port.

        Raises Conflict if another member has that id or one of the addresses.
        """
        joining = made(MemberRequest, id=member, peer=peer, url=url)
        return await self._json(change("POST", "/v1/cluster/members", joining, timeout), Member)

    async def cluster_replace(
        self, member: str, peer: str | None = None, url: str | None = None, *, force: bool = False,
        on_wait: Callable[[str], None] | None = None, timeout: float | None = None,
    ) -> Member:  # fmt: skip
        """Put a machine with an empty data directory in the place of a lost member, and return the member. The old data
        directory can never take part again.

        - ``peer`` and ``url``: as in ``cluster_add``; None: the addresses of the lost member.
        - ``force``: replace it even if the remaining members lack chunks. Those of which it had the only copy are lost.
          A majority of the others must run in any case.
        - ``on_wait``: called with the reason whenever the change has to be requested again.

        Raises NotFound, Unavailable if too few of the remaining members run or have every chunk, and Conflict if the
        member still runs.
        """
        lost, left_s = await self._find_directory_uuid(member, timeout)
        target, moved = f"{_member_target(member)}/replace", made(MoveMemberRequest, peer=peer, url=url, uuid=lost)
        request = change("POST", target, moved, left_s, query=encoding.flags(force=force))
        return await self._json(replace(request, on_retry=on_wait), Member)

    async def cluster_move(
        self, member: str, peer: str | None = None, url: str | None = None, *, timeout: float | None = None
    ) -> Member:
        """Change the addresses of a member, which keeps its data and its vote, and return it. An address that is None
        stays as it is.

        First start the member with its new peer address. Raises NotFound, and Conflict if another member has one of the
        addresses, or if this one still runs with its old peer address.
        """
        moving, left_s = await self._find_directory_uuid(member, timeout)
        moved = made(MoveMemberRequest, peer=peer, url=url, uuid=moving)
        return await self._json(change("POST", f"{_member_target(member)}/move", moved, left_s), Member)

    async def cluster_remove(
        self, member: str, *, force: bool = False, on_wait: Callable[[str], None] | None = None,
        timeout: float | None = None,
    ) -> None:  # fmt: skip
        """Remove a member from the cluster.

        ``force``: remove it even if the remaining members lack chunks. Those of which it has the only copy are lost. A
        majority of the others must run in any case. ``on_wait``: as in ``cluster_replace``. Raises NotFound, Conflict
        if it is the only voter or has to be drained first, Unavailable.
        """
        gone, left_s = await self._find_directory_uuid(member, timeout)
        query = encoding.flags(force=force) | ({} if gone is None else {"uuid": gone})
        request = Request(
            "DELETE", _member_target(member), query=query, mutation=True, timeout_s=left_s, on_retry=on_wait
        )
        await self._transport.send(request, read_answer)

    async def cluster_transfer(self, to: str | None = None, *, timeout: float | None = None) -> None:
        """Transfer the leadership to the member ``to``; None: to the one with the newest log. Raises NotFound, Conflict
        if no other member can lead, Unavailable."""
        request = change("POST", "/v1/cluster/leader", made(TransferRequest, to=to), timeout)
        await self._transport.send(request, read_answer)

    async def _find_directory_uuid(self, member: str, timeout: float | None) -> tuple[str | None, float]:
        """Return the UUID of a member's data directory, and the remaining seconds of the call. A request that names the
        directory can be repeated safely: it does not affect a directory that has replaced that one meanwhile."""
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + (self._transport.options.deadline_s if timeout is None else timeout)
        present = (await self.cluster_status(timeout=timeout)).members
        return next((one.uuid for one in present if one.id == member), None), max(0.1, ends_s - loop.time())

    async def cluster_wait(
        self, away: Collection[str] = (), *, on_wait: Callable[[str], None] | None = None, timeout: float | None = None
    ) -> ClusterStatus:
        """Wait until every member is reachable, votes, and has all data that the cluster had at the time of this call.
        Stop or restart a member only then, one at a time. Chunks that every member was asked for in vain are not waited
        for: see ``lost_chunks`` in the result.

        ``away``: ids of members that are not waited for. ``on_wait``: called with the reasons after each check that
        fails. Returns the cluster's status. Raises DeadlineExceeded, whose text says what was missing.
        """
        time_s = asyncio.get_running_loop().time
        end_s = time_s() + (self._transport.options.deadline_s if timeout is None else timeout)
        goal, missing = None, ["no node answers"]
        while (left_s := end_s - time_s()) > 0:
            try:
                status = await self.cluster_status(timeout=left_s)
            except (Unavailable, DeadlineExceeded) as error:
                if goal is None or left_s > limits.CLIENT_LOOK_S_MAX:  # else the time was too short for a response
                    missing = [f"no node answers: {error.detail}"]
            else:
                if goal is None:
                    goal = max((member.applied_index or 0 for member in status.members), default=0)
                missing = list(unsettled(status, away, goal))
                if not missing:
                    return status
            if on_wait is not None:
                on_wait("; ".join(missing))
            await asyncio.sleep(limits.SETTLED_POLL_S)
        raise DeadlineExceeded(f"waited in vain: {'; '.join(missing)}")

    async def cluster_wait_erased(self, *, timeout: float = 3600.0) -> ClusterStatus:
        """Wait until the bytes of all versions that were forgotten before this call have left the files of every
        member. With the default settings, that takes up to 20 minutes.

        Returns the cluster's status; its ``forgotten_in_snapshots`` counts the versions that snapshots still keep.
        Raises DeadlineExceeded, whose text says what each member waits for, and UpgradeUnfinished.
        """
        time_s = asyncio.get_running_loop().time
        end_s, watch, missing = time_s() + timeout, ErasureWatch(), ["no node responds"]
        while (left_s := end_s - time_s()) > 0:
            with suppress(Unavailable, DeadlineExceeded):
                status = await self.cluster_status(timeout=min(left_s, self._transport.options.deadline_s))
                if not (missing := watch.unfinished(status)):
                    return status
            await asyncio.sleep(limits.SETTLED_POLL_S)
        raise DeadlineExceeded(f"forgotten versions are not erased yet: {'; '.join(missing)}")

    async def cluster_placement(
        self, *, plan: bool = False, copies: int | None = None, without: Collection[str] | None = None,
        with_members: Collection[str] = (), timeout: float | None = None,
    ) -> PlacementReport:  # fmt: skip
        """Return which members hold the large contents, and how much the cluster can hold of them.

        With ``plan``, ``copies`` or ``without``, the report also says what ``cluster_place`` would change: what would
        move, and the capacity after it.

        - ``copies``: on how many members each content would lie; 0: on all.
        - ``without``: members to drain before their removal, in addition to those that are draining. An empty list
          cancels all drains.
        - ``with_members``: members whose drain is cancelled.

        Raises InvalidRequest for unknown members, Conflict if there is no room for so many copies.
        """
        query = encoding.flags(plan=plan) | ({} if copies is None else {"copies": str(copies)})
        query |= {} if without is None else {"without": ",".join(without)}
        query |= {"with_members": ",".join(with_members)} if with_members else {}
        return await self._json(
            Request("GET", "/v1/cluster/placement", query=query, timeout_s=timeout), PlacementReport
        )

    async def cluster_place(
        self, *, copies: int | None = None, without: Collection[str] | None = None, with_members: Collection[str] = (),
        number: int | None = None, timeout: float | None = None,
    ) -> PlacementReport:  # fmt: skip
        """Change on which members the large contents lie, and return the old placement with the new one as its plan. It
        returns at once; ``cluster_wait`` waits until all members have what they should.

        - ``copies``, ``without`` and ``with_members``: as in ``cluster_placement``; None: as now.
        - ``number``: only if the placement still has this number.

        Raises InvalidRequest for unknown members, PreconditionFailed if the number is another one, Conflict if there is
        no room for so many copies, and Unavailable if a member does not answer.
        """
        members = None if without is None else [*without]
        asked = made(
            PlacementRequest, copies=copies, without=members, with_members=[*with_members] or None, number=number
        )
        return await self._json(change("POST", "/v1/cluster/placement", asked, timeout), PlacementReport)

    async def cluster_settings(self, *, timeout: float | None = None) -> Settings:
        """Return the settings of the cluster: how much history it keeps."""
        return await self._json(Request("GET", "/v1/cluster/settings", timeout_s=timeout), Settings)

    async def cluster_configure(self, changes: Mapping[str, int | None], *, timeout: float | None = None) -> Settings:
        """Change settings, such as ``{"history_age_s": 86400}``, and return all of them. None restores the default of a
        setting. Raises InvalidRequest."""
        return await self._json(change("PATCH", "/v1/cluster/settings", changes, timeout), Settings)

    async def token_create(
        self, name: str, grants: Iterable[str] = (), *, token: str | None = None, expires_s: float | None = None,
        requests_per_s: int = 0, s3: bool = False, timeout: float | None = None,
    ) -> str:  # fmt: skip
        """Create a token and return it. Keep it: it cannot be shown again, as the servers store only its SHA-256.

        - ``grants``: the rights of the token: ``"writer:/builds"`` gives the role ``writer`` at ``/builds`` and
          everything below it. The roles are ``reader``, ``writer`` and ``admin``.
        - ``token``: register this token, which was made before, instead of a new one.
        - ``expires_s``: the token expires after so many seconds; None: never.
        - ``requests_per_s``: how many requests each node accepts; 0: any number.
        - ``s3``: create an S3 key instead, whose id is ``name``, and return its secret, which ``token_s3_secret`` can
          show again.

        Raises AlreadyExists, Forbidden.
        """
        secret = make_s3_secret() if s3 else None
        if secret is not None:
            token = s3_token(secret)
        token = make_token() if token is None else token
        digest = digest_of(token)
        if digest is None:
            raise ConfigError("this is no token of raftfs: let one be made")
        shown = {"sha256": digest.hex(), "s3_secret": secret}
        await self._register(name, grants, expires_s, requests_per_s, timeout, **shown)
        return secret or token

    async def certificate_allow(
        self, name: str, grants: Iterable[str] = (), *, expires_s: float | None = None, requests_per_s: int = 0,
        timeout: float | None = None,
    ) -> None:  # fmt: skip
        """Admit clients that present a client certificate with the common name ``name``. The other arguments are those
        of ``token_create``. ``token_list`` and ``token_revoke`` work for certificates, too."""
        await self._register(name, grants, expires_s, requests_per_s, timeout, certificate=True)

    async def _register(
        self, name: str, grants: Iterable[str], expires_s: float | None, requests_per_s: int, timeout: float | None,
        **shown: Any,
    ) -> None:  # fmt: skip
        """Register a token or certificate. ``shown``: the fields that tell by what the servers recognise it."""
        asked = made(
            TokenRequest,
            name=name,
            grants=_parse_grants(grants),
            expires_s=expires_s,
            requests_per_s=requests_per_s,
            **shown,
        )
        await self._json(change("POST", "/v1/tokens", asked, timeout), TokenEntry)

    async def token_s3_secret(self, name: str, *, timeout: float | None = None) -> str:
        """Return the secret with which S3 clients sign under this name; S3 endpoints need it. Raises NotFound,
        Forbidden."""
        request = Request("GET", f"/v1/tokens/{quote(name, safe='')}/s3", timeout_s=timeout)
        return (await self._json(request, S3Secret)).secret

    async def token_list(self, *, timeout: float | None = None) -> list[TokenEntry]:
        """Return the tokens and certificates that you may revoke, by name."""
        return (await self._json(Request("GET", "/v1/tokens", timeout_s=timeout), TokenList)).tokens

    async def token_revoke(self, name: str, *, shares: bool = False, timeout: float | None = None) -> None:
        """Revoke a token or certificate. The servers reject all further requests with it.

        ``shares``: also revoke the share links and public paths that it created, in the same atomic step. If the token
        is already gone, revoke those of all tokens that had this name.

        Raises NotFound, Forbidden; UpgradeUnfinished for ``shares`` before format 5, when nothing is revoked.
        """
        query = {"shares": "true"} if shares else None
        await self._delete(f"/v1/tokens/{quote(name, safe='')}", timeout, query=query)

    async def whoami(self, *, timeout: float | None = None) -> Whoami:
        """Return the name under which the servers know this client, and its rights. Raises Unauthorized."""
        return await self._json(Request("GET", "/v1/whoami", timeout_s=timeout), Whoami)


def _member_target(member: str) -> str:
    """Return the request target of a member."""
    return f"/v1/cluster/members/{quote(member, safe='')}"


def unsettled(status: ClusterStatus, away: Collection[str] = (), goal: int = 0) -> Iterator[str]:
    """Iterate over the reasons, in words, why no member should be stopped now.

    ``away``: ids of members that do not count. ``goal``: the index of the log up to which every member must have
    applied all entries and have all chunks; newer ones are always on their way while clients write.
    """
    if not status.quorum:
        yield "no quorum"
    if status.leader is None:
        yield "no leader"
    if not status.format:
        yield "the cluster is being formed"
    if status.node is not None:
        yield from (f"{status.node.id}: {check.text}" for check in status.node.checks if not check.ok)
    for member in status.members:
        if member.id in away:
            continue
        if not member.reachable:
            yield f"{member.id} is not reachable"
        elif outages := [text for peer, text in describe_outages(status, member) if peer not in away]:
            yield from outages
        elif member.rejoining:
            yield f"{member.id} is rejoining: {member.rejoining}"
        elif member.role == "learner":
            yield f"{member.id} does not vote yet"
        elif (member.applied_index or 0) < goal:
            yield f"{member.id} has applied {member.applied_index or 0} of {goal} entries"
        elif (member.complete_index or 0) < goal:
            yield _describe_incomplete(member, goal)


def describe_outages(status: ClusterStatus, member: Member) -> Iterator[tuple[str, str]]:
    """Iterate over the members that are up, but to which ``member`` cannot connect, each with a sentence about it."""
    up = {other.id for other in status.members if other.reachable}
    for peer, reason in (member.cannot_connect or {}).items():
        if peer in up:
            yield peer, f"{member.id} cannot connect to {peer}: {reason}"


def _describe_incomplete(member: Member, goal: int) -> str:
    text = f"{member.id} has every chunk up to entry {member.complete_index or 0} only, not {goal}"
    if member.missing_chunks and member.full:
        return f"{text}: it lacks {member.missing_chunks} chunks, and its disk is full (see raftfs cluster capacity)"
    return f"{text}: it lacks {member.missing_chunks} chunks" if member.missing_chunks else text


def _parse_grants(grants: Iterable[str]) -> list[Grant]:
    """Parse grants such as ``writer:/builds``. Raises InvalidRequest."""
    if isinstance(grants, str):
        grants = [grants]
    found = []
    for text in grants:
        role, _, prefix = text.partition(":")
        if role not in _ROLES or not prefix.startswith("/"):
            raise InvalidRequest(f"{text!r} does not say what may be done where: writer:/builds, say, or reader:/")
        found.append(made(Grant, role=role, prefix=prefix))
    return found
