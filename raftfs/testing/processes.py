"""Starts server processes on this machine, and finds and signals them, also from another process.

A process is identified by its pid and its start time. If the kernel gives the pid to a new process, the start time
differs, so that the wrong process never gets a signal.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import sysconfig
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import raftfs.errors
from raftfs.client.environment import CA_VARIABLE, CERT_VARIABLE, KEY_VARIABLE, TOKEN_VARIABLE
from raftfs.client.procfs import Stat, ask_ps
from raftfs.disk.private_files import open_private
from raftfs.net.tokens import anywhere

_ROOT = Path(raftfs.errors.__file__).resolve().parents[1]
"""The directory that contains the package ``raftfs``: site-packages, or the top of a source tree."""

_POLL_S = 0.01
_FILES = (CA_VARIABLE, CERT_VARIABLE, KEY_VARIABLE)


def raftfs_command() -> list[str]:
    """Return the command line that runs ``raftfs`` with the present interpreter.

    ``-P`` keeps modules in the current directory from being imported.
    """
    return [sys.executable, "-P", "-m", "raftfs_cli"]


def raftfs_environment() -> dict[str, str]:
    """Return the environment for a child process that may run in another directory. It finds the same ``raftfs``, and
    the same files that the variables for clients name."""
    environment = dict(os.environ)
    for name in _FILES:
        if environment.get(name):
            environment[name] = os.path.abspath(environment[name])
    if TOKEN_VARIABLE in environment:
        environment[TOKEN_VARIABLE] = anywhere(environment[TOKEN_VARIABLE])
    if str(_ROOT) not in (sysconfig.get_path("purelib"), sysconfig.get_path("platlib")):
        before = environment.get("PYTHONPATH")
        environment["PYTHONPATH"] = f"{_ROOT}{os.pathsep}{before}" if before else str(_ROOT)
    return environment


@dataclass(frozen=True)
class Process:
    """A process of this machine, identified by its pid and its start time."""

    pid: int
    started: str

    @classmethod
    def find(cls, pid: int) -> Process | None:
        """Return the running process with this pid; None if there is none, or only a zombie."""
        stat = Stat.read(pid)
        return None if stat is None or _has_ended(stat) else cls(pid, _start_of(stat))

    @property
    def alive(self) -> bool:
        return self.find(self.pid) == self

    @property
    def stopped(self) -> bool:
        """True if the process is suspended by SIGSTOP."""
        stat = Stat.read(self.pid)
        return stat is not None and stat.state == "T" and _start_of(stat) == self.started

    def send(self, number: int) -> bool:
        """Send a signal. Return False if the process has ended."""
        if not self.alive:
            return False
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.pid, number)
            return True
        return False

    def freeze(self, timeout_s: float) -> bool:
        """Send SIGSTOP, and wait until all threads have stopped. Only then does the kernel treat the process as
        stopped, and wake it if its parent dies (see ``spawn``). Return False if a thread still runs after
        ``timeout_s``."""
        self.send(signal.SIGSTOP)
        deadline = time.monotonic() + timeout_s
        while any(thread.state not in "TXZ" for thread in Stat.of_threads(self.pid)) and self.alive:
            if time.monotonic() > deadline:
                return False
            time.sleep(_POLL_S)
        return True

    def wait_gone(self, timeout_s: float) -> bool:
        """Wait until the process has ended, and reap it if it is a child of this one. Return False if it still runs
        after ``timeout_s``."""
        deadline = time.monotonic() + timeout_s
        while self.alive:
            if time.monotonic() > deadline:
                return False
            time.sleep(_POLL_S)
        with contextlib.suppress(ChildProcessError):
            os.waitpid(self.pid, os.WNOHANG)
        return True

    def rss_bytes(self) -> int:
        """Return the resident memory in bytes. Raises ProcessLookupError if the process has ended."""
        if sys.platform == "darwin":
            size = int(ask_ps(self.pid, "rss=") or 0) * 1024
        else:
            try:
                pages = int(Path(f"/proc/{self.pid}/statm").read_text().split()[1])
            except (OSError, IndexError):
                pages = 0
            size = pages * os.sysconf("SC_PAGE_SIZE")
        if not self.alive:
            raise ProcessLookupError(f"process {self.pid} has ended")
        return size

    def save(self, path: Path) -> None:
        path.write_text(json.dumps({"pid": self.pid, "started": self.started}) + "\n", encoding="utf-8")

    @classmethod
    def load(cls, path: Path) -> Process | None:
        """Return the process in a pid file, running or not; None if the file is missing or unreadable."""
        try:
            values = json.loads(path.read_text(encoding="utf-8"))
            return cls(int(values["pid"]), str(values["started"]))
        except (FileNotFoundError, ValueError, KeyError, TypeError):
            return None


def _has_ended(stat: Stat) -> bool:
    # The main thread becomes a zombie first. The process holds its ports and locks until the other threads have ended.
    return stat.state in "ZX" and stat.threads <= 1


def _start_of(stat: Stat) -> str:
    """Return the start time: the id of the machine's boot, and the clock ticks since then; on macOS, the seconds since
    the epoch."""
    if sys.platform == "darwin":
        return str(stat.started)
    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    return f"{boot}:{stat.started}"


class Leash:
    """A pipe by which child processes notice the end of their parent, for whatever reason it ends.

    The pipe is the children's standard input (``--exit-with-stdin``), and only this process holds the other end.
    Linux's parent-death signal is no substitute: it is sent when the *thread* that started the child ends.
    """

    def __init__(self) -> None:
        self.child_end, self._our_end = os.pipe()

    def close(self) -> None:
        for end in (self.child_end, self._our_end):
            with contextlib.suppress(OSError):
                os.close(end)


def spawn(
    arguments: Sequence[str],
    *,
    log: Path,
    leash: Leash | None,
    program: Sequence[str] | None = None,
) -> Process:
    """Start ``raftfs ARGUMENTS``, with its output appended to ``log``. With a ``leash``, the child ends with this
    process; without one, it continues.

    ``program`` is started instead of ``raftfs``. It must replace itself with the server (``exec``), not start it as a
    child.

    With a leash, the child has a process group of its own in the session of this process. Ctrl-C on the terminal
    therefore does not reach it, and this process can stop it in order. If this process dies, the kernel wakes the child
    even if it was suspended: a suspended process group that loses its parent gets SIGHUP and SIGCONT.
    """
    command = [*(program or raftfs_command()), *arguments, *(["--exit-with-stdin"] if leash else [])]
    with open_private(log, "ab") as output:
        child = subprocess.Popen(
            command,
            stdin=leash.child_end if leash else subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=raftfs_environment(),
            cwd=log.parent,
            start_new_session=leash is None,
            process_group=None if leash is None else 0,
        )
    stat = Stat.read(child.pid)
    # From here on the process is identified by its pid and start time. This avoids the warning of an abandoned Popen.
    child.returncode = 0
    return Process(child.pid, _start_of(stat) if stat else "ended at once")


def stop_all(processes: Sequence[Process], timeout_s: float) -> None:
    """Send SIGTERM to all processes at once, also to suspended ones. Kill those that have not ended after
    ``timeout_s``."""
    for process in processes:
        process.send(signal.SIGTERM)
        process.send(signal.SIGCONT)
    deadline = time.monotonic() + timeout_s
    for process in processes:
        if not process.wait_gone(max(0.0, deadline - time.monotonic())):
            process.send(signal.SIGKILL)
            process.wait_gone(timeout_s)
