"""A table of one time per key in shared memory, for rate limits that count the requests of all workers."""

from collections.abc import Hashable
from typing import Final

from raftfs.common.workers.shared_memory import shared_floats, shared_integers

_BUCKET_SLOTS: Final = 8


class SharedTimeTable:
    """Holds about ``keys_max`` keys. In a full bucket, a new key replaces the one with the earliest time.

    Keys are identified by ``hash``, whose random seed forked processes share. There is no lock, so of two updates
    within the same microsecond, one may be lost.
    """

    def __init__(self, keys_max: int) -> None:
        self._buckets = 2 * keys_max // _BUCKET_SLOTS + 1  # half empty, so that few buckets overflow
        self._hashes = shared_integers(self._buckets * _BUCKET_SLOTS)
        self._times_s = shared_floats(self._buckets * _BUCKET_SLOTS)

    def get(self, key: Hashable, default: float) -> float:
        key_hash = hash(key)
        slot = self._slot_for(key_hash)
        return self._times_s[slot] if self._hashes[slot] == key_hash else default

    def __setitem__(self, key: Hashable, time_s: float) -> None:
        key_hash = hash(key)
        slot = self._slot_for(key_hash)
        self._times_s[slot] = time_s
        self._hashes[slot] = key_hash

    def _slot_for(self, key_hash: int) -> int:
        """Return the slot that has the key, or else the one that the key would take."""
        first = key_hash % self._buckets * _BUCKET_SLOTS
        slots = range(first, first + _BUCKET_SLOTS)
        for slot in slots:
            if self._hashes[slot] == key_hash:
                return slot
        return min(slots, key=self._times_s.__getitem__)
