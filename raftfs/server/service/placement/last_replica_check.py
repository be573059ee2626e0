"""The check before a member is removed or replaced: which chunks still need its replicas?

The members' status reports cannot answer that. A member notices a vanished chunk file only when it scrubs, and one that
lacks a single chunk reports itself incomplete. So the leader queries every chunk. This takes minutes in a large store,
so the check continues between requests. It asks only whether files exist, so ``removal_scrub`` must precede it.
"""

import asyncio
from collections.abc import Sequence, Set
from contextlib import suppress
from functools import partial
from typing import Final, Literal, NamedTuple

from raftfs import limits
from raftfs.common.wording import plural
from raftfs.errors import RaftfsError
from raftfs.server.service.chunk_replication.backfill import Backfill
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import ServiceContext
from raftfs.server.state import ChunkUse, Reader
from raftfs.server.state.commands import Placement
from raftfs.server.state.queries.chunk_usage import find_chunk_uses
from raftfs.server.state.reads.chunks import chunks_by_digest

BLOCKING_FILES_SHOWN_MAX: Final = 10  # named when a member cannot be removed or replaced

_RESULT_VALID_S: Final = 60.0  # lets a retried request use a check that finished in the meantime
_PAUSE_FACTOR: Final = 3  # after an objection, the next check waits this many times as long as the last one took

Condition = Literal["running", "stopped", "lost"]


class Departure(NamedTuple):
    """A member that is to leave, and what the check requires of the others.

    ``condition``: "stopped" means that its data directory may still exist, and "lost" that it is known not to.
    """

    member: str
    condition: Condition
    table: Placement
    reachable: frozenset[str]  # the other members that respond, and have verified their replicas
    counted: frozenset[str]  # those of them whose replicas count towards ``required``
    full: frozenset[str]  # those of them that cannot store chunks: their disks are full or have a fault
    required: int  # replicas of each chunk
    others_are_complete: bool  # according to their status reports


class _Blockers(NamedTuple):
    """The chunks that prevent a departure."""

    last: list[bytes]  # no other reachable member has them
    short: list[bytes]  # too few others have them


class _AuditResult(NamedTuple):
    objection: str
    finished_s: float
    duration_s: float


class _RemovalAudit(NamedTuple):
    """A running or finished check of one member. It is valid while ``basis`` (term, configuration and departure) is
    unchanged."""

    basis: object
    task: asyncio.Task[_AuditResult]


