"""The Ansible control node: runs the playbooks of ``deploy/`` as an administrator would, and saves their output."""

import asyncio
import json
import os
import re
import signal
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from tests.deploy.harness import interpreter
from tests.deploy.harness.fleet import Fleet, child_pids
from tests.deploy.harness.wheels import ROOT
from tests.deploy.machines import Groups, render_inventory

DEPLOY: Final = ROOT / "deploy"
ANSIBLE_BIN: Final = Path(os.environ.get("RAFTFS_TEST_ANSIBLE_BIN") or Path(sys.executable).parent)
_PLAYBOOK_S_MAX: Final = 900.0
_CONCURRENT_RUNS_MAX: Final = 4  # with more, sudo can wait for a core for longer than Ansible waits for sudo
_SHOWN_LINES: Final = 60
_RECAP: Final = re.compile(r"^(\S+)\s+: ok=(\d+)\s+changed=(\d+)\s+unreachable=(\d+)\s+failed=(\d+)", re.MULTILINE)

_CHANGED: Final = re.compile(r"^changed: \[([^\] ]+)", re.MULTILINE)


class PlaybookFailed(Exception):
    """A playbook failed when it should have succeeded, or the reverse."""


@dataclass(frozen=True)
class PlaybookResult:
    """The exit code and the output of a playbook run."""

    code: int
    output: str

    @property
    def change_counts(self) -> dict[str, int]:
        return {name: int(changed) for name, _, changed, _, _ in _RECAP.findall(self.output)}

    @property
    def changed_hosts(self) -> dict[str, int]:
        return {name: count for name, count in self.change_counts.items() if count}

    def hosts_changed_by(self, task: str) -> list[str]:
        """Return the hosts on which ``task`` changed something, in order."""
        parts = re.split(r"^(?:PLAY|TASK) \[", self.output, flags=re.MULTILINE)
        return [host for part in parts if part.startswith(f"{task}] ") for host in _CHANGED.findall(part)]


@dataclass(frozen=True)
class KillPoint:
    """The moment ``delay_s`` after the start of task number ``task``, counted from the play whose name begins so."""

    play: str
    task: int
    delay_s: float

    async def wait(self, process: asyncio.subprocess.Process, log: Path) -> None:
        while process.returncode is None:
            if log.read_text(errors="replace").partition(f"PLAY [{self.play}")[2].count("\nTASK [") >= self.task:
                break
            await asyncio.sleep(0.1)
        await asyncio.sleep(self.delay_s)


def _kill_tree(pid: int) -> None:
    """Ansible's workers have process groups of their own."""
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGSTOP)
        for child in child_pids(pid):
            _kill_tree(child)
        os.kill(pid, signal.SIGKILL)


class AnsibleController:
    """Runs playbooks against a fleet, and stores the inventory and the output of every run in ``folder``. ``project``
    has the playbooks, ``ansible.cfg``, and in ``bin`` any programs that replace those of this host."""

    def __init__(self, fleet: Fleet, folder: Path, project: Path = DEPLOY) -> None:
        self._fleet, self._folder = fleet, folder
        self._project = project
        self._count = 0
        self._slots = asyncio.Semaphore(_CONCURRENT_RUNS_MAX)
        folder.mkdir(parents=True, exist_ok=True)

    async def play(
        self,
        playbook: str,
        groups: Groups,
        variables: Mapping[str, Any],
        *options: str,
        extra: Mapping[str, Any],
        must_fail: bool,
        kill: KillPoint | None = None,
    ) -> PlaybookResult:
        """Run a playbook with an inventory of these groups. ``variables`` apply to all hosts, and ``extra`` overrides
        all other variables. Raise PlaybookFailed if the playbook fails or, with ``must_fail``, if it succeeds."""
        path = self._folder / f"{self._count + 1:02}.inventory.yml"
        path.write_text(render_inventory(groups, self._fleet.ssh_config, variables))
        return await self.play_inventory(path, playbook, *options, extra=extra, must_fail=must_fail, kill=kill)

    async def play_inventory(
        self,
        path: Path,
        playbook: str,
        *options: str,
        extra: Mapping[str, Any],
        must_fail: bool = False,
        kill: KillPoint | None = None,
    ) -> PlaybookResult:
        """Like ``play``, with an existing inventory. The SSH settings for its machines come from the environment."""
        self._count += 1
        name = f"{self._count:02}-{playbook.removesuffix('.yml')}"
        program = str(ANSIBLE_BIN / "ansible-playbook")
        command = [program, "-i", str(path), "--diff", str(self._project / playbook), *options]
        if extra:
            command += ["--extra-vars", json.dumps(extra)]
        log = self._folder / f"{name}.log"
        async with self._slots:
            code = await self._run(command, log, kill)
        output = log.read_text(errors="replace")
        if code is None or (code != 0) != must_fail:
            end = "\n".join(output.splitlines()[-_SHOWN_LINES:])
            how = f"not done in {_PLAYBOOK_S_MAX:g} s" if code is None else f"exit code {code}"
            raise PlaybookFailed(f"{playbook} {' '.join(options)}: {how}; {log}\n{end}")
        return PlaybookResult(code, output)

    async def _run(self, command: Sequence[str], log: Path, kill: KillPoint | None) -> int | None:
        """Return the command's exit code, or None if it timed out. The process is killed on timeout or cancellation."""
        with log.open("wb") as out:
            process = await asyncio.create_subprocess_exec(
                *self._fleet.hub_prefix,
                *command,
                cwd=self._project,
                env=self._environment(log),
                stdin=asyncio.subprocess.DEVNULL,
                stdout=out,
                stderr=asyncio.subprocess.STDOUT,
            )
            try:
                with suppress(TimeoutError):
                    async with asyncio.timeout(_PLAYBOOK_S_MAX):
                        if kill is not None:
                            await kill.wait(process, log)
                            if process.returncode is None:
                                _kill_tree(process.pid)
                        await process.wait()
                return process.returncode
            finally:
                if process.returncode is None:
                    _kill_tree(process.pid)
                    await process.wait()

    def _environment(self, log: Path) -> dict[str, str]:
        own = {name: value for name, value in os.environ.items() if not name.startswith("ANSIBLE_")}
        home = str(self._folder / "ansible")
        return own | {
            "ANSIBLE_CONFIG": str(self._project / "ansible.cfg"),
            "ANSIBLE_HOME": home,
            "ANSIBLE_LOG_PATH": str(log.with_suffix(".timed")),
            "ANSIBLE_NOCOLOR": "1",
            "ANSIBLE_PYTHON_INTERPRETER": interpreter.PROGRAM,
            "ANSIBLE_SSH_COMMON_ARGS": f"-F {self._fleet.ssh_config}",
            "ANSIBLE_SSH_CONTROL_PATH_DIR": str(self._fleet.folder / "kept"),
            "LC_ALL": "C.UTF-8",
            "PATH": f"{self._project}/bin:{Path(sys.executable).parent}:{own.get('PATH', '')}",
        }
