"""``fs.admin.cluster``: membership, placement and settings."""

import asyncio
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final

import raftfs
from raftfs import limits
from raftfs.client.api.namespace import Namespace, call
from raftfs.client.erasure_status import ErasureTracker
from raftfs.client.http import encoding
from raftfs.client.http.encoding import named_target
from raftfs.client.http.request import Request, json_request
from raftfs.common.backoff import Backoff
from raftfs.common.wording import plural
from raftfs.errors import DeadlineExceeded, Unavailable
from raftfs.models import (
    ClusterStatus,
    CorsOrigins,
    CorsRequest,
    Member,
    MemberRequest,
    MoveMemberRequest,
    PlacementReport,
    PlacementRequest,
    ScrubReport,
    ScrubReports,
    Settings,
    TransferRequest,
)
from raftfs.models.validation import build_model
lazy from raftfs.models.monitoring import UsageReport

SETTLED_FIRST_POLL_S: Final = 0.02  # a restarted member has usually caught up within milliseconds
SETTLED_POLL_S: Final = 0.25  # how often a client polls while it waits for all repairs to finish


class Cluster[C](Namespace[C]):
    """Membership, placement of large files, and cluster-wide settings."""

    @call
    async def status(self, *, timeout: float | None = None) -> ClusterStatus:
        """Return the leader, the members and their health, as seen by the responding node. Works without a quorum."""
        return await self._get("/v1/cluster", ClusterStatus, timeout)

    @call
    async def add(self, member: str, peer: str, url: str, *, timeout: float | None = None) -> Member:
        """Add a member to the cluster and return it. The new node must start with an empty data directory. It is a
        learner until it has received the Raft log and its chunks, and then becomes a voter.

        - ``member``: the ID of the new member.
        - ``peer``: its peer address, as ``host:port``.
        - ``url``: the URL of its client port.

        Raises Conflict if another member already has that ID or one of the addresses.
        """
        body = build_model(MemberRequest, id=member, peer=peer, url=url)
        return await self._write("POST", "/v1/cluster/members", body, Member, timeout)

    @call
    async def replace(
        self,
        member: str,
        peer: str | None = None,
        url: str | None = None,
        *,
        force: bool = False,
        on_wait: Callable[[str], None] | None = None,
        timeout: float | None = None,
    ) -> Member:
        """Replace a lost member with a node that has an empty data directory, and return the member. The old data
        directory can never rejoin the cluster.

        - ``peer``, ``url``: the same as for ``add``. None keeps the address of the lost member.
        - ``force``: replace the member even if the remaining members are missing chunks. Chunks whose only replica was
          on this member are lost. A majority of the other members must still be running.
        - ``on_wait``: called with the reason each time the request has to be retried.

        Raises NotFound, Unavailable if too few of the remaining members are running or have all their chunks, and
        Conflict if the member is still running.
        """
        uuid, left_s = await self._find_data_directory_uuid(member, timeout)
        target = named_target("cluster/members", member) + "/replace"
        body = build_model(MoveMemberRequest, peer=peer, url=url, uuid=uuid)
        request = json_request("POST", target, body, left_s, query=encoding.flag_query_params(force=force))
        return await self._fetch(replace(request, on_retry=on_wait), Member)

    @call
    async def move(
        self, member: str, peer: str | None = None, url: str | None = None, *, timeout: float | None = None
    ) -> Member:
        """Change the addresses of a member and return it. The member keeps its data and its vote. An address that is
        None is left unchanged.

        Restart the member with its new peer address first. Raises NotFound, and Conflict if another member has one of
        the addresses or this member is still running at its old peer address.
        """
        uuid, left_s = await self._find_data_directory_uuid(member, timeout)
        body = build_model(MoveMemberRequest, peer=peer, url=url, uuid=uuid)
        return await self._write("POST", named_target("cluster/members", member) + "/move", body, Member, left_s)

    @call
    async def remove(
        self,
        member: str,
        *,
        force: bool = False,
        on_wait: Callable[[str], None] | None = None,
        timeout: float | None = None,
    ) -> None:
        """Remove a member from the cluster.

        ``force``: remove it even if the remaining members are missing chunks. Chunks whose only replica is on this
        member are lost. A majority of the other members must still be running. ``on_wait`` is the same as for
        ``replace``. Raises NotFound, Conflict if it is the only voter or must be drained first, Unavailable.
        """
        uuid, left_s = await self._find_data_directory_uuid(member, timeout)
        query = encoding.flag_query_params(force=force) | ({} if uuid is None else {"uuid": uuid})
        request = Request(
            "DELETE",
            named_target("cluster/members", member),
            query=query,
            mutation=True,
            timeout_s=left_s,
            on_retry=on_wait,
        )
        await self._send(request)

    @call
    async def transfer(self, to: str | None = None, *, timeout: float | None = None) -> None:
        """Transfer leadership to the member ``to``, by default to the one that is best suited to lead. Raises
        NotFound, Conflict if no other member can become leader, Unavailable."""
        request = json_request("POST", "/v1/cluster/leader", build_model(TransferRequest, to=to), timeout)
        await self._send(request)

    @call
    async def wait(
        self, away: Collection[str] = (), *, on_wait: Callable[[str], None] | None = None, timeout: float | None = None
    ) -> ClusterStatus:
        """Wait until every member is reachable, is a voter, and has caught up with the data that existed when this call
        began. In a rolling restart, call it before stopping each member. It does not wait for chunks that no member can
        provide: see ``lost_chunks`` in the result.

        ``away``: the IDs of members not to wait for. ``on_wait``: called with the reasons after each unsuccessful
        check. Returns the cluster status. Raises DeadlineExceeded, whose message lists the unmet conditions.
        """
        time_s = asyncio.get_running_loop().time
        end_s = time_s() + (self._client.options.deadline_s if timeout is None else timeout)
        target_index, reasons = None, ["no node responds"]
        backoff = Backoff(SETTLED_FIRST_POLL_S, SETTLED_POLL_S)
        while (left_s := end_s - time_s()) > 0:
            try:
                status = await self.status(timeout=left_s)
            except (Unavailable, DeadlineExceeded) as error:
                if (
                    target_index is None or left_s > limits.CLIENT_LOOK_S_MAX
                ):  # otherwise too little time was left to respond
                    reasons = [f"no node responds: {error.detail}"]
            else:
                if target_index is None:
                    target_index = max((member.applied_index or 0 for member in status.members), default=0)
                reasons = list(reasons_not_to_stop(status, away, target_index))
                if not reasons:
                    return status
            if on_wait is not None:
                on_wait("; ".join(reasons))
            await backoff.sleep()
        raise DeadlineExceeded(f"timed out waiting for the cluster: {'; '.join(reasons)}")

    @call
    async def wait_erased(self, *, timeout: float = 3600.0) -> ClusterStatus:
        """Wait until all versions deleted with ``history.delete`` before this call have been erased from the data files
        of every member. With the default settings, this takes up to 20 minutes.

        Returns the cluster status, in which ``forgotten_in_snapshots`` counts the versions that snapshots still retain.
        Raises DeadlineExceeded, whose message says what each member is waiting for.
        """
        time_s = asyncio.get_running_loop().time
        end_s, watch, reasons = time_s() + timeout, ErasureTracker(), ["no node responds"]
        while (left_s := end_s - time_s()) > 0:
            with suppress(Unavailable, DeadlineExceeded):
                status = await self.status(timeout=min(left_s, self._client.options.deadline_s))
                if not (reasons := watch.describe_pending_members(status)):
                    return status
            await asyncio.sleep(SETTLED_POLL_S)
        raise DeadlineExceeded(f"permanently deleted versions have not been erased yet: {'; '.join(reasons)}")

    @call
    async def place(
        self,
        *,
        copies: int | None = None,
        without: Collection[str] | None = None,
        with_members: Collection[str] = (),
        witness: str | None = None,
        number: int | None = None,
        timeout: float | None = None,
    ) -> PlacementReport:
        """Change the placement of large files. Returns the previous placement, with the new one as its plan.
        Rebalancing runs in the background; use ``wait`` to wait until all members have their replicas.

        - ``copies``, ``without``, ``with_members``, ``witness``: the same as for ``placement``. None keeps the
          current value.
        - ``number``: apply the change only if the current placement still has this number.

        Raises the errors of ``placement``, PreconditionFailed if ``number`` does not match, and Unavailable if
        a data node does not respond.
        """
        members = None if without is None else [*without]
        body = build_model(
            PlacementRequest,
            copies=copies,
            without=members,
            with_members=[*with_members] or None,
            witness=witness,
            number=number,
        )
        return await self._fetch(json_request("POST", "/v1/cluster/placement", body, timeout), PlacementReport)

    @call
    async def placement(
        self,
        *,
        plan: bool = False,
        copies: int | None = None,
        without: Collection[str] | None = None,
        with_members: Collection[str] = (),
        witness: str | None = None,
        timeout: float | None = None,
    ) -> PlacementReport:
        """Return the placement (which members store the replicas of large files) and the cluster's capacity.

        With ``plan``, ``copies``, ``without`` or ``witness``, the report also includes a dry run of ``place``:
        the data that would move, and the resulting capacity.

        - ``copies``: the replication factor. 0 means a replica on every member.
        - ``without``: members to drain before their removal, in addition to those already draining. An empty list
          cancels all drains.
        - ``with_members``: members whose drain is cancelled.
        - ``witness``: the member that votes, but stores large files only while a data node is down. An empty string
          makes the current witness a data node.

        Raises InvalidRequest for unknown members, and Conflict if there is not enough capacity for the replication
        factor.
        """
        query = encoding.flag_query_params(plan=plan) | ({} if copies is None else {"copies": str(copies)})
        query |= {} if without is None else {"without": ",".join(without)}
        query |= {"with_members": ",".join(with_members)} if with_members else {}
        query |= {} if witness is None else {"witness": witness}
        request = Request("GET", "/v1/cluster/placement", query=query, timeout_s=timeout)
        return await self._fetch(request, PlacementReport)

    @call
    async def settings(self, *, timeout: float | None = None) -> Settings:
        """Return the cluster-wide settings, which control history retention."""
        return await self._get("/v1/cluster/settings", Settings, timeout)

    @call
    async def set_settings(self, changes: Mapping[str, int | None], *, timeout: float | None = None) -> Settings:
        """Change cluster-wide settings, such as ``{"history_age_s": 86400}``, and return all settings. The value None
        resets a setting to its default. Raises InvalidRequest."""
        return await self._write("PATCH", "/v1/cluster/settings", changes, Settings, timeout)

    @call
    async def cors(self, *, timeout: float | None = None) -> list[str]:
        """Return the origins whose pages may use the HTTP API, and S3 buckets without CORS rules."""
        return (await self._get("/v1/cluster/cors", CorsOrigins, timeout)).origins

    @call
    async def set_cors(self, origins: Iterable[str], *, timeout: float | None = None) -> None:
        """Allow web pages from these origins, such as ``["https://*.example.org"]`` or ``["*"]``, to use the HTTP API,
        and S3 buckets without CORS rules. An empty list turns this off. Raises Forbidden without ``admin:/``."""
        body = build_model(CorsRequest, origins=list(origins))
        await self._send(json_request("PUT", "/v1/cluster/cors", body, timeout))

    @call
    async def scrub(self, *, start: bool = False, timeout: float | None = None) -> list[ScrubReport]:
        """Return each member's scrub report. A scrub is a periodic read of all stored data to detect corruption.
        ``start``: also start a new scrub on every member now."""
        request = Request("POST" if start else "GET", "/v1/cluster/scrub", timeout_s=timeout)
        return (await self._fetch(request, ScrubReports)).members

    @call
    async def usage(self, *, timeout: float | None = None) -> list[raftfs.MemberUsage]:
        """Return what uses each member's disk. Requires ``admin:/``."""
        return (await self._get("/v1/cluster/usage", UsageReport, timeout)).members

    async def _find_data_directory_uuid(self, member: str, timeout: float | None) -> tuple[str | None, float]:
        """Return the UUID of a member's data directory and the seconds left in the call. A request that carries the
        UUID is safe to retry: it cannot affect a data directory that has replaced the original in the meantime."""
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + (self._client.options.deadline_s if timeout is None else timeout)
        members = (await self.status(timeout=timeout)).members
        return next((one.uuid for one in members if one.id == member), None), max(0.1, ends_s - loop.time())


