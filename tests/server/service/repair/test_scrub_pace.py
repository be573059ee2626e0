"""A scrub finishes within its period at any size, and otherwise reads as slowly as an idle node should."""

import pytest

from raftfs import limits
from raftfs.server.service.repair.scrub_pace import ScrubPace, ScrubStep, digest_position

DAY_S = 86400
STEPS = 1000
DEFAULT = ScrubPace(limits.SCRUB_PERIOD_DAYS_DEFAULT * DAY_S, limits.SCRUB_MB_PER_S_DEFAULT * 1e6)


def run_pass(files: int, size: float, *, stopped_days: float = 0) -> tuple[float, float | None]:
    """Return the days that a pass over evenly spread chunks takes, and the day on which it is found to be behind."""
    elapsed_s = stopped_days * DAY_S
    behind_day = None
    for number in range(STEPS):
        step = ScrubStep(int(size / STEPS), files // STEPS, number / STEPS, (number + 1) / STEPS)
        elapsed_s += DEFAULT.duration_s(step, elapsed_s)
        if behind_day is None and DEFAULT.is_behind(elapsed_s, step.end, step.size * (number + 1)):
            behind_day = elapsed_s / DAY_S
    return elapsed_s / DAY_S, behind_day


@pytest.mark.parametrize(
    ("files", "size", "days"),
    [
        (10**6, 64e6, 2.89),  # 4 files per second
        (25_000, 100e9, 1.23),  # 1 MB/s
        (50 * 10**6, 3e9, 15),  # too many files for the idle pace
        (10**6, 10e12, 15),  # too many bytes for it
        (50 * 10**6, 50e12, 28.9),  # scrub_mb_per_s
    ],
)
def test_pass_finishes_within_its_period(files: int, size: float, days: float) -> None:
    assert run_pass(files, size) == (pytest.approx(days, rel=0.02), None)


def test_late_pass_speeds_up_moderately() -> None:
    assert run_pass(50 * 10**6, 3e9, stopped_days=20) == (pytest.approx(23), None)


def test_rate_limit_that_is_too_low_is_obeyed_and_noticed_on_the_first_day() -> None:
    days, behind_day = run_pass(25 * 10**6, 100e12)
    assert days == pytest.approx(57.9, rel=0.01)
    assert behind_day is not None
    assert behind_day < 1


@pytest.mark.parametrize("position", [0.001, 0.5, 0.999])
def test_step_that_takes_longer_than_the_period_is_noticed_before_the_wait_for_it(position: float) -> None:
    pace = DEFAULT._replace(bytes_per_s_max=1.0)
    assert pace.is_behind(0, position, chunk_bytes=int(pace.period_s) + 1)


def test_position_of_a_digest() -> None:
    assert [digest_position(digest) for digest in (b"\0", b"\x40", b"\x80" + bytes(31))] == [0, 0.25, 0.5]
    assert digest_position(b"\xff" * 32) < 1
