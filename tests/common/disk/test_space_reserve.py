"""The reserve on a node's disk: allocated while there is free space, and released when there is none."""

import asyncio
import os
import random
import resource
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftfs.common.disk.space import RESERVE_FILES, RESERVE_PIECE_BYTES, Space
from raftfs.config import MemberConfig, NodeConfig
from raftfs.errors import StorageFull
from raftfs.limits import CHUNK_BYTES, RESERVE_BYTES_MAX
from raftfs.server.chunks import ChunkStore, hash_chunk
from raftfs.server.node import Node
from raftfs.testing.ports import free_ports
from tests.fault_injection.in_memory.fakes import FakeVolume
from tests.support import small_disks
from tests.support.host_resources import fill_disk, skip_unsupported
from tests.support.no_fallocate_disk import no_fallocate_disk

MIB = 2**20


def test_reserve_is_proportional_to_the_disk_size(tmp_path: Path) -> None:
    for total, reserve in ((2**40, RESERVE_BYTES_MAX), (10 * 2**30, 512 * MIB), (160 * MIB, 8 * MIB)):
        assert Space(tmp_path, volume=FakeVolume(total, total)).reserve_bytes == reserve
    assert Space(tmp_path, 5 * MIB, FakeVolume()).reserve_bytes == 5 * MIB


def test_reserve_is_available_to_the_log_but_not_to_new_data(tmp_path: Path) -> None:
    volume = FakeVolume(200 * MIB, 1000 * MIB)
    space = Space(tmp_path, 100 * MIB, volume)
    space.measure()
    assert (volume.free_bytes, space.free_bytes, space.full) == (100 * MIB, 200 * MIB, False)
    with space.admit_write(CHUNK_BYTES):
        volume.free_bytes -= CHUNK_BYTES
    volume.free_bytes = 3 * MIB
    with pytest.raises(StorageFull, match=r"accepts no new data until 116 MiB are free") as caught:
        space.admit_write(CHUNK_BYTES).__enter__()
    assert caught.value.outcome == "not_applied"
    volume.free_bytes = 0
    releases = 0
    while space.try_release_reserve_piece():
        releases += 1
        assert volume.free_bytes > 0
        volume.free_bytes = 0  # the log or another program used the space
        space.measure()
        assert space.full
    assert releases == 100 * MIB // RESERVE_PIECE_BYTES
    assert space.is_reserve_exhausted
    volume.free_bytes = 110 * MIB
    space.measure()
    assert space.full, "not back and forth with each chunk"
    assert not space.is_reserve_exhausted
    volume.free_bytes = 150 * MIB
    space.measure()
    assert not space.full
    assert volume.free_bytes == 50 * MIB, "the reserve is held again"


def test_writes_in_flight_count_as_used_space(tmp_path: Path) -> None:
    space = Space(tmp_path, 100 * MIB, FakeVolume(107 * MIB, 1000 * MIB))
    with space.admit_write(CHUNK_BYTES), pytest.raises(StorageFull):
        space.admit_write(CHUNK_BYTES).__enter__()


@pytest.fixture
def small_disk(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Path]:
    """A small ext4 file system, because ext4 reuses freed blocks only after committing its journal. The parameter is
    the percentage that is reserved for root."""
    image, folder = tmp_path / "image", tmp_path / "disk"
    image.write_bytes(b"")
    os.truncate(image, 64 * MIB)
    folder.mkdir()
    subprocess.run(["mkfs.ext4", "-q", "-F", "-m", str(getattr(request, "param", 0)), str(image)], check=True)
    done = subprocess.run(["mount", "-o", "loop", str(image), str(folder)], capture_output=True, text=True, check=False)
    if done.returncode:
        skip_unsupported(f"the reserve on a real disk; this user may not mount one: {done.stderr.strip()}")
    yield folder
    subprocess.run(["umount", str(folder)], check=True)


@pytest.fixture
def hollow(tmp_path: Path) -> Iterator[Path]:
    folder = tmp_path / "disk"
    folder.mkdir()
    with no_fallocate_disk(folder, 40 * MIB, "rigid"):
        yield folder


@pytest.fixture
def btrfs(tmp_path: Path) -> Iterator[Path]:
    with small_disks.small_disk(tmp_path, 64 * MIB, "btrfs"):
        yield tmp_path


