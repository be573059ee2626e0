"""Finds the uploads that nobody can resume, and aborts them long before they would expire.

Whoever starts an upload also discards it after a failure. This is the fallback for when that does not happen: the
process was killed, the leader changed, or the deletion was lost or rejected. The leader keeps its timers in memory, so
a new leader gives every owner the full time to renew its uploads.

Must never happen: an upload is aborted that a user can resume, or that holds an acknowledged part of a multipart upload
that can still be completed.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final, NamedTuple

from cachetools import FIFOCache

from raftfs import errors, limits
from raftfs.common.protocol.upload_names import PartNames, multipart_id_of_part, multipart_name, private_owner
from raftfs.common.wording import plural
from raftfs.server.service.caller import NODE, CallerScope
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.proposals import Proposer
from raftfs.server.state import Reader
from raftfs.server.state.chunks.uploads import UploadSummary, find_upload, summarize_uploads
from raftfs.server.state.commands import UploadAbort
from raftfs.server.state.reads.housekeeping import has_uploads

_log = logging.getLogger(__name__)

_ORPHANED_UPLOAD_IDLE_S: Final = 2.0  # for an upload whose request or multipart upload is known to have ended
_DISCARDED_UPLOADS_MAX: Final = 10_000  # deleted uploads whose names the leader remembers
_NO_OP: Final = UploadAbort(0)
_ABORTS_AT_ONCE: Final = 64
_REST_TIMES: Final = 10  # the pause after a search, as a multiple of its duration
_COUNTED_PAUSE_S_MAX: Final = 10.0  # a longer pause between rounds may mean that this process could not hear renewals


class _Candidate(NamedTuple):
    """An upload that is aborted once nobody has renewed ``owner`` for ``idle_s``."""

    id: int
    name: str | None
    owner: str
    idle_s: float


class AbandonedUploadReaper:
    def __init__(self, context: ServiceContext, proposer: Proposer) -> None:
        self._consensus = context.consensus
        self._clock = context.clock
        self._reader = context.reader
        self._housekeeping = context.housekeeping
        self._proposer = proposer
        self._term = 0
        self._last_round_s = 0.0
        # owner → for how long it has been idle. Has only the owners of the last round's candidates.
        self._idle_s: dict[str, float] = {}
        self._requests = Counter[str]()  # owner → requests in progress for its uploads
        self._own: set[int] = set()  # the unnamed uploads that this process is writing or committing
        self._discarded = FIFOCache[str, None](_DISCARDED_UPLOADS_MAX)  # names that were recently to be deleted
        # Uploads whose abort may be in the log. Invariant: no record of a part is proposed while its data is in here.
        self._condemned: set[int] = set()

    def __repr__(self) -> str:
        return f"<AbandonedUploadReaper, watching {len(self._idle_s)} owners>"

    def adopt(self, upload: int) -> None:
        """Protect an unnamed upload until it is committed or disowned."""
        self._own.add(upload)

    def disown(self, upload: int) -> None:
        self._own.discard(upload)

    def renew(self, name: str) -> None:
        if (owner := _owner_of(name)) in self._idle_s:
            self._idle_s[owner] = 0.0

    @contextmanager
    def renewing(self, name: str) -> Iterator[None]:
        """Renew an upload for as long as a request for it is in progress, however slow its client is."""
        owner = _owner_of(name)
        self._requests[owner] += 1
        try:
            yield
        finally:
            self.renew(name)
            self._requests[owner] -= 1
            if not self._requests[owner]:
                del self._requests[owner]

    def note_deletion(self, name: str) -> None:
        """Record that a client deletes an upload. That may fail, or overtake the request that starts the upload."""
        self._discarded[name] = None

    def has_part_data(self, names: PartNames) -> bool:
        data = self._reader.run_query(find_upload, names.data)
        return data is not None and data.id not in self._condemned

    def require_part_data(self, names: PartNames) -> None:
        """Raise Conflict unless a part's data exists and is not being aborted. The local state must be up to date, and
        the caller must propose the part's record without yielding to another task."""
        if not self.has_part_data(names):
            detail = "the data of the part was discarded because its gateway stopped responding: send the part again"
            raise errors.Conflict(detail, outcome="not_applied")

    async def run_round(self) -> None:
        """On the leader, abort the uploads that are due. Raises the errors of ``Proposer.propose``."""
        # Renewals went to the other leader meanwhile, so the timers of an earlier term prove nothing.
        if self._consensus.term != self._term or not self._consensus.is_leader:
            self._term = self._consensus.term
            self._idle_s.clear()
        if not self._consensus.is_leader:
            return
        started_s = self._clock.monotonic()
        candidates = await self._search()
        search_s = self._clock.monotonic() - started_s
        self._advance_timers(candidates)
        if due := {one.id for one in candidates if self._is_due(one)}:
            await self._abort_if_still_due(due)
        await asyncio.sleep(min(_REST_TIMES * search_s, _COUNTED_PAUSE_S_MAX / 2))

    async def _search(self) -> list[_Candidate]:
        own, condemned = set(self._own), set(self._condemned)
        existing: set[int] = set()
        candidates: list[_Candidate] = []
        if self._reader.run_query(has_uploads):
            existing, candidates = await self._housekeeping.call(_search_state)
        self._own -= own - existing
        self._condemned -= condemned - existing
        return [self._shorten_if_deleted(one) for one in candidates if one.id not in self._own]

    def _shorten_if_deleted(self, one: _Candidate) -> _Candidate:
        """Shorten the wait for an upload that its owner has tried to delete, alone or as part of a batch."""
        name = one.name or ""
        if name in self._discarded or name.rpartition("-")[0] in self._discarded:
            return one._replace(idle_s=_ORPHANED_UPLOAD_IDLE_S)
        return one

    def _advance_timers(self, candidates: Sequence[_Candidate]) -> None:
        now_s = self._clock.monotonic()
        passed_s = min(now_s - self._last_round_s, _COUNTED_PAUSE_S_MAX)
        self._last_round_s = now_s
        before = self._idle_s
        self._idle_s = {}
        for one in candidates:
            is_idle = one.owner in before and one.owner not in self._requests
            self._idle_s[one.owner] = before[one.owner] + passed_s if is_idle else 0.0

    def _is_due(self, one: _Candidate) -> bool:
        return one.owner not in self._requests and self._idle_s.get(one.owner, 0.0) >= one.idle_s

    async def _abort_if_still_due(self, due: set[int]) -> None:
        """The first search may have missed a proposed record that makes a part's data needed. So search again, once
        every earlier proposal has been applied and no later one can record that data."""
        term = self._term
        self._condemned |= due
        with suppress(errors.UploadNotFound):
            await self._proposer.propose(_NO_OP)
        confirmed = [one.id for one in await self._search() if one.id in due and self._is_due(one)]
        self._condemned -= due.difference(confirmed)
        await self._abort_all(confirmed, term)
        if confirmed:
            _log.info("aborted %s that nobody can resume", plural(len(confirmed), "unfinished upload"))

    async def abort_obsolete_parts(self, uploads: Sequence[int], term: int) -> None:
        """Abort the result of ``find_obsolete_parts`` now, for a request that needs its share of a quota. Raises only
        errors with the outcome not_applied, because that request has changed nothing."""
        with CallerScope(NODE), suppress(errors.UnknownOutcome):
            await self._abort_all(uploads, term)

    async def _abort_all(self, uploads: Sequence[int], term: int) -> None:
        for first in range(0, len(uploads), _ABORTS_AT_ONCE):
            await asyncio.gather(*(self._abort(one, term) for one in uploads[first : first + _ABORTS_AT_ONCE]))

    async def _abort(self, upload: int, term: int) -> None:
        if self._consensus.term != term:
            raise errors.NotLeader("the leader has changed, and may have renewed the upload", outcome="not_applied")
        with suppress(errors.UploadNotFound):
            await self._proposer.propose(UploadAbort(upload))


