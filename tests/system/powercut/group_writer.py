"""Stores chunks in large fsync groups until it is killed: ``python group_writer.py DIRECTORY CHUNK_BYTES``.

It prints ``syncing COUNT`` and ``synced COUNT`` for each group, and ``stored DIGEST`` for each acknowledged chunk.
"""

import asyncio
import os
import sys
from collections.abc import Sequence
from pathlib import Path

from raftfs import limits
from raftfs.server.chunks import ChunkStore, hash_chunk
from raftfs.server.chunks.store import StagedChunk
from raftfs.server.service.chunk_replication.group_commit import GroupCommit
from raftfs.server.service.workers import BackgroundTasks, WorkerPool


def report(event: str, value: object) -> None:
    os.write(sys.stdout.fileno(), f"{event} {value}\n".encode())  # one call, because several threads report


class ReportingStore(ChunkStore):
    def sync(self, written: Sequence[StagedChunk]) -> None:
        report("syncing", len(written))
        super().sync(written)
        report("synced", len(written))


async def main(directory: Path, chunk_bytes: int) -> None:
    groups = GroupCommit(ReportingStore(directory), WorkerPool(limits.CHUNK_WRITE_THREADS, "chunks"), BackgroundTasks())

    async def store_chunks() -> None:
        while True:
            data = os.urandom(chunk_bytes)
            digest = hash_chunk(data)
            await groups.store({digest: data}, verified=False, grouped=True)
            report("stored", digest.hex())

    await asyncio.gather(*(store_chunks() for _ in range(2 * limits.GROUP_CHUNKS_MAX)))


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1]), int(sys.argv[2])))
