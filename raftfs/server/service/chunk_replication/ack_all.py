"""Completion of writes with ``ack="all"``: every voter must have the log entries and the chunks assigned to it.

A write pushes its own new chunks to all of their owners. It may also reference older chunks that a member missed while
offline (a copy, a composed file, upload parts sent without ``ack="all"``). Backfill delivers those chunks.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from itertools import islice
from typing import Final

from raftfs import errors, limits
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import Context
from raftfs.server.state import Reader, Result

_WITH_BYTES: Final = frozenset({"created", "modified", "copied", "restored"})  # change kinds that create files


class Everywhere:
    def __init__(self, context: Context, replicas: Replicas) -> None:
        self._consensus, self._reader, self._replicas = context.consensus, context.reader, replicas
        self._me, self._workers = context.config.id, context.workers

    def require_members(self) -> None:
        """Raise Unavailable (not applied) if a voter is unreachable."""
        peers, voters = self._consensus.status().peers, self._consensus.configuration.voters
        if away := [name for name in sorted(voters & peers.keys()) if not peers[name].connected]:
            raise errors.Unavailable(
                f"ack=all requires every member, but {', '.join(away)} cannot be reached",
                outcome="not_applied",
                retry_after_s=1.0,
            )

    async def wait(self, result: Result, timeout_s: float) -> None:
        """Wait until every voter has all entries committed so far, and the chunks of this write. Raise Unavailable with
        outcome "applied" on failure; a retry with the same idempotency key waits again."""
        ends_s = asyncio.get_running_loop().time() + timeout_s
        index = self._consensus.commit_index
        while behind := self._lacking_entries(index):
            await self._pause(behind, ends_s, limits.EVERYWHERE_POLL_S)
        written = _chunks_written(self._reader, result)
        try:
            while step := list(islice(written, limits.BACKFILL_PAGE_CHUNKS)):
                if len(step) == limits.BACKFILL_PAGE_CHUNKS:
                    await asyncio.sleep(0)  # a copied tree may hold many small files, which involve no other await
                digests = [digest for digest in step if digest is not None]
                while digests and (behind := await self._lacking_chunks(digests)):
                    await self._pause(behind, ends_s, limits.MEMBERS_POLL_S)
        except errors.Pruned:  # a very late retry
            raise errors.Unavailable(
                "cannot confirm ack=all: "
                "the write was applied, but too long ago to check that every member has its chunks",
                outcome="applied",
            ) from None

    def _lacking_entries(self, index: int) -> list[str]:
        voters = self._consensus.configuration.voters
        peers = self._consensus.status().peers
        return [name for name, peer in peers.items() if name in voters and (peer.match_index or 0) < index]

    async def _lacking_chunks(self, digests: list[bytes]) -> list[str]:
        present, _ = await self._replicas.who_has(digests)
        here = await self._workers.run(self._replicas.have, [*present])
        table, voters = self._reader.placement(), self._consensus.configuration.voters
        peers, lacking = voters & self._consensus.status().peers.keys(), set[str]()
        for (digest, names), is_here in zip(present.items(), here, strict=True):
            holders = table.holders(digest)
            due = peers if holders is None else holders & voters
            lacking |= due.difference(names, [self._me] if is_here else ())
        return sorted(lacking)

    async def _pause(self, behind: list[str], ends_s: float, poll_s: float) -> None:
        """Sleep until the next poll. Raise Unavailable if this node has lost the leadership, or if the deadline has
        passed and not all lagging members are still receiving chunks over slow links."""
        links = self._replicas.putter.fitness.links
        is_late = asyncio.get_running_loop().time() >= ends_s
        if not self._consensus.is_leader or (is_late and not all(map(links.is_busy, behind))):
            raise errors.Unavailable(
                f"the write was applied, but {', '.join(behind)} did not confirm it",
                outcome="applied",
                retry_after_s=1.0,
            )
        with links.waiting_for(lambda: behind):
            await asyncio.sleep(poll_s)


def _chunks_written(reader: Reader, result: Result) -> Iterator[bytes | None]:
    """Yield the digests of all chunks in the files that a command created. Also yield None for each directory entry, so
    that the caller can work in bounded steps."""
    if not result.revision or (result.stat is None and not result.done):
        return
    revision = result.revision
    for change in reader.events(revision - 1)[0].changes:
        if change.kind not in _WITH_BYTES:
            continue
        if not change.is_directory:
            yield from _chunks(reader, change.path, revision)
            continue
        cursor: str | None = None
        while True:
            page = reader.list(
                change.path, limit=limits.PAGE_ENTRIES_DEFAULT, recursive=True, revision=revision, cursor=cursor
            )
            for entry in page.entries:
                yield None
                if not entry.is_directory:
                    yield from _chunks(reader, entry.path, revision)
            cursor = page.next
            if cursor is None:
                break


def _chunks(reader: Reader, path: str, revision: int) -> Iterator[bytes]:
    version = reader.open(path, revision)
    if version is None or version.data is not None:
        return
    at_once = limits.BACKFILL_PAGE_CHUNKS * limits.CHUNK_BYTES
    for start in range(0, version.stat.size, at_once):
        yield from reader.chunk_digests(version.content, start, min(start + at_once, version.stat.size))
