"""A limit on the bytes in a queue that bounds the queue's delay, whatever the speed of what is behind it."""

from typing import Final

_IDLE_TARGETS: Final = 10  # after this many times the target latency without work, the speed is no longer known


class LatencyWindow:
    """Estimates how many bytes complete within ``target_s``. It does no I/O, and is not thread-safe."""

    def __init__(self, target_s: float, *, least: int, initial: int, most: int) -> None:
        self.size = initial
        self._target_s = target_s
        self._least = least
        self._initial = initial
        self._most = most

    def record(self, queued_bytes: int, elapsed_s: float) -> None:
        """Adapt to a write that took ``elapsed_s``. ``queued_bytes`` are its own and those that were ahead of it."""
        fitting = int(queued_bytes * self._target_s / elapsed_s) if elapsed_s > 0 else self._most
        if elapsed_s > self._target_s:
            self.size = max(min(self.size, fitting), self._least)
        elif fitting > self.size:  # gradually, because this write may have overtaken the others
            self.size = min(fitting, self.size + queued_bytes, self._most)

    def resume_after(self, idle_s: float) -> None:
        """Start cautiously after a long pause."""
        if idle_s > _IDLE_TARGETS * self._target_s:
            self.size = min(self.size, self._initial)
