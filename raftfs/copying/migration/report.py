"""The options of one run of an import, and its results."""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Literal, NamedTuple

from raftfs.client import AsyncClient
from raftfs.client.export_pages import TreeAuthor
from raftfs.copying.migration.source import S3Source
from raftfs.copying.portable.omissions import Omissions
from raftfs.models.settings import Settings

Mode = Literal["import", "dry-run", "verify"]

IMPORTER: Final = TreeAuthor("system", "import")
"""The author of all that an import writes. Only such versions may be replaced or deleted without ``overwrite``."""
CHANGED_IN_TARGET: Final = "another client has changed it in raftfs; --overwrite restores the source's state"
DELETED_AT_SOURCE: Final = "it was deleted at the source; --delete deletes it in raftfs too"
ONLY_IN_TARGET: Final = "another client has written it to raftfs, and the source does not have it"
NOT_IN_SOURCE: Final = "raftfs has it, but the source does not list it"
NOT_LISTED: Final = "the source has it, but does not list it; MinIO needs --minio-drive for a key below another key"
MISSING_IN_TARGET: Final = "it is missing in raftfs"


class Difference(NamedTuple):
    """Something that is not in raftfs as it is in the source. ``what`` is a noun such as "version" or "setting", and
    ``name`` begins with the bucket, or with ``what`` for a policy, a user or a service account."""

    what: str
    name: str
    reason: str


@dataclass
class ImportReport:
    """What a run has done so far. In a dry run, the numbers say what an import would do.

    - ``bucket``: the bucket in progress. ``buckets``: the number of buckets that were started.
    - ``listed``: the source's versions, delete markers and directory keys.
    - ``copied``, ``updated``, ``deleted``: those that were added to raftfs, changed there, or deleted from it.
    - ``identities``: the access policies, users and service accounts that were created or changed.
    - ``deleted_identities``: the users and service accounts that were deleted.
    - ``read_bytes``: the size of the data that was read from the source.
    - ``differences``: what remains different, by cause. The run was a complete success if this is false.
    - ``notes``: what the operator still has to check or do.
    """

    bucket: str = ""
    buckets: int = 0
    listed: int = 0
    copied: int = 0
    updated: int = 0
    deleted: int = 0
    identities: int = 0
    read_bytes: int = 0
    differences: Omissions = field(default_factory=Omissions)
    notes: list[str] = field(default_factory=list)
    deleted_identities: int = 0


@dataclass(frozen=True)
class ImportRun:
    """What all steps of a run share. The options are those of ``import_buckets``."""

    source: S3Source
    target: AsyncClient
    target_settings: Settings
    version_id_characters_max: int
    mode: Mode
    deletes: bool
    overwrites: bool
    skipped: Collection[str]
    minio_drives: tuple[Path, ...]
    jobs: int
    on_difference: Callable[[Difference], object] | None
    report: ImportReport = field(default_factory=ImportReport)

    def add_difference(self, what: str, name: str, reason: str) -> None:
        self.report.differences.add(what, reason, name)
        if self.on_difference is not None:
            self.on_difference(Difference(what, name, reason))

    def add_note(self, note: str) -> None:
        if note not in self.report.notes:
            self.report.notes.append(note)

    def skips(self, bucket: str, setting: str) -> bool:
        return setting in self.skipped or f"{bucket}:{setting}" in self.skipped

    def why_not_retained(self, days: float) -> str | None:
        days_max = self.target_settings.retention_days_max or 0
        return f"its retention exceeds the {days_max} days that retention_days_max allows" if days > days_max else None

    def may_change(self, author: TreeAuthor | None) -> bool:
        return self.overwrites or author == IMPORTER
