"""The status of the cluster and its members, and the requests that change the membership or the leader."""

from typing import Literal

from pydantic import Field

from raftfs.common.revisions import StoreRevision
from raftfs.common.wording import describe_duration
from raftfs.models.base import _Request, _Response
from raftfs.models.leader import LeaderRef
from raftfs.models.placement import WitnessReport

Role = Literal["leader", "follower", "learner"]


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


class DiskReport(_Response):
    """One of the two disks of a member that stores its chunks separately.

    - ``kind``: ``metadata`` for the disk with the Raft log, the database and small files, or ``chunk``.
    - ``path``: the member's directory on that disk.
    - ``free_bytes``: the space that the member can still use, including ``reserve_bytes``.
    - ``full``: true if the disk accepts no new data.
    """

    kind: str
    path: str
    free_bytes: int
    total_bytes: int
    reserve_bytes: int
    full: bool


class Member(_Response):
    """A cluster member, as seen by the responding node. A field is null if that node does not know its value.

    - ``uuid``: identifies the data directory that the cluster accepts for this member ID; null until the member first
      connects.
    - ``term``: the member's current Raft term.
    - ``lag``: the number of Raft log entries by which the member is behind the leader's commit index.
    - ``formats``: the data format versions that the member's release supports.
    - ``clock_ahead_ms``: how far the member's clock is ahead of the cluster time; negative if it is behind.
    - ``missing_chunks``, ``missing_bytes``: the chunks that the member should store but does not have, or has not
      checked yet. Zero guarantees that it has them all.
    - ``unchecked_chunks``, ``unchecked_bytes``: the part of those that was written in the last few seconds, and has
      normally arrived. Only the remainder is under-replicated.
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
    - ``disks``: both disks of a member with a separate chunk disk; otherwise empty. The sizes above are then those of
      the chunk disk, and ``full`` is true if either is full.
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
    unchecked_chunks: int | None = None
    unchecked_bytes: int | None = None
    disks: list[DiskReport] = Field(default_factory=list)

    @property
    def under_replicated_chunks(self) -> int | None:
        """The missing chunks without the unchecked ones. Use it for monitoring, not to decide whether data is safe."""
        return None if self.missing_chunks is None else self.missing_chunks - (self.unchecked_chunks or 0)

    @property
    def under_replicated_bytes(self) -> int | None:
        """The size of the under-replicated chunks."""
        return None if self.missing_bytes is None else self.missing_bytes - (self.unchecked_bytes or 0)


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


class TransferRequest(_Request):
    """The body of ``POST /v1/cluster/leader``. ``to`` is the ID of the new leader; null selects the member that is
    best suited to lead.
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
    - ``disks``: both disks of a node with a separate chunk disk; otherwise empty. The sizes above are then those of the
      chunk disk, and ``full`` is true if either is full.
    - ``fsync_ms``: the median latency of its recent fsync calls.
    - ``rollback_ms``: when the node last detected that it had been started from an older copy of its data directory;
      null if it never has.
    - ``permission_problem``: why the node could not read a chunk that it has not read or replaced since.
    - ``verifies_pages``: whether it verifies each page of its database when it reads it.
    - ``listen_problem``: why other machines cannot reach the node at its advertised host name.
    - ``encryption_problem``: why the node cannot confirm the cluster setting ``encrypted_storage``, if that is 1.
    - ``slow_leader_notice``: set for an hour after the node gave up the leadership because its disk was slow.
    - ``missing_capabilities``: each feature that its kernel, file system or sandbox withholds, with the effect and the
      remedy.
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
    disks: list[DiskReport] = Field(default_factory=list)
    slow_leader_notice: str | None = None
    missing_capabilities: list[str] | None = None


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
      until a new cluster has generated it.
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

    @property
    def format_wait(self) -> str | None:
        """Why the responding node serves no requests in its present data format; None if it does."""
        checks = [] if self.node is None else self.node.checks
        return next((check.text for check in checks if check.name == "format" and not check.ok), None)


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
