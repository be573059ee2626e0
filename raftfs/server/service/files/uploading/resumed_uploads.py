"""Verifies uploads that another process started, before they are resumed or committed.

After a recovery, the log can reference chunks that only the lost members had. Resuming such an upload would replace a
readable file with an unreadable one and report success. The upload is aborted instead, and the client sends it again.
"""

import logging
from collections.abc import Iterable

from cachetools import FIFOCache

from raftfs import limits
from raftfs.common.disk.cached_reads import when_cached
from raftfs.errors import Unavailable
from raftfs.server.service.authorization import require_upload_access
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer
from raftfs.server.state.chunks.uploads import find_upload, load_upload_chunks
from raftfs.server.state.commands import UploadAbort, UploadState

_log = logging.getLogger(__name__)
_PAGE_BYTES = limits.BACKFILL_PAGE_CHUNKS * limits.CHUNK_BYTES


class ResumedUploadVerifier:
    """Verifies that a resumed upload still has all its chunks. Once per process is enough: recovery needs a restart."""

    def __init__(self, context: ServiceContext, proposer: Proposer, replicas: Replicas) -> None:
        self._reader, self._workers = context.reader, context.workers
        self._proposer, self._replicas = proposer, replicas
        self._intact = FIFOCache[int, None](limits.UPLOADS_VERIFIED_MAX)

    def mark_intact(self, upload: int) -> None:
        self._intact[upload] = None

    async def verify(self, names: Iterable[str], write: WriteOptions) -> None:
        """Abort any of the named uploads that has lost a chunk. The local state must be up to date. Raises Forbidden,
        and Unavailable if only an unreachable member could have a chunk."""
        for name in names:
            upload = self._reader.run_query(find_upload, name)
            if upload is None or upload.id in self._intact:
                continue
            require_upload_access(upload.path)
            if await self._has_all_chunks(upload):
                self.mark_intact(upload.id)
            else:
                _log.warning(
                    "aborting the upload to %s, because some of its chunks are missing on all members", upload.path
                )
                await self._proposer.propose(UploadAbort(upload.id), timeout_s=write.timeout_s)

    async def _has_all_chunks(self, upload: UploadState) -> bool:
        for start in range(0, upload.offset, _PAGE_BYTES):
            digests = [
                ref.digest
                for _, ref in await when_cached(
                    self._reader.run_query, load_upload_chunks, upload.id, start, start + _PAGE_BYTES
                )
            ]
            here = await self._workers.run(self._replicas.local_presence_flags, digests)
            if elsewhere := [digest for digest, is_here in zip(digests, here, strict=True) if not is_here]:
                owners, all_responded = await self._replicas.locate_replicas(elsewhere)
                if all(owners.values()):
                    continue
                if all_responded:
                    return False
                raise Unavailable(
                    f"no reachable member has all chunks of the upload to {upload.path}; start the members that are "
                    "down, or abort the upload",
                    outcome="not_applied",
                    retry_after_s=1.0,
                )
        return True
