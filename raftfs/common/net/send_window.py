"""Delay-based flow control: limits the bytes in flight so that a connection builds no queue on its network path.

TCP fills every buffer between two machines, so on a slow link a heartbeat can wait for seconds. The sender therefore
inserts *marks* into the stream, which the receiving process acknowledges. A round trip longer than the path's latency
indicates a queue, and the window shrinks until that queue is short. Sans-IO; all times are in seconds.
"""

from collections import deque
from typing import Final, NamedTuple

_WINDOW_BYTES_MIN: Final = 8 * 1024
_WINDOW_BYTES_INITIAL: Final = 32 * 1024
_WINDOW_BYTES_RESTORED_MAX: Final = 320 * 1024  # at 20 Mbit/s, two such bursts are shorter than an election timeout
_WINDOW_BYTES_MAX: Final = 32 * 1024 * 1024
_SEGMENT_BYTES_MIN: Final = 4 * 1024
_SEGMENT_BYTES_MAX: Final = 2052 * 1024  # two segments hold a chunk with its header
_SEGMENTS_PER_WINDOW: Final = 8
_TARGET_QUEUE_DELAY_S: Final = 0.05  # a quarter of the latency is added
_IDLE_RESET_S: Final = 1.0  # after this long without traffic, the path's capacity is measured again
_RESTORE_QUEUE_S_MAX: Final = 0.01  # the initial window causes a longer queue on a path with less than 20 Mbit/s
_GAP_S_MIN: Final = 0.01  # shorter gaps between segments are not worth a timer
_GAP_S_MAX: Final = 0.1
_DRAIN_PERIOD_S: Final = 8.0
_LATENCY_PROBES: Final = 2  # the first probe may still meet the remains of another connection's queue


class _UnacknowledgedMark(NamedTuple):
    sent_s: float
    covered_bytes: int  # sent between the previous mark and this one
    flight_bytes: int  # had to cross the path before the acknowledgement
    resets_latency: bool  # its round trip replaces the latency estimate


