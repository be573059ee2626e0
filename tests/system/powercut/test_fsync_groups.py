"""Power cuts in the middle of large fsync groups. The files of the cluster's workload are too short to form them."""

import random
import subprocess
import sys
from collections import Counter
from contextlib import closing
from pathlib import Path

from raftfs import limits
from raftfs.server.chunks import hash_chunk
from raftfs.testing.processes import raftfs_environment
from tests.fault_injection.powercut.disk import PowerCutDisk
from tests.support.clusters import WAIT_S_MAX
from tests.system.powercut import group_writer
from tests.system.powercut.requirements import NEEDS_ROOT

pytestmark = NEEDS_ROOT


def write_until_power_cut(disk: PowerCutDisk, chunk_bytes: int, changes: int) -> list[list[str]]:
    """Cut the power ``changes`` after the first full group, and return the writer's events."""
    disk.power_on()
    command = [sys.executable, group_writer.__file__, disk.mountpoint / "chunks", str(chunk_bytes)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=raftfs_environment()) as writer:
        lines = []
        try:
            while f"synced {limits.GROUP_CHUNKS_MAX}\n" not in lines:
                lines.append(writer.stdout.readline())
                assert lines[-1], "the writer has exited"
            disk.cut_power_after_changes(changes)
            assert disk.wait_for_power_cut(WAIT_S_MAX)
        finally:
            writer.kill()
            disk.power_off()
        lines += writer.stdout
    return [line.split() for line in lines]


def check_power_cuts(tmp_path: Path, chunk_bytes: int, rounds: int) -> Counter[int]:
    """Check the chunks after each power cut. Return the number of interrupted groups of each size."""
    rng = random.Random(1)
    acknowledged: set[str] = set()
    interrupted: Counter[int] = Counter()  # by the size of the group
    with closing(PowerCutDisk(tmp_path / "disk", tmp_path / "trees", "groups")) as disk:
        for _ in range(rounds):
            for event, value in write_until_power_cut(disk, chunk_bytes, rng.randint(1, 300)):
                if event == "stored":
                    acknowledged.add(value)
                elif event == "syncing":
                    interrupted[int(value)] += 1
                else:
                    interrupted[int(value)] -= 1
            survivors = list(disk.files_dir_at_power_on.glob("chunks/??/*"))
            assert acknowledged <= {path.name for path in survivors}
            assert [path for path in survivors if hash_chunk(path.read_bytes()).hex() != path.name] == []
    print(f"{len(acknowledged)} chunks; interrupted groups by size: {dict(+interrupted)}")
    return +interrupted


def test_power_cuts_during_large_groups_lose_and_tear_no_chunk(tmp_path: Path) -> None:
    assert max(check_power_cuts(tmp_path, 20_000, rounds=12)) > 4


def test_power_cuts_tear_no_chunk_whose_pages_are_written_directly_and_whose_end_is_not(tmp_path: Path) -> None:
    check_power_cuts(tmp_path, limits.BATCHED_CHUNK_BYTES_MAX + 1000, rounds=2)