class LastReplicaCheck:
    def __init__(self, context: ServiceContext, replicas: Replicas, backfill: Backfill) -> None:
        self._me, self._transport, self._consensus = context.config.id, context.transport, context.consensus
        self._workers, self._thread, self._background = context.workers, context.housekeeping, context.background
        self._clock, self._replicas, self._backfill = context.clock, replicas, backfill
        self._timeout_s = context.config.request_deadline_s
        # By member and ``others_are_complete``. Writes make that alternate, which must not restart a long check.
        self._audits: dict[tuple[str, bool], _RemovalAudit] = {}
        self._progress_percent: dict[str, int] = {}
        self._last_objections: dict[str, str] = {}

    def __repr__(self) -> str:
        return f"<LastReplicaCheck, checking {sorted(self._audits)}>"

    async def reason_to_keep(self, departure: Departure, wait_s: float) -> str:
        """Return the reason why a member cannot leave yet, or "" if no chunk needs it. Wait at most ``wait_s`` for the
        check to finish. A consent is used only once."""
        member = departure.member
        basis = (self._consensus.term, self._consensus.configuration, departure)
        key = (member, departure.others_are_complete)
        audit = self._audits.get(key)
        if audit is None or audit.basis != basis or self._is_audit_outdated(audit):
            if audit is not None:
                audit.task.cancel()
            self._progress_percent[member] = 0
            task = self._background.spawn(self._run_audit(departure), f"last copies on {member}")
            audit = self._audits[key] = _RemovalAudit(basis, task)
        await asyncio.wait((audit.task,), timeout=wait_s)
        if not audit.task.done() or audit.task.cancelled():
            running = (
                f"checking whether {member} holds the last replica of a chunk ({self._progress_percent[member]}% done)"
            )
            earlier = self._last_objections.get(member)
            return f"{running}; the last check found: {earlier}" if earlier else running
        objection = self._last_objections[member] = audit.task.result().objection
        # Replicas can vanish, so a later attempt must check again instead of reusing this consent.
        if not objection and self._audits.get(key) is audit:
            self.discard_results(member)
        return objection

    def discard_results(self, member: str) -> None:
        for others_are_complete in (False, True):
            if (audit := self._audits.pop((member, others_are_complete), None)) is not None:
                audit.task.cancel()

    def _is_audit_outdated(self, audit: _RemovalAudit) -> bool:
        if not audit.task.done():
            return False
        if audit.task.cancelled() or audit.task.exception() is not None:
            return True
        result = audit.task.result()
        valid_s = _PAUSE_FACTOR * result.duration_s if result.objection else _RESULT_VALID_S
        return self._clock.monotonic() - result.finished_s >= valid_s

    async def _run_audit(self, departure: Departure) -> _AuditResult:
        member = departure.member
        started_s = self._clock.monotonic()
        try:
            objection = await self._find_objection(departure)
        except RaftfsError as error:
            objection = f"cannot check whether {member} holds the last replica of a chunk: {error.detail}"
            started_s = self._clock.monotonic()  # no pause before the next attempt
        self._last_objections[member] = objection
        finished_s = self._clock.monotonic()
        return _AuditResult(objection, finished_s, finished_s - started_s)

    async def _find_objection(self, departure: Departure) -> str:
        await self._consensus.barrier(timeout_s=self._timeout_s)  # a new leader's state may lack committed chunks
        blockers = _Blockers([], [])
        after = b""
        is_partial = False
        while not is_partial and (page := await self._thread.call(partial(_read_digest_page, after))):
            found = await self._find_blockers(departure, page)
            blockers.last.extend(found.last)
            blockers.short.extend(found.short)
            after = page[-1]
            self._progress_percent[departure.member] = after[0] * 100 // 256
            is_partial = len(blockers.last) + len(blockers.short) >= limits.BACKFILL_PAGE_CHUNKS
        if not (blockers.last or blockers.short):
            return ""
        if departure.others_are_complete and departure.condition == "running":  # they do not know what they lack
            await asyncio.gather(*map(self._request_full_scan, sorted(departure.counted)))
        digests = frozenset(blockers.last or blockers.short)
        uses = await self._thread.call(lambda reader: reader.run_query(find_chunk_uses, digests))
        return _describe_objection(departure, blockers, uses, is_partial=is_partial)

    async def _find_blockers(self, departure: Departure, page: list[bytes]) -> _Blockers:
        holders = await self._locate_scarce_chunks(departure, page)
        last = [digest for digest, members in holders.items() if not members]
        short = [digest for digest, members in holders.items() if members]
        if departure.condition == "running":
            # Chunks that it lacks lose nothing. If no one has them, they are already lost.
            last = await self._select_held_by(departure.member, last, with_evicted=True)
            short = await self._select_held_by(departure.member, short, with_evicted=False)
            return _Blockers(last, short)
        # Its replicas are unreadable already. Waiting helps only if another member is going to fetch the chunk.
        short = [digest for digest in short if _future_holders(departure, digest) - holders[digest]]
        if departure.condition == "lost":
            return _Blockers([], short)
        return _Blockers(await self._without_known_losses(departure, last), short)

    async def _locate_scarce_chunks(self, departure: Departure, page: list[bytes]) -> dict[bytes, set[str]]:
        """Return the chunks with fewer than the required replicas, each with the other members that have it."""
        holders: dict[bytes, set[str]] = {digest: set() for digest in page}
        for name in sorted(
            departure.reachable, key=lambda name: (name != self._me, name)
        ):  # the local disk is cheapest
            for digest in await self._select_held_by(name, list(holders), with_evicted=False):
                holders[digest].add(name)
                if len(holders[digest] & departure.counted) >= departure.required:
                    del holders[digest]
        return holders

    async def _select_held_by(self, member: str, digests: list[bytes], *, with_evicted: bool) -> list[bytes]:
        """Return the chunks that a member has. ``with_evicted``: make it restore evicted and quarantined replicas, and
        include those. Raise the request's error if the member does not respond."""
        if not digests:
            return []
        if member == self._me:
            flags = await self._workers.run(self._replicas.local_presence_flags, digests)
        else:
            flags = await self._send_digest_request(member, "chunk.have", digests)
        held = _select_flagged(digests, flags)
        absent = sorted(set(digests).difference(held)) if with_evicted else []
        for start in range(0, len(absent), limits.BACKFILL_FETCH_CHUNKS):
            page = absent[start : start + limits.BACKFILL_FETCH_CHUNKS]
            held += _select_flagged(page, await self._send_digest_request(member, "chunk.reclaim", page))
        return held

    async def _without_known_losses(self, departure: Departure, digests: list[bytes]) -> list[bytes]:
        """Drop the chunks that the leaving member reported missing while it was still running."""
        for name in sorted(departure.reachable):
            if not digests:
                break
            if name == self._me:
                flags = await self._backfill.lost_flags(digests)
            else:
                flags = await self._send_digest_request(name, "chunk.lost", digests)
            lost = set(_select_flagged(digests, flags))
            digests = [digest for digest in digests if digest not in lost]
        return digests

    async def _send_digest_request(self, member: str, kind: str, digests: Sequence[bytes]) -> bytes:
        return await self._transport.request(member, kind, b"".join(digests), timeout_s=limits.CHUNK_GET_S_MAX)

    async def _request_full_scan(self, member: str) -> None:
        if member == self._me:
            return self._backfill.request_full_scan()
        with suppress(RaftfsError):  # then it finds the chunks with its next scrub or restart
            await self._send_digest_request(member, "chunk.search", ())


