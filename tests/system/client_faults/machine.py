"""A client machine: runs ``raftfs`` commands whose files and state are on one disk, and applies faults to them."""

import os
import random
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from raftfs.testing.processes import raftfs_environment
from tests.support.repository import ROOT
from tests.system.client_faults.disk import ClientDisk
from tests.system.client_faults.faults import Fault, FaultKind
from tests.system.client_faults.launcher import Launch

_COMMAND_S_MAX: Final = 240


class Launchers(ExitStack):
    """A pool of ``launcher`` processes. Each runs one command at a time."""

    def __init__(self) -> None:
        super().__init__()
        self._idle: list[subprocess.Popen[str]] = []

    def acquire(self) -> subprocess.Popen[str]:
        if self._idle:
            return self._idle.pop()
        command = [sys.executable, "-m", Launch.__module__]
        pipe = subprocess.PIPE
        return self.enter_context(
            subprocess.Popen(command, cwd=ROOT, env=raftfs_environment(), stdin=pipe, stdout=pipe, text=True)
        )

    def release(self, launcher: subprocess.Popen[str]) -> None:
        self._idle.append(launcher)


@dataclass(frozen=True)
class Result:
    status: int  # negative for a signal
    output: str  # standard output and standard error
    operations: list[str]  # on the files of the disk


class Command:
    """A running command. A thread calls ``on_stop`` when it has reached the point of its fault."""

    def __init__(self, launchers: Launchers, launch: Launch, on_stop: Callable[[Command], None]) -> None:
        self._launchers = launchers
        self._launch = launch
        self._on_stop = on_stop
        self.is_running = True
        self._launcher = launchers.acquire()
        print(msgspec.json.encode(launch).decode(), file=self._launcher.stdin, flush=True)
        _, self.pid = self._next_event()
        supervisor = ThreadPoolExecutor(1)
        self._result = supervisor.submit(self._supervise)
        supervisor.shutdown(wait=False)

    def _next_event(self) -> tuple[str, int]:
        event, number = self._launcher.stdout.readline().split()
        return event, int(number)

    def _supervise(self) -> Result:
        event, status = self._next_event()
        while event == "stopped":
            self._on_stop(self)
            self.send_signal(signal.SIGCONT)
            event, status = self._next_event()
        self.is_running = False
        self._launchers.release(self._launcher)
        output = Path(self._launch.output).read_text(errors="replace")
        return Result(status, output, Path(self._launch.trace).read_text().splitlines())

    def output(self) -> str:
        """Return what the command has printed so far."""
        return Path(self._launch.output).read_text(errors="replace")

    def send_signal(self, number: int) -> None:
        if self.is_running:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def wait(self) -> Result:
        return self._result.result(_COMMAND_S_MAX)


class Machine:
    """``scratch`` is a directory outside the disk, for example for mount points."""

    def __init__(
        self,
        launchers: Launchers,
        disk: ClientDisk,
        scratch: Path,
        environment: Mapping[str, str],
        planted_bug: Callable[[], None] | None,
    ) -> None:
        self.disk = disk
        self.scratch = scratch
        self.environment = {
            **environment,
            "XDG_STATE_HOME": str(disk.path / "state"),
            "XDG_CACHE_HOME": str(disk.path / "cache"),
            "XDG_CONFIG_HOME": str(disk.path / "config"),
        }
        self._launchers = launchers
        self._planted_bug = planted_bug and f"{planted_bug.__module__}:{planted_bug.__name__}"
        self._commands: list[Command] = []
        self._has_power = True

    def run(self, arguments: Sequence[str | Path], fault: Fault | None = None) -> Result:
        return self.start(arguments, fault).wait()

    def start(self, arguments: Sequence[str | Path], fault: Fault | None = None) -> Command:
        """Start ``raftfs`` with these arguments. The command must stay in the foreground."""
        output = self.scratch / f"{len(self._commands)}.output"
        trace = output.with_suffix(".trace")
        output.touch()
        trace.touch()
        launch = Launch(
            arguments=[*map(str, arguments)],
            environment=self.environment,
            output=str(output),
            trace=str(trace),
            disk=str(self.disk.path),
            stop_at=fault.operation if fault else None,
            stop_delay_s=fault.delay_s if fault else 0,
            planted_bug=self._planted_bug,
        )
        command = Command(self._launchers, launch, lambda stopped: self.strike(stopped, fault))
        self._commands.append(command)
        return command

    def strike(self, command: Command, fault: Fault) -> None:
        """Apply a fault now. After a power cut, the disk is unusable until ``recover_from``."""
        match fault.kind:
            case FaultKind.KILL:
                command.send_signal(signal.SIGKILL)
            case FaultKind.INTERRUPT:
                command.send_signal(signal.SIGINT)
            case FaultKind.POWER_CUT:
                self._cut_power(fault)
                command.send_signal(signal.SIGKILL)
            case FaultKind.FULL_DISK:
                self.disk.fill(fault.free_bytes)

    def _cut_power(self, fault: Fault) -> None:
        if self._has_power:
            self._has_power = False
            for command in self._commands:
                command.send_signal(signal.SIGKILL)
            self.disk.cut_power(random.Random(fault.seed))

    def recover_from(self, fault: Fault) -> None:
        """End a fault. A power cut that has not struck yet does so first."""
        if fault.kind in (FaultKind.POWER_CUT, FaultKind.LATE_POWER_CUT):
            self.kill_commands()
            self._cut_power(fault)
            self.disk.power_on()
            self._has_power = True
        elif fault.kind is FaultKind.FULL_DISK:
            self.disk.free_space()

    def kill_commands(self) -> None:
        for command in self._commands:
            command.send_signal(signal.SIGKILL)
        for command in self._commands:
            command.wait()
