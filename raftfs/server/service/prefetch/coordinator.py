"""The leader's part in prefetching: it has the cold members rehearse a command, and decides how long to wait."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Set
from contextlib import suppress
from typing import NamedTuple

from raftfs import limits
from raftfs.errors import Overloaded, RaftfsError, Unavailable
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.prefetch.admission import BulkAdmission
from raftfs.server.service.prefetch.member import REHEARSAL_REQUEST, MemberPrefetcher
from raftfs.server.service.prefetch.survey import CacheSurvey

_log = logging.getLogger(__name__)


class _Job(NamedTuple):
    task: asyncio.Task[None]
    leader_ready: asyncio.Event
    expires_s: float


class Prefetcher:
    def __init__(self, context: ServiceContext, local: MemberPrefetcher) -> None:
        self._context = context
        self._local = local
        self.survey = CacheSurvey(context, self._local)
        self.admission = BulkAdmission(context, self._local)
        self._slots = asyncio.Semaphore(limits.PREFETCH_THREADS)
        # By fingerprint. A job outlives a request that times out, so that retries make progress whatever their timeout.
        self._jobs: dict[bytes, _Job] = {}
        self._unfinished: set[asyncio.Task[None]] = set()

    async def load(self, envelope: bytes, fingerprint: bytes, members: Set[str], timeout_s: float) -> None:
        """Have ``members`` load the pages of a command. Raises Unavailable if the leader needs more time, and
        Overloaded (both not applied). A follower never causes an error."""
        self._drop_expired_jobs()
        job = self._jobs.get(fingerprint)
        if job is None:
            if len(self._unfinished) >= limits.PREFETCH_JOBS_MAX:
                if self._context.config.id not in members:
                    return
                detail = "too many large changes are waiting for the leader's disk"
                raise Overloaded(detail, outcome="not_applied", retry_after_s=1.0)
            job = self._jobs[fingerprint] = self._start_job(envelope, members)
        await asyncio.wait([job.task], timeout=timeout_s)
        if not job.leader_ready.is_set():
            detail = "the leader is still waiting for its disk to prepare this change: try again"
            raise Unavailable(detail, outcome="not_applied", retry_after_s=0.0)
        # An unfinished job continues, to find out which follower is late.
        self._jobs.pop(fingerprint, None)

    def _drop_expired_jobs(self) -> None:
        now_s = self._context.clock.monotonic()
        for fingerprint, job in list(self._jobs.items()):
            if job.expires_s < now_s:
                job.task.cancel()
                del self._jobs[fingerprint]

    def _start_job(self, envelope: bytes, members: Set[str]) -> _Job:
        leader_ready = asyncio.Event()
        if self._context.config.id not in members:
            leader_ready.set()
        task = self._context.background.spawn(self._run_job(envelope, members, leader_ready), "prefetch")
        self._unfinished.add(task)
        task.add_done_callback(self._unfinished.discard)
        return _Job(task, leader_ready, self._context.clock.monotonic() + 2 * limits.PREFETCH_S_MAX)

    async def _run_job(self, envelope: bytes, members: Set[str], leader_ready: asyncio.Event) -> None:
        async with self._slots, asyncio.TaskGroup() as group:
            followers = [name for name in members - {self._context.config.id} if not self.survey.is_ignored(name)]
            requests = {group.create_task(self._rehearse_on(name, envelope)): name for name in followers}
            if not leader_ready.is_set():
                await self._rehearse_here(envelope)
                leader_ready.set()
            if not requests:
                return
            _, late = await asyncio.wait(requests, timeout=limits.PREFETCH_FOLLOWER_S_MAX)
            for request in late:
                request.cancel()
                self.survey.ignore(requests[request])

    async def _rehearse_here(self, envelope: bytes) -> None:
        try:
            with suppress(RaftfsError):  # the proposal reports that there is no quorum
                await self._local.rehearse(envelope)
        except Exception:
            _log.exception("the rehearsal of a command failed, so applying it may have to wait for the disk")

    async def _rehearse_on(self, follower: str, envelope: bytes) -> None:
        transport = self._context.transport
        try:
            await transport.request(follower, REHEARSAL_REQUEST, envelope, timeout_s=limits.PREFETCH_S_MAX)
        except RaftfsError:
            self.survey.ignore(follower)

    async def close(self) -> None:
        await self._local.close()
