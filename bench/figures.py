"""The measurements of raftfs and of the programs that it is compared with, and their table."""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True)
class Figure:
    """The results of one workload: the values of raftfs and of the program beside it, one for each round. ``wanted``:
    the part of the other value (or, with ``target``, of that) that raftfs should reach; None if there is no goal. With
    ``least``, as for a time or a size, raftfs should stay below it. ``theirs`` is empty if there is nothing to compare
    with."""

    work: str
    unit: str
    ours: list[float]
    peer: str = ""
    theirs: Sequence[float] = ()
    wanted: float | None = 1.0
    target: float | None = None
    least: bool = False
    note: str = ""

    @property
    def goal(self) -> float | None:
        """The value that raftfs should reach, in the figure's unit."""
        if self.target is not None:
            return self.target
        return self.wanted * statistics.median(self.theirs) if self.theirs and self.wanted is not None else None

    @property
    def ratio(self) -> float | None:
        """The value of raftfs divided by that of the other program."""
        return statistics.median(self.ours) / statistics.median(self.theirs) if self.ours and self.theirs else None

    @property
    def reached(self) -> float | None:
        """1 if the target is just met, more if it is exceeded."""
        if self.goal is None or not self.ours:
            return None
        median = statistics.median(self.ours)
        return self.goal / median if self.least else median / self.goal


def markdown(figures: Sequence[Figure], *, with_targets: bool = False) -> str:
    """Return a table with a row for each figure."""
    rows = [["workload", "raftfs", "compared with", "ratio", "target", "of the target"], ["---"] * 6]
    for one in figures:
        other = f"{one.peer}: {_spread(one.theirs, one.unit)}" if one.theirs else one.peer
        sign = "at most" if one.least else "at least"
        goal = "" if one.goal is None else f"{sign} {value(one.goal)} {one.unit}"
        reached = "" if one.reached is None else f"{one.reached:.0%}"
        ratio = "" if one.ratio is None else f"{one.ratio:.2f}"
        work = f"{one.work} ({one.note})" if one.note else one.work
        rows.append([work, _spread(one.ours, one.unit), other, ratio, goal, reached])
    return "".join(f"| {' | '.join(row if with_targets else row[:4])} |\n" for row in rows)


def _spread(values: Sequence[float], unit: str) -> str:
    """Return the median, the least and the greatest value as text."""
    if not values:
        return "not measured"
    whole = f"{value(statistics.median(values))} {unit}"
    return whole if len(values) == 1 else f"{whole} ({value(min(values))} to {value(max(values))})"


def value(number: float) -> str:
    """Return a number with three digits, or with all digits before the point."""
    return f"{number:,.0f}" if number >= 100 else f"{number:.3g}"
