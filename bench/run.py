"""The context of a benchmark set: its options, scratch directory, rounds and results."""

import argparse
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from bench.results import Result, Row, Sample


class VerificationError(Exception):
    """A system returned an error or wrong data, so its measurement is invalid."""


def verify(condition: bool, problem: str) -> None:
    if not condition:
        raise VerificationError(problem)


@dataclass
class Run:
    options: argparse.Namespace
    directory: Path
    result: Result
    deadline: float

    def subdirectory(self, name: str) -> Path:
        (self.directory / name).mkdir()
        return self.directory / name

    def rounds(self, count: int | None = None) -> Iterator[int]:
        """Yield round numbers. Stop early if another round like the last one would end after the deadline."""
        for number in range(count or self.options.rounds):
            started = time.monotonic()
            yield number
            self.result.rounds = number + 1
            now = time.monotonic()
            print(f"  round {number + 1} took {now - started:.0f} s", flush=True)
            if now + (now - started) > self.deadline:
                return

    def record(self, workload: str, unit: str, column: str, sample: Sample) -> None:
        self.result.rows.setdefault(workload, Row(unit)).samples.setdefault(column, []).append(sample)
