"""The JSON objects of health checks and backup reports. The rules of ``raftfs.models`` apply to them, too."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import Field

from raftfs import limits
from raftfs.models import _Request, _Response
from raftfs.revisions import StoreRevision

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
    """The problems that the member ``node`` has found, most severe first. A healthy cluster has none."""

    node: str
    findings: list[HealthFinding]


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
