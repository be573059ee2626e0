"""Leases, file locks and delegations."""

from typing import Annotated, Literal
from urllib.parse import quote

from pydantic import Field

from raftfs import limits
from raftfs.common.revisions import StoreRevision
from raftfs.models.base import REVISION_MAX, _Request, _Response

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
