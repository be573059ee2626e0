"""The transfers of backfill: small chunks in batches, which share a request and their fsyncs, and others one by one."""

import asyncio
import logging
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.errors import DigestMismatch, RaftfsError, StorageFull
from raftfs.server.chunks import FOLDERS
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.workers import Throttle
from raftfs.server.state.commands import ChunkRef

_log = logging.getLogger(__name__)

BACKFILL_STORING_BATCHES: Final = 2  # at once: one waits for the disk, and more would only contend for the GIL
BACKFILL_SYNCED_CHUNKS: Final = 64  # files of a batch that are open at once


class _Transfer(NamedTuple):
    refs: list[ChunkRef]
    batch_source: str | None  # None for a single chunk, which any peer may send


class PageOutcome:
    def __init__(self) -> None:
        self.stored: list[bytes] = []
        self.can_store = True  # False if the disk is full or rejects writes


class BackfillTransfers:
    """Fetches and stores chunks at the configured rate."""

    def __init__(self, context: ServiceContext, replicas: Replicas) -> None:
        self._me = context.config.id
        self._reader = context.reader
        self._consensus = context.consensus
        self._transport = context.transport
        self._replicas = replicas
        self._store = replicas.store
        self._workers = context.workers
        self._writers = context.writers
        self._throttle = Throttle(context.config.backfill_mb_per_s * 1e6)
        self._storing_batches = asyncio.Semaphore(BACKFILL_STORING_BATCHES)
        # Not less than the default: what a page leaves undone must be checked and located again.
        self._period_s = max(context.config.backfill_period_s, limits.BACKFILL_PERIOD_S_DEFAULT)

    def __repr__(self) -> str:
        return f"<BackfillTransfers at {self._throttle.bytes_per_s:.0f} bytes/s>"

    async def try_fetch_from_owners(self, refs: Sequence[ChunkRef]) -> PageOutcome:
        """Fetch the small ones of these chunks from peers that should have them, without asking first who does."""
        table = self._reader.placement()
        peers = list(filter(self._transport.connected, sorted(self._consensus.configuration.voters - {self._me})))
        owners = [[peer for peer in peers if table.owns_slot(peer, slot)] for slot in range(FOLDERS)]
        small = [ref for ref in refs if ref.length <= limits.BATCHED_CHUNK_BYTES_MAX and owners[ref.digest[0]]]
        return await self.fetch(small, {ref.digest: owners[ref.digest[0]] for ref in small}, retry_singly=False)

    async def fetch(
        self, refs: Sequence[ChunkRef], sources: Mapping[bytes, Sequence[str]], *, retry_singly: bool = True
    ) -> PageOutcome:
        """Fetch chunks from the peers that have them. No transfer starts after one period."""
        outcome = PageOutcome()
        if self._store.full:
            outcome.can_store = False
            return outcome
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._period_s
        waiting = deque(self._plan(refs, sources))

        async def run_transfers() -> None:
            while waiting and outcome.can_store and loop.time() < deadline_s:
                transfer = waiting.popleft()
                if transfer.batch_source is None:
                    (ref,) = transfer.refs
                    await self._fetch_single(ref, sources[ref.digest], outcome)
                else:
                    failed = await self._fetch_batch(transfer.batch_source, transfer.refs, outcome)
                    if retry_singly:  # before other batches, whose attempts could use up the period
                        waiting.extendleft(_Transfer([ref], None) for ref in failed)

        async with asyncio.TaskGroup() as group:
            for _ in range(self._replicas.fetcher.max_concurrent_fetches()):
                group.create_task(run_transfers())
        return outcome

    def _plan(self, refs: Sequence[ChunkRef], sources: Mapping[bytes, Sequence[str]]) -> Iterator[_Transfer]:
        small: dict[tuple[str, ...], list[ChunkRef]] = {}  # by the peers that have them
        large = []
        for ref in refs:
            if ref.length <= limits.BATCHED_CHUNK_BYTES_MAX:
                small.setdefault(tuple(sources[ref.digest]), []).append(ref)
            else:
                large.append(ref)
        for peers, group in small.items():
            group.sort(key=lambda ref: ref.digest)  # chunks of one directory share its fsync
            for batch in _split_into_batches(group):
                preferred = self._replicas.fetcher.peers_by_ascending_preference(batch[0].digest, peers)
                yield _Transfer(batch, next((peer for peer in reversed(preferred) if peer in peers), peers[0]))
        for ref in large:
            yield _Transfer([ref], None)

    async def _fetch_batch(self, peer: str, refs: list[ChunkRef], outcome: PageOutcome) -> list[ChunkRef]:
        """Return the chunks to try singly: the peer has failed, lacks them, or runs a release without batches."""
        size = sum(ref.length for ref in refs)
        await self._throttle.acquire(size)
        try:
            chunks = await self._replicas.fetcher.fetch_batch(peer, [ref.digest for ref in refs])
            async with self._storing_batches:
                await self._writers.run(self._store_batch, chunks)
        except (StorageFull, OSError) as error:
            if isinstance(error, OSError):  # the disk space monitor logs a full disk
                _log.warning("fetched chunks but cannot store them: %s", error)
            outcome.can_store = False
            return []
        except RaftfsError as error:
            level = logging.WARNING if isinstance(error, DigestMismatch) else logging.DEBUG
            _log.log(level, "cannot fetch a batch of chunks from %s: %s", peer, error.detail)
            chunks = {}
        received_bytes = sum(map(len, chunks.values()))
        self._throttle.refund(size - received_bytes)
        self._replicas.counters.fetched += len(chunks)
        self._replicas.counters.fetched_bytes += received_bytes
        for digest in chunks:
            self._replicas.resolve_corruption(digest, peer)
        outcome.stored += chunks
        return [ref for ref in refs if ref.digest not in chunks]

    def _store_batch(self, chunks: Mapping[bytes, bytes]) -> None:
        """Verify and store chunks, with a bounded number of open files."""
        items = list(chunks.items())
        for start in range(0, len(items), BACKFILL_SYNCED_CHUNKS):
            self._store.put_many(dict(items[start : start + BACKFILL_SYNCED_CHUNKS]))

    async def _fetch_single(self, ref: ChunkRef, sources: Sequence[str], outcome: PageOutcome) -> None:
        await self._throttle.acquire(ref.length)
        if await self._workers.run(self._store.has, ref.digest):  # a read has fetched it while this transfer waited
            self._throttle.refund(ref.length)
            outcome.stored.append(ref.digest)
            return
        try:
            await self._replicas.fetch(ref, sources)
        except RaftfsError as error:
            _log.debug("cannot backfill yet: %s", error.detail)
            return
        if await self._workers.run(self._store.has, ref.digest):
            outcome.stored.append(ref.digest)
        else:
            outcome.can_store = False


def _split_into_batches(refs: Sequence[ChunkRef]) -> Iterator[list[ChunkRef]]:
    batch: list[ChunkRef] = []
    size = 0
    for ref in refs:
        if len(batch) == limits.BACKFILL_BATCH_CHUNKS or size + ref.length > limits.BACKFILL_BATCH_BYTES:
            yield batch
            batch = []
            size = 0
        batch.append(ref)
        size += ref.length
    if batch:
        yield batch
