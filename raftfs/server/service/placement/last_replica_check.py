"""The check before a member is removed: does it hold the last replica of a referenced chunk?

The other members' status reports are not enough, because a member notices a vanished chunk file only when it scrubs. So
the leader queries every chunk. This takes minutes in a large store, so the check continues between requests.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence, Set
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.errors import RaftfsError
from raftfs.server.consensus import MemberRecord
from raftfs.server.service.chunk_replication.backfill import Backfill
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import ServiceContext
from raftfs.server.state import Reader
from raftfs.wording import plural

_RESULT_VALID_S: Final = 60.0  # lets a retried request use a check that finished in the meantime


class _RemovalAudit(NamedTuple):
    """A running or finished check of one member. It is valid while ``basis`` (term, configuration and remaining
    members) is unchanged. The task returns (reason to keep the member, completion time)."""

    basis: object
    task: asyncio.Task[tuple[str, float]]


class LastReplicaCheck:
    def __init__(self, context: ServiceContext, replicas: Replicas, backfill: Backfill) -> None:
        self._me, self._transport, self._consensus = context.config.id, context.transport, context.consensus
        self._workers, self._thread, self._background = context.workers, context.housekeeping, context.background
        self._clock, self._replicas, self._backfill = context.clock, replicas, backfill
        self._audits: dict[str, _RemovalAudit] = {}
        self._progress_percent: dict[str, int] = {}
        self._last_objections: dict[str, str] = {}

    def __repr__(self) -> str:
        return f"<LastReplicaCheck, checking {sorted(self._audits)}>"

    async def reason_to_keep(self, member: str, others: Set[MemberRecord], wait_s: float) -> str:
        """Return the reason why a member cannot be removed yet, or "" if ``others`` have all of its referenced chunks.
        Wait at most ``wait_s`` for the check to finish. Each result is used only once."""
        basis, audit = (self._consensus.term, self._consensus.configuration, others), self._audits.get(member)
        if audit is None or audit.basis != basis or self._is_audit_outdated(audit):
            if audit is not None:
                audit.task.cancel()
            self._progress_percent[member] = 0
            work = self._run_audit(member, sorted(one.id for one in others))
            audit = self._audits[member] = _RemovalAudit(
                basis, self._background.spawn(work, f"last copies on {member}")
            )
        await asyncio.wait((audit.task,), timeout=wait_s)
        if not audit.task.done() or audit.task.cancelled():
            running = (
                f"checking whether {member} holds the last replica of a chunk ({self._progress_percent[member]}% done)"
            )
            earlier = self._last_objections.get(member)
            return f"{running}; the last check found: {earlier}" if earlier else running
        if self._audits.get(member) is audit:
            del self._audits[member]
        self._last_objections[member] = audit.task.result()[0]
        return self._last_objections[member]

    def _is_audit_outdated(self, audit: _RemovalAudit) -> bool:
        if not audit.task.done():
            return False
        if audit.task.cancelled() or audit.task.exception() is not None:
            return True
        return self._clock.monotonic() - audit.task.result()[1] > _RESULT_VALID_S

    async def _run_audit(self, member: str, others: list[str]) -> tuple[str, float]:
        after, count, reason = b"", 0, ""
        ordered = sorted(others, key=lambda name: name != self._me)  # the local disk is the cheapest to query
        try:
            while page := await self._thread.call(partial(_read_digest_page, after)):
                count += await self._count_replicas_on(member, await self._chunks_absent_on_all(page, ordered))
                after = page[-1]
                self._progress_percent[member] = after[0] * 100 // 256
        except RaftfsError as error:
            reason = f"cannot check whether {member} holds the last replica of a chunk: {error.detail}"
        if count:
            reason = (
                f"{member} holds the only replica of {plural(count, 'chunk')}, which the other members are now fetching"
            )
            await asyncio.gather(*map(self._request_full_scan, others))
        return reason, self._clock.monotonic()

    async def _chunks_absent_on_all(self, digests: list[bytes], members: Sequence[str]) -> list[bytes]:
        """Return the chunks that none of these members has. Raise the request's error if a member does not respond."""
        for name in members:
            if not digests:
                break
            if name == self._me:
                found = await self._workers.run(self._replicas.local_presence_flags, digests)
            else:
                found = await self._send_digest_request(name, "chunk.have", digests)
            digests = [digest for digest, there in zip(digests, found, strict=True) if not there]
        return digests

    async def _count_replicas_on(self, member: str, digests: list[bytes]) -> int:
        """Return how many of these chunks a member has, including evicted replicas that it can restore."""
        absent = await self._chunks_absent_on_all(digests, [member])
        count = len(digests) - len(absent)
        for start in range(0, len(absent), limits.BACKFILL_FETCH_CHUNKS):
            page = absent[start : start + limits.BACKFILL_FETCH_CHUNKS]
            count += sum(await self._send_digest_request(member, "chunk.reclaim", page))
        return count

    async def _send_digest_request(self, member: str, kind: str, digests: Sequence[bytes]) -> bytes:
        return await self._transport.request(member, kind, b"".join(digests), timeout_s=limits.CHUNK_GET_S_MAX)

    async def _request_full_scan(self, member: str) -> None:
        if member == self._me:
            return self._backfill.request_full_scan()
        with suppress(RaftfsError):  # an older release finds the chunks with its next scrub or restart
            await self._send_digest_request(member, "chunk.search", ())


def _read_digest_page(after: bytes, reader: Reader) -> list[bytes]:
    return [ref.digest for ref in reader.chunks_by_digest(after, limits.BACKFILL_PAGE_CHUNKS)]
