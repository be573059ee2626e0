"""Checks that the cluster time stays within the range that a majority of the wall clocks has ever shown."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from raftfs.fault_injection.checkers.invariants import Violation

if TYPE_CHECKING:
    from raftfs.fault_injection.simulation.environment.node import Node

EPOCH_MS: Final = 1_700_000_000_000
"""The true time at loop time 0, in milliseconds since the Unix epoch."""

_SLACK_MS: Final = 5_000  # clocks run up to 5 % fast, and messages take time


class Walls:
    def __init__(self, nodes: Mapping[str, Node]) -> None:
        self._nodes = nodes
        self._behind_ms = self._ahead_ms = 0
        self.members_change = False
        """True if the membership changes in this run, in which case any nodes may form a majority."""

    def note(self) -> None:
        """Widen the tolerated range to cover the current clock offsets. Call this after every clock change."""
        offsets = sorted(node.machine.wall_offset_ms for node in self._nodes.values())
        majority = 1 if self.members_change else len(offsets) // 2 + 1
        self._behind_ms = min(self._behind_ms, offsets[majority - 1])
        self._ahead_ms = max(self._ahead_ms, offsets[-majority])

    def check_command(self, time_ms: int, now_s: float) -> None:
        """Raise ``Violation`` if a command's timestamp is ahead of every time that a majority of clocks has shown."""
        ahead_ms = time_ms - EPOCH_MS - now_s * 1000
        if ahead_ms > self._ahead_ms + _SLACK_MS:
            raise Violation("a majority tells the time", f"a command is dated {ahead_ms / 1000:.1f} s into the future")

    def check_state(self, time_ms: int, written_s: float) -> None:
        """Raise ``Violation`` if the state machine's time lags behind the last write, made at ``written_s``."""
        behind_ms = EPOCH_MS + written_s * 1000 - time_ms
        if behind_ms > _SLACK_MS - self._behind_ms:
            raise Violation("time goes on", f"the cluster's time is {behind_ms / 1000:.1f} s behind")
