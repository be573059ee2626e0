"""Tracks the files that a replicator has skipped, and schedules their retries.

An entry means that the target may differ from the source at and below its path, so a retry compares that subtree. When
the list is full, entries are merged into their common directory, which bounds its size without losing a file.
"""

import logging
import time
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from raftfs import limits
from raftfs.common import paths
from raftfs.common.backoff import Backoff
from raftfs.copying.replication.batch import SINGLE_ENTRY_KINDS, changed_paths, is_replicated
from raftfs.errors import InvalidPath
from raftfs.models import Change
from raftfs.models.replication import FailedPath

log = logging.getLogger(__name__)

SKIPPED_FILE_RETRY_S_MIN: Final = 10.0  # backoff before skipped files are retried; doubled each time

_TOTAL_PATH_BYTES_MAX: Final = 32 * 1024  # for all entries, because the list is part of a transaction
_BACKOFF_DURATION_RATIO: Final = 20  # the backoff after a retry is at least this many times its duration


def path_too_long_message(path: str) -> str | None:
    if (size := len(path.encode())) <= limits.PATH_BYTES_MAX:
        return None
    return (
        f"a path of {size} bytes exceeds the limit of {limits.PATH_BYTES_MAX}: at the source, move a directory above "
        "it to a shorter path"
    )


def _nearest_valid_ancestor_or_self(path: str) -> str:
    if len(path) > limits.PATH_BYTES_MAX:
        path = paths.split(path[: limits.PATH_BYTES_MAX + 1])[0]
    while True:
        try:
            return paths.normalize(path)
        except InvalidPath:
            path = paths.split(path)[0]


class SkippedFileList:
    """The files that replication has skipped below ``roots``. No listed path is inside another listed path."""

    def __init__(self, roots: Sequence[str], entries: Iterable[FailedPath] = ()) -> None:
        self._roots = roots
        self._entries: dict[str, FailedPath] = {}
        for entry in entries:
            self.add_entry(entry)

    @property
    def entries(self) -> list[FailedPath]:
        return [entry for _, entry in sorted(self._entries.items())]

    def add(self, path: str, reason: str) -> None:
        log.error("%.5000s is NOT replicated: %s", path, reason)
        self._insert_within_size_limit(path, reason, 1)

    def add_entry(self, entry: FailedPath) -> None:
        self._insert_within_size_limit(entry.path, entry.reason, entry.files)

    def discard(self, path: str) -> None:
        """Remove the entry of a file that is about to be replicated again."""
        self._entries.pop(path, None)

    def clear(self, trees: Collection[str]) -> None:
        """Remove the entries inside subtrees that are about to be compared."""
        for path in [path for path in self._entries if any(one in trees for one in (path, *paths.ancestors(path)))]:
            del self._entries[path]

    def find_at_or_above(self, path: str) -> FailedPath | None:
        return next((self._entries[one] for one in (path, *paths.ancestors(path)) if one in self._entries), None)

    def is_needed_by_change(self, change: Change) -> bool:
        """Return True if a change depends on a skipped file, which the target may lack."""
        named = [path for path in (change.path, change.source) if path is not None] if self._entries else []
        if any(map(self.find_at_or_above, named)):
            return True
        return change.change not in SINGLE_ENTRY_KINDS and any(is_replicated(path, named) for path in self._entries)

    def apply_path_change(self, change: Change) -> None:
        """Update the list of skipped files after a rename, copy or removal on the target."""
        moved = []
        if (source := change.source) is not None:
            above = self.find_at_or_above(source)
            moved = [
                (change.path + path[len(source) :], entry)
                for path, entry in self._entries.items()
                if entry is above or paths.is_inside(path, source)
            ]
        self.clear(changed_paths(change))
        for path, entry in moved:
            self._insert_within_size_limit(path, entry.reason, entry.files)

    def _insert_within_size_limit(self, path: str, reason: str, files: int) -> None:
        if not is_replicated(path := _nearest_valid_ancestor_or_self(path), self._roots):
            return
        self._merge_entries(above.path if (above := self.find_at_or_above(path)) else path, reason, files)
        while (
            len(self._entries) > limits.FAILED_PATHS_MAX
            or sum(len(path.encode()) for path in self._entries) > _TOTAL_PATH_BYTES_MAX
        ):
            counts = Counter(directory for path in self._entries for directory in paths.ancestors(path))
            shared = [path for path, count in counts.items() if count > 1 and is_replicated(path, self._roots)]
            if not shared:
                return
            self._merge_entries(max(shared, key=lambda path: (len(paths.components(path)), counts[path])), reason, 0)

    def _merge_entries(self, path: str, reason: str, files: int) -> None:
        """Replace the entries at and below a path with a single entry that keeps the first reason."""
        merged = [self._entries.pop(one) for one in [*self._entries] if paths.is_inside(one, path)]
        reason = merged[0].reason if merged else reason[: limits.FAILURE_REASON_CHARACTERS_MAX]
        self._entries[path] = FailedPath(path=path, reason=reason, files=files + sum(one.files for one in merged))


def count_skipped_files(entries: Iterable[FailedPath] | None) -> int:
    return sum(entry.files for entry in entries or ())


class SkippedFileRetrySchedule:
    """Exponential backoff for retrying all skipped files. An earlier replicator's failures are due immediately."""

    def __init__(self, unreadable_chunks: set[str]) -> None:
        self._unreadable_chunks = unreadable_chunks
        self._due_s = 0.0
        self._backoff = Backoff(SKIPPED_FILE_RETRY_S_MIN, limits.SKIPPED_FILE_RETRY_S_MAX)

    def is_due(self, failed: Collection[object]) -> bool:
        if not failed:
            self._unreadable_chunks.clear()
            self._backoff.reset()
            self.restart_backoff_timer()
        return time.monotonic() >= self._due_s

    def restart_backoff_timer(self) -> None:
        """Postpone the next retry, because all skipped files have just been tried."""
        self._due_s = time.monotonic() + self._backoff.delay_s

    @contextmanager
    def timed_retry_attempt(self) -> Iterator[None]:
        start_s = time.monotonic()
        yield
        self._backoff.advance()
        ended_s = time.monotonic()
        self._due_s = ended_s + max(self._backoff.delay_s, _BACKOFF_DURATION_RATIO * (ended_s - start_s))
