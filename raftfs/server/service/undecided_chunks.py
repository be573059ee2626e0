"""Tracks the chunks of proposals that may yet be committed, so that garbage collection spares them on every member.

A proposal that timed out can still be committed much later, and would otherwise reference a deleted chunk.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Final

from raftfs import errors, limits
from raftfs.server.service.context import ServiceContext
from raftfs.server.state.commands import Command, CommitChunk, CompactAppends, UploadAbort, UploadChunk

COMMANDS_WITH_NEW_CHUNK: Final = (CommitChunk, CompactAppends, UploadChunk)
"""The commands that reference a chunk by its digest. All others reach their chunks through the replicated state."""

_NO_OP: Final = UploadAbort(0)  # is proposed even on full disks, and always yields UploadNotFound


class UndecidedChunks:
    def __init__(self, context: ServiceContext, propose: Callable[[Command], Awaitable[object]]) -> None:
        self._consensus, self._background, self._propose = context.consensus, context.background, propose
        self._proposed = Counter[bytes]()  # digest → proposals that a caller is waiting for
        self._abandoned: list[bytes] = []  # digests of proposals that ended without a result, oldest first

    def digests(self) -> tuple[bytes, ...]:
        return tuple(sorted({*self._proposed, *self._abandoned}))

    @contextmanager
    def track(self, digest: bytes) -> Iterator[None]:
        """List a chunk during the block that awaits its proposal, and afterwards while the outcome is unknown."""
        self._proposed[digest] += 1
        try:
            yield
        except errors.UnknownOutcome, asyncio.CancelledError:
            if not self._abandoned:
                self._background.spawn(self._settle_abandoned_proposals(), "proposals with an unknown outcome")
            # Before ``finally`` drops the count, so that the chunk is listed without a gap.
            self._abandoned.append(digest)
            raise
        finally:
            self._proposed[digest] -= 1
            if not self._proposed[digest]:
                del self._proposed[digest]

    async def _settle_abandoned_proposals(self) -> None:
        """Drop each abandoned proposal once a later one has been applied, or this node no longer leads. Either way, the
        next read barrier covers it."""
        while count := len(self._abandoned):
            try:
                await self._propose(_NO_OP)
            except errors.RaftfsError as error:
                if self._consensus.is_leader and not isinstance(error, errors.UploadNotFound):
                    await asyncio.sleep(limits.FAILOVER_S)
                    continue
            # Those that were abandoned meanwhile may follow the no-op in the log, and need another.
            del self._abandoned[:count]
