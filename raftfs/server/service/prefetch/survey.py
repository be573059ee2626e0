"""Tells the leader which members have a cold database. They are asked only while bulk commands arrive."""

from __future__ import annotations

import asyncio
import math
from collections import defaultdict
from dataclasses import dataclass
from typing import Final

from raftfs import limits
from raftfs.errors import RaftfsError
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.prefetch.member import COLD, PROBE_REQUEST, MemberPrefetcher

_RESPONSE_WAIT_S: Final = 0.5  # after that, a member's previous response counts
_VALID_TIMES: Final = 30  # a response is valid for this multiple of its latency, so that a distant member costs little
_VALID_S_MIN: Final = 0.25
_VALID_S_MAX: Final = 5.0


@dataclass
class _Report:
    is_cold: bool = False
    valid_until_s: float = -math.inf  # infinite while the member is being asked
    ignored_until_s: float = -math.inf


class CacheSurvey:
    def __init__(self, context: ServiceContext, local: MemberPrefetcher) -> None:
        self._context = context
        self._local = local
        self._now_s = context.clock.monotonic
        self._reports = defaultdict[str, _Report](_Report)
        self._round: asyncio.Task[object] | None = None

    async def find_cold_members(self) -> set[str]:
        now_s = self._now_s()
        spawn = self._context.background.spawn
        members = [name for name in self._serving_members() if not self.is_ignored(name)]
        if self._round is None or self._round.done():
            due = [name for name in members if self._reports[name].valid_until_s <= now_s]
            if due:
                probes = [spawn(self._probe(name), "cache probe") for name in due]
                self._round = spawn(asyncio.wait(probes, timeout=_RESPONSE_WAIT_S), "cache survey")
        if self._round is not None:
            await asyncio.shield(self._round)
        return {name for name in members if self._reports[name].is_cold}

    def ignore(self, follower: str) -> None:
        """Stop waiting for a follower for a while, so that its trouble does not slow down the cluster."""
        self._reports[follower].ignored_until_s = self._now_s() + limits.PREFETCH_IGNORED_S

    def is_ignored(self, member: str) -> bool:
        return self._now_s() < self._reports[member].ignored_until_s

    def _serving_members(self) -> frozenset[str]:
        """A witness often has the slowest disk, and a learner is still catching up."""
        voters = self._context.consensus.configuration.voters
        return (voters - {self._context.reader.placement().witness}) | {self._context.config.id}

    async def _probe(self, member: str) -> None:
        report = self._reports[member]
        report.valid_until_s = math.inf
        started_s = self._now_s()
        try:
            report.is_cold = await self._is_cold(member)
        finally:
            valid_s = _VALID_TIMES * (self._now_s() - started_s)
            report.valid_until_s = self._now_s() + min(max(valid_s, _VALID_S_MIN), _VALID_S_MAX)

    async def _is_cold(self, member: str) -> bool:
        if member == self._context.config.id:
            return await self._local.is_cold()
        transport = self._context.transport
        try:
            return await transport.request(member, PROBE_REQUEST, b"", timeout_s=limits.PREFETCH_IGNORED_S) == COLD
        except RaftfsError:  # it is down, or runs a release that cannot rehearse
            return False
