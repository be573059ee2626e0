"""Writes the histories of paths into a cluster, with their original IDs, times, ETags, authors and locks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple, Self

from raftfs import limits
from raftfs.client import AsyncClient, Transaction
from raftfs.client.http.body import SeekableBody
from raftfs.errors import RaftfsError
from raftfs.portable.versions import DirectoryRecord, KeyHistory, StoredVersion, VersionRecord

CurrentFiles = Literal["keep", "advance", "replace"]


class Content(NamedTuple):
    """The data of a version. ``record`` completes a partial record."""

    data: bytes | SeekableBody
    record: VersionRecord | None = None


ReadContent = Callable[[VersionRecord], Awaitable[Content]]
"""Called only for the versions that the cluster lacks, several at a time. NotFound, Pruned, CorruptData,
ChunkUnavailable and Forbidden, from it or from its body, fail only that version. Other errors stop the writer."""


class WriteFailure(NamedTuple):
    """Something that was not written. ``record`` is None if that applies to a whole path or to a directory."""

    path: str
    record: VersionRecord | None
    error: RaftfsError


@dataclass(slots=True)
class WriteTotals:
    written: int = 0
    """The versions, markers and directories that were added."""
    written_bytes: int = 0
    updated: int = 0
    """Those that existed, but had other tags, attributes, times or a weaker lock."""
    same: int = 0
    deleted: int = 0
    failed: int = 0
    stronger_locks: int = 0
    """The versions whose lock in the cluster is stronger than their record's. The writer never weakens a lock."""


class VersionWriter:
    """Makes a cluster have the given histories. Use it in ``async with``, which flushes it at the end.

    It is idempotent: it looks up what each path has, adds the missing versions in their order, even beneath or between
    existing ones, and updates the others. Quotas and default retentions do not apply. It requires ``admin:/`` and data
    format 6. Versioning, history policies and object lock must be enabled first, or the versions do not last.

    - ``current``: "keep" never changes the current files, and adds versions only beneath them. "advance" writes or
      deletes the current file, unless the cluster has a newer entry that the history lacks; that path fails with
      Conflict. "replace" does so in any case. Every change is conditional on what was looked up.
    - ``deletes_others``: permanently delete the versions and markers of a path that its history lacks, unless locked.
    - ``locks``: if False, ignore the records' locks.
    - ``on_failure``: receives what the cluster rejects or the source cannot read. Without it, the error is raised.
    - ``on_done``: called with each path and its records once they are processed, for progress reports.
    - ``commit``: commits a transaction in place of ``client.commit``, one at a time. A replicator adds its marker.
    - ``concurrency``: the number of batches in progress, and of reads of the source for each.
    """

    def __init__(
        self,
        client: AsyncClient,
        *,
        current: CurrentFiles = "advance",
        deletes_others: bool = False,
        locks: bool = True,
        on_failure: Callable[[WriteFailure], None] | None = None,
        on_done: Callable[[str, Sequence[VersionRecord]], None] | None = None,
        commit: Callable[[Transaction], Awaitable[object]] | None = None,
        concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    ) -> None:
        self.totals = WriteTotals()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        raise NotImplementedError

    async def add(
        self, path: str, records: Sequence[VersionRecord], read: ReadContent, *, present: KeyHistory | None = None
    ) -> None:
        """Queue the history of a path, oldest first. Waits while the writer is busy. Flush before adding a path again.

        If no record is current and the last is no marker, or if there are none, "replace" removes the current file
        without leaving a delete marker. ``present``: the path's history in the cluster, if the caller has read it.
        """
        raise NotImplementedError

    async def add_directory(self, record: DirectoryRecord) -> None:
        """Queue a directory. It is created, or gets exactly these attributes. Files create their parents anyway."""
        raise NotImplementedError

    async def flush(self) -> None:
        """Wait until everything that was queued is written."""
        raise NotImplementedError


def match_versions(records: Sequence[VersionRecord], present: Sequence[StoredVersion]) -> list[StoredVersion | None]:
    """Return the copy in ``present`` of each record, as the writer identifies it: by its ID or, if it has none or
    "null", by its time, size and ETag. Both are oldest first."""
    raise NotImplementedError
