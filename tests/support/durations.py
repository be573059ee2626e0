"""Sums up the durations of tests by directory, so that every run shows where its time goes."""

from collections import Counter
from collections.abc import Iterable
from pathlib import PurePosixPath

import pytest

_SPLIT_DIRECTORIES = ("copying", "interfaces", "server", "system")
"""These are too large to be useful as one row, so each of their subdirectories gets its own."""


def directory_of(node_id: str) -> str:
    file = node_id.partition("::")[0]
    parts = PurePosixPath(file).parent.parts
    if len(parts) > 1 and parts[1] in _SPLIT_DIRECTORIES:
        return "/".join(parts[:3])
    return "/".join(parts[:2])


def duration_table(reports: Iterable[pytest.TestReport]) -> list[str]:
    """Return a line for each directory, slowest first. Durations include fixtures, and add up over all workers."""
    seconds: Counter[str] = Counter()
    tests: Counter[str] = Counter()
    for report in reports:
        directory = directory_of(report.nodeid)
        seconds[directory] += report.duration
        if report.when == "call":
            tests[directory] += 1
    return [f"{total:7.1f} s {tests[directory]:5} tests  {directory}" for directory, total in seconds.most_common()]
