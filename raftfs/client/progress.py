"""Progress reporting for transfers, to a callback or a terminal progress bar."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import TypeAlias

lazy from rich.console import Console
lazy from rich.markup import escape
lazy from rich.progress import BarColumn, DownloadColumn, TextColumn, TimeRemainingColumn, TransferSpeedColumn
lazy from rich.progress import Progress as Bar


@dataclass(frozen=True, slots=True)
class Progress:
    """The progress of a transfer, as passed to the ``progress`` callback."""

    path: str
    """The file for which data was most recently transferred."""
    done_bytes: int
    """The number of bytes transferred, including ``resumed_bytes``."""
    total_bytes: int | None
    """The total size of all files, or None while it is unknown."""
    done_files: int
    """The number of completed files."""
    total_files: int
    resumed_bytes: int = 0
    """The number of bytes that were already in the store, from an earlier attempt or an unchanged part of an older
    version."""


ProgressCallback: TypeAlias = Callable[[Progress], object]
"""Called frequently, so it should return quickly. ``Client`` calls it on the calling thread, ``AsyncClient`` on its
event loop."""


class Tally:
    """Sums the progress of all files of a transfer, and reports the total to a callback."""

    def __init__(self, report: ProgressCallback | None, total_bytes: int | None, total_files: int) -> None:
        self._report = report
        self._progress = Progress("", 0, total_bytes, 0, total_files)

    def set_total_if_unknown(self, total_bytes: int) -> None:
        """Set the total size for a single-file download, which is known only once the download has started."""
        if self._progress.total_bytes is None:
            self._progress = replace(self._progress, total_bytes=total_bytes)

    def progress_callback_for_file(self, path: str) -> Callable[[int], None]:
        """Return a callback that takes the number of bytes of this file transferred so far. If the file's transfer
        restarts, that number decreases, and so does the total."""
        before = 0

        def on_bytes(done: int) -> None:
            nonlocal before
            step_bytes, before = done - before, done
            self.add(path, step_bytes, 0)

        return on_bytes

    def drop_unfinished(self) -> None:
        """Take the unfinished files out of the totals, because another transfer counts them."""
        now = self._progress
        self._progress = replace(now, total_bytes=now.done_bytes, total_files=now.done_files)
        if self._report is not None:
            self._report(self._progress)

    def add_resumed_bytes(self, found_bytes: int) -> None:
        self._progress = replace(self._progress, resumed_bytes=self._progress.resumed_bytes + found_bytes)

    def add(self, path: str, step_bytes: int, step_files: int) -> None:
        now = self._progress
        done_files = now.done_files + step_files
        self._progress = replace(now, path=path, done_bytes=now.done_bytes + step_bytes, done_files=done_files)
        if self._report is not None:
            self._report(self._progress)


@contextmanager
def progress_reporter(progress: bool | ProgressCallback | None, title: str) -> Iterator[ProgressCallback | None]:
    """Yield the callback for a ``progress`` argument: the caller's function, or a terminal bar if it is True."""
    if callable(progress):
        yield progress
    elif progress and sys.stderr.isatty():
        with progress_bar(lambda _: title) as report:
            yield report
    else:
        yield None


@contextmanager
def progress_bar(name: Callable[[str], str], *, redirect_stdout: bool = True) -> Iterator[ProgressCallback]:
    """Show a progress bar on the terminal, and yield the callback that updates it. ``name`` returns the label for the
    current path. With ``redirect_stdout``, other output is printed above the bar, even if stdout is not a terminal."""
    columns = (TextColumn("{task.description}"), BarColumn(), DownloadColumn(), TransferSpeedColumn())
    console = Console(stderr=True)
    with Bar(*columns, TimeRemainingColumn(), console=console, redirect_stdout=redirect_stdout) as shown:
        task = shown.add_task("", total=None)

        def report(now: Progress) -> None:
            files = f" {now.done_files}/{now.total_files}" if now.total_files > 1 else ""
            title = escape(name(now.path)) + files
            shown.update(task, description=title, completed=now.done_bytes, total=now.total_bytes)

        yield report
