"""Commands that protect versions with a retention or a legal hold."""

from raftfs.server.state.command_properties import BaseCommand, Changes, Space, Standby, Weight, declare
from raftfs.server.state.object_lock_records import DefaultRetention, Retention


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=5)
class ConfigureObjectLock(BaseCommand, frozen=True, tag="SetLockConfiguration"):
    """Enable object lock in the subtree of the directory ``path`` for as long as it exists, and set the ``default``
    retention of new versions. In a top-level directory, this also enables S3 versioning."""

    path: str
    default: DefaultRetention | None = None


@declare(Weight.LIGHT, Space.NONE, Changes.VERSIONS, Standby.ACCEPTS, since=5)
class SetRetention(BaseCommand, frozen=True, tag="SetRetention"):
    """Set or remove the retention of the version of ``path`` whose ``Stat.revision`` is ``revision`` (None: the current
    one). ``bypass_governance``: ignore a retention in governance mode; this has effect only for an administrator."""

    path: str
    revision: int | None
    retention: Retention | None
    bypass_governance: bool = False


@declare(Weight.LIGHT, Space.NONE, Changes.VERSIONS, Standby.ACCEPTS, since=5)
class SetLegalHold(BaseCommand, frozen=True, tag="SetLegalHold"):
    """Place or remove the legal hold on a version, which is selected as in SetRetention."""

    path: str
    revision: int | None
    legal_hold: bool
