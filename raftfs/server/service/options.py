"""Options of reads and writes, and the consistency information that a read returns."""

from typing import Literal

from msgspec import Struct

from raftfs.common.revisions import StoreRevision
from raftfs.models import Consistency
from raftfs.server.state import ObjectLock, PastVersion

Ack = Literal["quorum", "all"]


class ReadOptions(Struct, frozen=True):
    """The consistency level and revision of a read.

    ``linearizable``: reflects every write acknowledged before the call. ``bounded``: the local state, if it was up to
    date at most ``max_staleness_s`` ago. ``stale``: the local state, however old. ``revision``: read the tree as of
    that revision. ``timeout_s``: the longest wait for the read barrier (None: the node's configured deadline).
    """

    consistency: Consistency = "linearizable"
    max_staleness_s: float = 10.0
    revision: StoreRevision | None = None
    timeout_s: float | None = None
    unambiguous: bool = False  # ``revision`` may be a file's own one: see ``require_unambiguous``


class ReadInfo(Struct, frozen=True):
    revision: StoreRevision  # of the whole tree
    stale: bool  # True if the read did not pass a read barrier
    age_ms: int | None  # if stale: time since the local state was last up to date; None if unknown
    object_lock: ObjectLock | None = None  # of the version that was read, if the caller may see it
    bucket_stamp: str = ""  # see ``protocol.headers.BUCKET_STAMP``
    version: PastVersion | None = None  # if the read named a version ID


class WriteOptions(Struct, frozen=True):
    """Options of a write. ``key``: the idempotency key. ``timeout_s`` limits a small write as a whole, and each step of
    a large upload (None: the node's configured deadline). ``ack="all"``: respond only once the data and the log entry
    are durable on every member."""

    key: str | None = None
    timeout_s: float | None = None
    ack: Ack = "quorum"
    spares_settings: bool = False  # see ``headers.SPARES_SETTINGS``
    is_exact_copy: bool = False  # see ``headers.EXACT_COPY``
    origin: str | None = None  # the host that sent the request; only a hint for the route of its chunks
