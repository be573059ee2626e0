"""The snapshots that backups and restores create for their own use, and that no backup contains."""

from typing import Final

from raftfs.common.net.tokens import HOLD_PREFIX
from raftfs.models.configuration import SnapshotRecord

UNFINISHED_RESTORE: Final = "unfinished-restore"
"""Exists from before the first write of a complete restore until after its last. It proves that the cluster was empty
at the start, so that a repeated restore may overwrite the configuration."""

UNFINISHED_SNAPSHOTS: Final = "unfinished-restore-of-snapshots"
"""Exists until such a restore begins to write the current tree. After that, it must not write older trees."""


def is_temporary(snapshot: SnapshotRecord) -> bool:
    if snapshot.name.startswith(HOLD_PREFIX):
        return snapshot.expires_ms is not None and not snapshot.locked
    return snapshot.name in (UNFINISHED_RESTORE, UNFINISHED_SNAPSHOTS)
