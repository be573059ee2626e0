"""Metric counters in shared memory, which any worker can read and which outlive the worker that increments them."""

from collections.abc import Iterator
from typing import Final

from raftfs.common.workers.shared_memory import shared_bytes, shared_floats

WORKER_METRIC_ROWS_MAX: Final = 8192  # label combinations that one worker counts

ROW_LENGTH: Final = 18  # enough for a latency histogram
_KEY_BYTES: Final = 128
_KEY_END: Final = b"\n"


class SharedCounters:
    """Rows of counters by key. One process at a time writes them. Rows are never removed."""

    def __init__(self) -> None:
        self._keys = shared_bytes(WORKER_METRIC_ROWS_MAX * _KEY_BYTES)
        self._values = shared_floats(WORKER_METRIC_ROWS_MAX * ROW_LENGTH)

    def row(self, key: str) -> memoryview[float]:
        """Return the row of a short key, for updating in place. This is slow, so keep the result. If the table is full,
        a new row is not recorded."""
        keys = list(self._read_keys())
        if key in keys:
            return self._row_at(keys.index(key))
        position = len(keys)
        if position == WORKER_METRIC_ROWS_MAX:
            return shared_floats(ROW_LENGTH)
        start = position * _KEY_BYTES
        self._keys[start : start + _KEY_BYTES] = (key.encode() + _KEY_END).ljust(_KEY_BYTES, b"\0")
        return self._row_at(position)

    def items(self) -> Iterator[tuple[str, memoryview[float]]]:
        for position, key in enumerate(self._read_keys()):
            yield key, self._row_at(position)

    def _read_keys(self) -> Iterator[str]:
        for start in range(0, len(self._keys), _KEY_BYTES):
            key, end, _ = bytes(self._keys[start : start + _KEY_BYTES]).partition(_KEY_END)
            if not end or b"\0" in key:  # unused, or not completely written yet
                return
            yield key.decode()

    def _row_at(self, position: int) -> memoryview[float]:
        return self._values[position * ROW_LENGTH : (position + 1) * ROW_LENGTH]
