"""The interface between a gateway and the reader of a node's files (docs/design/local-reads.md). It is here
because clients do not import the server."""

from collections.abc import AsyncGenerator, Callable, Sequence
from typing import Final, Literal, NamedTuple, Protocol, TypeAlias, get_args

import msgspec

from raftfs.common.net.file_parts import LocalPart
from raftfs.common.protocol.misses import Miss
from raftfs.common.protocol.multiplexing_protocol import FramedEntry

BARRIER_TARGET: Final = "/v1/local-reads/barrier"
HEARTBEAT_TARGET: Final = "/v1/local-reads/heartbeat"

FallbackReason: TypeAlias = Literal[
    "concurrency", "node", "directory", "leader", "key", "permission", "state", "chunk", "unsupported"
]
"""Why a read was sent to the leader instead. See the metric ``raftfs_local_reads_total``."""
RESULTS: Final[tuple[str, ...]] = ("local", *get_args(FallbackReason))

LocalStream: TypeAlias = Callable[[bool], AsyncGenerator[bytes | LocalPart]]
"""Streams verified bytes, with ``LocalPart`` objects if its argument is True. Any step can raise ChunkUnavailable."""


class LocalResponse(msgspec.Struct, frozen=True):
    """The result of a local read. It has a ``miss`` instead of an ``entry`` if the file does not exist. The requested
    ``length`` bytes are in ``body`` or, if they are many, come from ``stream``."""

    entry: FramedEntry | None
    bucket_stamp: str
    length: int = 0
    body: bytes = b""
    stream: LocalStream | None = None
    miss: Miss | None = None


class LocalRead(Protocol):
    """A HEAD or GET of the current version of a file. It ends with one call of ``respond`` or ``fall_back``."""

    key: str  # the digest of the client's token, in hex
    leader_url: str  # where the read would otherwise go
    path: str  # normalized
    is_head: bool
    byte_range: str | None  # a Range header

    def respond(self, response: LocalResponse) -> None: ...

    def fall_back(self, reason: FallbackReason) -> None: ...


class MemberName(NamedTuple):
    cluster_id: str
    id: str


class ReplicaUnusable(Exception):
    """No read can be local for a while."""

    def __init__(self, reason: FallbackReason, detail: str) -> None:
        super().__init__(detail)
        self.reason: FallbackReason = reason


class ReplicaReader(Protocol):
    """Reads the files of one node; see ``raftfs.server.local_replica``."""

    async def identify_member(self) -> MemberName:
        """Return the owner of the files. Raises ReplicaUnusable."""

    def barrier_query(self) -> str:
        """Return the query parameters, besides ``keys``, for the next request to BARRIER_TARGET."""

    def serve(self, barrier: bytes, reads: Sequence[LocalRead]) -> None:
        """Serve reads with the node's response to a barrier request that was sent after they all arrived. Raises
        ReplicaUnusable, in which case none of them has ended."""

    def release_files(self) -> None:
        """Close the database until the next ``serve``."""

    async def close(self) -> None: ...
