"""Bounded least-recently-used (LRU) caches."""


def lru_put[K, V](cache: dict[K, V], key: K, value: V, max_entries: int) -> None:
    cache.pop(key, None)
    cache[key] = value
    if len(cache) > max_entries:
        del cache[next(iter(cache))]


class ChunkCache:
    """An LRU cache, bounded by ``bytes_max``, of chunks that were fetched from peers and are not stored locally."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._chunks: dict[bytes, bytes] = {}
        self._bytes = 0

    def __repr__(self) -> str:
        return f"<ChunkCache, {len(self._chunks)} of {self._bytes} bytes>"

    def get(self, digest: bytes) -> bytes | None:
        data = self._chunks.pop(digest, None)
        if data is not None:
            self._chunks[digest] = data
        return data

    def add(self, digest: bytes, data: bytes) -> None:
        if len(data) > self._bytes_max or self.get(digest) is not None:
            return
        self._chunks[digest] = data
        self._bytes += len(data)
        while self._bytes > self._bytes_max:
            self._bytes -= len(self._chunks.pop(next(iter(self._chunks))))