def _read_digest_page(after: bytes, reader: Reader) -> list[bytes]:
    return [ref.digest for ref in reader.run_query(chunks_by_digest, after, limits.BACKFILL_PAGE_CHUNKS)]


def _select_flagged(digests: Sequence[bytes], flags: bytes) -> list[bytes]:
    return [digest for digest, flag in zip(digests, flags, strict=True) if flag]


def _future_holders(departure: Departure, digest: bytes) -> Set[str]:
    """Return the counted members that have the chunk or can be expected to fetch it."""
    return {name for name in departure.counted - departure.full if departure.table.owns_slot(name, digest[0])}


def _describe_objection(departure: Departure, blockers: _Blockers, uses: list[ChunkUse], *, is_partial: bool) -> str:
    """Describe the chunks without any other replica if there are any, otherwise those with too few."""
    member = departure.member
    digests = blockers.last or blockers.short
    chunks = plural(len(digests), "chunk")
    if is_partial:
        chunks = f"at least {chunks}"
    chunks += _describe_files(uses, is_partial=is_partial)
    if blockers.last and departure.condition != "running":
        return (
            f"no reachable member has {chunks}. If only {member} had the missing chunks, start it, or pass --force to "
            "accept their loss"
        )
    if blockers.last:
        problem = f"{member} holds the only replica of {chunks}"
    else:
        problem = f"without {member}, {chunks} would have fewer than {plural(departure.required, 'replica')}"
    if full := ", ".join(sorted(departure.full & departure.counted)):
        return f"{problem}, and {full} cannot store chunks. Free or repair that disk, or add a member"
    return f"{problem}. Try again when the other members have fetched what they lack"


def _describe_files(uses: list[ChunkUse], *, is_partial: bool) -> str:
    """Name the first few files, with current ones first."""
    suffixes = {"file": "", "version": " (old version)", "upload": " (unfinished upload)"}
    names = list(dict.fromkeys(use.path + suffixes[use.kind] for use in uses))
    if not names:
        return ""
    shown = ", ".join(names[:BLOCKING_FILES_SHOWN_MAX])
    hidden = len(names) - BLOCKING_FILES_SHOWN_MAX
    if is_partial:
        return f" of {shown} and probably others"
    return f" of {shown} and {hidden} more" if hidden > 0 else f" of {shown}"
