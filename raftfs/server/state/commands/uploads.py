"""Commands that begin, extend and end an upload."""

from typing import Annotated

from raftfs.server.state.command_properties import Added, BaseCommand, Changes, Space, Standby, Weight, declare
from raftfs.server.state.commands.files import ChunkRef
from raftfs.server.state.lease_claims import Claim
from raftfs.server.state.object_lock_records import ObjectLock
from raftfs.server.state.standby_markers import _ReplicationRecord


class UploadPlan(_ReplicationRecord, frozen=True):
    """The options with which a named upload is committed at ``size`` bytes, stored so that any node can commit it.

    ``ack_all``: the chunks must be durable on every member, not just a majority. ``note``: opaque text that is returned
    to the client. ``lease``: the lease under which the upload started, which must still be held at the commit.
    """

    size: int
    content_type: str
    metadata: dict[str, str] = {}
    if_match: int | None = None
    if_absent: bool = False
    parents: bool = False
    ack_all: bool = False
    note: str = ""
    lease: Claim | None = None
    lock: Annotated[ObjectLock | None, Added(5)] = None


@declare(Weight.LIGHT, Space.FREE, Changes.DATA, Standby.PROTECTS_TREE, since=1)
class UploadBegin(BaseCommand, frozen=True, tag="UploadBegin"):
    """Start an upload for the file at ``path``; ``Result.upload`` has its id. It expires after ``expires_ms`` without a
    new chunk. ``name``: the name by which clients resume it. If an upload with this name exists, it is returned with
    the code OK and nothing changes."""

    path: str
    expires_ms: int
    name: str | None = None
    plan: UploadPlan | None = None

    def changed_paths(self) -> tuple[str, ...]:
        """With a plan, a standby rejects the upload before its data is sent. Replicators upload without one."""
        return () if self.plan is None else (self.path,)


@declare(Weight.LIGHT, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=1)
class UploadChunk(BaseCommand, frozen=True, tag="UploadChunk"):
    """Add a chunk to an upload. ``held_by``: the members that store it durably. If there is a placement table, at least
    ``Placement.write_quorum`` of them must not be draining.

    ``offset`` must be the current size of the upload. Repeating a chunk at its old offset succeeds and changes nothing.
    A chunk that starts at an earlier chunk boundary and extends past the end of the upload replaces the chunks that it
    covers, which merges small chunks into one.
    """

    upload: int
    offset: int
    chunk: ChunkRef
    held_by: Annotated[list[str], Added(4, always_encoded=True)] = []


class ContentRange(_ReplicationRecord, frozen=True):
    """``length`` bytes of the content of a file or an upload, starting at byte ``start``."""

    content: int
    start: int
    length: int


@declare(Weight.MODERATE, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=2)
class UploadCopy(BaseCommand, frozen=True, tag="UploadCopy"):
    """Add ranges of existing contents to an upload by reference. Each range must consist of whole chunks. ``offset``
    must be the current size of the upload."""

    upload: int
    offset: int
    ranges: list[ContentRange]


@declare(Weight.MODERATE, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=1)
class UploadAbort(BaseCommand, frozen=True, tag="UploadAbort"):
    """Delete an upload. Its chunks become garbage unless something else references them."""

    upload: int


@declare(Weight.HEAVY, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=1)
class UploadExpire(BaseCommand, frozen=True, tag="UploadExpire"):
    """Delete the uploads that have expired by this command's time; from format 6 on, a bounded number of them."""


class UploadState(_ReplicationRecord, frozen=True):
    """An unfinished upload. ``offset``: the number of bytes uploaded so far, all durable on a majority."""

    id: int
    path: str
    offset: int
    expires_at_ms: int
    name: str | None = None
    plan: UploadPlan | None = None
