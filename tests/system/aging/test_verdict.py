"""The verdict accepts what healthy series do, and rejects leaks."""

import random
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.processes import background_process
from tests.support.repository import ROOT
from tests.system.aging.verdict import Growth, Tolerance, find_growth

DAYS = range(350)
TOLERANCE = Tolerance(absolute=10, relative=0.1)

LEVEL = {
    "constant": lambda day: 100,
    "sawtooth": lambda day: 100 + 20 * (day % 90),
    "cache that fills up": lambda day: 10 * min(day, 110),
    "cache that fills up late": lambda day: 10 * min(day, 250),
    "short peak at the end": lambda day: 100 if day < 340 else 5000,
    "shrinking": lambda day: 1000 - day,
}
LEAKING = {
    "one row a day": lambda day: 100 + day,
    "below a sawtooth": lambda day: 5 * (day % 30) + 2 * day,
    "only in the second half": lambda day: 100 + max(0, day - 175),
}


def with_noise(series: Callable[[int], float]) -> list[float]:
    noise = random.Random(1)
    return [series(day) + noise.randrange(30) for day in DAYS]


@pytest.mark.parametrize("shape", LEVEL)
def test_a_series_that_levels_off_passes(shape: str) -> None:
    assert find_growth(with_noise(LEVEL[shape]), TOLERANCE) is None


@pytest.mark.parametrize("shape", LEAKING)
def test_a_leak_is_found(shape: str) -> None:
    assert find_growth(with_noise(LEAKING[shape]), TOLERANCE) is not None


def test_a_series_may_grow_up_to_its_ceiling_but_not_beyond() -> None:
    assert find_growth(range(99), Tolerance(1, ceiling=100)) is None
    assert find_growth(range(99), Tolerance(1, ceiling=50)) == Growth(16, 49, 82)


def test_too_few_samples_do_not_pass() -> None:
    with pytest.raises(ValueError, match="too few"):
        find_growth([1, 2, 3], TOLERANCE)


@pytest.mark.deep
@pytest.mark.timeout(3600)
def test_planted_leaks_are_found_in_a_real_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    command = [sys.executable, "-m", "tests.system.aging", "--days", "36", "--seed", "1", "--plant-leaks"]
    output = ""
    with background_process(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as process:
        for line in process.stdout:
            print(line, end="")
            output += line
        assert process.wait() == 1
    for series in (
        "n1 token (rows)",
        "n1 chunks (bytes on disk)",
        "standby chunks (bytes on disk)",
        "backups objects (bytes on disk)",
        "frontend (bytes of memory)",
        "frontend (open files)",
        "frontend (ms of CPU time per idle second)",
    ):
        assert f"FINDING: {series} grows" in output
