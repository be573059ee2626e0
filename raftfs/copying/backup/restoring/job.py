"""What all parts of one restore share: its arguments, and the result to which each adds."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.progress import ProgressCallback
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.archive.contents import BackupContents
from raftfs.copying.backup.gaps import LOCK_NOT_REQUESTED, WITHOUT_LOCK, describe_expected, describe_missing
from raftfs.copying.backup.result import Restored, raise_if_incomplete
from raftfs.copying.portable.omissions import Omission, Omissions

Existing = Literal["refuse", "replace", "skip"]
"""The treatment of a file that exists and differs from the backup."""


@dataclass(slots=True)
class RestoreJob:
    """The fields are as in ``restore_paths`` and ``Restored``. ``object_lock`` is None if the user has not chosen."""

    client: AsyncClient
    contents: BackupContents
    object_lock: bool | None = None
    history: bool = True
    report: ProgressCallback | None = None
    concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT
    existing: Existing = "refuse"

    omissions: Omissions = field(default_factory=Omissions)
    notes: list[str] = field(default_factory=list)
    revision: int = 0
    written: int = 0
    same: int = 0
    skipped: int = 0
    size: int = 0
    versions: int = 0
    snapshots: int = 0

    @property
    def why_no_locks(self) -> str:
        return LOCK_NOT_REQUESTED if self.object_lock is None else WITHOUT_LOCK

    def finish(self, gaps: Sequence[Omission] = ()) -> Restored:
        """``gaps``: what the backup lacks of the restored scopes. Raises Incomplete."""
        notes: list[str] = []
        missing: list[str] = []
        for omissions, prefix in ((gaps, "not in the backup: "), (self.omissions, "not restored: ")):
            notes += describe_expected(omissions, prefix)
            missing += describe_missing(omissions, prefix)
        result = Restored(
            backup=self.contents.info,
            revision=StoreRevision(self.revision),
            written=self.written,
            same=self.same,
            skipped=self.skipped,
            size=self.size,
            notes=(*notes, *self.notes),
            versions=self.versions,
            snapshots=self.snapshots,
            missing=tuple(missing),
        )
        raise_if_incomplete(result)
        return result
