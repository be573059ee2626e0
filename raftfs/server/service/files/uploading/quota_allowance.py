"""Bounds the unfinished uploads below each directory that has a quota on bytes (see docs/design/uploads.md).

An upload may grow if it fits into the quota by itself, and so do the uploads to other paths together. The directory's
files are not subtracted, because only the commit shows which of them an upload replaces or deletes.

Only one of the uploads to a path can end up as its file, so they count as the largest of them. The others are usually
interrupted attempts. They cannot be told from paused ones, so they are never aborted, and have a wider bound instead.

The leader decides this, because chunks reach the disks before the state machine sees their commands.
"""

import asyncio
import shlex
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Final, NamedTuple, TypeAlias

from raftfs import errors, limits
from raftfs.common import paths
from raftfs.common.disk.cached_reads import when_cached
from raftfs.common.limit_waits import waits_at
from raftfs.common.protocol.upload_names import multipart_id_of_part
from raftfs.server.service.authorization import has_role, require_upload_access
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.files.uploading.abandoned_uploads import AbandonedUploadReaper, find_obsolete_parts
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer
from raftfs.server.service.workers import DatabaseReaderThread
from raftfs.server.state import Reader
from raftfs.server.state.chunks.uploads import find_upload, summarize_uploads
from raftfs.server.state.files.quotas import load_quota
from raftfs.server.state.reads.housekeeping import has_quotas

_ALL_ATTEMPTS_QUOTAS_MAX: Final = 4  # a file as large as the quota can be interrupted three times
_TALLY_AGE_S_MAX: Final = 5.0  # a tally lacks the exempt uploads since its count, and those that had no quota
_RECOUNT_S: Final = 0.1  # between the counts for uploads that are waiting
_IDLE_WAIT_S: Final = 1.0  # for the commit or abort of other uploads that have all their data
_COMMIT_WAIT_S: Final = 3.0  # the same, after they were last seen receiving it
_WAIT_S_MAX: Final = 10.0


@dataclass(eq=False)
class UploadClaim:
    """A running request's permission to extend an upload to ``size`` bytes."""

    path: str
    name: str | None
    write: WriteOptions
    size: int
    is_waiting: bool = False

    @property
    def key(self) -> _Key:
        return self.name or self


_Key: TypeAlias = str | UploadClaim


class _Limit(NamedTuple):
    directory: str
    quota_bytes: int
    allowed_bytes: int


class _Tally:
    """The sizes of the uploads below a directory. It does not notice when they end, so it errs on the high side."""

    def __init__(self, term: int, counted_s: float) -> None:
        self.term = term
        self.counted_s = counted_s
        self.has_grown = False  # since its count
        self.obsolete_parts: list[int] = []
        self._sizes = Counter[tuple[str, _Key]]()  # by path and upload
        self._attempt_bytes = Counter[tuple[str, _Key]]()  # by path and ``_attempt_of``
        self._largest_attempt_bytes = Counter[str]()  # by path
        self._file_bytes = 0  # the sum of the largest attempts
        self._total_bytes = 0

    def record(self, path: str, key: _Key, size: int) -> None:
        growth = size - self._sizes[path, key]
        if growth <= 0:
            return
        self._sizes[path, key] = size
        self._total_bytes += growth
        attempt = (path, _attempt_of(key))
        self._attempt_bytes[attempt] += growth
        excess = self._attempt_bytes[attempt] - self._largest_attempt_bytes[path]
        if excess > 0:
            self._largest_attempt_bytes[path] += excess
            self._file_bytes += excess

    def has_space(self, claim: UploadClaim, limit: _Limit) -> bool:
        own_other_parts = self._attempt_bytes[claim.path, _attempt_of(claim.key)] - self._sizes[claim.path, claim.key]
        other_files = self._file_bytes - self._largest_attempt_bytes[claim.path]
        if max(own_other_parts, other_files) > limit.allowed_bytes:
            return False
        return self.bytes_of_others(claim) <= _ALL_ATTEMPTS_QUOTAS_MAX * limit.allowed_bytes

    def bytes_of_others(self, claim: UploadClaim) -> int:
        return self._total_bytes - self._sizes[claim.path, claim.key]


