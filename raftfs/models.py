"""The JSON objects of the HTTP API. Names of fields never change, and later releases may add fields.

Sizes are in bytes, and times (``_ms``) in milliseconds since the epoch. Server and client use the same classes, so an
answer of the wrong shape is found as soon as it is decoded. pydantic builds each class when it is first used
(``defer_build``), as a program needs only a few of them.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Annotated, Final, Literal, Self

from pydantic import BaseModel, ConfigDict, Field, model_validator

from raftfs import limits
from raftfs.net.tokens import HOLD_PREFIX as HOLD_PREFIX
from raftfs.validation import wrong_fields as wrong_fields

Consistency = Literal["linearizable", "bounded", "stale"]
EntryType = Literal["file", "directory"]
Role = Literal["leader", "follower", "learner"]

REVISION_MAX: Final = limits.REVISIONS_MAX
_Revision = Annotated[int, Field(ge=0, le=REVISION_MAX)]
_Seconds = Annotated[float, Field(gt=0, le=limits.CLOCK_MS_MAX / 1000, allow_inf_nan=False)]
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


class _Answer(BaseModel):
    """The base of objects that a server sends. Unknown fields are ignored, as newer servers may add some."""

    model_config = ConfigDict(extra="ignore", defer_build=True)


class _Request(BaseModel):
    """The base of objects that a client sends. Unknown fields are refused as mistakes."""

    model_config = ConfigDict(extra="forbid", populate_by_name=True, defer_build=True)


class Entry(_Answer):
    """A file or directory. ``revision`` is the revision of its last change; the ETag of a file is ``"r<revision>"``.
    ``inode`` is a unique number that stays the same when the entry is renamed. ``contents_revision`` and
    ``modified_ms`` are the revision and the time at which a file's content was written; changes of the metadata leave
    them as they are."""

    path: str
    name: str
    type: EntryType
    size: int
    revision: int
    created_ms: int
    modified_ms: int
    content_type: str | None = None
    metadata: dict[str, str] = Field(default_factory=dict)
    inode: int | None = None  # missing in answers of older servers
    contents_revision: int = 0

    def model_post_init(self, context: object, /) -> None:
        if (
            not self.contents_revision
        ):  # missing in answers of older servers, where each change counts as one of the content
            self.contents_revision = self.revision

    @property
    def created(self) -> datetime:
        """The time ``created_ms`` in UTC."""
        return _EPOCH + timedelta(milliseconds=self.created_ms)

    @property
    def modified(self) -> datetime:
        """The time ``modified_ms`` in UTC."""
        return _EPOCH + timedelta(milliseconds=self.modified_ms)


class EntryList(_Answer):
    """One page of a list. For the next page, send ``next`` as ``cursor``; it is null on the last page. All pages show
    the tree at the same ``revision``."""

    entries: list[Entry]
    next: str | None
    revision: int


class ExportEntry(Entry):
    """An entry with its chunks, for backups. ``chunks`` has the BLAKE3 digest (hexadecimal) and the length of each
    chunk from byte ``offset`` of the file on. With ``more``, the next page begins with further chunks of this file. A
    small file counts as one chunk, and ``data`` is its content (base64) if the request asked for it."""

    offset: int = 0
    more: bool = False
    chunks: list[tuple[str, int]] = Field(default_factory=list)
    data: str | None = None


class ExportPage(_Answer):
    """One page of a path and all entries below it, beginning with the path itself. ``next`` and ``revision`` are as in
    ``EntryList``."""

    entries: list[ExportEntry]
    next: str | None
    revision: int


class UploadEntry(_Answer):
    """An unfinished upload to ``path``. ``offset`` bytes are durable, of ``size`` in all (null if only the last request
    will tell it). ``metadata`` is for the file that the upload creates. At ``expires_ms`` the upload is deleted."""

    name: str
    path: str
    offset: int
    size: int | None
    metadata: dict[str, str] = Field(default_factory=dict)
    expires_ms: int


class UploadList(_Answer):
    """One page of uploads, sorted by name. For the next page, send ``next`` as ``after``."""

    uploads: list[UploadEntry]
    next: str | None


class LeaderRef(_Answer):
    """The leader's id, and the URL of its HTTP API."""

    id: str
    url: str


class FormatRange(_Answer):
    """The lowest and the highest supported format version."""

    min: int
    max: int


