"""The replicated state machine: applies the commands of the Raft log to a SQLite database.

``StateMachine.apply`` applies each entry in one SQLite transaction: its changes, its results by idempotency key, the
applied index and a rolling state hash. The command handlers are in ``files``, ``chunks``, ``history``, ``erasure``,
``keys``, ``versioning``, ``locking`` and ``access``, the tables in ``tables`` and ``version_tables``, and the database
engine in ``storage``. ``Reader`` runs ``queries`` in other threads. ``upkeep`` maintains one member's files.
Start reading at ``commands``, then ``machine`` and ``applying``.

This code must be deterministic: it never uses a clock, random numbers, the network or the environment. A client error
is a result. An exception means a full or corrupt disk or a bug, and rolls back the whole entry.
"""

from raftfs.server.state.database_copies import (
    copy_database,
    copy_size_upper_bound,
    verify_database_copy,
    verify_offline_database,
)
from raftfs.server.state.formats import min_format_for_command
from raftfs.server.state.lease_claims import Claim, Lease
from raftfs.server.state.machine import StateMachine
from raftfs.server.state.object_lock_records import DefaultRetention, ObjectLock, ObjectLockConfiguration, Retention
from raftfs.server.state.queries.chunk_usage import ChunkUse
from raftfs.server.state.queries.events import Change, Event, changes_seen_under_prefix
from raftfs.server.state.queries.export import ExportedEntry, ExportPage
from raftfs.server.state.queries.listing import cursor_revision
from raftfs.server.state.queries.path_history import PastVersion, Removal
from raftfs.server.state.queries.version_lookup import with_version_id
from raftfs.server.state.reader import Reader
from raftfs.server.state.storage.page_checksums import PAGE_BYTES
from raftfs.server.state.storage.schema import AppliedLogPosition, reject_newer_format
from raftfs.server.state.upkeep.reclamation import ReclaimProgress
from raftfs.server.state.version_tables.history_policies import StoredHistoryPolicy
from raftfs.server.state.version_tables.locked_versions import LockedVersion

__all__ = [
    "PAGE_BYTES",
    "AppliedLogPosition",
    "Change",
    "ChunkUse",
    "Claim",
    "DefaultRetention",
    "Event",
    "ExportPage",
    "ExportedEntry",
    "Lease",
    "LockedVersion",
    "ObjectLock",
    "ObjectLockConfiguration",
    "PastVersion",
    "Reader",
    "ReclaimProgress",
    "Removal",
    "Retention",
    "StateMachine",
    "StoredHistoryPolicy",
    "changes_seen_under_prefix",
    "copy_database",
    "copy_size_upper_bound",
    "cursor_revision",
    "min_format_for_command",
    "reject_newer_format",
    "verify_database_copy",
    "verify_offline_database",
    "with_version_id",
]