class SendWindow:
    """The send window for one direction of a connection.

    Latency is the shortest round trip since the path was last empty. Another connection's queue would count as latency,
    so all connections of a machine drain at the same moments, then probe with single segments. A pause between two
    acknowledgements does not shrink the window: it indicates a busy receiver, whereas a queue delivers steadily.
    """

    def __init__(self) -> None:
        self._resize(_WINDOW_BYTES_INITIAL)
        self.marks_sent = self.marks_acknowledged = 0
        self._latency_s = 0.0
        self._marks: deque[_UnacknowledgedMark] = deque()  # unacknowledged, oldest first
        self._flight_bytes = 0  # covered by these marks
        self._unmarked_bytes = 0
        self._last_progress_s = 0.0  # the receiver's last report, or the start of the current flight
        self._drain_period = 0  # the drain period in which the current flight started
        self._probes_left = 0  # acknowledgements needed before several segments may be in flight
        self._longest_pause = 0.0, 0.0  # the longest recent gap between reports, and when it ended
        self._restorable_bytes = 0  # of the window before an idle period, until a full flight has tested the path

    def __repr__(self) -> str:
        return f"<SendWindow, {self._flight_bytes} of {self.size_bytes} bytes in flight>"

    def _resize(self, size_bytes: int) -> None:
        self.size_bytes = size_bytes
        self.segment_bytes = max(_SEGMENT_BYTES_MIN, min(size_bytes // _SEGMENTS_PER_WINDOW, _SEGMENT_BYTES_MAX))
        """The maximum number of bytes between two marks."""

    @property
    def bytes_per_s(self) -> float:
        """The throughput that the current window allows."""
        return self.size_bytes / (self._latency_s + self._target_queue_delay_s)

    @property
    def _target_queue_delay_s(self) -> float:
        return _TARGET_QUEUE_DELAY_S + self._latency_s / 4

    def can_send(self, now_s: float) -> bool:
        """Return True if another segment may be sent. If not, an acknowledgement is still outstanding."""
        if self._marks:
            if now_s // _DRAIN_PERIOD_S != self._drain_period:
                self._drain_period = int(now_s // _DRAIN_PERIOD_S)
                self._probes_left = len(self._marks) + _LATENCY_PROBES
            return self._flight_bytes < self.size_bytes and not self._probes_left
        if now_s - self._last_progress_s > _IDLE_RESET_S and self.size_bytes > _WINDOW_BYTES_INITIAL:
            self._restorable_bytes = max(self._restorable_bytes, min(self.size_bytes, _WINDOW_BYTES_RESTORED_MAX))
            self._resize(_WINDOW_BYTES_INITIAL)
        return True

    def pacing_delay_s(self, now_s: float) -> float:
        """Return how long to wait before sending the next segment. On a high-latency path, the window is spread over
        the round trip, because a burst would queue up."""
        if self._flight_bytes < _WINDOW_BYTES_INITIAL:
            return 0.0
        last = self._marks[-1]
        gap_s = min(self._latency_s * last.covered_bytes / self.size_bytes, _GAP_S_MAX)
        wait_s = last.sent_s + gap_s - now_s
        return wait_s if gap_s >= _GAP_S_MIN and wait_s >= _GAP_S_MIN / 2 else 0.0

    def record_sent(self, size: int, now_s: float) -> bool:
        """Count ``size`` bytes as sent. Return True if a mark (a request for an acknowledgement) must follow them."""
        self._unmarked_bytes += size
        if self._unmarked_bytes < self.segment_bytes:
            return False
        resets_latency = not self._marks and self._probes_left != 1  # the last probe may only lower the estimate
        if not self._marks:
            self._last_progress_s, self._drain_period = now_s, int(now_s // _DRAIN_PERIOD_S)
        # Small unmarked frames may have arrived long ago, so they say nothing about throughput.
        self._marks.append(_UnacknowledgedMark(now_s, self._unmarked_bytes, self._flight_bytes + size, resets_latency))
        self._flight_bytes += self._unmarked_bytes
        self._unmarked_bytes = 0
        self.marks_sent += 1
        return True

    def record_receiver_progress(self, now_s: float) -> None:
        """Record the receiver's report that bytes of an incomplete segment are still arriving."""
        self._last_progress_s = now_s

    def record_ack(self, now_s: float) -> None:
        """Record the acknowledgement of the oldest mark, and adjust the window. Raises IndexError if there is none."""
        mark = self._marks.popleft()
        self.marks_acknowledged += 1
        self._flight_bytes -= mark.covered_bytes
        round_trip_s = max(now_s - mark.sent_s, 1e-6)
        self._latency_s = round_trip_s if mark.resets_latency else min(round_trip_s, self._latency_s)
        if now_s - self._last_progress_s > self._longest_pause[0] or self._longest_pause[1] <= mark.sent_s:
            self._longest_pause = now_s - self._last_progress_s, now_s
        self._last_progress_s, self._probes_left = now_s, max(0, self._probes_left - 1)
        queue_s, target_s = round_trip_s - self._latency_s, self._target_queue_delay_s
        if mark.flight_bytes >= _WINDOW_BYTES_INITIAL:
            self._restore_if_still_fast(queue_s)
        ideal = int(mark.flight_bytes * (self._latency_s + target_s) / round_trip_s)
        if queue_s > target_s:
            ideal = int(mark.flight_bytes * (max(self._latency_s, self._longest_pause[0]) + target_s) / round_trip_s)
            if round_trip_s - self._longest_pause[0] > target_s:
                self._resize(max(_WINDOW_BYTES_MIN, min(self.size_bytes, ideal)))
            return
        if queue_s < target_s / 2:
            ideal = max(ideal, 2 * mark.flight_bytes)
        self._resize(max(self.size_bytes, min(ideal, self.size_bytes + mark.covered_bytes, _WINDOW_BYTES_MAX)))

    def _restore_if_still_fast(self, queue_s: float) -> None:
        """Skip the round trips of doubling the window, if the first full flight after an idle period met no queue.
        Without that test, a burst on a link that has become slow would delay heartbeats."""
        if self._restorable_bytes > self.size_bytes and queue_s < _RESTORE_QUEUE_S_MAX:
            self._resize(self._restorable_bytes)
        self._restorable_bytes = 0
