"""Starts local server processes, and finds and signals them, even from another process.

A process is identified by its pid and its start time, so a new process that reuses the pid never gets the signal.
"""

import contextlib
import json
import os
import signal
import subprocess
import sys
import sysconfig
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import psutil

import raftfs.errors
from raftfs.client.environment import CA_VARIABLE, CERT_VARIABLE, JWT_VARIABLE, KEY_VARIABLE, TOKEN_VARIABLE
from raftfs.common.disk.private_files import open_private
from raftfs.common.net.tokens import absolute_token_reference
from raftfs.common.redaction import RedactedDict

_PACKAGE_PARENT = Path(raftfs.errors.__file__).resolve().parents[1]
"""The directory that contains the package ``raftfs``: site-packages, or the top of a source tree."""

_POLL_S = 0.01
_EXITED = (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD)
_PATH_VARIABLES = (CA_VARIABLE, CERT_VARIABLE, KEY_VARIABLE)


def raftfs_command() -> list[str]:
    """Return the command that runs ``raftfs`` with this interpreter. ``-P`` keeps the cwd off ``sys.path``."""
    return [sys.executable, "-P", "-m", "raftfs_cli"]


def raftfs_environment() -> dict[str, str]:
    """Return a child process's environment, with absolute paths to this ``raftfs`` and the TLS and token files."""
    environment = RedactedDict(os.environ)
    for name in _PATH_VARIABLES:
        if environment.get(name):
            environment[name] = os.path.abspath(environment[name])
    for name in environment.keys() & (TOKEN_VARIABLE, JWT_VARIABLE):
        environment[name] = absolute_token_reference(environment[name])
    if str(_PACKAGE_PARENT) not in (sysconfig.get_path("purelib"), sysconfig.get_path("platlib")):
        before = environment.get("PYTHONPATH")
        environment["PYTHONPATH"] = f"{_PACKAGE_PARENT}{os.pathsep}{before}" if before else str(_PACKAGE_PARENT)
    return environment


@dataclass(frozen=True)
class Process:
    pid: int
    started: str

    @classmethod
    def find(cls, pid: int) -> Process | None:
        """Return the running process with this pid, or None if there is none or only a zombie."""
        with contextlib.suppress(psutil.Error):
            process = psutil.Process(pid)
            # The main thread becomes a zombie first. The process holds its ports and locks until the others exit.
            if process.status() not in _EXITED or process.num_threads() > 1:
                return cls(pid, _process_start_identity(process))
        return None

    @property
    def alive(self) -> bool:
        return self.find(self.pid) == self

    @property
    def stopped(self) -> bool:
        """True if the process is suspended by SIGSTOP."""
        return _status_of(self.pid) == psutil.STATUS_STOPPED and self.alive

    def send(self, number: int) -> bool:
        """Send a signal. Return False if the process has exited."""
        if not self.alive:
            return False
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.pid, number)
            return True
        return False

    def children(self) -> list[Process]:
        """Return the running child processes."""
        try:
            pids = sorted(child.pid for child in psutil.Process(self.pid).children())
        except psutil.NoSuchProcess:
            return []
        found = map(self.find, pids)
        return [child for child in found if child is not None]

    def freeze(self, timeout_s: float) -> bool:
        """Send SIGSTOP and wait until all threads have stopped; return False on timeout. Only then does the kernel
        treat the process as stopped, and wake it if its parent dies (see ``spawn``)."""
        self.send(signal.SIGSTOP)
        deadline = time.monotonic() + timeout_s
        while not thread_statuses(self.pid) <= {psutil.STATUS_STOPPED, *_EXITED} and self.alive:
            if time.monotonic() > deadline:
                return False
            time.sleep(_POLL_S)
        return True

    def wait_gone(self, timeout_s: float) -> bool:
        """Wait until the process has exited, and reap it if it is our child. Return False on timeout."""
        deadline = time.monotonic() + timeout_s
        while self.alive:
            if time.monotonic() > deadline:
                return False
            time.sleep(_POLL_S)
        with contextlib.suppress(ChildProcessError):
            os.waitpid(self.pid, os.WNOHANG)
        return True

    def rss_bytes(self) -> int:
        """Return the resident memory in bytes. Raise ProcessLookupError if the process has exited."""
        with contextlib.suppress(psutil.NoSuchProcess):
            size = psutil.Process(self.pid).memory_info().rss
            if self.alive:
                return size
        raise ProcessLookupError(f"process {self.pid} has ended")

    def save(self, path: Path) -> None:
        path.write_text(json.dumps({"pid": self.pid, "started": self.started}) + "\n", encoding="utf-8")

    @classmethod
    def load(cls, path: Path) -> Process | None:
        """Return the process recorded in a pid file, running or not, or None if the file is missing or malformed."""
        try:
            values = json.loads(path.read_text(encoding="utf-8"))
            return cls(int(values["pid"]), str(values["started"]))
        except FileNotFoundError, ValueError, KeyError, TypeError:
            return None


