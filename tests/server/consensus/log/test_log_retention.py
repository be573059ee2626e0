"""Compaction is deferred while a state snapshot needs the log, and while there is no space for a checkpoint."""

from pathlib import Path

from raftfs.server.consensus.interfaces import LogSizeLimits
from tests.server.consensus.harness.members import MemberGroup, running_members

SHORT_LOG = LogSizeLimits(segment_bytes=512, segments_kept=2)


async def write(group: MemberGroup, count: int) -> None:
    for number in range(count):
        await group.propose(f"write {number}".ljust(100).encode())


async def test_retained_log_causes_no_repeated_checkpoints(tmp_path: Path) -> None:
    """A checkpoint syncs the whole state database. With one after each entry, writes took a second."""
    async with running_members(tmp_path, "a", SHORT_LOG) as group:
        node, state = group.nodes["a"], group.states["a"]
        await write(group, 30)
        await group.until(lambda: state.checkpoints)
        held = node.status().applied_index
        node.retention.retain_log_from(held)
        await write(group, 10)
        before = state.checkpoints
        await write(group, 50)
        assert state.checkpoints == before
        node.retention.retain_log_from(None)
        await write(group, 10)
        await group.until(lambda: state.checkpoints > before)
        assert state.checkpoints - before < 10


async def test_short_log_is_compacted_when_disk_space_is_low(tmp_path: Path) -> None:
    async with running_members(tmp_path, "a", LogSizeLimits(segment_bytes=2**20)) as group:
        node = group.nodes["a"]
        await write(group, 20)
        ((first, _),) = node.retention.durable_log_segments
        node.retention.request_log_compaction(1000)
        await write(group, 1)
        node.retention.request_log_compaction(1000)
        await group.until(lambda: not first.exists())
        await write(group, 2)
        assert len(node.retention.durable_log_segments) == 1


async def test_log_grows_while_there_is_no_space_for_a_checkpoint(tmp_path: Path) -> None:
    async with running_members(tmp_path, "a", SHORT_LOG) as group:
        node, state = group.nodes["a"], group.states["a"]
        state.full = True
        await write(group, 30)
        await group.until(lambda: state.checkpoints > 1)
        files = len(node.retention.durable_log_segments)
        state.full = False
        await write(group, 5)
        await group.until(lambda: len(node.retention.durable_log_segments) < files)
