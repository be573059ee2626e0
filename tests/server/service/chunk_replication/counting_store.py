"""A chunk store that counts its accesses to the disk."""

from raftfs.server.chunks import ChunkStore


class CountingStore(ChunkStore):
    """Counts the directories that are listed, and the files that are looked for."""

    listings = 0
    lookups = 0

    def digests_in_slot(self, slot: int) -> set[bytes]:
        self.listings += 1
        return super().digests_in_slot(slot)

    def has(self, digest: bytes) -> bool:
        self.lookups += 1
        return super().has(digest)
