"""Completion of writes with ``ack="all"``: every voter must have the log entries and the chunks assigned to it.

A write pushes its own new chunks to all of their owners. It may also reference older chunks that a member missed while
offline (a copy, a composed file, upload parts sent without ``ack="all"``). Backfill delivers those chunks.
"""

import asyncio
from collections.abc import AsyncIterator, Iterator, Sequence, Set
from contextlib import suppress
from itertools import islice
from typing import Final, Protocol

from raftfs import errors, limits
from raftfs.common.disk.cached_reads import NotCached, if_cached, when_cached
from raftfs.common.revisions import StoreRevision
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.workers import DatabaseReaderThread
from raftfs.server.state import Change, Reader
from raftfs.server.state.commands import Result
from raftfs.server.state.reads.contents import read_chunk_digests
from raftfs.server.state.reads.entries import open_version
from raftfs.server.state.reads.history import list_events
from raftfs.server.state.reads.listings import list_entries

EVERYWHERE_POLL_S: Final = 0.005  # how often a write with ack=all checks whether all members have confirmed it

_FILE_CREATING_KINDS: Final = frozenset({"created", "modified", "copied", "restored"})  # change kinds that create files


class StatusPolls(Protocol):
    """The results of the leader's periodic requests for the members' status."""

    def peers_that_missed_last_poll(self) -> Set[str]: ...
    def unreachable_peers(self) -> Set[str]: ...