class TrafficReport(_Answer):
    """Requests for files that a member has answered since its start: their number, and the bytes received and sent.
    ``read_times`` and ``write_times`` are histograms of the requests with at most 1 MiB: element ``i`` counts those
    that took less than 2**i / 4 milliseconds, and at least half of that. The last element also counts all that took
    longer."""

    reads: int
    writes: int
    bytes_in: int
    bytes_out: int
    read_times: list[int]
    write_times: list[int]


class Member(_Answer):
    """A member of the cluster, as the answering node sees it. A field is null if that node does not know the value.

    ``uuid`` is the data directory that the cluster accepts under this id, null before the member first connected.
    ``term`` is the Raft term that the member knows, ``lag`` the number of log entries between its state and the
    leader's commit index, and ``formats`` the format versions that its release supports. ``clock_ahead_ms`` says how
    far its clock is ahead of the cluster's time; it is negative if the clock is behind.

    ``missing_chunks`` and ``missing_bytes`` count chunks that the member should have and lacks, or has not checked yet.
    For ``lost_chunks`` of them, no member has an undamaged copy. ``complete_index`` is a log index: the member has all
    chunks of the files that were referenced when it had applied this entry. To wait until chunks that are missing now
    have arrived, wait until ``complete_index`` reaches the present ``applied_index``. ``damaged_contents`` counts the
    small files and patches that are damaged on the member, and that it could not repair so far.

    ``refused`` is the reason why the member refuses connections of the answering node. ``rejoining`` is the progress of
    a member that recovers damaged data and does not vote until it has them. ``differs`` is true if the member's state
    is not the same as that of the answering node. ``clone_host`` is the host of a second process that connects to the
    answering node with a copy of the member's data directory, and is rejected.

    ``cannot_connect`` names the members to which this one has no connection of its own, each with the reason.

    ``free_bytes`` is what the member can still write to its disk of ``total_bytes``. With ``full``, it accepts no new
    data. ``leaving`` is true while a member is drained: it gets no chunks, and may be removed when the others have all
    of them.

    The bytes of all versions that were forgotten up to the log index ``erased_index`` have left the member's files.
    ``erasing`` is null if that covers all forgotten versions, and otherwise says what the member does or waits for.
    With ``erasure_blocked``, it cannot finish without an operator.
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
    erased_index: int | None = None
    erasing: str | None = None
    erasure_blocked: bool = False
    cannot_connect: dict[str, str] | None = None


class MemberPlacement(_Answer):
    """A member's part of the large contents, which are divided into 256 slots. It holds ``slots`` of them.
    ``disk_bytes`` is how much its disk can hold, null if it does not answer. A member that is ``leaving`` can be
    removed when the others have everything. It still has to fetch ``missing_bytes`` for what it holds now. With a plan,
    it would hold ``planned_slots``, and fetch ``fetch_bytes`` more.
    """

    id: str
    disk_bytes: int | None
    slots: int
    missing_bytes: int | None = None
    leaving: bool = False
    planned_slots: int | None = None
    fetch_bytes: int | None = None


class PlacementRequest(_Request):
    """The body of ``POST /v1/cluster/placement``. ``copies`` is the number of members that hold each large content; 0:
    all. ``without`` names members to drain before their removal, in addition to those that are draining; an empty
    list cancels all drains. ``with_members`` names members whose drain is cancelled. What is left out stays as it is.
    With ``number``, the placement must still have this number."""

    copies: int | None = Field(default=None, ge=0, le=limits.MEMBERS_MAX)
    without: list[str] | None = None
    with_members: list[str] | None = None
    number: int | None = None


class PlacementPlan(_Answer):
    """A new placement: how much the cluster would hold, how much the members would fetch for it together, and how long
    that would take at their rate for background work."""

    copies: int
    capacity_bytes: int | None
    moved_bytes: int
    moved_s: int


class PlacementReport(_Answer):
    """Which members hold the large contents, and how much the cluster can hold of them.

    Each slot is on ``copies`` members; 0: on all. ``used_bytes`` and ``capacity_bytes`` count each byte once. The
    latter is null if a member does not answer. ``with_one_more_bytes`` is the capacity with one more member whose disk
    is as large as the others' median, after a new placement. ``number`` counts the placements so far.
    """

    number: int
    copies: int
    used_bytes: int
    capacity_bytes: int | None
    with_one_more_bytes: int | None
    members: list[MemberPlacement]
    plan: PlacementPlan | None = None


class MemberRequest(_Request):
    """The body of ``POST /v1/cluster/members``. ``peer`` is the ``host:port`` for other members, ``url`` the URL of the
    HTTP API."""

    id: str
    peer: str
    url: str


class MoveMemberRequest(_Request):
    """The body of ``POST /v1/cluster/members/{id}/replace`` and ``.../move``. An address that is left out does not
    change. ``uuid`` is the data directory that was lost, or that moves; if the member has another one by now, the
    request changes nothing."""

    peer: str | None = None
    url: str | None = None
    uuid: str | None = None


class Grant(_Request):
    """A role for ``prefix`` and all paths below it. A "writer" may do all that a "reader" may. An "admin" may do
    everything there, and give these rights to others."""

    role: Literal["reader", "writer", "admin"]
    prefix: str = "/"


class TokenRequest(_Request):
    """The body of ``POST /v1/tokens``. It has either ``sha256``, the hash (hexadecimal) of a token, which itself is not
    sent, or ``certificate``: then clients are accepted that show a certificate with the common name ``name``.
    ``requests_per_s`` limits the requests per second; 0 is no limit. For an S3 key, ``s3_secret`` is the secret from
    which its token was derived."""

    name: str
    grants: list[Grant] = Field(default_factory=list, max_length=limits.TOKEN_GRANTS_MAX)
    sha256: str | None = Field(default=None, pattern="^[0-9a-f]{64}$")
    certificate: bool = False
    expires_s: _Seconds | None = None
    requests_per_s: int = Field(default=0, ge=0, le=limits.REQUESTS_PER_S_MAX)
    s3_secret: str | None = None

    @model_validator(mode="after")
    def _check(self) -> Self:
        if (self.sha256 is None) != self.certificate:
            raise ValueError("give either sha256, of a token, or certificate = true")
        return self


class S3Secret(_Answer):
    """The secret with which an S3 client signs its requests."""

    secret: str


class TokenEntry(_Answer):
    """A token, or a certificate, with which clients are accepted until ``expires_ms`` (null: for ever). ``s3`` is true
    for an S3 key. ``sha256`` is the hash of a token, if the request asked for it."""

    name: str
    type: Literal["token", "certificate"]
    grants: list[Grant]
    created_ms: int
    expires_ms: int | None
    requests_per_s: int
    s3: bool = False
    sha256: str | None = Field(default=None, exclude=True)


class TokenList(_Answer):
    tokens: list[TokenEntry]


class Whoami(_Answer):
    """The name and the rights of the client that asks. ``name`` is null on a server without access control."""

    name: str | None
    grants: list[Grant]


class ShareRequest(_Request):
    """The body of ``POST /v1/shares``. It has either ``sha256``, the hash (hexadecimal) of a link's secret, which is
    not sent itself, or ``public``: then everybody may read the path without a link. A link ends after ``expires_s``; a
    public path need not. ``revision``: only while the file has the contents that it got at this revision."""

    path: str
    sha256: str | None = Field(default=None, pattern="^[0-9a-f]{64}$")
    public: bool = False
    expires_s: Annotated[float, Field(gt=0, le=limits.SHARE_S_MAX, allow_inf_nan=False)] | None = None
    password: str | None = Field(default=None, min_length=1, max_length=limits.SHARE_PASSWORD_CHARACTERS_MAX)
    revision: _Revision | None = None

    @model_validator(mode="after")
    def _check(self) -> Self:
        if (self.sha256 is None) != self.public:
            raise ValueError("give either sha256, of a link's secret, or public = true")
        if self.public and self.password is not None:
            raise ValueError("what everybody may read has no password")
        return self


class ShareEntry(_Answer):
    """A path that clients without a token can read until ``expires_ms`` (null: for ever): with a link, or, if it is
    "public", without one. ``maker`` is the name of the client that shared it. ``password`` is true if the link has
    one."""

    name: str
    path: str
    type: Literal["link", "public"]
    maker: str | None
    created_ms: int
    expires_ms: int | None
    password: bool


class ShareList(_Answer):
    shares: list[ShareEntry]


_Lasting = Annotated[float, Field(ge=limits.LEASE_MS_MIN / 1000, le=limits.LEASE_MS_MAX / 1000, allow_inf_nan=False)]


class LeaseRequest(_Request):
    """The body of ``POST /v1/leases``: take the lease ``name`` for ``ttl_s`` seconds if it is free. ``name`` has the
    form of a path. ``holder`` tells people which client has the lease."""

    name: str
    holder: str = Field(min_length=1, max_length=limits.LEASE_HOLDER_BYTES_MAX)
    ttl_s: _Lasting = limits.LEASE_S_DEFAULT


class LeaseRenewal(_Request):
    """The body of ``PATCH /v1/leases/{name}``: extend the lease to ``ttl_s`` seconds from now on."""

    token: int = Field(ge=1, le=REVISION_MAX)
    ttl_s: _Lasting = limits.LEASE_S_DEFAULT


class LeaseEntry(_Answer):
    """A lease that a client holds. ``token`` is the fencing token, which is greater than those of all earlier
    holders."""

    name: str
    token: int
    holder: str
    acquired_ms: int
    expires_ms: int


class LeaseList(_Answer):
    leases: list[LeaseEntry]


_Place = Annotated[int, Field(ge=0, lt=2**63)]


class LockRequest(_Request):
    """The body of ``POST /v1/locks``: lock bytes of the file at ``path`` from ``start`` up to, not including, ``stop``.
    "write" is an exclusive lock, "read" one that is shared with other readers, and "none" unlocks. ``lease`` and
    ``token`` are those of a lease that the client holds; the lock ends with the lease. ``owner`` is a number by which
    the client tells its own processes apart.

    With ``inode``, the lock is on that file, and follows it when it is renamed or deleted; without, it is on the path.
    A caller whose permissions are limited to some directories must name a ``path`` at which the file is now, or was at
    ``revision``."""

    path: str
    type: Literal["read", "write", "none"]
    lease: str
    token: _Place
    owner: _Place = 0
    start: _Place = 0
    stop: _Place = 2**63 - 1
    inode: _Place | None = None
    revision: _Place | None = None


class LockEntry(_Answer):
    """A lock on the bytes from ``start`` up to, not including, ``stop``. ``holder`` is the holder of its lease. If
    the caller may not read the lease's name, ``lease`` is empty, ``token`` and ``owner`` are 0, and ``holder`` is
    "another client"."""

    type: Literal["read", "write"]
    start: int
    stop: int
    lease: str
    token: int
    owner: int
    holder: str


class LockList(_Answer):
    locks: list[LockEntry]


class DelegationRequest(_Request):
    """The body of ``POST /v1/delegations``: the holder of the ``lease`` with this ``token`` wants to decide all locks
    of the file at ``path`` by itself. ``number`` is one that it has not used for a delegation under this lease.
    ``inode`` and ``revision`` are as in ``POST /v1/locks``."""

    path: str
    lease: str
    token: _Place
    number: _Place
    inode: _Place | None = None
    revision: _Place | None = None


class DelegatedLock(_Request):
    """A lock that a delegate has decided; the fields are those of ``POST /v1/locks``."""

    type: Literal["read", "write"]
    owner: _Place
    start: _Place
    stop: _Place


class DelegationReturn(DelegationRequest):
    """The body of ``POST /v1/delegations/return``. ``locks`` replace those that the lease had on the file; without the
    field, these stay."""

    locks: list[DelegatedLock] | None = Field(default=None, max_length=limits.DELEGATED_LOCKS_MAX)


class DelegationEntry(_Answer):
    """A delegation of a lease. ``recalled``: another client waits for it to be given back. A delegation that was
    requested with an ``inode`` has an empty ``path``."""

    path: str
    number: int
    recalled: bool
    inode: int | None = None


class DelegationList(_Answer):
    delegations: list[DelegationEntry]


class TransferRequest(_Request):
    """The body of ``POST /v1/cluster/leader``. ``to`` is the id of the new leader; null stands for the member with the
    newest log."""

    to: str | None = None


class Check(_Answer):
    """One of the checks of ``/readyz``. ``text`` describes the result, good or bad."""

    name: str
    ok: bool
    text: str


class CertificateReport(_Answer):
    """The certificate that a node uses on the port ``name``. ``expires_ms`` is null if there is none."""

    name: str
    expires_ms: int | None


class NodeReport(_Answer):
    """The answering node's report about itself. ``version`` is its release and ``time_ms`` its clock. ``total_bytes``
    is the size of the disk with its data directory, and ``free_bytes`` what the node can still write there, including
    the ``reserve_bytes`` that it keeps for a full disk. With ``full``, it accepts no new data. ``fsync_ms`` is the
    median time of its last fsyncs. ``rollback_ms`` is when it last found that it had been started with an older copy
    of its data directory; null if never."""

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


class ClusterStatus(_Answer):
    """The state of the cluster, as the answering node sees it. ``format`` is the active format version, 0 while the
    cluster is being formed. ``time_ahead_ms`` says how far the time of the stored data is ahead of the members' clocks;
    0 is right. ``node`` is the answering node's report about itself.

    If chunks are only on some of the members, each of the 256 slots has its holders. ``slots_short`` counts the slots
    of which too few holders are reachable and have every chunk.

    ``total_bytes`` is how much the disks can hold of large contents, each counted once, and ``free_bytes`` how much
    more fits. They are null if too few members answer.

    ``forgotten_in_snapshots`` counts forgotten versions that cannot be erased, as snapshots still show them.

    ``identity`` is generated once, and distinguishes clusters with the same ``cluster_id``. It is null before data
    format 5."""

    cluster_id: str
    revision: int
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
    total_bytes: int | None = None
    free_bytes: int | None = None
    identity: str | None = None


class MemberAddress(_Answer):
    id: str
    url: str


class LeaderStatus(_Answer):
    """The leader as ``node`` sees it; null if it knows of none. ``identity``: as in ``ClusterStatus``."""

    cluster_id: str
    leader: LeaderRef | None
    term: int
    node: str
    members: list[MemberAddress]
    identity: str | None = None


class NewLeader(_Answer):
    """The leader after a transfer, as far as the old leader knows it."""

    leader: LeaderRef | None


class MemberList(_Answer):
    members: list[Member]


class Damage(_Answer):
    """Damaged data. ``what`` is a chunk, named by its digest, or a place in the log, the database or a pack of a
    node; for a small file that is not repaired, it begins with the file's path.
    ``repaired_from`` is the member that supplied a good copy, null if none has yet."""

    what: str
    repaired_from: str | None


class ScrubReport(_Answer):
    """The progress and the results of scrubbing on one node. ``part`` is what the latest pass is reading, ``bytes`` how
    much it has read. ``finished_ms`` is the time at which the last complete pass ended. ``damages`` are the latest ones
    since the node's start. For ``lost_chunks``, and for ``lost_contents`` (small files and patches), no member has an
    undamaged copy."""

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


class ScrubReports(_Answer):
    members: list[ScrubReport]


class Problem(_Answer):
    """An error as an RFC 9457 problem. ``code`` never changes. ``outcome`` is present after writes."""

    type: str
    title: str
    status: int
    detail: str
    code: str
    outcome: Literal["applied", "not_applied", "unknown"] | None = None


class Version(Entry):
    """A version of a file: the content of a path from revision ``since`` up to, not including, ``until`` (null for the
    present version). Read it at revision ``at``. It ended at ``ended_ms``, when the file was replaced or, with
    ``removed``, removed."""

    since: int
    until: int | None
    ended_ms: int | None
    removed: bool
    at: int


class Removal(_Answer):
    """The removal of the file at ``path``: from ``revision`` on, there was nothing."""

    path: str
    revision: int
    removed_ms: int


class VersionList(_Answer):
    """One page of the versions of a path and of its removals, the newest first. For the next page, send ``next`` as
    ``before``. In the list of all files below a directory, send ``after`` as well."""

    versions: list[Version]
    removals: list[Removal] = Field(default_factory=list)
    next: int | None
    after: str | None = None
    revision: int


class Change(_Answer):
    """A change of ``path``; that of a directory includes all entries in it.

    ``change`` is "created" (a file or an empty directory), "modified" (a file's content), "metadata", "removed",
    "renamed", "copied", "restored" (from history) or "reset". "reset" means that a directory above ``path`` appeared or
    disappeared with all its entries: read again what is at ``path``. For "renamed" and "copied", ``source`` (in JSON
    ``from``) is the old path, null if it is outside of the watched directory.

    With ``replaced``, the change replaced an existing entry. ``type``, ``size`` and ``revision`` are those of the entry
    after the change, or before its removal; null for "reset". ``moved_out``: what was "removed" or "reset" was not
    deleted, but renamed to a path outside the watched directory.
    """

    change: str
    path: str
    source: str | None = Field(default=None, alias="from")
    replaced: bool = False
    type: EntryType | None = None
    size: int | None = None
    revision: int | None = None
    moved_out: bool = False


class Bookmark(_Answer):
    """A position in the history of a store. A recovered or restored store assigns revision numbers again; ``timeline``
    identifies the history to which ``revision`` belongs. It is null until the cluster uses data format 5."""

    revision: int
    timeline: str | None = None


class WatchEvent(_Answer):
    """All changes of one command, which become visible together. ``revision`` is the revision of the tree after them,
    and forms a bookmark together with ``timeline``."""

    revision: int
    time_ms: int
    changes: list[Change]
    timeline: str | None = None

    @property
    def bookmark(self) -> Bookmark:
        """The position after this event, from which ``watch`` can resume."""
        return Bookmark(revision=self.revision, timeline=self.timeline)


class UndeleteRequest(_Request):
    """The body of ``POST /v1/undelete``: restore what was at ``from`` at ``revision`` (null: the last file or directory
    there) to the path ``to`` (null: the same path)."""

    source: str = Field(alias="from")
    target: str | None = Field(default=None, alias="to")
    revision: _Revision | None = None
    replace: bool = False
    parents: bool = False


class ForgetRequest(_Request):
    """The body of ``POST /v1/forget``: delete versions and removals of the file at ``path`` from history. ``revisions``
    are their revisions. ``if_match`` is the revision that the present file must have. The replicated paths of a standby
    cluster are read-only; ``as_replicator``, which requires ``admin:/``, deletes old versions there."""

    path: str
    revisions: list[_Revision] = Field(min_length=1, max_length=limits.TRANSACTION_OPERATIONS_MAX)
    if_match: _Revision | None = None
    as_replicator: bool | None = None


class Forgotten(_Answer):
    """The revisions of the versions and removals that were deleted from history. ``detail`` names a snapshot that still
    shows one of them, if there is one. ``revision`` is the revision of the tree afterwards."""

    versions: list[int]
    removals: list[int]
    detail: str
    revision: int


class SnapshotRequest(_Request):
    """The body of ``POST /v1/snapshots``: keep the tree at ``revision`` (null: the present one) for ``expires_s``
    seconds, or until the snapshot is deleted."""

    name: str
    revision: _Revision | None = None
    expires_s: _Seconds | None = None


class SnapshotEntry(_Answer):
    """A snapshot of the tree at ``revision``. It is deleted at ``expires_ms``; null is never."""

    name: str
    revision: int
    created_ms: int
    expires_ms: int | None


class SnapshotList(_Answer):
    snapshots: list[SnapshotEntry]


class Settings(_Answer):
    """The settings of the whole cluster. Replaced and removed versions are kept for ``history_age_s`` seconds, but at
    most ``history_versions`` of each file."""

    history_age_s: int
    history_versions: int


class SettingsPatch(_Request):
    """A JSON merge patch (RFC 7396) of the settings. null restores a default."""

    history_age_s: int | None = Field(default=None, ge=0, le=limits.HISTORY_AGE_S_MAX)
    history_versions: int | None = Field(default=None, ge=0, le=limits.HISTORY_VERSIONS_MAX)


class MoveRequest(_Request):
    """The body of ``POST /v1/rename`` and ``POST /v1/copy``. ``replace`` allows replacing an entry of the same type at
    ``to``. ``parents`` creates missing directories above ``to``. ``if_match`` is the revision that ``from`` must
    have."""

    source: str = Field(alias="from")
    target: str = Field(alias="to")
    replace: bool = False
    parents: bool = False
    if_match: _Revision | None = None


class MetadataPatch(_Request):
    """A JSON merge patch (RFC 7396) of a file's metadata. null removes a key."""

    content_type: str | None = None
    metadata: dict[str, str | None] = Field(default_factory=dict)


class QuotaRequest(_Request):
    """The body of ``PUT /v1/quotas/{path}``: the maximum number of files below the directory, and of bytes in them
    together. null, or leaving a field out, is no limit."""

    files_max: int | None = Field(default=None, ge=0, le=limits.QUOTA_BYTES_MAX)
    bytes_max: int | None = Field(default=None, ge=0, le=limits.QUOTA_BYTES_MAX)


class Quota(_Answer):
    """The files and bytes below a directory now, without old versions, and their limits."""

    path: str
    files: int
    bytes: int
    files_max: int | None
    bytes_max: int | None


class QuotaList(_Answer):
    """One page of quotas, sorted by path. For the next page, send ``next`` as ``after``."""

    quotas: list[Quota]
    next: str | None
