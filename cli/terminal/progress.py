"""Transfer progress: a bar on a terminal, or one line per finished file in a pipe."""

import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated

import typer

from raftfs.client.progress import Progress, ProgressCallback, progress_bar
from raftfs.common.wording import plural
from raftfs_cli.terminal import output

Quiet = Annotated[bool, typer.Option("--quiet", "-q", help="Do not show progress.")]


class ProgressMeter:
    """Aggregates and displays the progress of all transfers of one command."""

    def __init__(self, verb: str, show: ProgressCallback | None, lines: bool, verbose: bool) -> None:
        self._verb = verb
        self._update_bar = show
        self._prints_file_lines = lines
        self._verbose = verbose
        self._transfers: dict[int, Progress] = {}
        self._started_s = time.monotonic()

    def print_unless_quiet(self, line: str) -> None:
        if self._verbose:
            output.say(line)

    def add_transfer(self) -> ProgressCallback:
        number = len(self._transfers)
        before = resumed_bytes = 0

        def report(now: Progress) -> None:
            nonlocal before, resumed_bytes
            if now.resumed_bytes > resumed_bytes:
                held = output.human_bytes(now.resumed_bytes - resumed_bytes)
                self.print_unless_quiet(f"resuming {now.path}: {held} already transferred")
            resumed_bytes = now.resumed_bytes
            self._transfers[number] = now
            if self._prints_file_lines and now.done_files > before:
                output.print_lines(f"{self._verb} {now.path}")
            before = now.done_files
            self._refresh_bar(now.path)

        self._transfers[number] = Progress("", 0, None, 0, 0)
        return report

    def _refresh_bar(self, path: str) -> None:
        if self._update_bar is None:
            return
        all_ = self._transfers.values()
        totals = [each.total_bytes for each in all_]
        total = None if None in totals else sum(filter(None, totals))
        done_files, total_files = sum(each.done_files for each in all_), sum(each.total_files for each in all_)
        self._update_bar(Progress(path, sum(each.done_bytes for each in all_), total, done_files, total_files))

    def summary(self, files: int, size: int) -> str:
        seconds = max(time.monotonic() - self._started_s, 1e-3)
        rate = output.human_bytes(int(size / seconds))
        return f"{plural(files, 'file')}, {output.human_bytes(size)} in {seconds:.1f} s ({rate}/s)"


@contextmanager
def open_progress_meter(verb: str, *, quiet: bool, to_stdout: bool = False) -> Iterator[ProgressMeter]:
    """Yield a ``ProgressMeter``. Pass ``to_stdout`` if standard output carries file content and must stay clean."""
    quiet = quiet or output.is_json_mode()
    lines = not quiet and not to_stdout and not sys.stdout.isatty()
    if quiet or not sys.stderr.isatty():
        yield ProgressMeter(verb, None, lines, verbose=not quiet)
        return
    # With redirect_stdout, rich would send standard output to the terminal that shows the bar.
    with progress_bar(lambda path: output.printable(path.rsplit("/", 1)[-1][-40:]), redirect_stdout=False) as show:
        yield ProgressMeter(verb, show, lines, verbose=True)