class AckAllWaiter:
    def __init__(
        self, context: ServiceContext, list_thread: DatabaseReaderThread, replicas: Replicas, polls: StatusPolls
    ) -> None:
        self._consensus, self._reader, self._replicas = context.consensus, context.reader, replicas
        self._me, self._workers = context.config.id, context.workers
        self._thread = list_thread
        self._polls = polls

    def silent_voters(self) -> set[str]:
        """Return the voters that hang, as a frozen process does, whose connections stay open.

        One sign alone is not enough: a member with a slow disk is late with its chunks but reports its status, and one
        with a congested link misses polls but receives bytes. The first poll that succeeds clears a member.
        """
        peers = self._replicas.peers
        suspects = self._consensus.configuration.voters & self._polls.peers_that_missed_last_poll()
        if not suspects:
            return set()
        confirmed = peers.unresponsive_members() | self._polls.unreachable_peers()
        return {name for name in suspects if name in confirmed and not peers.is_active(name)}

    def require_voters_reachable(self) -> None:
        """Raise Unavailable, with the outcome "not_applied", if a voter is disconnected or silent."""
        peers = self._consensus.status().peers
        disconnected = {
            name for name in self._consensus.configuration.voters & peers.keys() if not peers[name].connected
        }
        if unreachable := sorted(disconnected | self.silent_voters()):
            detail = f"ack=all requires every member, but {', '.join(unreachable)} cannot be reached"
            raise errors.Unavailable(detail, outcome="not_applied", retry_after_s=1.0)

    async def wait(self, result: Result, timeout_s: float) -> None:
        """Wait until every voter has all entries committed so far, and the chunks of this write. Raise Unavailable with
        outcome "applied" on failure; a retry with the same idempotency key waits again."""
        deadline_s = asyncio.get_running_loop().time() + timeout_s
        index = self._consensus.commit_index
        while lagging := self._voters_missing_entries(index):
            await self._sleep_or_time_out(lagging, deadline_s, EVERYWHERE_POLL_S)
        try:
            async for step in self._read_written_digests(result):
                digests = [digest for digest in step if digest is not None]
                while digests and (lagging := await self._voters_missing_chunks(digests)):
                    await self._sleep_or_time_out(lagging, deadline_s, limits.MEMBERS_POLL_S)
        except errors.Pruned:  # a very late retry
            raise errors.Unavailable(
                "cannot confirm ack=all: "
                "the write was applied, but too long ago to check that every member has its chunks",
                outcome="applied",
            ) from None

    async def _read_written_digests(self, result: Result) -> AsyncIterator[list[bytes | None]]:
        """Yield the items of ``_written_chunk_digests`` in bounded steps."""
        if not result.revision or (result.stat is None and not result.operations):
            return
        revision = StoreRevision(result.revision)
        events = await when_cached(self._reader.run_query, list_events, revision - 1)
        changes = [one for one in events[0].changes if one.kind in _FILE_CREATING_KINDS]
        if not any(one.is_directory and one.kind != "created" for one in changes):
            written = _written_chunk_digests(self._reader, changes, revision)
            with suppress(NotCached):  # the thread starts again
                while step := if_cached(lambda: list(islice(written, limits.BACKFILL_PAGE_CHUNKS))):
                    yield step
                    if len(step) == limits.BACKFILL_PAGE_CHUNKS:
                        await asyncio.sleep(0)
                return
        # A page of a copied or restored tree can skip any number of deleted names.
        written = await self._thread.call(lambda reader: _written_chunk_digests(reader, changes, revision))
        while step := await self._thread.call(lambda _: list(islice(written, limits.BACKFILL_PAGE_CHUNKS))):
            yield step

    def _voters_missing_entries(self, index: int) -> list[str]:
        voters = self._consensus.configuration.voters
        peers = self._consensus.status().peers
        return [name for name, peer in peers.items() if name in voters and (peer.match_index or 0) < index]

    async def _voters_missing_chunks(self, digests: list[bytes]) -> list[str]:
        present, _ = await self._replicas.locate_replicas(digests)
        here = await self._workers.run(self._replicas.local_presence_flags, [*present])
        table, voters = self._reader.placement(), self._consensus.configuration.voters
        peers, lacking = voters & self._consensus.status().peers.keys(), set[str]()
        for (digest, names), is_here in zip(present.items(), here, strict=True):
            owners = table.replica_owners(digest)
            expected = peers if owners is None else owners & voters
            lacking |= expected.difference(names, [self._me] if is_here else ())
        return sorted(lacking)

    async def _sleep_or_time_out(self, lagging: list[str], deadline_s: float, poll_s: float) -> None:
        """Sleep until the next poll. Raise Unavailable if this node has lost the leadership, or if the deadline has
        passed and not all lagging members are still receiving chunks over slow links."""
        peers = self._replicas.peers
        is_late = asyncio.get_running_loop().time() >= deadline_s
        if not self._consensus.is_leader or (is_late and not all(map(peers.is_slow_and_active, lagging))):
            detail = f"the write was applied, but {', '.join(lagging)} did not confirm it"
            raise errors.Unavailable(detail, outcome="applied", retry_after_s=1.0)
        with self._replicas.waits.track_transfer_wait(lambda: lagging):
            await asyncio.sleep(poll_s)


def _written_chunk_digests(
    reader: Reader, changes: Sequence[Change], revision: StoreRevision
) -> Iterator[bytes | None]:
    """Yield the digests of all chunks in the files that a command created. Also yield None for each directory entry, so
    that the caller can work in bounded steps."""
    for change in changes:
        if not change.is_directory:
            yield from _file_chunk_digests(reader, change.path, revision)
            continue
        cursor: str | None = None
        while True:
            page = reader.run_query(
                list_entries,
                change.path,
                limit=limits.PAGE_ENTRIES_DEFAULT,
                recursive=True,
                revision=revision,
                cursor=cursor,
            )
            for entry in page.entries:
                yield None
                if not entry.is_directory:
                    yield from _file_chunk_digests(reader, entry.path, revision)
            cursor = page.next
            if cursor is None:
                break


def _file_chunk_digests(reader: Reader, path: str, revision: StoreRevision) -> Iterator[bytes]:
    version = reader.run_query(open_version, path, revision)
    if version is None or version.data is not None:
        return
    page_bytes = limits.BACKFILL_PAGE_CHUNKS * limits.CHUNK_BYTES
    for start in range(0, version.stat.size, page_bytes):
        yield from reader.run_query(
            read_chunk_digests, version.content, start, min(start + page_bytes, version.stat.size)
        )
