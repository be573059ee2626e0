"""The result of a command."""

from enum import IntEnum

from raftfs.server.state.commands.files import Stat
from raftfs.server.state.commands.history import Snapshot
from raftfs.server.state.commands.uploads import UploadState
from raftfs.server.state.lease_claims import Lease
from raftfs.server.state.standby_markers import _ReplicationRecord


class Code(IntEnum):
    """Result codes; those below 100 mean success. The numbers are persisted and must never change."""

    OK = 0
    CREATED = 1
    REPLACED = 2
    NOT_FOUND = 100
    ALREADY_EXISTS = 101
    NOT_A_DIRECTORY = 102
    IS_A_DIRECTORY = 103
    NOT_EMPTY = 104
    PRECONDITION_FAILED = 105
    INVALID = 106
    UPLOAD_NOT_FOUND = 107
    OFFSET_MISMATCH = 108
    KEY_REUSED = 109
    INTO_ITSELF = 110
    NOT_ALLOWED = 111
    PRUNED = 112
    SNAPSHOT_NOT_FOUND = 113
    QUOTA_EXCEEDED = 114
    LEASE_HELD = 115
    LEASE_LOST = 116
    SOURCE_CHANGED = 117
    DELEGATED = 118
    READ_ONLY = 119
    CATCHING_UP = 120
    FORBIDDEN = 121
    TOO_FEW_REPLICAS = 122
    OBJECT_LOCKED = 123
    OBJECT_LOCK_NOT_ENABLED = 124
    TOO_MANY_NAMES = 125
    IN_USE = 126
    BUCKET_NOT_FOUND = 127


class AppliedOperation(_ReplicationRecord, frozen=True):
    """The result of one operation of a transaction, with the attributes (see Stat) of the entry that it affected.
    For a deletion, ``version_id`` is that of its delete marker."""

    code: Code
    is_directory: bool
    inode: int
    size: int
    revision: int
    version_id: str = ""


class Result(_ReplicationRecord, frozen=True):
    """The result of a command.

    ``revision``: the tree's revision after the command. ``detail``: a human-readable reason for a rejection, naming the
    path. ``replayed``: this is the stored result of an earlier command with the same idempotency key. ``pruned``: the
    number of rows that a Prune processed. ``operations``: one item per operation of a transaction; for a Forget, one
    per forgotten version, and one with inode 0 per forgotten deletion; those that were requested by ID have it.
    ``marker_id``: the ID of the delete marker that the command has left in a bucket with versioning.
    ``details``: for DeleteKeys, the ``detail`` of each operation.
    """

    code: Code
    revision: int
    stat: Stat | None = None
    upload: UploadState | None = None
    detail: str = ""
    replayed: bool = False
    snapshot: Snapshot | None = None
    pruned: int = 0
    operations: list[AppliedOperation] = []
    lease: Lease | None = None
    marker_id: str = ""
    details: list[str] = []