@pytest.fixture
def xfs(tmp_path: Path) -> Iterator[Path]:
    with small_disks.small_disk(tmp_path, 64 * MIB, "xfs"):
        yield tmp_path


@pytest.mark.parametrize(("disk", "gifts_there"), [("small_disk", 5), ("btrfs", 5), ("xfs", 5), ("hollow", 1)])
def test_released_space_can_be_written_immediately(disk: str, gifts_there: int, request: pytest.FixtureRequest) -> None:
    folder: Path = request.getfixturevalue(disk)
    space = Space(folder, 20 * MIB)
    space.measure()
    assert (folder / "reserve").stat().st_blocks * 512 >= 20 * MIB
    fd = os.open(folder / "log", os.O_WRONLY | os.O_CREAT)
    written = releases = 0
    while True:
        try:
            written += os.write(fd, random.randbytes(MIB))
            os.fdatasync(fd)
        except OSError:
            if not space.try_release_reserve_piece():
                break
            releases += 1
            before = written
            written += os.write(fd, random.randbytes(4096))
            assert written > before
    os.close(fd)
    assert releases == gifts_there
    os.unlink(folder / "log")
    small_disks.settle(folder)
    space.measure()
    assert not space.full
    assert (folder / "reserve").stat().st_size == 20 * MIB


def test_sparse_reserve_file_does_not_count_as_reserved(hollow: Path) -> None:
    """An earlier release may have left such a file, or a copy program that preserves holes."""
    (hollow / "reserve").touch()
    os.truncate(hollow / "reserve", 20 * MIB)
    space = Space(hollow, 20 * MIB)
    assert space.free_bytes == 40 * MIB
    space.measure()
    assert (hollow / "reserve").stat().st_blocks * 512 == 20 * MIB
    assert Space(hollow, 20 * MIB).free_bytes == 40 * MIB


def start(folder: Path, reserve_bytes: int) -> Space:
    """Do to the reserve what a starting node does."""
    space = Space(folder, reserve_bytes)
    space.discard_unusable_reserve()
    space.measure()
    return space


def free_mib(folder: Path) -> int:
    small_disks.settle(folder)
    return shutil.disk_usage(folder).free // MIB


@pytest.mark.parametrize("sparse", ["never", "always"])
def test_copied_reserve_is_allocated_again_on_compressed_btrfs(tmp_path: Path, sparse: str) -> None:
    start(tmp_path, 40 * MIB)
    (disk := tmp_path / "disk").mkdir()
    with small_disks.loop_disk(disk, "btrfs", mount_options="compress=zstd"):
        empty_mib = free_mib(disk)
        subprocess.run(["cp", f"--sparse={sparse}", tmp_path / "reserve", disk], check=True)
        start(disk, 40 * MIB)
        assert empty_mib - free_mib(disk) == pytest.approx(40, abs=2)


@pytest.mark.parametrize("disk", ["small_disk", "btrfs", "xfs"])
def test_reserve_follows_its_setting_and_is_otherwise_left_alone(disk: str, request: pytest.FixtureRequest) -> None:
    folder: Path = request.getfixturevalue(disk)
    empty_mib = free_mib(folder)
    for reserve_mib in (24, 8, 16, 0, 12):
        start(folder, reserve_mib * MIB)
        assert empty_mib - free_mib(folder) == pytest.approx(reserve_mib, abs=2)
        os.utime(folder / "reserve", ns=(0, 0))
        assert not start(folder, reserve_mib * MIB).full
        assert (folder / "reserve").stat().st_mtime_ns == 0, "an ordinary start does not touch the reserve"


def single_node(data_dir: Path, reserve_bytes: int) -> Node:
    http, peer = free_ports(2)
    members = [MemberConfig(id="n1", peer=f"127.0.0.1:{peer}", url=f"http://127.0.0.1:{http}")]
    return Node(NodeConfig(id="n1", cluster_id="c", data_dir=data_dir, reserve_bytes=reserve_bytes, members=members))


async def test_starting_node_shrinks_its_reserve(tmp_path: Path) -> None:
    start(tmp_path, 12 * MIB)
    async with single_node(tmp_path, 4 * MIB):
        assert (tmp_path / "reserve").stat().st_size == 4 * MIB