def reasons_not_to_stop(status: ClusterStatus, away: Collection[str] = (), log_index: int = 0) -> Iterator[str]:
    """Yield the reasons why it is not safe to stop a member now. The members in ``away`` are ignored.

    Every member must have applied the entries and stored the chunks up to ``log_index``. Later entries are not checked,
    because some are always in flight while clients write.
    """
    if not status.quorum:
        yield "no quorum"
    if status.leader is None:
        yield "no leader"
    if not status.format:
        yield "the cluster is still bootstrapping"
    if status.node is not None:
        # A storage fault is reported below, and must not prevent the restart of the member that has it.
        faults = {("disk", member.id) for member in status.members if member.storage_fault}
        for check in status.node.checks:
            if not check.ok and (check.name, status.node.id) not in faults:
                yield f"{status.node.id}: {check.text}"
    for member in status.members:
        if member.id in away:
            continue
        if not member.reachable:
            yield f"{member.id} is not reachable"
        elif member.storage_fault:
            yield f"{member.id} cannot store data: {member.storage_fault}"
        elif outages := [text for peer, text in describe_unreachable_peers(status, member) if peer not in away]:
            yield from outages
        elif member.state_transfer:
            yield f"{member.id} is fetching a state snapshot: {member.state_transfer}"
        elif member.rejoining:
            yield f"{member.id} is rejoining: {member.rejoining}"
        elif member.role == "learner":
            yield f"{member.id} is not a voter yet"
        elif (member.applied_index or 0) < log_index:
            yield f"{member.id} has applied {member.applied_index or 0} of {log_index} entries"
        elif (member.complete_index or 0) < log_index:
            yield _describe_missing_chunks(member, log_index)


def describe_unreachable_peers(status: ClusterStatus, member: Member) -> Iterator[tuple[str, str]]:
    """Yield the ID and a message for each running member that ``member`` cannot connect to."""
    up = {other.id for other in status.members if other.reachable}
    for peer, reason in (member.cannot_connect or {}).items():
        if peer in up:
            yield peer, f"{member.id} cannot connect to {peer}: {reason}"


def _describe_missing_chunks(member: Member, log_index: int) -> str:
    text = f"{member.id} has all chunks only up to log entry {member.complete_index or 0} of {log_index}"
    if member.under_replicated_chunks:
        text += f": it is missing {plural(member.under_replicated_chunks, 'chunk')}"
    elif member.unchecked_chunks:
        text += f": it has not checked {plural(member.unchecked_chunks, 'new chunk')} yet"
    if member.missing_chunks and member.full:
        text += ", and its disk is full (see raftfs cluster capacity)"
    return text
