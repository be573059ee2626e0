"""Runs a few seeds of the sync model, and checks that it detects injected bugs. Run ``model`` as a script for more."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.client.synchronization.two_way.model import Difference, Fault, Model
from tests.client.synchronization.two_way.store import Store
from tests.client.synchronization.two_way.sync_process import Sync, forking
from tests.support.stages import first


@pytest.fixture(scope="module")
def sync() -> Iterator[Sync]:
    with forking() as run:
        yield run


@pytest.mark.parametrize("seed", first(1, range(10)))
def test_no_version_is_lost(seed: int, sync: Sync, tmp_path: Path) -> None:
    with Store(tmp_path) as store:
        Model(seed, store, sync, tmp_path, Counter()).check()


@pytest.mark.parametrize(
    ("fault", "rule", "first_seed"),
    [
        ("trusts_the_record", "live versions are lost", 0),
        pytest.param("hides_links", "outside the folder", 4, marks=pytest.mark.deep),
        pytest.param("no_trash", "not in the trash", 2, marks=pytest.mark.deep),
    ],
)
def test_a_planted_fault_is_found(fault: Fault, rule: str, first_seed: int, sync: Sync, tmp_path: Path) -> None:
    """``first_seed`` is known to detect the bug. Timing can change a run, so the following seeds are tried too."""
    with Store(tmp_path) as store:
        for seed in range(first_seed, first_seed + 20):
            try:
                Model(seed, store, sync, tmp_path / str(seed), Counter(), fault).check()
            except Difference as error:
                if rule in str(error).splitlines()[0]:
                    return
    pytest.fail(f"no seed found the fault {fault}")