async def test_start_with_a_full_chunk_disk_leaves_the_reserve_of_the_other_disk(
    tmp_path: Path, small_disk: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (data_dir := tmp_path / "data").mkdir()
    (data_dir / "chunks").symlink_to(small_disk)
    start(data_dir, 8 * MIB)
    fill_disk(small_disk)
    starting = asyncio.create_task(single_node(data_dir, 8 * MIB).__aenter__())
    while "cannot start until there is free disk space" not in caplog.text:
        assert not starting.done()
        await asyncio.sleep(0.01)
    starting.cancel()
    await asyncio.wait([starting])
    assert (data_dir / "reserve").stat().st_size == 8 * MIB


CEPHFS_STATVFS = """
#define _GNU_SOURCE
#include <dlfcn.h>
#include <sys/statvfs.h>
int statvfs64(const char *path, struct statvfs64 *found) {
    int status = ((int (*)(const char *, struct statvfs64 *))dlsym(RTLD_NEXT, "statvfs64"))(path, found);
    found->f_files = 28556;
    found->f_ffree = found->f_favail = FREE_INODES;
    return status;
}
"""
USE_RESERVE = """
import os, pathlib
from raftfs.common.disk.space import Space
assert os.statvfs(".").f_files == 28556
space = Space(pathlib.Path(), 8 * 2**20)
space.measure()
assert not space.full, space.describe()
assert space.try_release_reserve_piece()
assert os.path.getsize("reserve") == 4 * 2**20
"""


@pytest.mark.parametrize("free_inodes", [-1, 0], ids=["kernel client", "ceph-fuse"])
def test_disk_that_does_not_count_free_inodes_is_not_full(tmp_path: Path, free_inodes: int) -> None:
    if sys.platform != "linux" or shutil.which("gcc") is None:
        skip_unsupported("the inode counts of CephFS; that needs Linux and gcc")
    library = tmp_path / "cephfs.so"
    compiler = ["gcc", "-shared", "-fPIC", f"-DFREE_INODES={free_inodes}", "-o", str(library), "-xc", "-"]
    subprocess.run(compiler, input=CEPHFS_STATVFS, text=True, check=True)
    environment = os.environ | {"LD_PRELOAD": str(library)}
    subprocess.run([sys.executable, "-c", USE_RESERVE], cwd=tmp_path, env=environment, check=True)


@pytest.mark.parametrize("small_disk", [50], indirect=True)
def test_space_reserved_for_root_is_excluded_from_the_total(small_disk: Path) -> None:
    space = Space(small_disk, 0)
    assert space.total_bytes < 32 * MIB
    assert space.free_bytes > space.total_bytes * 0.8, "an empty disk is not nearly full"


def test_disk_without_inodes_is_full_and_the_log_gets_the_spare_ones(small_disk: Path) -> None:
    space = Space(small_disk, 4 * MIB)
    space.measure()
    assert not space.full
    others = small_disk / "others"
    others.mkdir()
    created = 0
    while True:  # another program uses up the inodes
        try:
            (others / str(created)).touch()
        except OSError:
            break
        created += 1
    with pytest.raises(StorageFull, match=r"0 of \d+ inodes are free") as caught:
        space.admit_write(CHUNK_BYTES).__enter__()
    assert caught.value.outcome == "not_applied"
    for number in range(RESERVE_FILES):
        space.retry_with_reserve((small_disk / f"log.{number}").touch)
    with pytest.raises(OSError, match="No space"):
        space.retry_with_reserve((small_disk / "one more").touch)
    space.measure()
    assert space.is_reserve_exhausted
    for number in range(created):
        (others / str(number)).unlink()
    space.measure()
    assert (space.full, space.is_reserve_exhausted) == (False, False)
    assert len(os.listdir(small_disk / "reserve-files")) == RESERVE_FILES


def test_disk_that_rejects_writes_despite_free_space_is_full_until_a_probe_succeeds(tmp_path: Path) -> None:
    space = Space(tmp_path, 0)
    limit = resource.getrlimit(resource.RLIMIT_FSIZE)
    store = ChunkStore(tmp_path / "chunks", space=space)
    data = random.randbytes(MIB)
    resource.setrlimit(resource.RLIMIT_FSIZE, (MIB // 2, limit[1]))  # invisible to df, like some quotas
    try:
        with pytest.raises(StorageFull, match="no space left for"):
            store.put(hash_chunk(data), data)
        space.measure()
        assert space.full
        assert "the file system rejects writes" in space.describe()
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limit)
    space.measure()
    assert not space.full
    assert store.put(hash_chunk(data), data)
