"""The result of a restore."""

from __future__ import annotations

from dataclasses import dataclass

from raftfs.backup.manifest import Info
from raftfs.revisions import StoreRevision


@dataclass(frozen=True, slots=True)
class Restored:
    """The result of a restore."""

    backup: Info
    """The backup that was restored."""
    revision: StoreRevision
    """The cluster revision at which the restored files were verified against the backup."""
    written: int
    """The number of current files and directories written."""
    same: int
    """The number that already matched the backup."""
    skipped: int
    """The number that differ from the backup and were left unchanged."""
    size: int
    """The size of the files in bytes."""
    notes: tuple[str, ...] = ()
    """Sentences that tell the user what was left out or needs attention."""
    versions: int = 0
    """The number of the backup's noncurrent versions and delete markers that the cluster now has."""
    snapshots: int = 0
    """The number of the backup's snapshots that the cluster now has."""
