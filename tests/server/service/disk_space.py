"""Sets and measures the disk space of in-memory members."""

import os

from raftfs import limits
from tests.support.three_services import FakeCluster

BIG = b"a" + os.urandom(limits.CHUNK_BYTES - 1) + b"z"  # shares no chunk with its own reversal


def pack_bytes(three: FakeCluster, name: str) -> int:
    return sum(path.stat().st_size for path in (three.folder / name / "state.db-packs").iterdir())


def set_free_space(three: FakeCluster, free_bytes: int, *names: str) -> None:
    for name in names:
        three.volumes[name].set_allocation(three.folder, 0)
        three.volumes[name].free_bytes = free_bytes
        three.spaces[name].measure()


def make_disks_full(three: FakeCluster, *names: str) -> None:
    """Leave 100 MiB free, which is less than the reserve."""
    for name in names:
        three.volumes[name].free_bytes = 100 * 2**20
        three.spaces[name].measure()


async def poll_free_space(three: FakeCluster) -> None:
    for service in three.services.values():
        await service.capacity.run_round()
