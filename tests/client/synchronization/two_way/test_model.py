"""Runs a few seeds of the sync model, and checks that it detects injected bugs. Run ``model`` as a script for more."""

from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.client.synchronization.two_way.model import Fault, ModelViolation, SyncModel
from tests.client.synchronization.two_way.store import RestorableStore
from tests.client.synchronization.two_way.sync_process import SyncRunner, forking_sync_runner
from tests.support.stages import quick_first


@pytest.fixture(scope="module")
def sync() -> Iterator[SyncRunner]:
    with forking_sync_runner() as run:
        yield run


@pytest.mark.parametrize("seed", quick_first(1, range(10)))
def test_random_scenario_loses_no_file_version(seed: int, sync: SyncRunner, tmp_path: Path) -> None:
    with RestorableStore(tmp_path) as store:
        SyncModel(seed, store, sync, tmp_path, Counter()).check()


@pytest.mark.deep
@pytest.mark.parametrize(
    ("fault", "rule", "first_seed"),
    [
        ("trusts_the_record", "live versions are lost", 0),
        pytest.param("hides_links", "outside the folder", 4, marks=pytest.mark.deep),
        pytest.param("no_trash", "not in the trash", 2, marks=pytest.mark.deep),
    ],
)
def test_model_detects_an_injected_bug(
    fault: Fault, rule: str, first_seed: int, sync: SyncRunner, tmp_path: Path
) -> None:
    """``first_seed`` is known to detect the bug. Timing can change a run, so the following seeds are tried too."""
    with RestorableStore(tmp_path) as store:
        for seed in range(first_seed, first_seed + 20):
            try:
                SyncModel(seed, store, sync, tmp_path / str(seed), Counter(), fault).check()
            except ModelViolation as error:
                if rule in str(error).splitlines()[0]:
                    return
    pytest.fail(f"no seed found the fault {fault}")
