"""Before a member leaves, the others scrub their data, because a replica that exists may be corrupt.

A scrub repairs small files and the database while the leaving member can still supply them, and quarantines corrupt
chunks. The chunk files that ``last_replica_check`` finds afterwards were thus verified, or written since. A scrub can
take hours, so it is independent of requests: it continues between them, and after a member's restart.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from raftfs.models import ScrubReport
from raftfs.server.service.cluster.status import NodeStatus
from raftfs.server.service.context import ServiceContext

_POLL_S_MIN: Final = 0.02
_POLL_S_MAX: Final = 1.0
# Results wait for a repeated request in proportion to what a new scrub would cost.
_VALIDITY_FACTOR: Final = 10
_VALID_S_MIN: Final = 10.0
_VALID_S_MAX: Final = 24 * 3600.0

RequestReport = Callable[[str, bool], Awaitable[ScrubReport]]
"""Returns a member's report. With True, the member first starts an unthrottled pass, unless one is running."""


class RemovalScrub:
    """The scrubs for the departure of one member. Its results are void once it ``is_outdated``."""

    def __init__(self, context: ServiceContext, request_report: RequestReport) -> None:
        self._consensus = context.consensus
        self._background = context.background
        self._request_report = request_report
        self._now_s = asyncio.get_running_loop().time
        self._directories = self._data_directories()
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._bytes_read: dict[str, int] = {}
        self._reported_done: set[str] = set()  # members that completed a pass after this node had requested one
        self._finished: set[str] = set()  # the same when ``wait`` last returned, so that their statuses are newer
        self._longest_s = 0.0
        self._last_active_s = self._now_s()

    def _data_directories(self) -> set[tuple[str, str]]:
        return {(member.id, member.uuid) for member in self._consensus.configuration.members}

    @property
    def is_outdated(self) -> bool:
        if self._directories != self._data_directories():
            return True
        valid_s = min(max(_VALIDITY_FACTOR * self._longest_s, _VALID_S_MIN), _VALID_S_MAX)
        return self._now_s() - self._last_active_s > valid_s

    def keep_alive(self) -> None:
        self._last_active_s = self._now_s()

    async def wait(self, members: Mapping[str, NodeStatus], wait_s: float) -> bool:
        """Start the scrubs that these members still need, and wait at most ``wait_s`` for them. Return True if
        more have finished since the last call, which outdates the members' statuses."""
        self.keep_alive()
        for name in sorted(members.keys() - self._reported_done):
            if name not in self._tasks or self._tasks[name].done():
                self._tasks[name] = self._background.spawn(self._follow_pass(name), f"scrub of {name}")
        if awaited := self._awaited(members):
            # Briefly, so that the caller notices if one of them has failed.
            await asyncio.wait([self._tasks[name] for name in awaited], timeout=min(wait_s, _POLL_S_MAX))
        has_news = self._finished != self._reported_done
        self._finished = self._reported_done.copy()
        return has_news

    def _awaited(self, members: Mapping[str, NodeStatus]) -> list[str]:
        """A member with a fault may never finish, so the others may suffice without it."""
        unfinished = sorted(members.keys() - self._finished)
        return [name for name in unfinished if not (members[name].storage_fault or members[name].rejoining)]

    async def _follow_pass(self, name: str) -> None:
        started_s = self._now_s()
        began_ms = None  # identifies the requested pass
        while not self.is_outdated:
            report = await self._request_report(name, began_ms is None)
            elapsed_s = self._now_s() - started_s
            if report.reachable:
                if began_ms is None:
                    began_ms = report.began_ms
                if report.bytes != self._bytes_read.get(name):
                    self._bytes_read[name] = report.bytes
                    self._longest_s = max(self._longest_s, elapsed_s)
                    self.keep_alive()
                if report.began_ms == began_ms and report.part == "done":
                    self._reported_done.add(name)
                    return
                if report.began_ms != began_ms or not report.running:  # the pass was lost in a crash
                    began_ms = None
            await asyncio.sleep(min(max(elapsed_s / 4, _POLL_S_MIN), _POLL_S_MAX))

    def verified(self, members: Mapping[str, NodeStatus]) -> dict[str, NodeStatus]:
        """Return the members whose chunk files count as intact. A scrub leaves files that it may not read in place."""
        return {name: one for name, one in members.items() if name in self._finished and not one.permission_problem}

    async def reason_to_keep(self, leaving: str, members: Mapping[str, NodeStatus]) -> str:
        """Return why a member cannot leave the other ``members`` yet, or "" to check its chunks next."""
        if awaited := self._awaited(members):
            progress = ", ".join(f"{name}: {self._bytes_read.get(name, 0) // 2**20} MiB read" for name in awaited)
            return (
                f"the other members are verifying their data ({progress}). They continue in the background: repeat "
                "the request, or use a longer timeout"
            )
        scrubbed = sorted(members.keys() & self._finished)
        if not scrubbed:
            return "no other member can verify its data. Run `raftfs doctor`, and repair them first"
        for name in scrubbed:
            if await self._has_all_small_files(name, members[name]):
                return ""
        return (
            f"the other members have corrupt small files, which `raftfs cluster fsck` lists, and {leaving} may hold "
            "their last intact replicas. Keep all members running until they are repaired, or pass --force to accept "
            "their loss"
        )

    async def _has_all_small_files(self, name: str, status: NodeStatus) -> bool:
        """Return True if the member lacks only small files that are corrupt on all members."""
        if not status.damaged_contents:
            return True
        report = await self._request_report(name, False)
        return report.lost_contents >= status.damaged_contents
