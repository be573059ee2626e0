"""Short nemesis runs against unmodified nodes, and against deliberately broken nodes that must be caught.

They need root and take minutes: ``scripts/deep.sh planted``.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.fault_injection.nemesis import Options, Report, clock, run
from tests.fault_injection.nemesis.machine import NEMESIS_SCOPE, find_libfaketime
from tests.fault_injection.nemesis.schedule import FaultKind
from tests.fault_injection.nemesis.trial import NO_LOCAL_READS

BROKEN = Path(__file__).parent / "broken"

pytestmark = pytest.mark.deep

PLANTED: dict[str, tuple[tuple[FaultKind, ...], float]] = {
    "reads_without_quorum": (("one-way", "freeze"), 20),
    "stale_leader_reads": (("freeze", "cut-off-leader"), 40),
    "lost_fsyncs": (("kill-all",), 20),
    "no_idempotency": (("break-connections", "kill"), 30),
    "no_member_identity": (("replace",), 20),
    "no_repacking": (("fill-store",), 5),
}


def _run(tmp_path: Path, kinds: tuple[FaultKind, ...], duration_s: float, script: Path | None, seed: int) -> Report:
    options = Options(seed=seed, duration_s=duration_s, kinds=kinds, folder=tmp_path / f"{seed}", node_script=script)
    report = run(options)
    print(f"seed {seed}: {report.verdict}, {report.outcomes}, {report.faults}, {report.complaints[:1]}")
    return report


@pytest.mark.parametrize("name", PLANTED)
def test_nemesis_catches_a_broken_node(name: str, tmp_path: Path) -> None:
    kinds, duration_s = PLANTED[name]
    for seed in range(1, 6):  # fault timing is random, so it may take more than one run
        report = _run(tmp_path, kinds, duration_s, BROKEN / f"{name}.py", seed)
        if report.verdict == "violated" and not any("too few" in one for one in report.complaints):
            return
    pytest.fail("five runs did not catch it")


@pytest.mark.parametrize(("name", "leak"), [("leaked_uploads", "unfinished uploads"), ("leaked_chunks", "no file or")])
def test_nemesis_catches_a_leak(name: str, leak: str, tmp_path: Path) -> None:
    for seed in range(1, 6):  # a fault has to interrupt a large write
        report = _run(tmp_path, ("kill", "break-connections"), 20, BROKEN / f"{name}.py", seed)
        if any(leak in one for one in report.complaints):
            return
    pytest.fail("five runs did not catch it")


def test_nemesis_catches_a_gateway_that_skips_the_read_barrier(tmp_path: Path) -> None:
    script = BROKEN / "skipped_barrier.py"
    report = run(Options(seed=1, duration_s=20, kinds=("freeze-worker",), folder=tmp_path, gateway_script=script))
    assert any("no order explains" in one for one in report.complaints), report.complaints


def test_nemesis_catches_leases_that_one_frozen_follower_ends(tmp_path: Path) -> None:
    report = _run(tmp_path, ("transfer",), 10, BROKEN / "renewals_need_all_members.py", 1)
    assert any("leases were lost twice" in one for one in report.complaints), report.complaints


def test_run_without_local_reads_is_not_clean(tmp_path: Path) -> None:
    script = BROKEN / "no_local_reads.py"
    report = run(Options(seed=1, duration_s=10, kinds=("kill-worker",), folder=tmp_path, gateway_script=script))
    assert (report.verdict, report.complaints) == ("violated", [NO_LOCAL_READS])


def test_nemesis_catches_a_relay_that_acknowledges_for_others(tmp_path: Path) -> None:
    script = BROKEN / "relay_acknowledges_for_others.py"
    # Of three nodes, the leader and the relay are a quorum anyway.
    report = run(Options(seed=1, duration_s=10, nodes=5, kinds=("transfer",), folder=tmp_path, node_script=script))
    assert any("an acknowledged chunk is only on" in one for one in report.complaints), report.complaints


def test_clock_step_changes_wall_time_but_not_monotonic_time(tmp_path: Path) -> None:
    file = tmp_path / "clock"
    program = """if True:
        import os, sys, time
        file, new = sys.argv[1:]
        zero_s = time.time() - time.monotonic()
        for ahead_s in (86400, -3600, 2, 0):
            with open(new, "w") as out:
                out.write(f"{ahead_s:+d}\\n")
            os.replace(new, file)
            print(round(time.time() - time.monotonic() - zero_s))
    """
    file.write_text("+0\n")
    inside = ["unshare", "--mount", *clock.faketime_command_prefix(find_libfaketime(), file)]
    command = [*inside, sys.executable, "-c", program, str(file), str(tmp_path / "new")]
    left = set(os.listdir("/dev/shm"))
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert output.split() == ["86400", "-3600", "2", "0"]
    assert not any("faketime" in name for name in set(os.listdir("/dev/shm")) - left)


def test_run_leaves_no_namespaces_mounts_or_directories(tmp_path: Path) -> None:
    report = _run(tmp_path, ("kill", "split"), 10, None, 1)
    assert report.verdict == "clean", report.complaints
    assert report.claim
    spaces = subprocess.run(["ip", "netns", "list"], capture_output=True, text=True, check=True).stdout
    left = [
        *spaces.splitlines(),
        *Path("/proc/mounts").read_text().splitlines(),
        *map(str, NEMESIS_SCOPE.root.glob("*")),
    ]
    assert not [one for one in left if report.claim in one]
