"""The JSON objects of the HTTP API, as pydantic models. Start reading at ``Entry``.

Field names never change, but later releases may add fields. Sizes are in bytes, and times (``_ms``) are in milliseconds
since the Unix epoch. The server and the client use the same classes, so a malformed response is detected as soon as it
is decoded. pydantic builds each class on first use (``defer_build``), because a program needs only a few of them.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from typing import Annotated, Any, Final, Literal, Self
from urllib.parse import quote

from pydantic import (
    BaseModel,
    ConfigDict,
    Field,
    SerializerFunctionWrapHandler,
    field_validator,
    model_serializer,
    model_validator,
)

from raftfs import limits
from raftfs.common import permissions
from raftfs.common.disk.file_attributes import modification_ms
from raftfs.common.net.tokens import HOLD_PREFIX as HOLD_PREFIX
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.common.wording import describe_duration, human_bytes
from raftfs.errors import InvalidRequest
from raftfs.models.validation import wrong_fields as wrong_fields

Consistency = Literal["linearizable", "bounded", "stale"]
EntryType = Literal["file", "directory"]
RetentionMode = Literal["governance", "compliance"]
Role = Literal["leader", "follower", "learner"]

REVISION_MAX: Final = limits.REVISIONS_MAX
_Revision = Annotated[int, Field(ge=0, le=REVISION_MAX)]
_FileRevision = Annotated[FileRevision, Field(ge=0, le=REVISION_MAX)]
_StoreRevision = Annotated[StoreRevision, Field(ge=0, le=REVISION_MAX)]
_VersionId = Annotated[str, Field(pattern=rf"^[!-~]{{1,{limits.VERSION_ID_CHARACTERS_MAX}}}$")]
_Seconds = Annotated[float, Field(gt=0, le=limits.CLOCK_MS_MAX / 1000, allow_inf_nan=False)]
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


class _Response(BaseModel):
    """The base of objects that a server sends. Unknown fields are ignored, as newer servers may add some."""

    model_config = ConfigDict(extra="ignore", defer_build=True)


class _Request(BaseModel):
    """The base of objects that a client sends. Unknown fields are rejected."""

    model_config = ConfigDict(extra="forbid", populate_by_name=True, defer_build=True)


class ObjectLock(_Response):
    """The protection of one version of a file against permanent deletion.

    - ``mode``, ``retain_until_ms``: its retention, or null. An administrator can bypass the mode "governance"; nobody
      can bypass "compliance".
    - ``legal_hold``: if true, the version is protected until the legal hold is removed, regardless of its retention.
    """

    mode: RetentionMode | None = None
    retain_until_ms: int | None = None
    legal_hold: bool = False


class _Retention(_Request):
    mode: RetentionMode | None = None
    retain_until_ms: int | None = Field(default=None, ge=0, le=limits.RETAIN_UNTIL_MS_MAX)

    @model_validator(mode="after")
    def _check_retention(self) -> Self:
        if (self.mode is None) != (self.retain_until_ms is None):
            raise ValueError("a retention needs both a mode and the time until which the version is retained")
        return self


class ObjectLockRequest(_Retention):
    """The object lock of a version that is being written. The fields are the same as in ``ObjectLock``. Without
    ``mode`` and ``retain_until_ms``, the default retention of the directory applies.
    """

    legal_hold: bool = False


class Author(_Response):
    """Who made a change. ``type`` is one of:

    - "token": the access token, S3 key or client certificate called ``name``.
    - "person": the person with this ``subject`` at the identity provider ``provider``. ``name`` is the display name at
      the time of the change; it does not identify the person.
    - "root": a root token from the nodes' configuration.
    - "member": the certificate of the cluster member ``name``.
    - "system": the cluster itself; ``name`` is "lifecycle". Also "import", and "anonymous" for a write without
      credentials that a bucket policy allowed.
    """

    type: str
    name: str
    provider: str | None = None
    subject: str | None = None

    @property
    def id(self) -> str:
        """A string that identifies the author: a token's name (which has no colon), ``person:PROVIDER:SUBJECT``, or
        ``TYPE:NAME``."""
        if self.type == "person":
            return f"person:{self.provider}:{self.subject}"
        return self.name if self.type == "token" else f"{self.type}:{self.name}"

    def __str__(self) -> str:
        """Return a label for people. Only that of a token has no space, so a token cannot pose as anything else.
        That of a person ends with ``PROVIDER:SUB``, because people choose their display names."""
        if self.type == "person":
            return f"{self.name or 'person'} ({self.provider}:{self.subject})"
        return {"token": self.name, "root": "root token"}.get(self.type, f"{self.type} {self.name}")


class Entry(_Response):
    """A file or directory.

    - ``revision``: the revision of its last change. The ETag of a file is ``"r<revision>"``.
    - ``inode``: a unique number that stays the same when the entry is renamed.
    - ``contents_revision``, ``modified_ms``: the revision and the time at which the file's content was last written.
      Metadata changes do not affect them.
    - ``file_id``: together with ``inode``, identifies a file. Renames, metadata changes, appends and writes with
      ``in_place`` keep it; any other write changes it, as does every write before data format 6. A response omits it if
      it equals ``contents_revision``. Directories have none.
    - ``names_changed_ms``: when an entry was last added to, removed from or renamed in a directory. It is 0 if the
      directory's metadata has changed since, at a past revision, in an export, and before data format 6.
    - ``object_lock``: the version's retention and legal hold, if it has any. It is reported for a single file and in
      its history, but not in directory listings or in the response to a write.
    - ``public``: true if this version is marked as readable without a token (S3's ``public-read``). A public access
      block can suspend the mark, and a share can expose a file that lacks it.
    - ``version_id``: the S3 version ID of the file's content, if it is or was in a bucket with versioning. It is "null"
      for content that was written while versioning was not enabled.
    - ``author``: who made its last change. It is reported in a history and in an export; for a single entry and in a
      listing only on request; and never through a share.
    """

    path: str
    name: str
    type: EntryType
    size: int
    revision: FileRevision
    created_ms: int
    modified_ms: int
    content_type: str | None = None
    metadata: dict[str, str] = Field(default_factory=dict)
    inode: int | None = None  # missing in responses of older servers
    contents_revision: FileRevision = FileRevision(0)
    file_id: int | None = None
    names_changed_ms: int = 0
    object_lock: ObjectLock | None = None
    author: Author | None = None
    version_id: str | None = None
    public: bool = False

    def model_post_init(self, context: object, /) -> None:
        if not self.contents_revision:  # missing from older servers, where every change counts as a content change
            self.contents_revision = self.revision
        if self.file_id is None and self.type == "file":
            self.file_id = self.contents_revision

    @model_serializer(mode="wrap")
    def _omit_missing_lock(self, serialize: SerializerFunctionWrapHandler):  # type: ignore[no-untyped-def]
        # A null in the output of a listing would suggest that the file is not locked. A return annotation would replace
        # the model's JSON schema.
        fields: dict[str, Any] = serialize(self)
        for name in ("object_lock", "author", "version_id"):
            if getattr(self, name) is None:
                fields.pop(name, None)
        return fields

    @property
    def created(self) -> datetime:
        """The creation time (``created_ms``) as a datetime in UTC."""
        return _EPOCH + timedelta(milliseconds=self.created_ms)

    @property
    def last_modified_ms(self) -> int:
        """When a file's content was stored (``modified_ms``), or a directory's mtime: the last change of its names, or
        the time that was set for it afterwards."""
        if self.type == "file":
            return self.modified_ms
        return self.names_changed_ms or modification_ms(self.metadata, self.modified_ms)

    @property
    def modified(self) -> datetime:
        """The modification time (``modified_ms``) as a datetime in UTC."""
        return _EPOCH + timedelta(milliseconds=self.modified_ms)


class PrunedEntry(_Response):
    """An entry whose state at the requested revision was pruned from the history. Such a file is missing from the
    page's ``entries``. Such a directory is listed with its contents, but without its revision, times and metadata.
    ``inode`` is null if it is no longer known which file had this path, or whether there was one."""

    path: str
    type: EntryType
    inode: int | None = None


class EntryList(_Response):
    """One page of a directory listing. To get the next page, pass ``next`` as the ``cursor`` parameter; ``next`` is
    null on the last page. All pages show the file tree at the same ``revision``. ``pruned`` is empty unless the
    request has ``skip_pruned``.
    """

    entries: list[Entry]
    next: str | None
    revision: StoreRevision
    pruned: list[PrunedEntry] = Field(default_factory=list)


class ExportEntry(Entry):
    """A file or directory with its list of chunks, as used for backups.

    - ``chunks``: the BLAKE3 digest (in hexadecimal) and length of each chunk, starting at byte ``offset`` of the file.
      A small file counts as one chunk.
    - ``more``: true if this file's list of chunks continues on the next page.
    - ``data``: the content of a small file (in base64), if it was requested.
    """

    offset: int = 0
    more: bool = False
    chunks: list[tuple[str, int]] = Field(default_factory=list)
    data: str | None = None


class ExportPage(_Response):
    """One page of an export, which lists a path and then all entries below it. The other fields have the same
    meaning as in ``EntryList``.
    """

    entries: list[ExportEntry]
    next: str | None
    revision: StoreRevision
    pruned: list[PrunedEntry] = Field(default_factory=list)


class UploadEntry(_Response):
    """An incomplete upload to ``path``.

    - ``offset``: the number of bytes stored durably so far.
    - ``size``: the total size, or null if it will not be known until the last request.
    - ``metadata``: the metadata of the file that the upload will create.
    - ``expires_ms``: when the upload expires and is deleted.
    - ``idle_s``: the time since it was started or last received data; null before release 0.4.0.
    """

    name: str
    path: str
    offset: int
    size: int | None
    metadata: dict[str, str] = Field(default_factory=dict)
    expires_ms: int
    idle_s: int | None = None


class UploadList(_Response):
    """One page of uploads, sorted by name. To get the next page, pass ``next`` as the ``after`` parameter."""

    uploads: list[UploadEntry]
    next: str | None


class LeaderRef(_Response):
    """The leader's node ID and the URL of its HTTP API."""

    id: str
    url: str


class FormatRange(_Response):
    """The lowest and highest data format versions that a release supports."""

    min: int
    max: int


class TrafficReport(_Response):
    """Statistics on the file requests that a member has served since it started: the number of requests and the bytes
    received and sent.

    ``read_times`` and ``write_times`` are latency histograms for requests of up to 1 MiB. Element ``i`` counts the
    requests that took less than ``2**i / 4`` milliseconds but at least half that time. The last element also counts all
    slower requests.
    """

    reads: int
    writes: int
    bytes_in: int
    bytes_out: int
    read_times: list[int]
    write_times: list[int]


class Member(_Response):
    """A cluster member, as seen by the responding node. A field is null if that node does not know its value.

    - ``uuid``: identifies the data directory that the cluster accepts for this member ID; null until the member first
      connects.
    - ``term``: the member's current Raft term.
    - ``lag``: the number of Raft log entries by which the member is behind the leader's commit index.
    - ``formats``: the data format versions that the member's release supports.
    - ``clock_ahead_ms``: how far the member's clock is ahead of the cluster time; negative if it is behind.
    - ``missing_chunks``, ``missing_bytes``: the chunks that the member should store but does not have, or has not
      checked yet.
    - ``lost_chunks``: the number of missing chunks for which no member has an intact replica.
    - ``complete_index``: a Raft log index. The member has all the chunks that files referenced when it applied that
      entry. To wait for the chunks that are missing now, note the current ``applied_index`` and wait until
      ``complete_index`` reaches it.
    - ``damaged_contents``: the number of corrupt small files and patches that the member has not been able to repair.
    - ``refused``: the reason why the member rejects connections from the responding node.
    - ``rejoining``: the progress of a member that is recovering from data corruption. It does not vote until it has
      recovered.
    - ``state_transfer``: the progress of a member that is fetching a state snapshot (a copy of the state database).
    - ``differs``: true if the member's state has diverged from that of the responding node.
    - ``clone_host``: the host of a second process that runs on a copy of the member's data directory. The responding
      node rejects its connections.
    - ``configured_url``: the member's URL according to the configuration files, if that is not the stored ``url``.
    - ``address_problem``: how its configured addresses differ from the stored ``url`` and ``peer``, and the remedy.
    - ``cannot_connect``: the members to which this member has no outgoing connection, each with the reason.
    - ``total_bytes``, ``free_bytes``: the size of the member's disk, and the space that the member can still use.
    - ``full``: true if the member's disk is full, so that it accepts no new data.
    - ``storage_fault``: why the member's writes of file data fail or stall, for a reason other than a full disk. For an
      unreachable member, it is what the member reported last.
    - ``permission_problem``: the cause and the remedy, if the member lacks the permission to read one of its chunks.
    - ``leaving``: true while the member is draining. It receives no new chunks, and can be removed once the other
      members have all of its chunks.
    - ``erased_index``: a Raft log index. The data of all versions that were permanently deleted (``forget``) up
      to that entry has been erased from the member's files.
    - ``erasing``: what the member is doing or waiting for in order to erase such data; null if nothing is left to
      erase.
    - ``erasure_blocked``: true if the member cannot finish erasing without action by an operator.
    """

    id: str
    url: str
    peer: str
    role: Role
    reachable: bool
    applied_index: int | None
    lag: int | None
    missing_chunks: int | None
    missing_bytes: int | None = None
    lost_chunks: int | None = None
    damaged_contents: int | None = None
    complete_index: int | None = None
    formats: FormatRange | None = None
    refused: str | None = None
    rejoining: str | None = None
    free_bytes: int | None = None
    total_bytes: int | None = None
    full: bool | None = None
    term: int | None = None
    traffic: TrafficReport | None = None
    uuid: str | None = None
    differs: bool | None = None
    clock_ahead_ms: int | None = None
    leaving: bool = False
    clone_host: str | None = None
    configured_url: str | None = None
    address_problem: str | None = None
    erased_index: int | None = None
    erasing: str | None = None
    erasure_blocked: bool = False
    cannot_connect: dict[str, str] | None = None
    state_transfer: str | None = None
    storage_fault: str | None = None
    permission_problem: str | None = None


class MemberPlacement(_Response):
    """One member's share of the large-file data. That data is partitioned into 256 slots, which are assigned to
    members.

    - ``slots``: the number of slots that the member stores.
    - ``disk_bytes``: the capacity of its disk, or null if the member is unreachable.
    - ``leaving``: true if the member is draining. It can be removed once the other members have all of its chunks.
    - ``missing_bytes``: the amount of data that it still has to fetch for its current slots.
    - ``planned_slots``, ``fetch_bytes``: if a plan was requested, the number of slots that the member would store and
      the additional data that it would fetch.
    """

    id: str
    disk_bytes: int | None
    slots: int
    missing_bytes: int | None = None
    leaving: bool = False
    planned_slots: int | None = None
    fetch_bytes: int | None = None


class WitnessReport(_Response):
    """The witness: a voting member that stores large files only while it stands in for a data node.

    - ``free_bytes``: the space that it has left for them; 0 if it is full, and null if it is unreachable or draining.
    - ``write_bytes_per_s``: the average rate at which large files were written to the cluster in the last hour, or
      since the witness started; null if unknown.
    - ``outage_s``: an estimate of how much longer it can stand in: ``free_bytes`` divided by that rate. Null if the
      rate is 0 or unknown, unless the witness is full.
    - ``stands_in_for``: the data nodes that are unreachable, full or have a storage fault, if writes of large files now
      need the witness.
    - ``cannot_stand_in_for``: those data nodes, if they are so many that large files are rejected even with the
      witness. ``outage_s`` is then 0.
    """

    id: str
    free_bytes: int | None = None
    write_bytes_per_s: int | None = None
    outage_s: int | None = None
    stands_in_for: list[str] = []
    cannot_stand_in_for: list[str] = []

    def describe(self) -> str:
        """Return a sentence that says how long an outage of a data node may last."""
        name, absent = f"the witness {self.id}", ", ".join(self.stands_in_for)
        if self.free_bytes is None:
            return f"{name} is unreachable or draining, so it cannot stand in for a data node"
        if self.cannot_stand_in_for:
            unavailable = " and ".join(self.cannot_stand_in_for)
            return f"{name} cannot stand in for {unavailable} at once, so large files are rejected"
        if not self.free_bytes and absent:
            return f"{name} has no space left to stand in for {absent}, so large files are rejected"
        if not self.free_bytes:
            return f"{name} has no space to stand in for a data node, so large files would be rejected in an outage"
        room = human_bytes(self.free_bytes)
        text = f"{name} is standing in for {absent} and has {room} left" if absent else f"{name} has {room}"
        text += " for large files" if absent else " for the large files written during an outage of a data node"
        if self.outage_s is None or not self.write_bytes_per_s:
            return f"{text} (no time estimate, because none were written recently)"
        duration, rate = describe_duration(self.outage_s * 1000), human_bytes(self.write_bytes_per_s)
        return f"{text}: an estimated {duration} at the recent write rate of {rate}/s"


class PlacementRequest(_Request):
    """The body of ``POST /v1/cluster/placement``. Omitted fields keep their current values.

    - ``copies``: the replication factor for large files; 0 keeps a replica on every member.
    - ``without``: members to drain before they are removed, in addition to those already draining. An empty list
      cancels all drains.
    - ``with_members``: members to stop draining.
    - ``witness``: the member that stores large files only while a data node is down. An empty string makes the current
      witness a data node.
    - ``number``: if given, the request succeeds only if the current placement still has this number.
    """

    copies: int | None = Field(default=None, ge=0, le=limits.MEMBERS_MAX)
    without: list[str] | None = None
    with_members: list[str] | None = None
    witness: str | None = None
    number: int | None = None


class PlacementPlan(_Response):
    """The effect of a new placement: the resulting capacity of the cluster, the total amount of data that the members
    would fetch, and how long that would take at their rate limit for background transfers. ``witness`` is the ID
    of its witness, if any.
    """

    copies: int
    witness: str | None = None
    capacity_bytes: int | None
    moved_bytes: int
    moved_s: int


class PlacementReport(_Response):
    """The placement of large-file data on the members, and the cluster's capacity for such data. The data is
    partitioned into 256 slots.

    - ``copies``: the replication factor, which is the number of members that store each slot; 0 means all members.
    - ``used_bytes``, ``capacity_bytes``: the used and total capacity, not counting additional replicas.
      ``capacity_bytes`` is null if a member is unreachable.
    - ``with_one_more_bytes``: the capacity after adding one member with a median-sized disk and rebalancing.
    - ``number``: a sequence number that increases with each new placement.
    - ``witness``: the witness, or null if the cluster has none.
    """

    number: int
    copies: int
    used_bytes: int
    capacity_bytes: int | None
    with_one_more_bytes: int | None
    members: list[MemberPlacement]
    plan: PlacementPlan | None = None
    witness: WitnessReport | None = None


class MemberRequest(_Request):
    """The body of ``POST /v1/cluster/members``. ``peer`` is the ``host:port`` address at which other members reach the
    node, and ``url`` is the URL of its HTTP API.
    """

    id: str
    peer: str
    url: str


class MoveMemberRequest(_Request):
    """The body of ``POST /v1/cluster/members/{id}/replace`` and ``.../move``. An omitted address stays unchanged.

    ``uuid`` identifies the data directory that was lost or is being moved. If the member already has a different data
    directory, the request changes nothing.
    """

    peer: str | None = None
    url: str | None = None
    uuid: str | None = None


class Grant(_Request):
    """A permission: a role that applies to ``prefix`` and all paths below it. The "writer" role includes the "reader"
    role. The "admin" role permits every operation on these paths, including granting permissions on them to others.
    Instead of a role, ``role`` can be a comma-separated list of actions, such as "get,put,delete,list".
    """

    role: str
    prefix: str = "/"

    @field_validator("role")
    @classmethod
    def _normalize_role(cls, role: str) -> str:
        try:
            return permissions.normalize_role(role)
        except InvalidRequest as error:
            raise ValueError(error.detail) from None


class TokenRequest(_Request):
    """The body of ``POST /v1/tokens``. It must contain ``sha256``, ``certificate`` or ``s3_secret``.

    - ``sha256``: the hash (in hexadecimal) of an access token, including its prefix. The token itself is not sent.
      It must be ``raftfs_`` followed by 32 random bytes in base64url without padding (43 characters).
    - ``certificate``: if true, the permissions apply to clients that present a certificate whose common name is
      ``name``.
    - ``requests_per_s``: the rate limit in requests per second; 0 means unlimited.
    - ``s3_secret``: creates an S3 key with the ID ``name`` and this secret, of 8 to 128 printable ASCII characters.
      With ``sha256``, it is a generated secret of 40 letters and digits, from which that token was derived.
    - ``replace``: if a different token has this name, revoke it and its service accounts in the same step.
    - ``rotate``: change only the secret of an existing token, which keeps its service accounts and its expiry.
      ``grants``, ``requests_per_s`` and ``issuer`` must be its current ones. Requires data format 7.
    - ``issuer``: the tokens that it creates may outlive it and exceed its rate limit. Only an unrestricted
      administrator can allow that.

    The new token expires no later than the caller's, and shares its rate limit, unless the caller is an issuer.
    """

    name: str
    grants: list[Grant] = Field(default_factory=list, max_length=limits.TOKEN_GRANTS_MAX)
    sha256: str | None = Field(default=None, pattern="^[0-9a-f]{64}$")
    certificate: bool = False
    expires_s: _Seconds | None = None
    requests_per_s: int = Field(default=0, ge=0, le=limits.REQUESTS_PER_S_MAX)
    s3_secret: str | None = Field(default=None, repr=False)
    replace: bool | None = None
    rotate: bool | None = None
    issuer: bool | None = None

    @model_validator(mode="after")
    def _check_credential(self) -> Self:
        if (self.sha256 is None and self.s3_secret is None) != self.certificate:
            raise ValueError("specify exactly one of sha256 (the hash of a token), s3_secret and certificate = true")
        return self


KeyRestriction = Literal["actions", "policy"]


class S3Secret(_Response):
    """The secret with which an S3 client signs its requests. ``chosen``: a user chose it, so the key's token is
    derived from the key's ID too. ``restriction``: "policy" if the key's grants can change, as those of a user do;
    "actions" if they are fixed and list actions; null if they are fixed roles."""

    secret: str = Field(repr=False)
    chosen: bool = False
    restriction: KeyRestriction | None = None


class TokenEntry(_Response):
    """An access token or an authorized client certificate.

    - ``expires_ms``: when it expires; null if it never does.
    - ``last_used_ms``: when it was last used on any node; null if no use is known. A restart of a node can lose the
      uses of the last five minutes.
    - ``s3``: true for an S3 key.
    - ``sha256``: the hash of the token, if it was requested.
    - ``kind``: "session" or "personal_key" if the token comes from single sign-on. ``person`` is then its owner, as
      ``PROVIDER:SUB``, ``display_name`` is the owner's name at the provider, and ``label`` describes a personal key.
    - ``created_by``: the person who created an ordinary token, directly or through other tokens, if any.
    - ``creator``: who created it, in the form of ``Author.id``; null if unknown, as for tokens from before data
      format 6. ``imported_by``: who restored, replicated or imported it or an ancestor, if anyone.
    - ``ancestors``: these two, their creators and so on, including revoked ones. Revoking any of them with its
      descendants revokes this token.
    - ``issuer``: the tokens that it creates may outlive it and exceed its rate limit.
    - ``parent``: the token that a service account or temporary key ends with, and has its permissions from.
    - ``policies``: the names of a user's access policies; null unless it is a user.
    - ``disabled``: true for a user or service account whose requests are rejected.
    """

    name: str
    type: Literal["token", "certificate"]
    grants: list[Grant]
    created_ms: int
    expires_ms: int | None
    requests_per_s: int
    s3: bool = False
    sha256: str | None = Field(default=None, exclude=True)
    last_used_ms: int | None = None
    kind: Literal["session", "personal_key"] | None = None
    person: str | None = None
    display_name: str | None = None
    label: str | None = None
    created_by: str | None = None
    creator: str | None = None
    imported_by: str | None = None
    ancestors: list[str] = Field(default_factory=list)
    issuer: bool = False
    parent: str | None = None
    policies: list[str] | None = None
    disabled: bool = False


class TokenList(_Response):
    """A list of access tokens, sorted by name."""

    tokens: list[TokenEntry]


class Whoami(_Response):
    """The caller's name and permissions. ``name`` is null on a server without access control. The other
    fields are as in ``TokenEntry``."""

    name: str | None
    grants: list[Grant]
    expires_ms: int | None = None
    kind: Literal["session", "personal_key"] | None = None
    person: str | None = None
    display_name: str | None = None


class ShareRequest(_Request):
    """The body of ``POST /v1/shares``. It must contain either ``sha256`` or ``public``.

    - ``sha256``: the hash (in hexadecimal) of the share link's secret. The secret itself is not sent. It must be 32
      random bytes in base64url without padding (43 characters).
    - ``public``: if true, anyone can read the path, without a link.
    - ``expires_s``: the number of seconds until the share expires. Share links always expire; for a public path, expiry
      is optional.
    - ``revision``: if given, the share works only while the file still has the content that was written at this
      revision.
    - ``listing``: if false, a public share lets anyone read single files, but reveals no names. Such a share must be
      revoked before the path can be shared with listing.
    """

    path: str
    sha256: str | None = Field(default=None, pattern="^[0-9a-f]{64}$")
    public: bool = False
    expires_s: Annotated[float, Field(gt=0, le=limits.SHARE_S_MAX, allow_inf_nan=False)] | None = None
    password: str | None = Field(
        default=None, min_length=1, max_length=limits.SHARE_PASSWORD_CHARACTERS_MAX, repr=False
    )
    revision: _FileRevision | None = None
    listing: bool | None = None

    @model_validator(mode="after")
    def _check_link_or_public(self) -> Self:
        if (self.sha256 is None) != self.public:
            raise ValueError("specify exactly one of sha256 (the hash of a share link's secret) and public = true")
        if self.public and self.password is not None:
            raise ValueError("a public path cannot have a password")
        if self.listing is False and not self.public:
            raise ValueError("only a public share can be without listing")
        return self


class ShareEntry(_Response):
    """A share: a path that can be read without an access token, either through a share link or, if the share is
    "public", directly.

    - ``expires_ms``: when the share expires; null if it never does.
    - ``maker``: the name of the client that created the share. ``ancestors`` is as in ``TokenEntry``.
    - ``password``: true if the link is protected by a password.
    - ``listing``: false if visitors can read only single files whose paths they know.
    - ``policy``: true if the share is an S3 bucket policy, which may cover only a part of ``path``.
    """

    name: str
    path: str
    type: Literal["link", "public"]
    maker: str | None
    created_ms: int
    expires_ms: int | None
    password: bool
    listing: bool = True
    policy: bool = False
    ancestors: list[str] = Field(default_factory=list)


class ShareList(_Response):
    """A list of shares, sorted by path."""

    shares: list[ShareEntry]


_LeaseSeconds = Annotated[
    float, Field(ge=limits.LEASE_MS_MIN / 1000, le=limits.LEASE_MS_MAX / 1000, allow_inf_nan=False)
]


class LeaseRequest(_Request):
    """The body of ``POST /v1/leases``, which acquires the lease ``name`` for ``ttl_s`` seconds if no one holds it.
    ``name`` has the form of a path. ``holder`` is a human-readable description of the client. With
    ``if_no_waiters``, the request also fails with ``lease_held`` if other clients are waiting for the lease.
    """

    name: str
    holder: str = Field(min_length=1, max_length=limits.LEASE_HOLDER_BYTES_MAX)
    ttl_s: _LeaseSeconds = limits.LEASE_S_DEFAULT
    if_no_waiters: bool | None = None


class LeaseRenewal(_Request):
    """The body of ``PATCH /v1/leases/{name}``, which renews the lease so that it expires ``ttl_s`` seconds from now."""

    token: int = Field(ge=1, le=REVISION_MAX)
    ttl_s: _LeaseSeconds = limits.LEASE_S_DEFAULT


class LeaseEntry(_Response):
    """A lease that a client holds. ``token`` is the fencing token, which is greater than those of all earlier
    holders."""

    name: str
    token: int
    holder: str
    acquired_ms: int
    expires_ms: int

    @property
    def claim(self) -> str:
        """The lease and its fencing token as ``NAME=TOKEN``, for the Raftfs-Lease header."""
        return f"{quote(self.name)}={self.token}"


class LeaseTurn(_Response):
    """The response to a client that waits for a lease. If ``is_due`` is true, the client should acquire the lease now.
    Otherwise ``detail`` says what it waits for. ``ticket`` determines its place in the queue. Far back in a long
    queue, ``pause_s`` is how long to wait before the next request; otherwise it is 0."""

    is_due: bool
    ticket: int
    detail: str
    pause_s: float


class LeaseList(_Response):
    """A list of the leases that are currently held."""

    leases: list[LeaseEntry]


_UInt63 = Annotated[int, Field(ge=0, lt=2**63)]
_LockRevision = Annotated[StoreRevision, Field(ge=0, lt=2**63)]


class LockRequest(_Request):
    """The body of ``POST /v1/locks``, which locks or unlocks a byte range of the file at ``path``. The lock type is
    "write" (exclusive), "read" (shared) or "none" (unlock).

    - ``start``, ``stop``: the byte range; ``stop`` is exclusive.
    - ``lease``, ``token``: the name and fencing token of a lease that the client holds. The lock is released when the
      lease expires or is released.
    - ``owner``: a number that the client chooses to distinguish its own processes.
    - ``inode``: if given, the lock applies to that file, even after the file is renamed or deleted. Otherwise the lock
      applies to the path.
    - ``revision``: a caller whose permissions are limited to certain directories must give a ``path`` that the file has
      now, or had at this revision.
    """

    path: str
    type: Literal["read", "write", "none"]
    lease: str
    token: _UInt63
    owner: _UInt63 = 0
    start: _UInt63 = 0
    stop: _UInt63 = 2**63 - 1
    inode: _UInt63 | None = None
    revision: _LockRevision | None = None


class LockEntry(_Response):
    """A lock on the byte range from ``start`` up to, but not including, ``stop``. ``holder`` is the holder of the lease
    that the lock belongs to.

    If the caller has no read permission for the lease's name, ``lease`` is empty, ``token`` and ``owner`` are 0, and
    ``holder`` is "another client".
    """

    type: Literal["read", "write"]
    start: int
    stop: int
    lease: str
    token: int
    owner: int
    holder: str


class LockList(_Response):
    """A list of the locks on a file, sorted by position."""

    locks: list[LockEntry]


class DelegationRequest(_Request):
    """The body of ``POST /v1/delegations``, which requests a delegation: the right to grant all locks on the file at
    ``path`` locally, without contacting the cluster.

    - ``lease``, ``token``: the name and fencing token of a lease that the client holds.
    - ``number``: a number that the client has not yet used for a delegation under this lease.
    - ``inode``, ``revision``: as in ``POST /v1/locks``.
    """

    path: str
    lease: str
    token: _UInt63
    number: _UInt63
    inode: _UInt63 | None = None
    revision: _LockRevision | None = None


class DelegatedLock(_Request):
    """A lock that a client granted locally while it held a delegation. The fields are the same as in
    ``POST /v1/locks``.
    """

    type: Literal["read", "write"]
    owner: _UInt63
    start: _UInt63
    stop: _UInt63


class DelegationReturn(DelegationRequest):
    """The body of ``POST /v1/delegations/return``. ``locks`` replaces the locks that the lease held on the file. If it
    is omitted, those locks stay unchanged.
    """

    locks: list[DelegatedLock] | None = Field(default=None, max_length=limits.DELEGATED_LOCKS_MAX)


class DelegationEntry(_Response):
    """A delegation held under a lease. ``recalled`` is true if another client is waiting for the delegation to be
    returned. ``path`` is empty if the delegation was requested with an ``inode``.
    """

    path: str
    number: int
    recalled: bool
    inode: int | None = None


class DelegationList(_Response):
    """A list of the delegations of a lease, sorted by path."""

    delegations: list[DelegationEntry]


class TransferRequest(_Request):
    """The body of ``POST /v1/cluster/leader``. ``to`` is the ID of the new leader; null selects the member with the
    most up-to-date Raft log.
    """

    to: str | None = None


class Check(_Response):
    """One of the readiness checks of ``/readyz``. ``text`` describes the result, whether the check passed or failed."""

    name: str
    ok: bool
    text: str


class CertificateReport(_Response):
    """The TLS certificate that a node uses on the listener ``name``. ``expires_ms`` is null if that listener has no
    certificate. ``reload_problem``: why the node does not use the present certificate files; null if it does.
    The expiry is that of the CA if that is earlier, and ``raftfs doctor`` reports it from ``warning_ms`` on.
    """

    name: str
    expires_ms: int | None
    warning_ms: int | None = None
    reload_problem: str | None = None


class NodeReport(_Response):
    """The responding node's own status.

    - ``version``: its raftfs release.
    - ``time_ms``: the current time on its clock.
    - ``total_bytes``: the size of the disk that holds its data directory.
    - ``free_bytes``: the space that the node can still use on that disk, including ``reserve_bytes``.
    - ``reserve_bytes``: the space that the node reserves so that it can keep running when the disk is full.
    - ``full``: true if the disk is full, so that the node accepts no new data.
    - ``fsync_ms``: the median latency of its recent fsync calls.
    - ``rollback_ms``: when the node last detected that it had been started from an older copy of its data directory;
      null if it never has.
    - ``permission_problem``: why the node could not read a chunk that it has not read or replaced since.
    - ``verifies_pages``: whether it verifies each page of its database when it reads it; null before release 0.4.0.
    - ``listen_problem``: why other machines cannot reach the node at its advertised host name.
    - ``encryption_problem``: why the node cannot confirm the cluster setting ``encrypted_storage``, if that is 1.
    """

    id: str
    version: str
    time_ms: int
    data_dir: str
    free_bytes: int
    total_bytes: int
    reserve_bytes: int = 0
    full: bool = False
    fsync_ms: float | None = None
    checks: list[Check]
    certificates: list[CertificateReport] = Field(default_factory=list)
    rollback_ms: int | None = None
    permission_problem: str | None = None
    verifies_pages: bool | None = None
    listen_problem: str | None = None
    encryption_problem: str | None = None


class ReaderReport(_Response):
    """An open file, a download or a listing that keeps old versions.

    - ``token``: the name of its token; empty without access control.
    - ``path``: the file or directory that it reads.
    - ``member``, ``age_s``: the member that serves it, and for how many seconds it has done so.
    - ``delays``: ``erasure`` if a permanently deleted version waits for it, and otherwise ``pruning``.
    """

    token: str
    path: str
    member: str
    age_s: int
    delays: str

    def describe(self) -> str:
        """Return a sentence for operators."""
        reader = f"token {self.token}" if self.token else "a client"
        age = describe_duration(1000 * self.age_s)
        return f"{reader} has been reading {self.path!r} on {self.member} for {age}, which delays {self.delays}"


class ClusterStatus(_Response):
    """The status of the cluster, as seen by the responding node.

    - ``format``: the active data format version; 0 while the cluster is being formed.
    - ``time_ahead_ms``: how far the time recorded in the cluster's state is ahead of the members' clocks; normally 0.
    - ``node``: the responding node's own status.
    - ``slots_short``: the number of under-replicated slots. With a replication factor, large-file data is partitioned
      into 256 slots. A slot is under-replicated if too few of its members are reachable and have all of its chunks.
    - ``total_bytes``, ``free_bytes``: the total and free capacity for large files, not counting additional replicas;
      null if too few members are reachable.
    - ``forgotten_in_snapshots``: the number of permanently deleted versions (``forget``) that cannot be erased
      yet because snapshots still contain them.
    - ``snapshot_overdue_ms``: how late the next scheduled snapshot is, if more than a minute; normally 0.
    - ``identity``: an identifier that is generated once and distinguishes clusters with the same ``cluster_id``; null
      before data format 5.
    - ``witness``: the witness, or null if the cluster has none.
    - ``readers``: the readers that delay erasure or pruning, up to 20 of each member. Requires ``reader:/``.
    """

    cluster_id: str
    revision: StoreRevision
    term: int
    leader: LeaderRef | None
    members: list[Member]
    quorum: bool
    state_hash: str | None = None
    applied_index: int | None = None
    format: int | None = None
    node: NodeReport | None = None
    time_ahead_ms: int = 0
    slots_short: int = 0
    forgotten_in_snapshots: int = 0
    snapshot_overdue_ms: int = 0
    total_bytes: int | None = None
    free_bytes: int | None = None
    identity: str | None = None
    witness: WitnessReport | None = None
    readers: list[ReaderReport] = []


class MemberAddress(_Response):
    """A member's ID and the URL of its HTTP API."""

    id: str
    url: str


class LeaderStatus(_Response):
    """The current leader as seen by ``node``, or null if that node knows of no leader. ``identity`` has the same
    meaning as in ``ClusterStatus``.
    """

    cluster_id: str
    leader: LeaderRef | None
    term: int
    node: str
    members: list[MemberAddress]
    identity: str | None = None


class NewLeader(_Response):
    """The leader after a leadership transfer, as far as the previous leader knows."""

    leader: LeaderRef | None


class MemberList(_Response):
    """A list of the cluster members."""

    members: list[Member]


class Damage(_Response):
    """One instance of data corruption.

    - ``what``: the digest of a chunk, or a location in a node's Raft log, state database or pack files. For a small
      file that has not been repaired, it starts with the file's path.
    - ``repaired_from``: the member that supplied an intact replica, or null if none has yet.
    """

    what: str
    repaired_from: str | None


class ScrubReport(_Response):
    """The progress and results of scrubbing (checking stored data for corruption) on one node.

    - ``part``, ``bytes``: what the latest pass is reading, and how much it has read.
    - ``finished_ms``: when the last complete pass finished.
    - ``behind_schedule``: true if the latest pass takes longer than ``scrub_period_days``.
    - ``unthrottled``: true while a pass runs at full speed, as for ``cluster fsck`` or the removal of a member.
    - ``damages``: the most recent instances of corruption found since the node started.
    - ``lost_chunks``, ``lost_contents``: the chunks, and the small files and patches, for which no member has an intact
      replica.
    """

    id: str
    reachable: bool
    running: bool = False
    part: Literal["log", "state", "chunks", "done"] | None = None
    bytes: int = 0
    began_ms: int | None = None
    finished_ms: int | None = None
    damages: list[Damage] = Field(default_factory=list)
    lost_chunks: int = 0
    lost_contents: int = 0
    behind_schedule: bool = False
    unthrottled: bool = False


class ScrubReports(_Response):
    """The scrub reports of the members."""

    members: list[ScrubReport]


class Problem(_Response):
    """An error in the RFC 9457 problem details format. ``code`` is a stable identifier that programs can rely on. For a
    write, ``outcome`` says whether the write may have been applied.
    """

    type: str
    title: str
    status: int
    detail: str
    code: str
    outcome: Literal["applied", "not_applied", "unknown"] | None = None


class Version(Entry):
    """A version of a file: the content that a path had from revision ``since`` up to, but not including, revision
    ``until``.

    - ``until``: null for the current version.
    - ``at``: the revision to request in order to read this version.
    - ``ended_ms``: when the file was replaced or deleted.
    - ``removed``: true if the file was deleted rather than replaced.
    - ``moved_by``: who put the version at this path by a rename or a restore, if it was written earlier.
    - ``ended_by``: who replaced, moved or deleted it.
    - ``is_kept``: true if a history policy keeps it beyond the cluster's history.
    - ``is_hidden``: true if S3 does not list it: it had the ID "null" and was replaced or deleted, or it belongs to a
      deleted bucket with the same name.

    For a noncurrent version that was imported, ``since`` only orders it among the others, and only ``at`` reads it.
    """

    since: StoreRevision
    until: StoreRevision | None
    ended_ms: int | None
    removed: bool
    at: StoreRevision
    moved_by: Author | None = None
    ended_by: Author | None = None
    is_kept: bool = False
    is_hidden: bool = False


class Removal(_Response):
    """The deletion of the file at ``path``, which took effect at ``revision``. ``version_id``: the ID of its delete
    marker, in a bucket with versioning. ``is_kept`` and ``is_hidden``: as in ``Version``. ``position``: for an imported
    marker, the number that orders it among the ``since`` of the versions, in place of ``revision``.
    """

    path: str
    revision: StoreRevision
    removed_ms: int
    author: Author | None = None
    version_id: str | None = None
    is_kept: bool = False
    position: StoreRevision | None = None
    is_hidden: bool = False


class PrunedHistory(_Response):
    """The expendable history of a ``bucket`` was pruned for space, most recently at ``pruned_ms``. Versions that were
    replaced or deleted up to ``until_ms`` may be gone. ``notice`` says so in words.
    """

    bucket: str
    until_ms: int
    pruned_ms: int
    notice: str


class VersionList(_Response):
    """One page of the versions and deletions of a path, newest first. To get the next page, pass ``next`` as the
    ``before`` parameter. When listing all files below a directory, also pass ``after``. A listing of the trash has
    ``pruned_histories``.
    """

    versions: list[Version]
    pruned_histories: list[PrunedHistory] = Field(default_factory=list)
    removals: list[Removal] = Field(default_factory=list)
    next: StoreRevision | None
    after: str | None = None
    revision: StoreRevision


class Change(_Response):
    """A change to ``path``. A change to a directory applies to all entries in it.

    - ``change``: "created" (a file or an empty directory), "modified" (a file's content), "metadata", "removed",
      "renamed", "copied", "restored" (from history) or "reset". "reset" means that a directory above ``path`` appeared
      or disappeared with all its entries, so the client must read ``path`` again.
    - ``source`` (``from`` in JSON): for "renamed" and "copied", the original path, or null if that is outside the
      watched directory.
    - ``replaced``: true if the change replaced an existing entry.
    - ``type``, ``size``, ``revision``: describe the entry after the change, or before its deletion; null for "reset".
    - ``moved_out``: for "removed" and "reset", true if the entry was not deleted but moved out of the watched
      directory.
    - ``author``: who made the change, if that is known.
    - ``version_id``: the stored ID of the delete marker that a deletion or a rename has left, or else of the file.
    - ``public``: for "copied", true if the copy is public.
    """

    change: str
    path: str
    source: str | None = Field(default=None, alias="from")
    replaced: bool = False
    type: EntryType | None = None
    size: int | None = None
    revision: FileRevision | None = None
    moved_out: bool = False
    author: Author | None = None
    version_id: str | None = None
    public: bool = False


class Bookmark(_Response):
    """A position in the cluster's history of changes. A cluster that was recovered or restored from a backup reuses
    revision numbers, so ``timeline`` identifies the history to which ``revision`` belongs. ``timeline`` is null until
    the cluster uses data format 5.
    """

    revision: StoreRevision
    timeline: str | None = None


class WatchEvent(_Response):
    """All changes made by one write or transaction, which become visible atomically. ``revision`` is the revision of
    the file tree after these changes. Together with ``timeline``, it forms a bookmark from which a watch can resume.
    """

    revision: StoreRevision
    time_ms: int
    changes: list[Change]
    timeline: str | None = None

    @property
    def bookmark(self) -> Bookmark:
        """The position after this event, from which ``watch`` can resume."""
        return Bookmark(revision=self.revision, timeline=self.timeline)


class UndeleteRequest(_Request):
    """The body of ``POST /v1/undelete``, which restores a file or directory from history.

    - ``from``: the path that it had.
    - ``revision``: the revision to restore it from; null selects the most recent file or directory at that path.
    - ``to``: the path to restore it to; null restores it to its original path.
    - ``as_removed``: without ``revision``, a directory that was deleted entry by entry is restored with those entries.
      True restores it as it was at its own removal, which is empty.
    """

    source: str = Field(alias="from")
    target: str | None = Field(default=None, alias="to")
    revision: _StoreRevision | None = None
    replace: bool = False
    parents: bool = False
    as_removed: bool | None = None


class ForgetRequest(_Request):
    """The body of ``POST /v1/forget``, which permanently deletes versions and deletion records from the history of the
    file at ``path``.

    - ``revisions``: the revisions of the versions and deletion records to delete.
    - ``version_ids``: further versions and delete markers to delete, by their IDs. Unknown IDs are ignored.
    - ``if_match``: the revision that the current file must have.
    - ``if_absent``: if true, nothing must exist at ``path``. Requires data format 6.
    - ``as_replicator``: permits deleting old versions in the replicated paths of a standby cluster, which are otherwise
      read-only. Requires ``admin:/``.
    - ``bypass_governance``: permits deleting versions that are retained in governance mode. Requires the admin role for
      the directory in which object lock is enabled.
    """

    path: str
    revisions: list[_Revision] = Field(default_factory=list, max_length=limits.TRANSACTION_OPERATIONS_MAX)
    if_match: _FileRevision | None = None
    as_replicator: bool | None = None
    bypass_governance: bool | None = None
    version_ids: list[_VersionId] | None = Field(default=None, max_length=limits.TRANSACTION_OPERATIONS_MAX)
    if_absent: bool | None = None

    @model_validator(mode="after")
    def _check_selection(self) -> Self:
        if not self.revisions and not self.version_ids:
            raise ValueError("specify at least one item in revisions or version_ids")
        return self


class VersionTagsRequest(_Request):
    """The body of ``POST /v1/version-tags``, which replaces the S3 tags of a noncurrent version of ``path``."""

    path: str
    version_id: _VersionId
    tags: dict[str, str] = Field(max_length=limits.S3_TAGS_MAX)


class Forgotten(_Response):
    """The revisions of the versions and deletion records that were permanently deleted from history. If a snapshot
    still contains one of them, ``detail`` names that snapshot. ``revision`` is the revision of the file tree after the
    request. ``version_ids`` and ``marker_ids`` are the requested IDs that named a version or a delete marker.
    """

    versions: list[int]
    removals: list[int]
    detail: str
    revision: StoreRevision
    version_ids: list[str] = Field(default_factory=list)
    marker_ids: list[str] = Field(default_factory=list)


class SnapshotRequest(_Request):
    """The body of ``POST /v1/snapshots``, which preserves the file tree as of ``revision`` (null for the current
    revision). The snapshot is kept for ``expires_s`` seconds or, if that is omitted, until it is deleted. With
    ``locked``, which requires ``expires_s``, nobody can delete the snapshot or shorten its lifetime.
    """

    name: str
    revision: _StoreRevision | None = None
    expires_s: _Seconds | None = None
    locked: bool | None = None


class SnapshotEntry(_Response):
    """A named snapshot of the file tree at ``revision``. It is deleted at ``expires_ms``, which is null if the snapshot
    never expires. ``locked``: it cannot be deleted before then. ``scheduled``: the cluster's schedule created it.
    """

    name: str
    revision: StoreRevision
    created_ms: int
    expires_ms: int | None
    locked: bool = False
    scheduled: bool = False


class SnapshotList(_Response):
    """A list of snapshots."""

    snapshots: list[SnapshotEntry]


class Settings(_Response):
    """The cluster-wide settings. A setting is null if the cluster's data format does not have it yet.

    - ``history_age_s``, ``history_versions``: overwritten and deleted versions are retained for this many seconds, up
      to this many versions per file.
    - ``snapshot_every_s``: the interval of scheduled snapshots in seconds; 0 turns them off.
    - ``snapshot_keep_s``: the lifetime of each scheduled snapshot in seconds, from 2 to 1,000 intervals.
    - ``snapshot_locked``: 1 if scheduled snapshots are locked, otherwise 0.
    - ``retention_days_max``: the longest period for which a version or a snapshot can be locked.
    - ``session_s``: how many seconds a session lasts after a sign-in.
    - ``personal_key_s``: how many seconds a personal key lasts after its owner's last sign-in; 0 allows no new keys.
    - ``ignore_public_acls``: 1 applies S3's ``IgnorePublicAcls`` to the whole cluster, whatever a bucket specifies.
    - ``allow_anonymous_writes``: 1 lets bucket policies allow uploads and deletions without credentials.
    - ``encrypted_storage``: 1 declares that all data directories are on encrypted storage, so that S3 accepts requests
      for ``AES256``. raftfs itself encrypts nothing. Standbys and backups do not get this setting.
    """

    history_age_s: int
    history_versions: int
    snapshot_every_s: int | None = None
    snapshot_keep_s: int | None = None
    snapshot_locked: int | None = None
    retention_days_max: int | None = None
    session_s: int | None = None
    personal_key_s: int | None = None
    ignore_public_acls: int | None = None
    allow_anonymous_writes: int | None = None
    encrypted_storage: int | None = None


class SettingsPatch(_Request):
    """A JSON merge patch (RFC 7396) of the cluster settings. A null value resets a setting to its default."""

    history_age_s: int | None = Field(default=None, ge=0, le=limits.HISTORY_AGE_S_MAX)
    history_versions: int | None = Field(default=None, ge=0, le=limits.HISTORY_VERSIONS_MAX)
    snapshot_every_s: int | None = Field(default=None, ge=0, le=limits.HISTORY_AGE_S_MAX)
    snapshot_keep_s: int | None = Field(default=None, ge=1, le=limits.HISTORY_AGE_S_MAX)
    snapshot_locked: int | None = Field(default=None, ge=0, le=1)
    retention_days_max: int | None = Field(default=None, ge=0, le=limits.RETENTION_DAYS_MAX)
    session_s: int | None = Field(default=None, ge=1, le=limits.SESSION_S_MAX)
    personal_key_s: int | None = Field(default=None, ge=0, le=limits.PERSONAL_KEY_S_MAX)
    ignore_public_acls: int | None = Field(default=None, ge=0, le=1)
    allow_anonymous_writes: int | None = Field(default=None, ge=0, le=1)
    encrypted_storage: int | None = Field(default=None, ge=0, le=1)


CORS_ORIGIN_PATTERN: Final = r"\*|[a-z][a-z0-9+.-]*://[A-Za-z0-9_.:*\[\]-]+"


class CorsOrigins(_Response):
    """The origins whose pages may use the HTTP API, and S3 buckets without CORS rules."""

    origins: list[str]


class CorsRequest(_Request):
    """The body of ``PUT /v1/cluster/cors``. An origin is ``*``, or a scheme and host with an optional port and at most
    one wildcard, such as ``https://*.example.org``."""

    origins: list[Annotated[str, Field(max_length=limits.CORS_ORIGIN_BYTES_MAX)]] = Field(
        max_length=limits.CORS_ORIGINS_MAX
    )

    @model_validator(mode="after")
    def _check_origins(self) -> Self:
        for origin in self.origins:
            if origin.count("*") > 1 or not re.fullmatch(CORS_ORIGIN_PATTERN, origin):
                raise ValueError(
                    f"{origin!r} is not an origin: use *, or a form such as https://app.example.org or "
                    "https://*.example.org, without a path or a final slash"
                )
        return self


class MoveRequest(_Request):
    """The body of ``POST /v1/rename``. ``replace`` allows replacing an entry of the same type at ``to``. ``parents``
    creates missing directories above ``to``. ``if_match`` is the revision that ``from`` must have."""

    source: str = Field(alias="from")
    target: str = Field(alias="to")
    replace: bool = False
    parents: bool = False
    if_match: _FileRevision | None = None


class CopyRequest(MoveRequest):
    """The body of ``POST /v1/copy``, with the fields of ``POST /v1/rename``. Each copied file gets ``object_lock``; the
    lock of the original is never copied. ``public`` makes the copy of a single file public; otherwise it is private."""

    object_lock: ObjectLockRequest | None = None
    public: bool | None = None


class PublicRequest(_Request):
    """The body of ``POST /v1/public``. ``if_match`` is the revision that the entry must have. ``version_id`` selects a
    version other than the current one, which can only be made private."""

    path: str
    public: bool
    if_match: _FileRevision | None = None
    version_id: str | None = Field(default=None, min_length=1)


class MetadataPatch(_Request):
    """A JSON merge patch (RFC 7396) of a file's metadata. null removes a key."""

    content_type: str | None = None
    metadata: dict[str, str | None] = Field(default_factory=dict)


class QuotaRequest(_Request):
    """The body of ``PUT /v1/quotas/{path}``: the maximum number of files below the directory and their maximum total
    size in bytes. A null or omitted field means no limit.
    """

    files_max: int | None = Field(default=None, ge=0, le=limits.QUOTA_BYTES_MAX)
    bytes_max: int | None = Field(default=None, ge=0, le=limits.QUOTA_BYTES_MAX)


class Quota(_Response):
    """A directory's quota and current usage, in files and bytes.

    - ``files``, ``bytes``: the current files.
    - ``kept_files``, ``kept_bytes``: the old versions that history policies keep. Other old versions never count.
    - ``counts_kept``: the limits apply to the sum of both. False for a quota that was set before data format 6.
    """

    path: str
    files: int
    bytes: int
    files_max: int | None
    bytes_max: int | None
    kept_files: int = 0
    kept_bytes: int = 0
    counts_kept: bool = False

    @property
    def counted_files(self) -> int:
        """The number of files that ``files_max`` applies to."""
        return self.files + (self.kept_files if self.counts_kept else 0)

    @property
    def counted_bytes(self) -> int:
        """The size that ``bytes_max`` applies to."""
        return self.bytes + (self.kept_bytes if self.counts_kept else 0)


class QuotaList(_Response):
    """One page of quotas, sorted by path. To get the next page, pass ``next`` as the ``after`` parameter."""

    quotas: list[Quota]
    next: str | None
