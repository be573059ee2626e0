"""What a member with a separate chunk disk reports about each of its two disks."""

from typing import Literal

import msgspec

from raftfs.models import DiskReport
from raftfs.server.service.context import ServiceContext

DiskKind = Literal["metadata", "chunk"]


class DiskStatus(msgspec.Struct, frozen=True, array_like=True):
    """A ``DiskReport`` on the peer port."""

    kind: str
    path: str
    free_bytes: int
    total_bytes: int
    reserve_bytes: int
    full: bool

    def to_report(self) -> DiskReport:
        return DiskReport(**msgspec.structs.asdict(self))


def list_separate_disks(context: ServiceContext) -> tuple[DiskStatus, ...]:
    """Return this node's two disks as they were last measured, or nothing if it has a single disk."""
    if context.chunk_space is context.space:
        return ()
    return tuple(
        DiskStatus(kind, str(space.directory), space.free_bytes, space.total_bytes, space.reserve_bytes, space.full)
        for kind, space in (("metadata", context.space), ("chunk", context.chunk_space))
    )
