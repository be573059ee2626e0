"""Splits long parameter lists: a few values run in CI, and the rest are marked ``deep``."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Any

import pytest


def quick_first(number: int, values: Iterable[Any], ids: Any = str) -> list[Any]:
    """Return ``values`` as pytest parameters, all but the first ``number`` marked ``deep``. ``ids`` names a value."""
    return [
        pytest.param(value, id=ids(value), marks=[] if index < number else pytest.mark.deep)
        for index, value in enumerate(values)
    ]


def seed_batches(seeds: range, size: int) -> list[Any]:
    """Return ranges of seeds as pytest parameters, all but the first marked ``deep``."""
    found = [range(start, min(start + size, seeds.stop)) for start in range(seeds.start, seeds.stop, size)]
    return quick_first(1, found, lambda batch: f"seeds {batch.start} to {batch.stop - 1}")


def cases_outside_samples(items: Iterable[pytest.Item]) -> list[pytest.Item]:
    """Return the cases that tests marked ``sample(size)`` leave to the deep stage. Samples are evenly spread."""
    cases_by_test = defaultdict(list)
    for item in items:
        if item.get_closest_marker("sample") and not item.get_closest_marker("deep"):
            cases_by_test[item.nodeid.partition("[")[0]].append(item)
    outside = []
    for cases in cases_by_test.values():
        (size,) = cases[0].get_closest_marker("sample").args
        sampled = {step * len(cases) // size for step in range(size)}
        outside += [case for index, case in enumerate(cases) if index not in sampled]
    return outside