def thread_statuses(pid: int) -> set[str]:
    """Return the statuses of a process's threads. Only on Linux does a thread have one of its own."""
    ids = [pid]
    if sys.platform == "linux":
        with contextlib.suppress(psutil.NoSuchProcess):
            ids = [thread.id for thread in psutil.Process(pid).threads()]
    return set(map(_status_of, ids))


def _status_of(pid: int) -> str:
    try:
        return psutil.Process(pid).status()
    except psutil.NoSuchProcess:
        return psutil.STATUS_DEAD


def _process_start_identity(process: psutil.Process) -> str:
    """Return a process's start time in a form that survives a step of the clock."""
    if sys.platform == "darwin":
        return str(int(process.create_time()))
    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    ticks = round((process.create_time() - psutil.boot_time()) * os.sysconf("SC_CLK_TCK"))
    return f"{boot}:{ticks}"


class ParentExitPipe:
    """A pipe through which child processes detect that their parent has exited, for any reason.

    The pipe is the children's standard input (``--exit-with-stdin``), and only this process holds the write end.
    Linux's parent-death signal is no substitute: it is sent when the *thread* that started the child exits.
    """

    def __init__(self) -> None:
        self.child_end, self._parent_end = os.pipe()

    def close(self) -> None:
        for end in (self.child_end, self._parent_end):
            with contextlib.suppress(OSError):
                os.close(end)


def spawn(
    arguments: Sequence[str],
    *,
    log: Path,
    exit_pipe: ParentExitPipe | None,
    program: Sequence[str] | None = None,
    variables: Mapping[str, str] | None = None,
) -> Process:
    """Start ``raftfs ARGUMENTS``, and append its output to ``log``. ``program`` replaces the ``raftfs`` command; it
    must ``exec`` the server, not start it as a child. ``variables`` are added to the environment.

    Without ``exit_pipe``, the child outlives this process. With it, the child exits with this process and gets its own
    process group in this session, so Ctrl-C does not reach it and this process can stop it cleanly. If this process
    dies, even a suspended child wakes: the kernel sends SIGHUP and SIGCONT to a stopped, orphaned process group.
    """
    command = [*(program or raftfs_command()), *arguments, *(["--exit-with-stdin"] if exit_pipe else [])]
    with open_private(log, "ab") as output:
        child = subprocess.Popen(
            command,
            stdin=exit_pipe.child_end if exit_pipe else subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env={**raftfs_environment(), **(variables or {})},
            cwd=log.parent,
            start_new_session=exit_pipe is None,
            process_group=None if exit_pipe is None else 0,
        )
    found = Process.find(child.pid)
    # From here on the process is tracked by pid and start time, so suppress the warning about an abandoned Popen.
    child.returncode = 0
    return found or Process(child.pid, "ended at once")


def stop_processes(processes: Sequence[Process], timeout_s: float) -> None:
    """Send SIGTERM to all processes, even suspended ones, and kill those still running after ``timeout_s``."""
    for process in processes:
        process.send(signal.SIGTERM)
        process.send(signal.SIGCONT)
    deadline = time.monotonic() + timeout_s
    for process in processes:
        if not process.wait_gone(max(0.0, deadline - time.monotonic())):
            process.send(signal.SIGKILL)
            process.wait_gone(timeout_s)
