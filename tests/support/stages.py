"""The quick part of a long search is its beginning. The rest is marked ``deep`` (docs/design/testing.md)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest


def first(number: int, values: Iterable[Any], ids: Any = str) -> list[Any]:
    """All values as parameters of a test; only so many of them are quick. ``ids``: from a value to its name."""
    return [
        pytest.param(value, id=ids(value), marks=[] if place < number else pytest.mark.deep)
        for place, value in enumerate(values)
    ]


def batches(seeds: range, size: int) -> list[Any]:
    """Seeds in batches, each a range; only the first one is quick."""
    found = [range(start, min(start + size, seeds.stop)) for start in range(seeds.start, seeds.stop, size)]
    return first(1, found, lambda batch: f"seeds {batch.start} to {batch.stop - 1}")
