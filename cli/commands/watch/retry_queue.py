"""The persistent queue of changes for which the ``raftfs watch --exec`` command failed."""

import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec

from raftfs import limits
from raftfs.common import paths
from raftfs.common.backoff import Backoff
from raftfs.common.disk import fsync
from raftfs.common.wording import describe_decode_error, plural
from raftfs.errors import ConfigError, TooLarge
from raftfs_cli.terminal import output

WATCH_RETRY_S_MAX: Final = 600.0
WATCH_RETRIES_MAX: Final = 100_000  # with more failed commands waiting for a retry, `watch --exec` exits

_IN_PLACE_CHANGES: Final = frozenset({"modified", "metadata"})


class ExecJob(msgspec.Struct, frozen=True):
    """One run of the ``--exec`` command: the fields of a ``raftfs.models.Change``, and the revision of its event."""

    revision: int
    change: str
    path: str
    type: str = ""
    source: str = ""
    author: str = ""

    def __str__(self) -> str:
        return f"{self.path} ({self.change}, r{self.revision})"

    @property
    def affected_paths(self) -> tuple[str, ...]:
        return (self.path, self.source) if self.change == "renamed" and self.source else (self.path,)

    def supersedes(self, failed: ExecJob) -> bool:
        """Return True if retrying the earlier job ``failed`` after this job could undo or repeat this job's work."""
        vacated = {"removed": failed.path, "renamed": failed.source}.get(failed.change)
        if vacated and paths.is_inside(self.path, vacated):
            return True
        if self.change in _IN_PLACE_CHANGES:
            return (self.change, self.path) == (failed.change, failed.path)
        return any(paths.is_inside(old, new) for old in failed.affected_paths for new in self.affected_paths)


@dataclass(eq=False)
class FailedJob:
    """A job in the retry queue. ``due_s`` is the time of its next retry, on the monotonic clock."""

    job: ExecJob
    file: Path
    backoff: Backoff = field(default_factory=lambda: Backoff(limits.WATCH_RETRY_S_MIN, WATCH_RETRY_S_MAX))
    due_s: float = 0.0


class RetryQueue:
    """The failed jobs, stored one per file in ``directory``. Jobs from an earlier run are due immediately."""

    def __init__(self, directory: Path) -> None:
        self._directory, self._last_number = directory, 0
        self._failures: dict[FailedJob, None] = {}  # in the order of their changes
        self._failures_by_path: dict[str, list[FailedJob]] = {}

    def __len__(self) -> int:
        return len(self._failures)

    def load(self) -> None:
        """Load the jobs of earlier runs. Raises ConfigError if a file is corrupt."""
        for file in self._job_files():
            try:
                self._insert(FailedJob(msgspec.json.decode(file.read_bytes(), type=ExecJob), file))
            except msgspec.MsgspecError as error:
                raise ConfigError(
                    f"{file} is corrupt ({describe_decode_error(error)}); delete it to skip the retry that it describes"
                ) from None
            self._last_number = int(file.stem)

    def discard_saved_jobs(self) -> None:
        if files := self._job_files():
            output.say(f"discarding {plural(len(files), 'pending retry', 'pending retries')} from earlier runs")
            for file in files:
                file.unlink()
            fsync.sync_directory(self._directory)

    def add(self, job: ExecJob) -> None:
        """Store a job that has just failed. Raises TooLarge if the queue is full."""
        if len(self) >= WATCH_RETRIES_MAX:
            raise TooLarge(
                f"the command has failed for {len(self)} changes. Fix the cause and restart, or pass --no-retry to "
                "skip them"
            )
        if not self._directory.exists():
            self._directory.mkdir(mode=0o700)
            fsync.sync_directory(self._directory.parent)
        self._last_number += 1
        failure = FailedJob(job, self._directory / f"{self._last_number:012}.json")
        fsync.write_durably(failure.file, msgspec.json.encode(job))
        self._insert(failure)
        self.postpone_with_backoff(failure)

    def postpone_with_backoff(self, failure: FailedJob) -> None:
        failure.due_s = time.monotonic() + failure.backoff.advance()

    def remove(self, failure: FailedJob) -> None:
        failure.file.unlink(missing_ok=True)
        fsync.sync_directory(self._directory)
        del self._failures[failure]
        for path in failure.job.affected_paths:
            self._failures_by_path[path].remove(failure)
            if not self._failures_by_path[path]:
                del self._failures_by_path[path]

    def due_jobs(self) -> list[FailedJob]:
        """Return the jobs whose backoff has elapsed, oldest first."""
        now_s = time.monotonic()
        return [failure for failure in self._failures if failure.due_s <= now_s]

    def overlapping_jobs(self, job: ExecJob) -> list[FailedJob]:
        """Return the failed jobs whose paths equal, contain or lie inside the paths of ``job``, oldest first."""
        found = {
            failure
            for path in job.affected_paths
            for near in self._overlap_candidates(path, job)
            for failure in self._failures_by_path.get(near, ())
        }
        return sorted(found, key=lambda failure: failure.file)

    def _overlap_candidates(self, path: str, job: ExecJob) -> Iterator[str]:
        if job.type != "file":
            yield from (known for known in self._failures_by_path if paths.is_inside(known, path))
        while path != paths.ROOT:
            yield path
            path = paths.split(path)[0]

    def _insert(self, failure: FailedJob) -> None:
        self._failures[failure] = None
        for path in failure.job.affected_paths:
            self._failures_by_path.setdefault(path, []).append(failure)

    def _job_files(self) -> list[Path]:
        return sorted(self._directory.glob("[0-9]" * 12 + ".json"))
