"""``raftfs lease`` with real child processes."""

import json
import os
import shlex
import signal
import subprocess
from pathlib import Path
from typing import IO

import pytest

from raftfs.testing import LocalCluster
from raftfs.testing.processes import Process, raftfs_command, raftfs_environment
from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import Raftfs

RAFTFS_COMMAND = shlex.join(raftfs_command())


def test_lease_run_holds_the_lease_exclusively_while_the_command_runs(raftfs: Raftfs, process, cluster: LocalCluster):
    second = f"{RAFTFS_COMMAND} lease run --wait 0 nightly -- echo never"
    script = f"echo $RAFTFS_LEASE; {second}; echo $?; {RAFTFS_COMMAND} lease list --json; exit 7"
    # In this process, the command would make pytest a subreaper, and the daemons of later tests would stay zombies.
    done = process("lease", "run", "nightly", "--", "sh", "-c", script)
    assert done.code == 7
    claim, second_code, listed = done.out.splitlines()
    (lease,) = json.loads(listed)["leases"]
    assert claim == f"/nightly={lease['token']}"
    assert second_code == str(exit_codes.CONFLICT)
    assert "holds the lease /nightly" in done.err
    assert raftfs("lease", "list").out == ""
    with cluster.client() as fs:
        assert fs.leases.acquire("nightly").token > lease["token"]
    assert raftfs("lease", "release", "nightly").out == "released nightly\n"


PROCESS_TREE_SCRIPT = """
{trap}
setsid sleep 1000 &
echo $!
(sleep 1000 & echo $!)
echo $$
echo ready
while :; do sleep 0.1; done
"""
"""Prints the pids of a job in its own session, an orphaned job, and the shell itself."""


def start_process(command: list[str]) -> subprocess.Popen[str]:
    environment = raftfs_environment() | {"RAFTFS_ENDPOINTS": os.environ["RAFTFS_ENDPOINTS"]}
    pipe = subprocess.PIPE
    return subprocess.Popen(command, env=environment, text=True, stdin=pipe, stdout=pipe, stderr=pipe)


def read_until_ready(out: IO[str] | None) -> list[str]:
    assert out is not None
    before: list[str] = []
    for line in out:
        if line == "ready\n":
            return before
        before.append(line.strip())
    raise AssertionError(f"it ended before it was ready, after {before}")


def test_losing_the_lease_terminates_the_command_and_its_descendants(home: Path, cluster: LocalCluster) -> None:
    """This includes processes that survive SIGTERM."""
    script = PROCESS_TREE_SCRIPT.format(trap="trap 'echo asked' TERM")
    with start_process([*raftfs_command(), "lease", "run", "lost", "--", "sh", "-c", script]) as running:
        family = [Process.find(int(line)) for line in read_until_ready(running.stdout)]
        with cluster.client() as fs:
            fs.leases.release("lost")
        out, err = running.communicate(timeout=60)
    assert running.returncode == exit_codes.CONFLICT
    assert "the lease /lost was lost, so sh and its child processes were terminated" in err
    assert out == "asked\n"
    assert len(family) == 3
    assert not any(process is None or process.alive for process in family)


@pytest.mark.sample(1)
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT])
def test_signal_to_lease_run_terminates_all_descendants(home: Path, number: signal.Signals) -> None:
    script = PROCESS_TREE_SCRIPT.format(trap="")
    with start_process([*raftfs_command(), "lease", "run", "stopped", "--", "sh", "-c", script]) as running:
        family = [Process.find(int(line)) for line in read_until_ready(running.stdout)]
        running.send_signal(number)
        running.communicate(timeout=60)
    assert running.returncode == 128 + number
    assert len(family) == 3
    assert not any(process is None or process.alive for process in family)


def test_command_dies_with_a_killed_lease_run(home: Path) -> None:
    script = "echo $$; echo ready; exec sleep 100"
    with start_process([*raftfs_command(), "lease", "run", "killed", "--", "sh", "-c", script]) as running:
        (command,) = [Process.find(int(line)) for line in read_until_ready(running.stdout)]
        running.kill()
    assert command.wait_gone(60)


def test_ctrl_c_is_handled_by_the_command(home: Path) -> None:
    script = "trap 'echo caught; exit 5' INT; stty -onlcr; echo; echo ready; while :; do sleep 0.1; done"
    line = "exec " + shlex.join([*raftfs_command(), "lease", "run", "typed", "--", "sh", "-c", script])
    with start_process(["script", "--quiet", "--return", "--command", line, "/dev/null"]) as terminal:
        read_until_ready(terminal.stdout)
        out, _ = terminal.communicate("\x03", timeout=60)
    assert "caught" in out
    assert terminal.returncode == 5
