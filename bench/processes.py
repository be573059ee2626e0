"""Finds, runs and stops the programs of other projects."""

import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

_READY_TIMEOUT_S: Final = 90.0
_COMMAND_TIMEOUT_S: Final = 120.0


def find(program: str) -> str:
    """Return the path of a program. Prefer the copy that ``scripts/clients.sh --bench`` installed."""
    installed = map(str, Path(sys.prefix).glob("clients/*/bin"))
    path = shutil.which(program, path=":".join([*installed, os.environ["PATH"], "/usr/sbin"]))
    if path is None:
        raise FileNotFoundError(f"{program} is not installed; see bench/README.md")
    return path


def version(program: str, argument: str = "--version") -> str:
    """Return the version that a program prints, or else that of its conda package: Garage's prints only a commit."""
    packages = [path.stem for path in Path(find(program)).parents[1].glob(f"conda-meta/{program}-*.json")]
    found = re.search(r"RELEASE\.[\d-]+|\d+\.\d+(\.\d+)?", " ".join([output([program, argument]), *packages]))
    return found[0] if found else "(unknown version)"


def output(
    command: Sequence[object],
    environment: Mapping[str, str] | None = None,
    stdin: str = "",
    timeout_s: float = _COMMAND_TIMEOUT_S,
) -> str:
    """Run a command and return its output. Raise OSError if it fails."""
    done = subprocess.run(
        _resolve(command),
        env=_environment(environment),
        input=stdin,
        capture_output=True,
        text=True,
        timeout=timeout_s,
    )
    if done.returncode:
        raise OSError(f"{command[0]} exited with status {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


@contextmanager
def running(
    commands: Sequence[Sequence[object]], directory: Path, environment: Mapping[str, str] | None = None
) -> Iterator[list[int]]:
    """Run servers in ``directory`` and yield their process IDs. If the block fails, print the end of their logs."""
    variables = _environment({"HOME": str(directory), **(environment or {})})
    logs = [directory / f"server{number}.log" for number in range(len(commands))]
    with ExitStack() as stack:
        pids = []
        for command, path in zip(commands, logs, strict=True):
            log = stack.enter_context(path.open("wb"))
            process = subprocess.Popen(_resolve(command), cwd=directory, env=variables, stdout=log, stderr=log)
            stack.enter_context(process)
            stack.callback(process.kill)
            pids.append(process.pid)
        try:
            yield pids
        except Exception:
            for path in logs:
                print(f"{path}:\n{path.read_text(errors='replace')[-600:]}", file=sys.stderr)
            raise


def wait_for[T](probe: Callable[[], T | None], what: str, interval_s: float = 0.2) -> T:
    """Call ``probe`` until it returns a true value without raising OSError, and return that value."""
    deadline, last_error = time.monotonic() + _READY_TIMEOUT_S, None
    while time.monotonic() < deadline:
        try:
            if found := probe():
                return found
        except OSError as error:
            last_error = error
        time.sleep(interval_s)
    raise TimeoutError(f"{what} was not ready after {_READY_TIMEOUT_S:g} s") from last_error


def _resolve(command: Sequence[object]) -> list[str]:
    return [find(str(command[0])), *map(str, command[1:])]


def _environment(variables: Mapping[str, str] | None) -> dict[str, str]:
    """Return an environment without the user's proxies, credentials and settings."""
    return {"PATH": os.environ["PATH"], **(variables or {})}
