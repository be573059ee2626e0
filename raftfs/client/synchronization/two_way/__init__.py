"""``sync.both``: bidirectional sync between a local directory and a directory in the store.

A local ``record`` lists the files as of the last run, which shows which side has changed or deleted a file.
``rollback`` validates the record against the store's history, ``plan`` compares both sides with it, ``guards`` rejects
plans that look accidental, and ``trash`` retains replaced and deleted local files. ``moves`` recognizes renames, and
``side`` orders the changes that ``local_side`` and ``remote_side`` make. Start reading at ``run``.

Must never happen: a file that changed after the comparison is replaced or deleted, a write follows a symbolic link, or
the record describes a local file that a power cut could still take.
"""

from raftfs.client.local.temporary_files import STAGED
from raftfs.client.synchronization.two_way.plan import SyncAction, decide
from raftfs.client.synchronization.two_way.run import TwoWayOptions, sync_two_way

__all__ = ["STAGED", "SyncAction", "TwoWayOptions", "decide", "sync_two_way"]
