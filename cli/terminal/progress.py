"""Transfer progress: a bar on a terminal, or one line per finished file in a pipe."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated

import typer

from raftfs.client.progress import Progress, Report, bar
from raftfs.wording import plural
from raftfs_cli.terminal import output

Quiet = Annotated[bool, typer.Option("--quiet", "-q", help="Do not show progress.")]


class Meter:
    """Aggregates and displays the progress of all transfers of one command."""

    def __init__(self, verb: str, show: Report | None, lines: bool, talks: bool) -> None:
        self._verb = verb
        self._show = show
        self._lines = lines
        self._talks = talks
        self._transfers: dict[int, Progress] = {}
        self._started_s = time.monotonic()

    def say(self, line: str) -> None:
        """Print a message, unless --quiet is given."""
        if self._talks:
            output.say(line)

    def transfer(self) -> Report:
        """Register a transfer and return its progress callback."""
        number = len(self._transfers)
        before = resumed_bytes = 0

        def report(now: Progress) -> None:
            nonlocal before, resumed_bytes
            if now.resumed_bytes > resumed_bytes:
                held = output.human_bytes(now.resumed_bytes - resumed_bytes)
                self.say(f"resuming {now.path}: {held} already transferred")
            resumed_bytes = now.resumed_bytes
            self._transfers[number] = now
            if self._lines and now.done_files > before:
                output.emit(f"{self._verb} {now.path}")
            before = now.done_files
            self._refresh(now.path)

        self._transfers[number] = Progress("", 0, None, 0, 0)
        return report

    def _refresh(self, path: str) -> None:
        if self._show is None:
            return
        all_ = self._transfers.values()
        totals = [each.total_bytes for each in all_]
        total = None if None in totals else sum(filter(None, totals))
        done_files, total_files = sum(each.done_files for each in all_), sum(each.total_files for each in all_)
        self._show(Progress(path, sum(each.done_bytes for each in all_), total, done_files, total_files))

    def summary(self, files: int, size: int) -> str:
        seconds = max(time.monotonic() - self._started_s, 1e-3)
        rate = output.human_bytes(int(size / seconds))
        return f"{plural(files, 'file')}, {output.human_bytes(size)} in {seconds:.1f} s ({rate}/s)"


@contextmanager
def metering(verb: str, *, quiet: bool, to_stdout: bool = False) -> Iterator[Meter]:
    """Yield a ``ProgressMeter``. With ``to_stdout``, standard output is reserved, so no lines are printed there."""
    quiet = quiet or output.json_wanted()
    lines = not quiet and not to_stdout and not sys.stdout.isatty()
    if quiet or not sys.stderr.isatty():
        yield Meter(verb, None, lines, talks=not quiet)
        return
    # With redirect_stdout, rich would send standard output to the terminal that shows the bar.
    with bar(lambda path: output.printable(path.rsplit("/", 1)[-1][-40:]), redirect_stdout=False) as show:
        yield Meter(verb, show, lines, talks=True)
