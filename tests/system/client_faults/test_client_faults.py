"""Runs one seed of each scenario, and checks that the planted bugs are detected. Run the package for more seeds."""

from collections.abc import Callable, Iterator
from functools import partial

import pytest

from raftfs.testing import LocalCluster
from tests.fault_injection.nemesis.machine import CannotRun
from tests.support.host_resources import skip_unsupported
from tests.support.seeds import choose_seed
from tests.support.stages import quick_first
from tests.system.client_faults.disk import ClientDisk
from tests.system.client_faults.machine import Launchers
from tests.system.client_faults.rounds import check_seed
from tests.system.client_faults.scenario import Scenario, Violation, all_scenarios

SCENARIOS = all_scenarios()
MAIN_SCENARIOS = ("backup", "sync-both")
PLANTED_BUGS = {f"{name}-{bug.__name__}": (kind, bug) for name, kind in SCENARIOS.items() for bug in kind.planted_bugs}
SEEDS_PER_BUG_MAX = 20


@pytest.fixture(scope="module")
def check(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., object]]:
    try:
        with ClientDisk(tmp_path_factory.mktemp("probe"), Scenario.disk_bytes):
            pass
    except CannotRun as error:
        skip_unsupported(f"ext4 on a loop device: {error}")
    with LocalCluster(nodes=1) as cluster, Launchers() as launchers:
        yield partial(check_seed, cluster=cluster, launchers=launchers)


@pytest.mark.parametrize("name", quick_first(len(MAIN_SCENARIOS), dict.fromkeys([*MAIN_SCENARIOS, *SCENARIOS])))
def test_faults_lose_nothing_and_repeated_runs_finish(name: str, check: Callable[..., object]) -> None:
    check(SCENARIOS[name], choose_seed())


@pytest.mark.deep
@pytest.mark.parametrize("name", PLANTED_BUGS)
def test_planted_bug_is_detected(name: str, check: Callable[..., object]) -> None:
    kind, bug = PLANTED_BUGS[name]
    for seed in range(SEEDS_PER_BUG_MAX):
        try:
            check(kind, seed, planted_bug=bug)
        except Violation as error:
            print(f"seed {seed}: {error}")
            return
    pytest.fail("no seed has detected the bug")
