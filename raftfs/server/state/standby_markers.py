"""The data about a second site, as commands carry them and the state stores them (docs/design/replication.md)."""

from __future__ import annotations

import msgspec


class _Data(msgspec.Struct, frozen=True, array_like=True):
    """Base of all encoded data that are not commands."""


class Marker(_Data, frozen=True):
    """A target's record of its source. The fields are those of ``raftfs.models.replication.Marker``."""

    source: str
    paths: list[str]
    revision: int | None = None
    time_ms: int | None = None
    goal: int | None = None
    turn: int = 1
    is_returning: bool = False
    is_promoted: bool = False
    source_identity: str | None = None
    timeline: str | None = None


class Copied(_Data, frozen=True):
    """The snapshots and tokens that replicators have made. The fields are those of
    ``raftfs.models.replication.Copied``."""

    extras: list[str] = []
    snapshots: dict[str, int] = {}
    tokens: list[str] = []


class Dated(_Data, frozen=True):
    """The dates for the file or directory that the operation with this number writes."""

    operation: int
    created_ms: int
    modified_ms: int


class FailedPath(_Data, frozen=True):
    """A path that replicators have skipped. The fields are those of ``raftfs.models.replication.FailedPath``."""

    path: str
    reason: str
    files: int


class MarkerChange(_Data, frozen=True):
    """The marker after a transaction. ``present``: the version that the marker must have before; 0 if there is none.
    ``is_hidden``: readers go on seeing the tree as it was before, until a transaction without it. ``copied`` and
    ``failures``: None leaves them as they are."""

    present: int
    marker: Marker
    is_hidden: bool = False
    copied: Copied | None = None
    dates: list[Dated] = []
    failures: list[FailedPath] | None = None


class StoredMarker(_Data, frozen=True):
    """A marker with its version. ``shown``: this store's own revision for which it is true."""

    version: int
    marker: Marker
    shown: int


class Lag(_Data, frozen=True):
    """How far a target is behind its source."""

    ms: int
    revisions: int
    size: int
    is_diverged: bool = False
    failed_files: int = 0


class LagReport(_Data, frozen=True):
    """A replicator's last report, and the state's time at which it came."""

    source: str
    target: str
    lag: Lag
    time_ms: int
