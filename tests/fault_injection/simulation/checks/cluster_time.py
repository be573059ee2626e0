"""Checks that the cluster time stays within the range that a majority of the wall clocks has ever shown."""

import math
from collections.abc import Mapping
from typing import Final

from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.environment.node import EPOCH_MS, SimNode

_TOLERANCE_MS: Final = 5_000  # clocks run up to 5 % fast, and messages take time
_READING_AGE_S: Final = 1.0  # the leader learns of a clock step only with that member's next message


class ClusterTimeChecker:
    def __init__(self, nodes: Mapping[str, SimNode]) -> None:
        self._nodes = nodes
        self._min_offset_ms = self._max_offset_ms = 0
        self._offset_ends_s: dict[str, dict[int, float]] = {}  # node → offset → when its clock last had it
        self.membership_changes = False
        """True if the membership changes in this run, in which case any nodes may form a majority."""

    def record_clock_offsets(self) -> None:
        """Widen the accepted time range to cover the nodes' wall clock offsets. Call after every clock change."""
        readings = [self._recent_offsets_ms(name) for name in self._nodes]
        majority = 1 if self.membership_changes else len(readings) // 2 + 1
        self._min_offset_ms = min(self._min_offset_ms, sorted(map(min, readings))[majority - 1])
        self._max_offset_ms = max(self._max_offset_ms, sorted(map(max, readings))[-majority])

    def _recent_offsets_ms(self, name: str) -> list[int]:
        """Record a node's offset, and return those that can be the last that the leader has heard of."""
        machine = self._nodes[name].machine
        now_s = machine.loop.now_s
        ends_s = self._offset_ends_s.setdefault(name, {0: math.inf})
        for offset_ms, end_s in ends_s.items():
            ends_s[offset_ms] = min(end_s, now_s)
        ends_s[machine.wall_offset_ms] = math.inf
        return [offset_ms for offset_ms, end_s in ends_s.items() if now_s - end_s <= _READING_AGE_S]

    def check_command_time_not_ahead(self, time_ms: int, now_s: float) -> None:
        """Raise ``Violation`` if a command's timestamp is ahead of every time that a majority of clocks has shown."""
        ahead_ms = time_ms - EPOCH_MS - now_s * 1000
        if ahead_ms > self._max_offset_ms + _TOLERANCE_MS:
            raise Violation("a majority tells the time", f"a command is dated {ahead_ms / 1000:.1f} s into the future")

    def check_state_time_not_behind(self, time_ms: int, written_s: float) -> None:
        """Raise ``Violation`` if the state machine's time lags behind the last write, made at ``written_s``."""
        behind_ms = EPOCH_MS + written_s * 1000 - time_ms
        if behind_ms > _TOLERANCE_MS - self._min_offset_ms:
            raise Violation("time goes on", f"the cluster's time is {behind_ms / 1000:.1f} s behind")
