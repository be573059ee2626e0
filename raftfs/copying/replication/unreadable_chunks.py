"""Remembers the chunks that a replicator could not read. A client retries such a read until its deadline, as a replica
may come back. After the first failure, the replicator uses a shorter timeout, so as not to wait that long per file."""

from typing import Final
from weakref import WeakKeyDictionary

from raftfs.client import AsyncClient

UNREADABLE_CHUNKS_MAX: Final = 100_000

_digests_by_client: Final = WeakKeyDictionary[AsyncClient, set[str]]()


def unreadable_chunk_digests(client: AsyncClient) -> set[str]:
    """Return the digests of the cluster's unreadable chunks, as a set that the caller updates."""
    return _digests_by_client.setdefault(client, set())
