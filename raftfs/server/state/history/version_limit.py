"""Which old versions of a file exceed the setting ``history_versions``.

Three kinds of versions are counted separately, so that the frequent ones do not push out the others:

- *Contents*: versions with different data.
- *Intermediate saves*: contents that a later save of the same open file on a mount has superseded. All its saves have
  the same ``MOUNT_MARK``, and only the last one counts as a content.
- *Metadata changes*: the versions of one content or intermediate save.

Any client can write a mark. That is harmless, because the newest versions up to the limit stay whatever their kind.
"""

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from raftfs.common.disk.file_attributes import MOUNT_MARK
from raftfs.server.state.tables.namespace import decode_record

type _Data = tuple[int | None, int]
"""A content ID and a size. An append can extend a content, so the ID alone does not identify the data."""


class CountedVersion(NamedTuple):
    """Columns of ``version_past``."""

    rev_from: int
    rev_to: int
    content: int | None
    size: int
    metadata: bytes | None


class Successor(NamedTuple):
    """Columns of the version that follows the counted ones. Its data does not count as old."""

    content: int | None
    size: int
    metadata: bytes | None


def excess_versions(
    rows: Iterable[CountedVersion], limit: int, successor: Successor | None, *, separates_saves: bool
) -> list[CountedVersion]:
    """Return the rows that exceed ``limit``. ``rows``: all old versions of a file, newest first. Without
    ``separates_saves``, intermediate saves count as contents."""
    counter = _DataCounter(limit, separates_saves)
    is_retained = dict[_Data, bool]()
    if successor is not None:
        is_retained[successor.content, successor.size] = True
        counter.note_mark(successor.metadata)
    versions_of = Counter[_Data]()
    excess = []
    for row in rows:
        data = (row.content, row.size)
        if data not in is_retained:  # the newest version decides: an append gets its mark only from the next one
            is_retained[data] = counter.try_count(row.metadata)
        versions_of[data] += 1
        if not is_retained[data] or versions_of[data] > limit:
            excess.append(row)
    return excess


class _DataCounter:
    """Counts the contents and intermediate saves of a file, from the newest to the oldest."""

    def __init__(self, limit: int, separates_saves: bool) -> None:
        self._limit = limit
        self._separates_saves = separates_saves
        self._marks = set[str]()
        self._contents = 0
        self._intermediate_saves = 0

    def note_mark(self, metadata: bytes | None) -> bool:
        """Record a version's mark, and return True if a newer version has it too."""
        mark = decode_record(metadata).metadata.get(MOUNT_MARK)
        if mark is None or not self._separates_saves:
            return False
        is_known = mark in self._marks
        self._marks.add(mark)
        return is_known

    def try_count(self, metadata: bytes | None) -> bool:
        """Count the next older data, and return False if it exceeds the limit."""
        if self._contents >= self._limit:  # an intermediate save does not outlast the last save of its open file
            return False
        if self.note_mark(metadata):
            self._intermediate_saves += 1
            return self._intermediate_saves <= self._limit
        self._contents += 1
        return True
