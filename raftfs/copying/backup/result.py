"""The results of a backup and of a restore."""

from dataclasses import dataclass

from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.archive.manifest import Info
from raftfs.errors import RaftfsError


@dataclass(frozen=True, slots=True)
class Created:
    """The result of ``create``."""

    backup: Info
    """The new backup."""
    new_objects: int
    """The number of objects (data files) added to the directory."""
    new_bytes: int
    """The size of the added objects in bytes."""
    diverged: bool = False
    """True if the store was rolled back or replaced since the earlier backups."""
    notes: tuple[str, ...] = ()
    """Sentences that tell the user what was left out on request, or deleted meanwhile."""
    snapshots: int = 0
    """The number of snapshots in the backup."""
    recipients: tuple[str, ...] = ()
    """The public keys to which its secrets are encrypted. Empty if it has no secrets."""
    unreadable: int = 0
    """The number of old versions and snapshots that are left out because the cluster could not read their data."""
    full_reason: str = ""
    """Why all paths were compared, although the directory has an earlier backup. Empty for an incremental backup, a
    first one, and one for which that was requested."""
    missing: tuple[str, ...] = ()
    """Sentences that name what else the backup lacks. Empty, except in ``Incomplete.result``."""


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
    missing: tuple[str, ...] = ()
    """Sentences that name what was not restored, although it was requested. Empty, except in ``Incomplete.result``."""


class Incomplete(RaftfsError):
    """A backup or a restore has finished, but lacks something that the caller did not ask to leave out. Everything else
    was stored or restored."""

    result: Created | Restored
    """What the call would have returned. Its ``missing`` names what is lacking."""


def raise_if_incomplete(result: Created | Restored) -> None:
    if result.missing:
        what = "backup" if isinstance(result, Created) else "the restore of"
        error = Incomplete(f"{what} {result.backup.name} is incomplete; {'; '.join(result.missing)}", outcome="applied")
        error.result = result
        raise error
