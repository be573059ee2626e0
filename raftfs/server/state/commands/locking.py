"""Commands for file locks, delegations and leases."""

from typing import Annotated

from raftfs.server.state.command_properties import Added, BaseCommand, Changes, Space, Standby, Weight, declare
from raftfs.server.state.lease_claims import Claim
from raftfs.server.state.standby_markers import _ReplicationRecord


@declare(Weight.LIGHT, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=3)
class SetFileLock(BaseCommand, frozen=True, tag="LockSet"):
    """Lock or unlock the bytes [``start``, ``stop``) of the file at ``path``, replacing the owner's locks on them.

    ``kind``: "write" is exclusive, "read" is shared, "none" unlocks. The lock ends with ``lease``. An owner is
    identified by the lease and the number ``owner``, so one lease can serve many owners. With ``inode``, the lock
    follows the file across renames; otherwise it is on the path.
    """

    path: str
    lease: Claim
    owner: int
    kind: str
    start: int
    stop: int
    inode: Annotated[int | None, Added(5, always_encoded=True)] = None


@declare(Weight.LIGHT, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=4)
class Delegate(BaseCommand, frozen=True, tag="Delegate"):
    """Let the holder of ``lease`` grant all locks on the file at ``path`` locally, until it returns the delegation or
    the lease ends. Rejected if another lease has a lock on the file. ``number``: an id that the holder never reuses."""

    path: str
    lease: Claim
    number: int
    inode: Annotated[int | None, Added(5, always_encoded=True)] = None


class DelegatedLock(_ReplicationRecord, frozen=True):
    """A lock that a client granted locally under a delegation. The fields are as in SetFileLock."""

    owner: int
    is_write: bool
    start: int
    stop: int


@declare(Weight.LIGHT, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=4)
class ReturnDelegation(BaseCommand, frozen=True, tag="GiveBack"):
    """End the delegation ``number``, if it exists. ``locks``, unless None, replaces the lease's locks on the file."""

    path: str
    lease: Claim
    number: int
    locks: list[DelegatedLock] | None = None
    inode: Annotated[int | None, Added(5, always_encoded=True)] = None


@declare(Weight.LIGHT, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=1)
class LeaseAcquire(BaseCommand, frozen=True, tag="LeaseAcquire"):
    """Acquire a lease for ``ttl_ms``; rejected if it is held. ``name`` is a path; ``holder`` is a description."""

    name: str
    holder: str
    ttl_ms: int


@declare(Weight.LIGHT, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=1)
class LeaseRenew(BaseCommand, frozen=True, tag="LeaseRenew"):
    """Set a lease to expire in ``ttl_ms``; rejected if it has already expired. ``token``: its fencing token."""

    name: str
    token: int
    ttl_ms: int


@declare(Weight.LIGHT, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=1)
class LeaseRelease(BaseCommand, frozen=True, tag="LeaseRelease"):
    """Release a lease. ``token``: its fencing token, or None to release it regardless of the holder."""

    name: str
    token: int | None = None


class FileLock(_ReplicationRecord, frozen=True):
    """A lock on the bytes [``start``, ``stop``) of a file. ``token``, ``lease`` and ``holder`` are the fencing token,
    name and holder of its lease. ``owner`` is as in SetFileLock."""

    start: int
    stop: int
    is_write: bool
    token: int
    owner: int
    lease: str
    holder: str


class Delegation(_ReplicationRecord, frozen=True):
    """A client's right to grant a file's locks locally (see Delegate). ``path`` is empty if ``inode`` is set."""

    path: str
    token: int
    number: int
    holder: str
    inode: int | None = None
