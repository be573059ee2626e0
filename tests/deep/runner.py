"""Runs parts, records their results, and reports what has passed and what remains."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.deep.parts import MINUTES_MAX, Part
from tests.deep.results import Result, Results
from tests.deep.sources import Sources

_PARTS_AT_ONCE = 2  # most parts wait much of their time
_POLL_S = 0.1
_FAILURE_LINES = 30
_EXIT_SKIPPED = 77  # as in Automake
_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@dataclass(frozen=True)
class _Run:
    part: Part
    process: subprocess.Popen[bytes]
    digest: str
    commit: str
    started_s: float


class Runner:
    """For the work tree at ``root``. The results and each part's last output are in its directory ``.deep``."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._folder = root / ".deep"
        self._folder.mkdir(exist_ok=True)
        self._results = Results(self._folder / "results.jsonl")

    def remaining(self, parts: Sequence[Part]) -> list[Part]:
        sources = Sources(self._root)
        results = [self._results.current(part.name, sources.digest(part)) for part in parts]
        return [part for part, result in zip(parts, results, strict=True) if not _is_settled(result)]

    def run(self, parts: Sequence[Part]) -> None:
        """Run all parts, even if some fail. One that is interrupted has no result.

        Raises ``KeyboardInterrupt`` on a signal to stop, once the running parts have ended.
        """
        waiting = list(parts)
        running: list[_Run] = []
        try:
            with _stop_signals() as received:
                while waiting or running:
                    if received:
                        raise KeyboardInterrupt
                    if waiting and _may_start(waiting[0], running):
                        running.append(self._start(waiting.pop(0)))
                        continue
                    time.sleep(_POLL_S)
                    for run in [run for run in running if run.process.poll() is not None]:
                        running.remove(run)
                        self._finish(run)
        finally:
            for run in running:
                os.killpg(run.process.pid, signal.SIGINT)  # on which the tests clean up
            for run in running:
                run.process.wait()

    def report(self, parts: Sequence[Part]) -> None:
        sources = Sources(self._root)
        passed = []
        skipped = []
        remaining = []
        for part in parts:
            current = self._results.current(part.name, sources.digest(part))
            earlier = next((result for result in self._results.of(part.name) if result.passed), None)
            if current is not None and current.passed:
                passed.append(f"{part.name:26}{_describe(current)}")
            elif current is not None and current.is_skipped:
                skipped.append(f"{part.name:26}see {self._log(part)}")
            elif current is not None:
                remaining.append(f"{part.name:26}{_describe(current)}; see {self._log(part)}")
            elif earlier is not None:
                remaining.append(f"{part.name:26}{_describe(earlier)}, but has changed since")
            else:
                remaining.append(part.name)
        print(f"Passed for the present source: {len(passed)} of {len(parts)} parts", *passed, sep="\n  ")
        if skipped:
            print("SKIPPED:", *skipped, sep="\n  ")
        if remaining:
            print("Remaining:", *remaining, sep="\n  ")

    def _start(self, part: Part) -> _Run:
        digest = Sources(self._root).digest(part)
        describe = ["git", "describe", "--always", "--dirty", "--exclude=*"]
        commit = subprocess.check_output(describe, cwd=self._root, text=True).strip()
        environment = os.environ | {
            "bin": os.path.dirname(sys.executable),
            "RAFTFS_TEST_ALL": "1",  # tests that this machine cannot run fail instead of being skipped
        }
        environment.pop("MAKEFLAGS", None)  # some tests run make
        print(f"{part.name} has started; its output is in {self._log(part)}", flush=True)
        with self._log(part).open("wb") as log:
            process = subprocess.Popen(
                ["bash", "-c", part.command],
                cwd=self._root,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        return _Run(part, process, digest, commit, time.monotonic())

    def _finish(self, run: _Run) -> None:
        minutes = round((time.monotonic() - run.started_s) / 60, 1)
        code = run.process.returncode
        result = Result(run.part.name, run.digest, run.commit, code == 0, minutes, is_skipped=code == _EXIT_SKIPPED)
        self._results.add(result)
        if not result.passed:
            print(*self._log(run.part).read_text(errors="replace").splitlines()[-_FAILURE_LINES:], sep="\n")
        print(f"{run.part.name} {_describe(result)}", flush=True)

    def _log(self, part: Part) -> Path:
        return self._folder / f"{part.name.replace('/', '-')}.log"


@contextmanager
def _stop_signals() -> Iterator[list[int]]:
    """Collect the signals to stop. A handler that raises could do so while a part starts, and leave it running."""
    received: list[int] = []
    handlers = {number: signal.signal(number, lambda number, _: received.append(number)) for number in _STOP_SIGNALS}
    try:
        yield received
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)


def _may_start(part: Part, running: Sequence[_Run]) -> bool:
    if part.is_alone or any(run.part.is_alone for run in running):
        return not running
    return len(running) < _PARTS_AT_ONCE


def _is_settled(result: Result | None) -> bool:
    return result is not None and (result.passed or result.is_skipped)


def _describe(result: Result) -> str:
    if result.is_skipped:
        return "was SKIPPED"
    verdict = "passed" if result.passed else "FAILED"
    excess = f" (above {MINUTES_MAX}: split it)" if result.minutes > MINUTES_MAX else ""
    return f"{verdict} at {result.commit} in {result.minutes:g} minutes{excess}"
