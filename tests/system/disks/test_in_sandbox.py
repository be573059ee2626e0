"""The tests of slow disks also pass where a deployed node runs: as the service user, in its sandbox, and with CUBIC."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.sandboxed_cluster import skip_unless_sandboxable
from tests.support.systemd_units import CHECKOUT

HERE = Path(__file__).parent
NOT_ABOUT_SLOW_NODES = {"test_chunk_disk.py", "test_slow_disk.py", Path(__file__).name}
MODULES = sorted({path.name for path in HERE.glob("test_*.py")} - NOT_ABOUT_SLOW_NODES)
COLD_LEADER = "test_bulk_commands.py::test_leader_proposes_nothing_until_it_has_the_pages"


def run_in_sandbox(selection: str, *options: str) -> None:
    skip_unless_sandboxable()
    command = [sys.executable, "-m", "tests.system.disks.sandboxed_pytest", *options, "-m", "", HERE / selection]
    done = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    if "NOT SHOWN" in done.stdout:
        pytest.skip(done.stdout)


def test_cached_requests_overtake_in_the_sandbox() -> None:
    run_in_sandbox("test_uncached_reads.py::test_cached_requests_overtake_those_that_wait_for_the_disk")


@pytest.mark.deep
@pytest.mark.parametrize("module", MODULES)
def test_module_passes_in_the_sandbox(module: str) -> None:
    run_in_sandbox(module)


@pytest.mark.deep
def test_cold_database_is_noticed_without_mincore() -> None:
    run_in_sandbox(COLD_LEADER, "--deny=mincore")
