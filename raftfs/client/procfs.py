"""Reads process information from /proc (see proc(5)). On macOS, ps(1) provides the subset that local clusters need."""

import calendar
import os
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Self

_PROC = Path("/proc")


class Stat(NamedTuple):
    """The status of a process or thread. ``state`` is a letter, such as ``R`` for running. ``started`` is in clock
    ticks since boot, or on macOS in seconds since the Unix epoch."""

    state: str
    parent: int
    threads: int
    started: int

    @classmethod
    def read(cls, pid: int) -> Self | None:
        if sys.platform == "darwin":
            state, parent, started = ask_ps(pid, "state=,ppid=,lstart=").split(maxsplit=2) or ("", "0", "")
            return cls(state[0], int(parent), 1, calendar.timegm(time.strptime(started))) if state else None
        return cls._read_file(_PROC / str(pid) / "stat")

    @classmethod
    def read_threads(cls, pid: int) -> list[Self]:
        """Return the status of each thread of a process (just one on macOS), or an empty list if it has exited."""
        if sys.platform == "darwin":
            return [stat for stat in [cls.read(pid)] if stat is not None]
        found = (cls._read_file(file) for file in _PROC.joinpath(str(pid), "task").glob("*/stat"))
        return [stat for stat in found if stat is not None]

    @classmethod
    def read_all(cls) -> dict[int, Self]:
        """Return the status of all processes, keyed by PID."""
        found = {int(file.parent.name): cls._read_file(file) for file in _PROC.glob("[0-9]*/stat")}
        return {pid: stat for pid, stat in found.items() if stat is not None}

    @classmethod
    def _read_file(cls, file: Path) -> Self | None:
        try:
            text = file.read_text(encoding="utf-8", errors="replace")
        except FileNotFoundError, ProcessLookupError:
            return None
        # The second field, the program name in parentheses, may contain any character, so split after its end.
        fields = text[text.rindex(")") + 2 :].split()
        return cls(state=fields[0], parent=int(fields[1]), threads=int(fields[17]), started=int(fields[19]))


def ask_ps(pid: int, columns: str) -> str:
    """Return the output of ps(1) for these columns of a process, with times in UTC; empty if it does not exist."""
    environment = {"PATH": os.defpath, "LC_ALL": "C", "TZ": "UTC0"}
    command = ["ps", "-o", columns, "-p", str(pid)]
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False).stdout.strip()


def child_pids(parent: int) -> list[int]:
    """Return the PIDs of a process's children, in ascending order."""
    if sys.platform == "darwin":
        command = ["pgrep", "-P", str(parent)]
        listed = subprocess.run(command, env={"PATH": os.defpath}, capture_output=True, text=True, check=False)
        pids = [int(word) for word in listed.stdout.split()]
    else:
        pids = [pid for pid, stat in Stat.read_all().items() if stat.parent == parent]
    return sorted(pids)


def holder_of(port: int) -> int | None:
    """Return the PID of a process with a socket on this local port, or None if no visible process has one."""
    sockets = set()
    for table in ("tcp", "tcp6"):
        with suppress(FileNotFoundError):  # a machine without IPv6
            rows = [line.split() for line in _PROC.joinpath("net", table).read_text().splitlines()[1:]]
            sockets |= {f"socket:[{row[9]}]" for row in rows if int(row[1].rpartition(":")[2], 16) == port}
    for file in _PROC.glob("[0-9]*/fd/*"):
        with suppress(OSError):  # closed meanwhile, or another user's
            if os.readlink(file) in sockets:
                return int(file.parts[2])
    return None


def command_of(pid: int) -> str:
    """Return the command line of a process, or an empty string if it has exited."""
    with suppress(OSError):
        return _PROC.joinpath(str(pid), "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace").strip()
    return ""


def directory_of(pid: int) -> Path | None:
    """Return the working directory of a process, or None if it cannot be read."""
    with suppress(OSError):
        return _PROC.joinpath(str(pid), "cwd").readlink()
    return None
