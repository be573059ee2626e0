"""The records of object lock, as commands carry them and readers return them (docs/design/object-lock.md)."""

from typing import Literal

from raftfs.server.state.standby_markers import _ReplicationRecord

RetentionMode = Literal["governance", "compliance"]


class Retention(_ReplicationRecord, frozen=True):
    """Protects a version until the Unix time ``until_ms``. An administrator can bypass the mode "governance"."""

    mode: RetentionMode
    until_ms: int


class ObjectLock(_ReplicationRecord, frozen=True):
    """The protection of a version. In a write, a ``retention`` of None selects the directory's default retention."""

    retention: Retention | None = None
    legal_hold: bool = False


class DefaultRetention(_ReplicationRecord, frozen=True):
    """The retention of new versions: a number of either ``days`` or ``years`` of 365 days."""

    mode: RetentionMode
    days: int | None = None
    years: int | None = None

    @property
    def total_days(self) -> int:
        return (self.days or 0) + 365 * (self.years or 0)


class ObjectLockConfiguration(_ReplicationRecord, frozen=True):
    """A directory in whose subtree object lock is enabled."""

    path: str
    default: DefaultRetention | None = None