def _owner_of(name: str) -> str:
    owner = private_owner(name)
    return name if owner is None else owner.name


def _search_state(reader: Reader) -> tuple[set[int], list[_Candidate]]:
    """Return the ids of all uploads, and those uploads that no user can resume."""
    uploads = reader.run_query(summarize_uploads)
    names = {one.name for one in uploads if one.name is not None}
    acknowledged = _acknowledged_parts(uploads)
    candidates = []
    for upload, name, *_ in uploads:
        if name is None:
            candidates.append(_Candidate(upload, None, f"#{upload}", _ORPHANED_UPLOAD_IDLE_S))
        elif (owner := private_owner(name)) is not None:
            candidates.append(_Candidate(upload, name, owner.name, owner.idle_s))
        elif (multipart_id := multipart_id_of_part(name)) is None:
            continue
        elif multipart_name(multipart_id) not in names:
            candidates.append(_Candidate(upload, name, name, _ORPHANED_UPLOAD_IDLE_S))
        elif (part := PartNames.parse(name)) is not None and part not in acknowledged:
            candidates.append(_Candidate(upload, name, name, limits.PRIVATE_UPLOAD_IDLE_S))
    return {one.id for one in uploads}, candidates


def find_obsolete_parts(uploads: Sequence[UploadSummary]) -> list[int]:
    """Return the record and the data of each recorded part that was sent again, or whose multipart upload has ended. No
    later command makes these needed. All uploads of a multipart upload have one path, so those of a subtree suffice."""
    ids = {one.name: one.id for one in uploads if one.name is not None}
    acknowledged = _acknowledged_parts(uploads)
    obsolete = []
    for name in ids:
        part = PartNames.parse(name)
        if part is None or name != part.record or part.data not in ids:
            continue
        if part not in acknowledged or multipart_name(part.multipart_id) not in ids:
            obsolete += [ids[part.record], ids[part.data]]
    return obsolete


def _acknowledged_parts(uploads: Sequence[UploadSummary]) -> set[PartNames]:
    """Return the attempts that a completion would use: for each part number, the record that expires last."""
    newest: dict[tuple[str, int], tuple[int, PartNames]] = {}
    for one in uploads:
        part = PartNames.parse(one.name or "")
        if part is not None and one.name == part.record:
            key = (part.multipart_id, part.number)
            record = (one.expires_at_ms, part)
            newest[key] = max(record, newest.get(key, record))
    return {part for _, part in newest.values()}
