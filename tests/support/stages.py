"""Splits long parameter lists: the first values run in the quick suite, and the rest are marked ``deep``."""

from __future__ import annotations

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
