"""Decides from the rounds of one row whether the candidate is worse than the baseline."""

import statistics
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

TOLERANCE: Final = 0.2
REPETITIONS_MAX: Final = 3
_UNANIMOUS_ROUNDS_MIN: Final = 6
_CPU_FLOOR_S: Final = 0.1
_FAILED_SHARE_FLOOR: Final = 0.05


@dataclass(frozen=True)
class Turn:
    """One side's part of a round. ``errors`` counts failures by their kind; ``cpu_s`` is that of all servers."""

    completed: int
    elapsed_s: float
    slowest_s: float
    cpu_s: float
    errors: dict[str, int] = field(default_factory=dict)

    @property
    def rate(self) -> float:
        return self.completed / self.elapsed_s

    @property
    def attempts(self) -> int:
        return self.completed + sum(self.errors.values())

    @property
    def cpu_s_per_request(self) -> float:
        return self.cpu_s / self.attempts

    @property
    def failed_share(self) -> float:
        return 1 - self.completed / self.attempts


class Round(NamedTuple):
    baseline: Turn
    candidate: Turn


@dataclass
class Comparison:
    """The rounds of one row. The slowest request counts as worse only if it grew by more than ``slowest_floor_s``."""

    slowest_floor_s: float
    rounds: list[Round] = field(default_factory=list)

    def measure(self, next_round: Callable[[int], Round], count: int) -> None:
        """Run ``count`` rounds, and repeat them while the candidate looks worse and chance could explain that."""
        for _ in range(1 + REPETITIONS_MAX):
            for _ in range(count):
                self.rounds.append(next_round(len(self.rounds)))
            if self._is_unanimous():
                return
            if not self.regressions() and not self._has_lower_median_rate():
                return

    def regressions(self) -> list[str]:
        """Return the measures that are worse in most rounds, and the kinds of errors that only the candidate has."""
        worse = [name for name, count in self._count_worse_rounds().items() if 2 * count > len(self.rounds)]
        known = {kind for one in self.rounds for kind in one.baseline.errors}
        seen = {kind for one in self.rounds for kind in one.candidate.errors}
        return worse + [f"new error ({kind})" for kind in sorted(seen - known)]

    def _has_lower_median_rate(self) -> bool:
        """If the rates vary widely, a few rounds can hide a loss that their medians show."""
        baseline = statistics.median(one.baseline.rate for one in self.rounds)
        candidate = statistics.median(one.candidate.rate for one in self.rounds)
        return candidate < (1 - TOLERANCE) * baseline

    def _is_unanimous(self) -> bool:
        return len(self.rounds) >= _UNANIMOUS_ROUNDS_MIN and len(self.rounds) in self._count_worse_rounds().values()

    def _count_worse_rounds(self) -> Counter[str]:
        # Each turn is compared with its neighbor in time, so that a drift of the machine affects both alike.
        return Counter(name for one in self.rounds for name in self._worse_measures(one.baseline, one.candidate))

    def _worse_measures(self, old: Turn, new: Turn) -> list[str]:
        worse = []
        if new.rate < (1 - TOLERANCE) * old.rate:
            worse.append("rate")
        if _has_grown(old.slowest_s, new.slowest_s, self.slowest_floor_s):
            worse.append("slowest request")
        if _has_grown(old.cpu_s_per_request, new.cpu_s_per_request, _CPU_FLOOR_S / new.attempts):
            worse.append("CPU time")
        if _has_grown(old.failed_share, new.failed_share, _FAILED_SHARE_FLOOR):
            worse.append("errors")
        return worse


def _has_grown(old: float, new: float, floor: float) -> bool:
    return new - old > max(TOLERANCE * old, floor)