class QuotaAllowance:
    def __init__(
        self, context: ServiceContext, thread: DatabaseReaderThread, proposer: Proposer, reaper: AbandonedUploadReaper
    ) -> None:
        self._reader = context.reader
        self._consensus = context.consensus
        self._thread = thread
        self._proposer = proposer
        self._reaper = reaper
        self._claims: set[UploadClaim] = set()
        self._tallies: dict[str, _Tally] = {}  # by directory
        self._lock = asyncio.Lock()  # no claim under a quota grows during a count
        self._waits = waits_at("upload_quota")

    @asynccontextmanager
    async def claim(
        self, path: str, name: str | None, write: WriteOptions, size: int | None
    ) -> AsyncIterator[UploadClaim]:
        """Let the block extend an upload to ``size`` bytes, if that is known, or further with ``extend``. The caller
        may write to ``path``, but an upload that exists counts at its own path. Raises the errors of ``extend``."""
        claim = UploadClaim(path, name, write, 0)
        with self._reader.transaction_without_waiting():
            existing = None if name is None else self._reader.run_query(find_upload, name)
        if existing is not None:
            require_upload_access(existing.path)
            claim.path = existing.path
            claim.size = existing.offset
        self._claims.add(claim)
        try:
            # A stream claims one byte, so that it waits for its turn before it takes any memory.
            await self.extend(claim, 1 if size is None else size)
            yield claim
        finally:
            self._claims.remove(claim)

    async def extend(self, claim: UploadClaim, size: int) -> None:
        """Call this before an upload's bytes up to ``size`` are stored. Raises QuotaExceeded, Overloaded,
        NotLeader or Unavailable."""
        if size <= claim.size:
            return
        found = await when_cached(self._find_limits, claim)
        if not found:
            claim.size = size
            return
        for limit in found:
            if size > limit.allowed_bytes:
                raise _too_large_error(claim, limit, size)
        if self._proposer.caught_up_term is None:  # the uploads that earlier leaders received count too
            await self._proposer.read_barrier_as_leader(claim.write)
        claim.is_waiting = True
        try:
            await self._extend_when_others_fit(claim, size, found)
        finally:
            claim.is_waiting = False

    def _find_limits(self, claim: UploadClaim) -> list[_Limit]:
        found = []
        with self._reader.transaction_without_waiting():
            if not self._reader.run_query(has_quotas) or self._is_exempt(claim):
                return []
            # Staged data may name the directory itself as its path.
            for directory in (claim.path, *paths.ancestors(claim.path)):
                quota = self._reader.run_query(load_quota, directory)
                if quota is not None and quota.bytes_max is not None:
                    # Files can be replaced even above a lowered quota, and a batch may include those of other paths.
                    allowed_bytes = max(quota.bytes_max, quota.bytes, limits.UPLOADS_TOGETHER_BYTES_MAX)
                    found.append(_Limit(directory, quota.bytes_max, allowed_bytes))
        return found

    def _is_exempt(self, claim: UploadClaim) -> bool:
        """Return True for the data of a restore, an import or a replicator, whose commits no quota limits either."""
        return claim.write.is_exact_copy and has_role("admin", paths.ROOT)

    async def _extend_when_others_fit(self, claim: UploadClaim, size: int, found: Sequence[_Limit]) -> None:
        """Clients do not retry QuotaExceeded, so wait briefly for the uploads that are about to end."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + min(_WAIT_S_MAX, self._proposer.timeout_s(claim.write.timeout_s) / 2)
        # A count after this time shows a lasting shortage.
        settled_s = min(deadline_s, loop.time() + _IDLE_WAIT_S)
        while shortage := await self._try_extend(claim, size, found):
            limit, tally = shortage
            obsolete = tally.obsolete_parts
            tally.obsolete_parts = []  # so that only one of the waiting requests aborts them
            await self._reaper.abort_obsolete_parts(obsolete, tally.term)
            if obsolete or any(not one.is_waiting for one in self._claims_below(limit.directory)):
                settled_s = loop.time() + _COMMIT_WAIT_S
            if tally.counted_s > settled_s:
                raise _used_up_error(claim, limit, tally.bytes_of_others(claim))
            if tally.counted_s > deadline_s:
                detail = f"running uploads fill the quota of a parent directory of {claim.path}: retry when they end"
                raise errors.Overloaded(detail, outcome="not_applied", retry_after_s=1.0)
            with self._waits.measure():
                await asyncio.sleep(_RECOUNT_S)

    async def _try_extend(self, claim: UploadClaim, size: int, found: Sequence[_Limit]) -> tuple[_Limit, _Tally] | None:
        """Extend the claim under all of its limits, or return one that the other uploads exceed."""
        async with self._lock:
            tallies = []
            for limit in found:
                tally = self._tallies.get(limit.directory)
                if tally is None or self._needs_recount(tally, claim, limit):
                    tally = await self._count(limit.directory)
                if not tally.has_space(claim, limit):
                    return limit, tally
                tallies.append(tally)
            claim.size = size
            for tally in tallies:
                tally.record(claim.path, claim.key, size)
                tally.has_grown = True
        return None

    def _needs_recount(self, tally: _Tally, claim: UploadClaim, limit: _Limit) -> bool:
        age_s = asyncio.get_running_loop().time() - tally.counted_s
        if tally.term != self._consensus.term or age_s > _TALLY_AGE_S_MAX:
            return True
        return not tally.has_space(claim, limit) and (tally.has_grown or age_s >= _RECOUNT_S)

    async def _count(self, directory: str) -> _Tally:
        tally = _Tally(self._consensus.term, asyncio.get_running_loop().time())
        # The claims come first, because a request may store its bytes and end while the state is being read.
        for claim in self._claims_below(directory):
            tally.record(claim.path, claim.key, claim.size)
        await self._thread.call(lambda reader: _add_stored_uploads(reader, directory, tally))
        oldest_s = tally.counted_s - _TALLY_AGE_S_MAX
        self._tallies = {path: one for path, one in self._tallies.items() if one.counted_s >= oldest_s}
        self._tallies[directory] = tally
        return tally

    def _claims_below(self, directory: str) -> list[UploadClaim]:
        return [claim for claim in self._claims if paths.is_inside(claim.path, directory)]


def _attempt_of(key: _Key) -> _Key:
    """Return what the parts of a multipart upload have in common. Any other upload is an attempt by itself."""
    if isinstance(key, str):
        return multipart_id_of_part(key) or key
    return key


def _add_stored_uploads(reader: Reader, directory: str, tally: _Tally) -> None:
    uploads = reader.run_query(summarize_uploads, directory)
    for upload in uploads:
        if upload.name is not None:  # any other ends with its request, which has a claim if it brings new data
            tally.record(upload.path, upload.name, upload.size)
    tally.obsolete_parts = find_obsolete_parts(uploads)


def _too_large_error(claim: UploadClaim, limit: _Limit, size: int) -> errors.QuotaExceeded:
    if has_role("reader", limit.directory):
        problem = f"the quota of {limit.directory} is {limit.quota_bytes} bytes, but this upload has at least {size}"
    else:
        problem = f"the quota on bytes of a parent directory of {claim.path} is smaller than this upload"
    return errors.QuotaExceeded(f"{problem}. Ask an administrator to raise the quota", outcome="not_applied")


def _used_up_error(claim: UploadClaim, limit: _Limit, held_bytes: int) -> errors.QuotaExceeded:
    if has_role("reader", limit.directory):
        problem = (
            f"the quota of {limit.directory} is {limit.quota_bytes} bytes, and unfinished uploads there already hold "
            f"{held_bytes}"
        )
        path = shlex.quote(limit.directory)
    else:
        problem = f"unfinished uploads exceed the quota on bytes of a parent directory of {claim.path}"
        path = "DIRECTORY"
    advice = (
        f"Show them with `raftfs uploads list {path}`, and free abandoned ones with `raftfs uploads abort --idle 1m "
        f"{path}` or AbortMultipartUpload in S3. Or ask an administrator to raise the quota"
    )
    return errors.QuotaExceeded(f"{problem}. {advice}", outcome="not_applied")
