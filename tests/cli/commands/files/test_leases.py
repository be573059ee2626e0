"""``raftfs lease`` with real child processes."""

from __future__ import annotations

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

ME = shlex.join(raftfs_command())


def test_a_command_runs_while_nobody_else_has_the_lease(raftfs: Raftfs, cluster: LocalCluster) -> None:
    second = f"{ME} lease run --wait 0 nightly -- echo never"
    script = f"echo $RAFTFS_LEASE; {second}; echo $?; {ME} lease list --json; exit 7"
    done = raftfs("lease", "run", "nightly", "--", "sh", "-c", script)
    assert done.code == 7
    claim, refused, listed = done.out.splitlines()
    (lease,) = json.loads(listed)["leases"]
    assert claim == f"/nightly={lease['token']}"
    assert refused == str(exit_codes.CONFLICT)
    assert "holds the lease /nightly" in done.err
    assert raftfs("lease", "list").out == ""
    with cluster.client() as fs:
        assert fs.lease_acquire("nightly").token > lease["token"]
    assert raftfs("lease", "release", "nightly").out == "released nightly\n"


FAMILY = """
{trap}
setsid sleep 1000 &
echo $!
(sleep 1000 & echo $!)
echo $$
echo ready
while :; do sleep 0.1; done
"""
"""Prints the pids of a job in its own session, an orphaned job, and the shell itself."""


def start(command: list[str]) -> subprocess.Popen[str]:
    environment = raftfs_environment() | {"RAFTFS_ENDPOINTS": os.environ["RAFTFS_ENDPOINTS"]}
    pipe = subprocess.PIPE
    return subprocess.Popen(command, env=environment, text=True, stdin=pipe, stdout=pipe, stderr=pipe)


def until_ready(out: IO[str] | None) -> list[str]:
    assert out is not None
    before: list[str] = []
    for line in out:
        if line == "ready\n":
            return before
        before.append(line.strip())
    raise AssertionError(f"it ended before it was ready, after {before}")


def test_a_lost_lease_ends_the_command_and_all_that_it_has_started(home: Path, cluster: LocalCluster) -> None:
    """This includes processes that survive SIGTERM."""
    script = FAMILY.format(trap="trap 'echo asked' TERM")
    with start([*raftfs_command(), "lease", "run", "lost", "--", "sh", "-c", script]) as running:
        family = [Process.find(int(line)) for line in until_ready(running.stdout)]
        with cluster.client() as fs:
            fs.lease_release("lost")
        out, err = running.communicate(timeout=60)
    assert running.returncode == exit_codes.CONFLICT
    assert "the lease /lost was lost, so sh and its child processes were terminated" in err
    assert out == "asked\n"
    assert len(family) == 3
    assert not any(process is None or process.alive for process in family)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT])
def test_who_is_stopped_stops_all_that_the_command_has_started(home: Path, number: signal.Signals) -> None:
    script = FAMILY.format(trap="")
    with start([*raftfs_command(), "lease", "run", "stopped", "--", "sh", "-c", script]) as running:
        family = [Process.find(int(line)) for line in until_ready(running.stdout)]
        running.send_signal(number)
        running.communicate(timeout=60)
    assert running.returncode == 128 + number
    assert len(family) == 3
    assert not any(process is None or process.alive for process in family)


def test_ctrl_c_is_for_the_command(home: Path) -> None:
    script = "trap 'echo caught; exit 5' INT; stty -onlcr; echo; echo ready; while :; do sleep 0.1; done"
    line = "exec " + shlex.join([*raftfs_command(), "lease", "run", "typed", "--", "sh", "-c", script])
    with start(["script", "--quiet", "--return", "--command", line, "/dev/null"]) as terminal:
        until_ready(terminal.stdout)
        out, _ = terminal.communicate("\x03", timeout=60)
    assert "caught" in out
    assert terminal.returncode == 5
