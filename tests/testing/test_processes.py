"""Process handles and pid files: finding, signalling and stopping processes, without confusing reused pids."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftfs.testing.processes import Process, raftfs_command, raftfs_environment, stop_processes

SLEEP_SCRIPT = "import time; print('here', flush=True); time.sleep(600)"
IGNORE_SIGTERM = (
    "import signal, time; signal.signal(signal.SIGTERM, signal.SIG_IGN); print('deaf', flush=True); time.sleep(600)"
)


@pytest.fixture
def sleeper() -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen([sys.executable, "-c", SLEEP_SCRIPT], stdout=subprocess.PIPE) as child:
        assert child.stdout is not None
        child.stdout.readline()  # until then, the child may still be a fork of this process that has not called exec
        yield child
        child.kill()


def _find(child: subprocess.Popen[bytes]) -> Process:
    process = Process.find(child.pid)
    assert process is not None
    return process


def test_process_is_restored_from_its_pid_file(sleeper: subprocess.Popen[bytes], tmp_path: Path) -> None:
    process = _find(sleeper)
    process.save(tmp_path / "pid")
    assert Process.load(tmp_path / "pid") == process
    assert process.alive
    assert process.rss_bytes() > 1024 * 1024


@pytest.mark.parametrize("text", ["", "123", '{"pid": 1}', "[1, 2]", '{"pid": "x", "started": ""}'])
def test_corrupt_pid_file_loads_as_none(tmp_path: Path, text: str) -> None:
    (tmp_path / "pid").write_text(text)
    assert Process.load(tmp_path / "pid") is None


def test_reused_pid_is_not_signalled(sleeper: subprocess.Popen[bytes]) -> None:
    """The same pid with a different start time is a different process."""
    former = Process(sleeper.pid, "some-boot:1")
    assert not former.alive
    assert not former.send(signal.SIGKILL)
    stop_processes([former], timeout_s=0.1)
    assert _find(sleeper).alive


def test_zombie_does_not_count_as_alive() -> None:
    child = subprocess.Popen([sys.executable, "-c", "pass"])
    child.returncode = 0  # nobody waits for it, so it stays a zombie
    while Process.find(child.pid) is not None:
        time.sleep(0.01)
    assert Path(f"/proc/{child.pid}").exists()
    os.waitpid(child.pid, 0)


def test_suspended_process_is_detected_and_can_be_stopped(sleeper: subprocess.Popen[bytes]) -> None:
    process = _find(sleeper)
    process.send(signal.SIGSTOP)
    while not process.stopped:
        time.sleep(0.01)
    assert process.alive
    stop_processes([process], timeout_s=10)
    assert not process.alive


def test_process_that_ignores_sigterm_is_killed() -> None:
    with subprocess.Popen([sys.executable, "-c", IGNORE_SIGTERM], stdout=subprocess.PIPE) as child:
        assert child.stdout is not None
        assert child.stdout.readline() == b"deaf\n"
        process = _find(child)
        stop_processes([process], timeout_s=0.2)
        assert not process.alive


def test_waiting_for_a_running_process_times_out(sleeper: subprocess.Popen[bytes]) -> None:
    assert not _find(sleeper).wait_gone(timeout_s=0.05)


def test_rss_of_an_exited_process_raises(sleeper: subprocess.Popen[bytes]) -> None:
    process = _find(sleeper)
    process.send(signal.SIGKILL)
    process.wait_gone(timeout_s=10)
    with pytest.raises(ProcessLookupError):
        process.rss_bytes()


def test_raftfs_command_runs_from_any_directory(tmp_path: Path) -> None:
    """The command needs no installation, and imports nothing from the current directory."""
    (tmp_path / "raftfs.py").write_text("raise SystemExit('imported from the current directory')")
    done = subprocess.run(
        [*raftfs_command(), "--version"],
        cwd=tmp_path,
        env=raftfs_environment(),
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout.startswith("raftfs ")


def test_freeze_waits_until_the_process_has_stopped(sleeper: subprocess.Popen[bytes]) -> None:
    process = _find(sleeper)
    assert process.freeze(30)
    assert process.stopped
    process.send(signal.SIGCONT)
    assert process.alive


def test_child_environment_makes_token_and_ca_paths_absolute(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RAFTFS_TOKEN", "@token")
    monkeypatch.setenv("RAFTFS_CA", "tls/ca.crt")
    environment = raftfs_environment()
    assert environment["RAFTFS_TOKEN"] == f"@{tmp_path}/token"
    assert environment["RAFTFS_CA"] == f"{tmp_path}/tls/ca.crt"
