"""The chunks that a replicator could not read from a cluster.

A client retries such a read until its deadline, as the chunk's holders may return. While one is known, the replicator
gives up sooner, or each further file with a lost chunk would delay replication by a whole deadline."""

from __future__ import annotations

from typing import Final
from weakref import WeakKeyDictionary

from raftfs.client import AsyncClient

DIGESTS_MAX: Final = 100_000

_known: Final = WeakKeyDictionary[AsyncClient, set[str]]()


def unreadable_chunks(client: AsyncClient) -> set[str]:
    """Return their digests, as a set that the caller updates."""
    return _known.setdefault(client, set())
