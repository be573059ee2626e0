"""The persistent queue of changes for which the ``raftfs watch --exec`` command failed."""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from raftfs import limits, paths
from raftfs.disk import fsync
from raftfs.errors import ConfigError, TooLarge
from raftfs.wording import decoding_problem, plural
from raftfs_cli.terminal import output

_IN_PLACE: Final = frozenset({"modified", "metadata"})


class Job(msgspec.Struct, frozen=True):
    """One run of the command: the fields of a ``raftfs.models.Change``, and the revision of its event."""

    revision: int
    change: str
    path: str
    type: str = ""
    source: str = ""

    def __str__(self) -> str:
        return f"{self.path} ({self.change}, r{self.revision})"

    @property
    def paths(self) -> tuple[str, ...]:
        return (self.path, self.source) if self.change == "renamed" and self.source else (self.path,)

    def supersedes(self, failed: Job) -> bool:
        """Return True if retrying the earlier job ``failed`` after this job could undo or repeat this job's work."""
        vacated = {"removed": failed.path, "renamed": failed.source}.get(failed.change)
        if vacated and paths.is_inside(self.path, vacated):
            return True
        if self.change in _IN_PLACE:
            return (self.change, self.path) == (failed.change, failed.path)
        return any(paths.is_inside(old, new) for old in failed.paths for new in self.paths)


@dataclass(eq=False)
class Failure:
    """A job in the retry queue. ``due_s`` is on the monotonic clock."""

    job: Job
    file: Path
    backoff_s: float = limits.WATCH_RETRY_S_MIN
    due_s: float = 0.0


class RetryQueue:
    """The failed jobs, stored one per file in ``directory``. Jobs from an earlier run are due immediately."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._last = folder, 0
        self._failures: dict[Failure, None] = {}  # in the order of their changes
        self._at: dict[str, list[Failure]] = {}

    def __len__(self) -> int:
        return len(self._failures)

    def load(self) -> None:
        """Load the jobs of earlier runs. Raises ConfigError if a file is corrupt."""
        for file in self._files():
            try:
                self._insert(Failure(msgspec.json.decode(file.read_bytes(), type=Job), file))
            except msgspec.MsgspecError as error:
                raise ConfigError(
                    f"{file} is corrupt ({decoding_problem(error)}); delete it to skip the retry that it describes"
                ) from None
            self._last = int(file.stem)

    def discard(self) -> None:
        if files := self._files():
            output.say(f"discarding {plural(len(files), 'pending retry', 'pending retries')} from earlier runs")
            for file in files:
                file.unlink()
            fsync.sync_directory(self._folder)

    def add(self, job: Job) -> None:
        """Store a job that has just failed. Raises TooLarge if the queue is full."""
        if len(self) >= limits.WATCH_RETRIES_MAX:
            raise TooLarge(
                f"the command has failed for {len(self)} changes. Fix the cause and restart, or pass --no-retry to "
                "skip them"
            )
        if not self._folder.exists():
            self._folder.mkdir(mode=0o700)
            fsync.sync_directory(self._folder.parent)
        self._last += 1
        failure = Failure(job, self._folder / f"{self._last:012}.json")
        fsync.write_durably(failure.file, msgspec.json.encode(job))
        self._insert(failure)
        self.postpone(failure)

    def postpone(self, failure: Failure) -> None:
        failure.due_s = time.monotonic() + failure.backoff_s
        failure.backoff_s = min(2 * failure.backoff_s, limits.WATCH_RETRY_S_MAX)

    def remove(self, failure: Failure) -> None:
        failure.file.unlink(missing_ok=True)
        fsync.sync_directory(self._folder)
        del self._failures[failure]
        for path in failure.job.paths:
            self._at[path].remove(failure)
            if not self._at[path]:
                del self._at[path]

    def due(self) -> list[Failure]:
        """Return the jobs whose backoff has elapsed, oldest first."""
        now_s = time.monotonic()
        return [failure for failure in self._failures if failure.due_s <= now_s]

    def overlapping(self, job: Job) -> list[Failure]:
        """Return the failed jobs at, above or below the paths of ``job``, oldest first."""
        found = {failure for path in job.paths for near in self._near(path, job) for failure in self._at.get(near, ())}
        return sorted(found, key=lambda failure: failure.file)

    def _near(self, path: str, job: Job) -> Iterator[str]:
        if job.type != "file":
            yield from (known for known in self._at if paths.is_inside(known, path))
        while path != paths.ROOT:
            yield path
            path = paths.split(path)[0]

    def _insert(self, failure: Failure) -> None:
        self._failures[failure] = None
        for path in failure.job.paths:
            self._at.setdefault(path, []).append(failure)

    def _files(self) -> list[Path]:
        return sorted(self._folder.glob("[0-9]" * 12 + ".json"))
