"""The command that applies several operations atomically, and its preconditions."""

from typing import Annotated

from raftfs.server.state.command_properties import Added, BaseCommand, Changes, Space, Standby, Weight, declare
from raftfs.server.state.commands.directory_settings import ConfigureBucket
from raftfs.server.state.commands.files import (
    Append,
    Author,
    CommitFile,
    Copy,
    MakeDirectory,
    PatchFile,
    Remove,
    Rename,
    SetMetadata,
    SetPublic,
)
from raftfs.server.state.commands.history import Undelete
from raftfs.server.state.commands.object_lock import ConfigureObjectLock
from raftfs.server.state.commands.recovery import AmendVersion, ImportDeleteMarker, ImportDirectory, ImportRemoval
from raftfs.server.state.standby_markers import StandbyMarkerChange, _ReplicationRecord

Operation = (
    CommitFile
    | PatchFile
    | Append
    | MakeDirectory
    | Remove
    | Rename
    | Copy
    | SetMetadata
    | Undelete
    | ConfigureObjectLock
    | ConfigureBucket
    | SetPublic
    | ImportDeleteMarker
    | ImportRemoval
    | ImportDirectory
    | AmendVersion
)
"""The commands that a transaction may contain; Undelete from format 5 on."""


class Condition(_ReplicationRecord, frozen=True):
    """A precondition of a transaction: whether ``path`` exists and, optionally, its revision and its kind.
    ``unchanged_since``: a revision of the tree, after which no entry at or below the path may have changed or been
    moved, alone or with a directory."""

    path: str
    exists: bool = True
    revision: int | None = None
    is_directory: bool | None = None
    unchanged_since: Annotated[int | None, Added(11)] = None


@declare(Weight.LIGHT, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=1)
class Transaction(BaseCommand, frozen=True, tag="Transaction"):
    """If all ``conditions`` hold, apply ``operations`` atomically and in order; each sees the changes of the earlier
    ones. If one is rejected, none is applied, and that rejection is the result. A transaction with a ``marker`` comes
    from a replicator: it may change the replicated paths of a standby, and is exempt from quotas. ``authors``:
    the author of each operation (None: unknown) in place of the client, for replication and for restoring a backup.
    ``version_ids``: likewise, the ID of the version or delete marker that each operation creates ("": a new ID).
    ``revision_floor``: first raise the tree's revision to this, so that another cluster's revisions do not repeat."""

    conditions: list[Condition]
    operations: list[Operation]
    marker: Annotated[StandbyMarkerChange | None, Added(4, always_encoded=True)] = None
    authors: Annotated[list[Author | None], Added(5)] = []
    version_ids: Annotated[list[str], Added(6)] = []
    revision_floor: Annotated[int, Added(6)] = 0
