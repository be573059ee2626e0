"""The pace of a periodic scrub: as slow as its period allows, and never faster than ``scrub_mb_per_s``.

A small store is read at an idle pace, which charges for each file as well as for its bytes. A store that would take
longer than half the period at that pace is spread evenly over that half; the other half is slack for downtime and busy
disks. This needs no totals: chunks are read in digest order, and digests are uniformly distributed, so the position in
that order is the fraction of the files and bytes that has been read.
"""

from typing import Final, NamedTuple

SCRUB_IDLE_BYTES_PER_S: Final = 1e6  # the scrub's pace unless its period requires more
SCRUB_IDLE_FILES_PER_S: Final = 4.0  # the same for chunk files, in addition to their bytes

_LATE_PERIOD_PARTS: Final = 10  # a pass that is late continues at the pace that covers everything in 1/N of the period
_SAMPLE_FRACTION_MIN: Final = 1 / 256  # of the chunks, from which their total size is estimated


class ScrubStep(NamedTuple):
    """The data read in one step. ``start`` and ``end`` are its position in the pass, from 0 to 1."""

    size: int
    files: int = 0
    start: float = 0.0
    end: float = 1.0


def digest_position(digest: bytes) -> float:
    """Return the fraction of all digests that precede this digest or prefix."""
    return int.from_bytes(digest[:6].ljust(6, b"\0")) / 2**48


class ScrubPace(NamedTuple):
    period_s: float
    bytes_per_s_max: float

    def duration_s(self, step: ScrubStep, elapsed_s: float) -> float:
        """Return the time to allot to a step that ends ``elapsed_s`` after its pass began."""
        idle_s = step.size / SCRUB_IDLE_BYTES_PER_S + step.files / SCRUB_IDLE_FILES_PER_S
        remaining_s = self.period_s / 2 - max(elapsed_s, 0)
        whole_pass_s = max(remaining_s / (1 - step.start), self.period_s / _LATE_PERIOD_PARTS)
        scheduled_s = whole_pass_s * (step.end - step.start)
        return max(min(idle_s, scheduled_s), step.size / self.bytes_per_s_max)

    def is_behind(self, elapsed_s: float, position: float, chunk_bytes: int) -> bool:
        """Return True if a pass that has read ``chunk_bytes`` up to ``position`` cannot finish within the period."""
        remaining_bytes = self.estimate_total_bytes(position, chunk_bytes) * (1 - position)
        used_s = max(elapsed_s, chunk_bytes / self.bytes_per_s_max)  # the wait for the last step comes after it
        return used_s + remaining_bytes / self.bytes_per_s_max > self.period_s

    @staticmethod
    def estimate_total_bytes(position: float, chunk_bytes: int) -> float:
        """Return the size of all chunks; too little until a sufficient sample has been read."""
        return chunk_bytes / max(position, _SAMPLE_FRACTION_MIN)
