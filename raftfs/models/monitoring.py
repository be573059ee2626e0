"""The JSON objects of health checks, disk usage and backup reports. The rules of ``raftfs.models`` apply to them."""

import shlex
from typing import Annotated, Literal

from pydantic import Field

from raftfs import limits
from raftfs.common.revisions import StoreRevision
from raftfs.common.wording import human_bytes
from raftfs.models.base import _Request, _Response
from raftfs.models.history import PrunedHistory

_UInt62 = Annotated[int, Field(ge=0, le=limits.FOLLOWED_REVISIONS_MAX)]


class HealthFinding(_Response):
    """A problem in a cluster, as ``raftfs doctor`` reports it.

    - ``severity``: ``critical`` if availability or data is at risk.
    - ``about``: the kind of problem, a stable identifier for programs.
    - ``where``: a member ID, or ``cluster``.
    - ``what``, ``do``: a description of the problem, and the recommended action.
    """

    severity: Literal["critical", "warning"]
    about: str
    where: str
    what: str
    do: str


class HealthReport(_Response):
    """The problems that the member ``node`` has found, most severe first. A healthy cluster has none. ``notes``
    name what only an operator can verify."""

    node: str
    findings: list[HealthFinding]
    notes: list[str] = []


class DiskUse(_Response):
    """One use of a disk. ``label`` describes it for people. ``kind`` is ``files``, ``history``, ``snapshots``,
    ``kept``, ``locked``, ``withheld``, ``readers``, ``uploads``, ``garbage``, ``metadata`` or ``other``.
    """

    kind: str
    label: str
    bytes: int


class BucketHistory(_Response):
    """The ``bytes`` on a member's disk that only the ordinary history of a ``bucket`` needs.

    - ``is_expendable``: this history is pruned when a disk runs low.
    - ``will_fill_disk``: it is not, and is larger than the free space, or would outgrow that before it expires.
    """

    bucket: str
    bytes: int
    is_expendable: bool
    will_fill_disk: bool

    def describe(self) -> str:
        return f"the history of the bucket {self.bucket} uses {human_bytes(self.bytes)}"

    def advise(self) -> str:
        name = shlex.quote(self.bucket)
        return (
            f"let it be pruned when disks run low, with `raftfs bucket set {name} --expendable-history`, or erase its "
            f"deleted files with `raftfs trash empty /{name}`"
        )


class MemberUsage(_Response):
    """What uses the disk of a member. Shared data is counted once.

    - ``unknown``: why the member has not reported its usage; null if it has.
    - ``histories``: the buckets with the largest shares of the use ``history``, largest first.
    - ``histories_at_risk``: the buckets whose expendable history it prunes as the leader, or is about to.
    - ``pruned_histories``: those that were pruned for space in the last day.
    - ``free_bytes``: the free space, including the reserve; with two disks, that of the chunk disk.
    - ``metadata_free_bytes``: the same for the other disk; null with a single disk. ``uses`` covers both.
    - ``is_estimate``: true if the sizes come from a sample, as they do in a large store.
    - ``age_s``: the time since the measurement began.
    - ``advice``: how to free space, for the largest use first. It is empty unless the disk is nearly full.
    """

    id: str
    unknown: str | None = None
    uses: list[DiskUse] = Field(default_factory=list)
    histories: list[BucketHistory] = Field(default_factory=list)
    histories_at_risk: list[str] = Field(default_factory=list)
    pruned_histories: list[PrunedHistory] = Field(default_factory=list)
    free_bytes: int | None = None
    metadata_free_bytes: int | None = None
    is_estimate: bool = False
    age_s: int = 0
    advice: list[str] = Field(default_factory=list)

    def describe(self) -> str:
        """Return one line with the uses, largest first."""
        if self.unknown is not None:
            return f"the usage of the disk of {self.id} is unknown: {self.unknown}"
        uses = sorted((use for use in self.uses if use.bytes), key=lambda use: -use.bytes)
        return f"usage of the disk of {self.id}: " + ", ".join(f"{use.label} {human_bytes(use.bytes)}" for use in uses)


class UsageReport(_Response):
    """The disk usage of all members."""

    members: list[MemberUsage]


class BackupRequest(_Request):
    """The body of ``POST /v1/backups``: a complete backup of the file tree at ``revision``, with this number of
    ``files`` and their total size in ``bytes``. It was started ``duration_ms`` ago, and written to ``destination``.
    """

    destination: str = Field(min_length=1, max_length=limits.SITE_NAME_BYTES_MAX)
    revision: _UInt62
    files: _UInt62
    bytes: _UInt62
    duration_ms: _UInt62


class BackupReport(_Response):
    """The latest backup that was reported for ``destination``. It has the files as of ``revision`` and ``started_ms``,
    which was ``age_s`` seconds ago by the cluster's clock.
    """

    destination: str
    revision: StoreRevision
    files: int
    bytes: int
    started_ms: int
    age_s: float


class BackupReportList(_Response):
    """The latest backup of each destination, newest first."""

    backups: list[BackupReport]
