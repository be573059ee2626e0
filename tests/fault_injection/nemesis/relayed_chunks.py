"""Checks that a relayed chunk is on the disks of a write quorum when its write returns.

Backfill soon hides a replica that was acknowledged but never stored, so the clients' history would not reveal it.
"""

import os
from contextlib import closing
from typing import Final

from raftfs.client import AsyncClient
from raftfs.limits import CHUNK_BYTES
from raftfs.server.chunks import hash_chunk, is_whole
from raftfs.server.state import Reader
from tests.fault_injection.nemesis.servers import ServerProcesses

_WRITES: Final = 4  # a new leader sends the first one directly


async def find_unstored_chunks(servers: ServerProcesses, deadline_s: float) -> list[str]:
    """Write large files to a healthy cluster, and describe those that were acknowledged with too few replicas."""
    complaints = []
    urls = [servers.urls[node] for node in servers.nodes]
    async with AsyncClient(urls, deadline_s=deadline_s, **servers.client_options) as fs:
        required = _read_write_quorum(servers)
        for number in range(_WRITES):
            data = os.urandom(CHUNK_BYTES)
            digest = hash_chunk(data)
            await fs.write(f"/relayed-{number}", data)
            stored = [
                node
                for node in servers.nodes
                if is_whole(servers.data_dir(node) / "chunks", digest, len(data), read=False)
            ]
            if len(stored) < required:
                complaints.append(f"an acknowledged chunk is only on {stored}, but {required} members must have it")
        await fs.admin.cluster.wait()  # later checks expect every replica
    return complaints


def _read_write_quorum(servers: ServerProcesses) -> int:
    with closing(Reader(servers.data_dir(servers.nodes[0]) / "state.db")) as reader:
        table = reader.placement()
    return table.write_quorum if table.slots else len(servers.nodes) // 2 + 1
