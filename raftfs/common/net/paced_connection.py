"""A framed connection that sends long frames in segments, paced to the capacity of the network path.

The backlog stays in this process, so other frames can overtake it, cancelled frames can be withdrawn, and both sides
can observe progress. If both sides have negotiated ``paced``, the highest byte of the length prefix is the record kind;
kind 0 is a whole frame, as in ``raftfs.common.net.frames``.
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

from raftfs.common.contexts import fresh_context
from raftfs.common.limit_waits import waits_at
from raftfs.common.net.buffers import new_buffer
from raftfs.common.net.frames import LENGTH, Connection
from raftfs.common.net.send_window import SendWindow

FramePart = bytes | bytearray | memoryview

_KIND_SHIFT: Final = 24
_FRAME_START_RECORD: Final = (1, 2)  # per queue: a segmented frame of this length follows
_SEGMENT_RECORD: Final = (3, 4)  # per queue: this many bytes of that frame follow
_MARK_RECORD: Final = 5  # the receiver acknowledges it
_ACK_RECORD: Final = 6
_PROGRESS_RECORD: Final = 7  # progress report: a segment is arriving slowly
_PING_RECORD: Final = 8  # the receiver responds with a pong
_PONG_RECORD: Final = 9

_JOINED_BYTES_MAX: Final = 512 * 1024  # copying this much is cheaper than waking the peer for each part of a segment
_PROGRESS_INTERVAL_S: Final = 0.1  # between two progress records
_OVERTAKE_AFTER_S: Final = 0.25  # frames are sent in order until one has waited this long
_SAMPLED_BYTES_MIN: Final = 1024 * 1024  # the transfer time of a shorter frame is mostly latency
_SAMPLED_S_MIN: Final = 0.5  # an unfinished frame yields a throughput sample after this time


def _record_header(kind: int, length: int = 0) -> bytes:
    return LENGTH.pack(kind << _KIND_SHIFT | length)


class QueuedFrame:
    """A frame that is queued or being sent. ``arrived_s`` is when the peer had acknowledged almost all of it."""

    __slots__ = ("arrived_s", "number", "parts", "queued_s", "size", "started_s", "unsent_bytes")

    def __init__(self, parts: Iterable[FramePart], number: int, now_s: float) -> None:
        self.parts = deque(parts)
        self.size = self.unsent_bytes = sum(map(len, self.parts))
        self.number, self.queued_s, self.started_s = number, now_s, now_s
        self.arrived_s: float | None = None

    def take(self, size: int) -> list[FramePart]:
        """Remove and return the next ``size`` bytes, without copying them."""
        taken: list[FramePart] = []
        self.unsent_bytes -= size
        while size:
            part = self.parts.popleft()
            if len(part) > size:
                view = memoryview(part)
                part = view[:size]
                self.parts.appendleft(view[size:])
            taken.append(part)
            size -= len(part)
        return taken


class _PartialFrame:
    """A frame that is being reassembled from its segments."""

    def __init__(self, size: int, now_s: float) -> None:
        self.buffer, self.filled, self.started_s = new_buffer(size), 0, now_s


class PacedConnection(Connection):
    """A connection with two send queues, 0 and 1. Frames within a queue keep their order, and the queues share a
    congested path equally. ``send`` and ``send_immediately`` bypass both. Unless ``paced`` is set, frames are sent
    whole whenever the socket is writable.

    ``on_alive`` is called for every sign of life from the peer other than a whole frame.
    """

    def __init__(
        self,
        *,
        frame_bytes_max: int,
        on_frame: Callable[[Connection, memoryview], None],
        on_lost: Callable[[Connection], None],
        on_made: Callable[[Connection], None] | None = None,
    ) -> None:
        super().__init__(frame_bytes_max=frame_bytes_max, on_frame=on_frame, on_lost=on_lost, on_made=on_made)
        self.paced = False
        self.on_alive: Callable[[], None] = lambda: None
        self.window = SendWindow()
        self.queued_bytes = 0
        self.delivered_s = self.received_s = -math.inf
        """When queued bytes last reached the peer, and when bytes of a long frame last arrived from it."""
        self.throughput = -math.inf, 0.0
        """When a long frame last progressed in either direction, and its rate in bytes per second."""
        self._now = asyncio.get_running_loop().time
        self._queues: tuple[deque[QueuedFrame], deque[QueuedFrame]] = deque(), deque()
        self._share_bytes = [0, 0]  # sent from each queue since the two started to compete
        self._frame_count = 0
        self._waits = waits_at("send_window")
        self._waiting_frames = 0  # as last reported to ``_waits``
        self._timer: asyncio.TimerHandle | None = None  # sends the next segment
        self._in_flight: deque[tuple[int, QueuedFrame]] = deque()  # sent frames, with the mark count at that time
        self._partial_frames: list[_PartialFrame | None] = [None, None]
        self._arriving_queue: int | None = None  # of the segment being received; None for a whole frame
        self._reported_s = 0.0

    # --- sending -------------------------------------------------------------------------------------------------

    def enqueue(self, parts: Iterable[FramePart], queue: int = 0) -> QueuedFrame:
        """Queue a frame made of ``parts``, which must not change until they are sent."""
        self._frame_count += 1
        frame = QueuedFrame(parts, self._frame_count, self._now())
        if not self.closed:
            self._queues[queue].append(frame)
            self.queued_bytes += frame.size
            self._send_queued_segments()
        return frame

    def send_in_order(self, frame: bytes) -> None:
        """Like ``enqueue`` on queue 0, but cheaper for a short frame that can be sent immediately."""
        window, size, now_s = self.window, len(frame), self._now()
        is_free = self.paced and not self.queued_bytes and not self._batch and not self.closed and self.is_writable
        if is_free and window.can_send(now_s) and size <= window.segment_bytes and not window.pacing_delay_s(now_s):
            self._write(
                b"".join(
                    (LENGTH.pack(size), frame, _record_header(_MARK_RECORD) if window.record_sent(size, now_s) else b"")
                )
            )
        else:
            self.enqueue([frame])

    def dequeue_if_unsent(self, frame: QueuedFrame) -> None:
        """Remove a frame from its queue, unless part of it has already been sent."""
        if frame.unsent_bytes == frame.size:
            for queue in self._queues:
                if frame in queue:
                    queue.remove(frame)
                    self.queued_bytes -= frame.size
            self._report_waiting_frames()

    def last_progress_s(self, frame: QueuedFrame) -> float:
        """Return when ``frame``, or a frame ahead of it, last made progress towards the peer."""
        return self.delivered_s if frame.arrived_s is None else frame.arrived_s

    def ping(self) -> None:
        """Trigger ``on_alive`` on both sides, bypassing all queued frames. Requires ``paced``."""
        self._write(_record_header(_PING_RECORD))

    def resume_writing(self) -> None:
        super().resume_writing()
        if not self.paced:
            self.delivered_s = self._now()
        self._send_queued_segments()

    def connection_lost(self, exc: Exception | None) -> None:
        for queue in self._queues:
            queue.clear()
        self._report_waiting_frames()
        self.queued_bytes, self._partial_frames = 0, [None, None]
        super().connection_lost(exc)

    def _send_queued_segments(self) -> None:
        now_s = self._now()
        while any(self._queues) and self.is_writable and not self.closed and self.window.can_send(now_s):
            if wait_s := self.window.pacing_delay_s(now_s):
                if self._timer is not None:
                    self._timer.cancel()
                self._timer = asyncio.get_running_loop().call_later(
                    wait_s, self._send_queued_segments, context=fresh_context()
                )
                break
            self._send_segment(self._pick_next_send_queue(now_s), now_s)
        self._report_waiting_frames()

    def _report_waiting_frames(self) -> None:
        count = len(self._queues[0]) + len(self._queues[1])
        if count != self._waiting_frames:
            self._waits.add_waiters(count - self._waiting_frames)
            self._waiting_frames = count

    def _pick_next_send_queue(self, now_s: float) -> int:
        first, second = self._queues
        if first and second and now_s - min(first[0].queued_s, second[0].queued_s) >= _OVERTAKE_AFTER_S:
            return int(self._share_bytes[1] < self._share_bytes[0])
        self._share_bytes = [0, 0]
        return int(not first or (bool(second) and second[0].number < first[0].number))

    def _send_segment(self, queue: int, now_s: float) -> None:
        frame = self._queues[queue][0]
        size = min(frame.unsent_bytes, self.window.segment_bytes) if self.paced else frame.size
        if size == frame.size:
            head = LENGTH.pack(size)
        elif frame.unsent_bytes == frame.size:
            head = _record_header(_FRAME_START_RECORD[queue], frame.size) + _record_header(_SEGMENT_RECORD[queue], size)
            frame.started_s = now_s
        else:
            head = _record_header(_SEGMENT_RECORD[queue], size)
        pieces = [head, *frame.take(size)]
        self.queued_bytes -= size
        self._share_bytes[queue] += size
        if self.paced and self.window.record_sent(size, now_s):
            pieces.append(_record_header(_MARK_RECORD))
        if not frame.unsent_bytes:
            self._in_flight.append((self.window.marks_sent, self._queues[queue].popleft()))
            self._record_acknowledged_frames(now_s)
        if size != frame.size:
            self._sample_throughput(frame.size - frame.unsent_bytes, frame.size, frame.started_s, now_s)
        self._flush_batched_frames()
        for piece in [b"".join(pieces)] if size <= _JOINED_BYTES_MAX else pieces:
            self._write(piece)

    def _record_acknowledged_frames(self, now_s: float) -> None:
        while self._in_flight and self._in_flight[0][0] <= self.window.marks_acknowledged:
            self._in_flight.popleft()[1].arrived_s = now_s

    def _sample_throughput(self, moved_bytes: int, size: int, started_s: float, now_s: float) -> None:
        if size >= _SAMPLED_BYTES_MIN and (moved_bytes == size or now_s - started_s >= _SAMPLED_S_MIN):
            self.throughput = now_s, moved_bytes / max(now_s - started_s, 1e-3)

    # --- receiving -----------------------------------------------------------------------------------------------

    def buffer_updated(self, nbytes: int) -> None:
        was_long = self._long_frame is not None
        super().buffer_updated(nbytes)
        if not (was_long or self._long_frame is not None) or self.closed:
            return
        self.received_s = now_s = self._now()
        if not was_long:
            self._reported_s = now_s
        elif self.paced and now_s - self._reported_s >= _PROGRESS_INTERVAL_S:
            self._reported_s = now_s
            self._write(_record_header(_PROGRESS_RECORD))
        self.on_alive()

    def _parse_record(self, header: int, start: int, end: int) -> int | None:
        kind, length = header >> _KIND_SHIFT, header & ((1 << _KIND_SHIFT) - 1)
        if self.paced and kind in _SEGMENT_RECORD:
            return self._start_receiving_segment(_SEGMENT_RECORD.index(kind), length, start, end)
        if not (self.paced and self._try_handle_control_record(kind, length)):
            return super()._parse_record(header, start, end)
        self.on_alive()
        return start

    def _try_handle_control_record(self, kind: int, length: int) -> bool:
        """Handle a record without a payload. Return False if it violates the protocol."""
        now_s = self._now()
        if (
            kind in _FRAME_START_RECORD
            and 0 < length <= self.frame_bytes_max
            and self._partial_frames[_FRAME_START_RECORD.index(kind)] is None
        ):
            self._partial_frames[_FRAME_START_RECORD.index(kind)] = _PartialFrame(length, now_s)
        elif kind in (_MARK_RECORD, _PING_RECORD):
            self._write(_record_header(_ACK_RECORD if kind == _MARK_RECORD else _PONG_RECORD))
        elif kind == _ACK_RECORD and self.window.marks_acknowledged < self.window.marks_sent:
            self.delivered_s = now_s
            self.window.record_ack(now_s)
            self._record_acknowledged_frames(now_s)
            self._send_queued_segments()
        elif kind == _PROGRESS_RECORD:
            self.delivered_s = now_s
            self.window.record_receiver_progress(now_s)
        else:
            return kind == _PONG_RECORD
        return True

    def _start_receiving_segment(self, queue: int, length: int, start: int, end: int) -> int | None:
        assembly = self._partial_frames[queue]
        if assembly is None or not 0 < length <= len(assembly.buffer) - assembly.filled:
            self.close()
            return None
        segment, available = assembly.buffer[assembly.filled : assembly.filled + length], min(length, end - start)
        segment[:available] = self._short_buffer[start : start + available]
        self._arriving_queue = queue
        if available < length:
            self._long_frame, self._filled_bytes = segment, available
            return None
        self._deliver_frame(segment)
        self.on_alive()
        return start + length

    def _deliver_frame(self, frame: memoryview) -> None:
        queue, self._arriving_queue = self._arriving_queue, None
        if queue is None:
            return super()._deliver_frame(frame)
        assembly = self._partial_frames[queue]
        assert assembly is not None, "a segment is accepted only for a frame that has begun"
        assembly.filled += len(frame)
        self.received_s = self._now()
        self._sample_throughput(assembly.filled, len(assembly.buffer), assembly.started_s, self.received_s)
        if assembly.filled == len(assembly.buffer):
            self._partial_frames[queue] = None
            super()._deliver_frame(assembly.buffer)
        return None
