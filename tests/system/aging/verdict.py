"""Decides whether a series of measurements has leveled off."""

from collections.abc import Sequence
from statistics import linear_regression, mean, median
from typing import NamedTuple

SAMPLES_MIN = 9
_OUTLIER_SHARE = 0.1
_SLOPE_SAMPLES_MIN = 100  # the slope of fewer is mostly noise


class Tolerance(NamedTuple):
    """A series may rise by ``absolute`` plus ``relative`` times its level. It may also grow freely up to ``ceiling``:
    some tables and files are by design reduced only once they have a certain size."""

    absolute: float
    relative: float = 0.0
    ceiling: float = 0.0


class Growth(NamedTuple):
    """The medians of the three thirds of a series."""

    early: float
    middle: float
    late: float


def split_into_thirds(values: Sequence[float]) -> tuple[Sequence[float], Sequence[float], Sequence[float]]:
    length = len(values) // 3
    return values[:length], values[length:-length], values[-length:]


def find_growth(values: Sequence[float], tolerance: Tolerance) -> Growth | None:
    """Return None if the series has leveled off. ``values`` start after the longest retention period.

    A series grows if nearly all of its last third lies above nearly all of its first third, which neither noise nor a
    sawtooth does, and if it still rises at the end, which a cache that has filled up does not.
    """
    if len(values) < SAMPLES_MIN:
        raise ValueError(f"{len(values)} samples are too few for a verdict")
    early, middle, late = split_into_thirds(values)
    outliers = int(len(early) * _OUTLIER_SHARE)
    early_high = sorted(early)[-1 - outliers]
    late_low = sorted(late)[outliers]
    allowed = tolerance.absolute + tolerance.relative * median(early)
    if median(late) <= tolerance.ceiling or late_low - early_high <= allowed:
        return None
    if mean(late) - mean(middle) <= (mean(middle) - mean(early)) / 4:
        return None
    if len(late) >= _SLOPE_SAMPLES_MIN and _slope(late) <= _slope(values) / 4:
        return None
    return Growth(median(early), median(middle), median(late))


def _slope(values: Sequence[float]) -> float:
    return linear_regression(range(len(values)), values).slope
