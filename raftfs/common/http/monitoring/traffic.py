"""Counters of the requests that a node serves itself, from which the dashboard computes cluster-wide rates and
latencies. They are included in every status report to the other members, so they are few and cheap."""

from typing import Final

import msgspec

TRAFFIC_TIMED_BYTES_MAX: Final = 1024 * 1024  # larger requests are excluded from the dashboard's latencies

_COUNTED_ROUTES: Final = frozenset(
    {
        "files",
        "dirs",
        "archive",
        "export",
        "history",
        "uploads",
        "upload",
        "rename",
        "copy",
        "copy-version",
        "compose",
        "undelete",
        "forget",
        "forget/trash",
        "delete-keys",
        "directory-keys",
        "transactions",
    }
)
_HISTOGRAM_BUCKETS: Final = 18  # the last one starts at 2**16 / 4 ms = 16 s


class TrafficCounters(msgspec.Struct, array_like=True):
    """Counters of the file requests that this node serves itself, as in :class:`raftfs.models.TrafficReport`."""

    reads: int = 0
    writes: int = 0
    bytes_in: int = 0
    bytes_out: int = 0
    read_times: list[int] = msgspec.field(default_factory=lambda: [0] * _HISTOGRAM_BUCKETS)
    write_times: list[int] = msgspec.field(default_factory=lambda: [0] * _HISTOGRAM_BUCKETS)

    def count(self, route: str, write: bool, seconds: float, bytes_in: int, bytes_out: int) -> None:
        if route not in _COUNTED_ROUTES:
            return
        self.bytes_in += bytes_in
        self.bytes_out += bytes_out
        if write:
            self.writes += 1
        else:
            self.reads += 1
        if bytes_in + bytes_out <= TRAFFIC_TIMED_BYTES_MAX:  # the duration of large transfers reflects file size
            times = self.write_times if write else self.read_times
            times[min(int(seconds * 4000).bit_length(), _HISTOGRAM_BUCKETS - 1)] += 1
