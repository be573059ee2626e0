"""What only real file systems show: unreadable blocks in special places, failed disks, and large folios."""

import fcntl
import os
import random
import struct
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest

from raftfs.common.disk.fsync import FSYNC_FAILED_EXIT
from raftfs.common.disk.read_errors import DiskFailed, UnreadableData, read_at
from raftfs.errors import CorruptData, RaftfsError
from raftfs.limits import SCRUB_PAGES
from raftfs.server.chunks import ChunkStore, ChunkUnreadable, hash_chunk
from raftfs.server.consensus import Journal, TermFile
from raftfs.server.offline.fsck import examine
from raftfs.server.state.erasure.pack_wiping import _wipe_next_gaps
from raftfs.server.state.storage.packs import truncate_pack
from raftfs.server.state.storage.page_checksums import CorruptPage, PageChecksums
from raftfs.testing import LocalCluster
from raftfs_cli.terminal.exit_codes import CORRUPT_DATA
from tests.support.commands import fsck
from tests.support.corruption import BLOCK_BYTES, corruptible_disk, device_of, flip_bit_on_disk
from tests.support.host_resources import MIB

_SHUTDOWN_IOCTL = 0x8004587D  # of ext4 and XFS
_WITHOUT_FLUSH = struct.pack("I", 2)


@pytest.fixture
def btrfs(tmp_path: Path) -> Iterator[Path]:
    with corruptible_disk(tmp_path, "btrfs"):
        yield tmp_path


@pytest.fixture
def xfs(tmp_path: Path) -> Iterator[Path]:
    with corruptible_disk(tmp_path, "xfs"):
        yield tmp_path


def crashed_log(directory: Path) -> tuple[Path, int]:
    """Write two entries, of which only the second reaches the second block. Return the segment and its records' end."""
    with closing(Journal(directory)) as journal:
        for index in (1, 2):
            journal.add(b"x" * 3000, index, 1)
            journal.flush()
        (segment,) = directory.glob("*.segment")
        padded = segment.read_bytes()
    segment.write_bytes(padded)  # a clean stop removes the padding
    return segment, len(padded.rstrip(b"\0"))


def test_unreadable_last_record_is_not_a_torn_tail(btrfs: Path) -> None:
    segment, end = crashed_log(btrfs)
    size = segment.stat().st_size
    flip_bit_on_disk(segment, end - 1)
    with pytest.raises(UnreadableData, match=f"{segment} is corrupt at offset {BLOCK_BYTES}"):
        Journal(btrfs)
    assert segment.stat().st_size == size


def test_unreadable_padding_after_the_log_is_harmless(btrfs: Path) -> None:
    segment, end = crashed_log(btrfs)
    flip_bit_on_disk(segment, end + BLOCK_BYTES)
    with closing(Journal(btrfs)) as journal:
        assert journal.data(2) == b"x" * 3000


def test_vote_survives_either_unreadable_copy_but_is_never_assumed_absent(btrfs: Path) -> None:
    path = btrfs / "term"
    with closing(TermFile(path)) as term:
        term.set(7, "n2")
    for offset in (0, BLOCK_BYTES):
        flip_bit_on_disk(path, offset)
        with closing(TermFile(path)) as term:
            assert (term.term, term.voted_for, term.corrupt_offsets) == (7, "n2", [offset])
    for offset in (0, BLOCK_BYTES):
        flip_bit_on_disk(path, offset)
    with pytest.raises(CorruptData, match="both copies"):
        TermFile(path)


def test_pack_with_an_unreadable_block_can_be_truncated_and_wiped(btrfs: Path) -> None:
    pack = btrfs / "1.pack"
    pack.write_bytes(b"x" * 3 * BLOCK_BYTES)
    flip_bit_on_disk(pack, BLOCK_BYTES)
    truncate_pack(pack, BLOCK_BYTES + 100)
    _wipe_next_gaps(pack, iter([(10, BLOCK_BYTES + 50)]))
    assert pack.read_bytes() == b"x" * 10 + bytes(2 * BLOCK_BYTES - 10)


@pytest.mark.deep
@pytest.mark.parametrize("name", ["state.db-wal", "state.db-shm", "state.db-packs/1.pack"])
def test_single_server_starts_although_a_file_that_it_can_rebuild_is_unreadable(btrfs: Path, name: str) -> None:
    data = random.randbytes(3000)
    with LocalCluster(1, dir=btrfs) as cluster, cluster.client(deadline_s=60) as client:
        cluster.stop("n1")  # packs are used after the first checkpoint
        cluster.start("n1")
        for number in range(3):
            client.write(f"/{number}", data)
        cluster.kill("n1")
        path = cluster.data_dir("n1") / name
        flip_bit_on_disk(path, 0 if name.endswith("shm") else path.stat().st_size - 1)
        assert fsck(cluster.data_dir("n1"))[0] == 0
        cluster.start("n1")
        client.write("/3", data)
        assert [client.read(f"/{number}") for number in range(4)] == [data] * 4


@pytest.mark.deep
def test_fsck_names_every_unreadable_file_although_it_is_cached(btrfs: Path) -> None:
    with LocalCluster(1, dir=btrfs) as cluster, cluster.client() as client:
        client.write("/large", random.randbytes(MIB))
        cluster.stop("n1")
        data_dir = cluster.data_dir("n1")
        paths = [
            min(data_dir.glob(pattern)) for pattern in ("node.json", "journal/*.segment", "state.db", "chunks/??/*")
        ]
        for path in paths:
            path.read_bytes()
            flip_bit_on_disk(path, 0, stays_cached=True)
        code, report = fsck(data_dir, "--chunks")
    assert code == CORRUPT_DATA
    assert {finding["detail"].split()[0] for finding in report["damaged"]} == set(map(str, paths))


def shut_down(directory: Path) -> None:
    """Do what a file system does after an error in its journal."""
    fd = os.open(directory, os.O_RDONLY)
    fcntl.ioctl(fd, _SHUTDOWN_IOCTL, _WITHOUT_FLUSH)
    os.close(fd)


def remove_device(directory: Path) -> None:
    """Fail every request to the device, which the file system has not noticed yet."""
    device, _ = device_of(directory)
    image = subprocess.check_output(["losetup", "--noheadings", "--output=BACK-FILE", device], text=True).strip()
    subprocess.run(["sync", "--file-system", directory], check=True)
    os.truncate(image, 0)
    subprocess.run(["losetup", "--set-capacity", device], check=True)


@pytest.mark.parametrize("fail", [shut_down, remove_device])
def test_read_from_a_failed_disk_is_not_corruption(xfs: Path, fail: Callable[[Path], None]) -> None:
    data = random.randbytes(100_000)
    store = ChunkStore(xfs / "chunks")
    store.put(hash_chunk(data), data)
    (path,) = xfs.glob("chunks/??/*")
    with path.open("rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        fail(xfs)
        with pytest.raises(DiskFailed):
            read_at(path, file.fileno(), 1, 0)
    with pytest.raises(ChunkUnreadable, match="the whole disk has failed"):
        store.get(hash_chunk(data))


@pytest.mark.deep
def test_fsck_finds_no_corruption_to_repair_on_a_disk_that_became_read_only(btrfs: Path) -> None:
    with LocalCluster(1, dir=btrfs) as cluster:
        data_dir = cluster.data_dir("n1")
    flip_bit_on_disk(data_dir / "state.db", 0)
    subprocess.run(["mount", "-o", "remount,ro", btrfs], check=True)
    with pytest.raises(OSError, match="Read-only file system"):
        examine(data_dir)


@pytest.mark.deep
@pytest.mark.parametrize("fail", [shut_down, remove_device])
def test_scrub_of_a_failed_disk_stops_the_node_and_repairs_nothing(
    tmp_path: Path, fail: Callable[[Path], None]
) -> None:
    data_dir = tmp_path / "n1" / "data"
    data_dir.mkdir(parents=True)
    with corruptible_disk(data_dir, "xfs"), LocalCluster(1, dir=tmp_path) as cluster, cluster.client() as client:
        client.write("/large", random.randbytes(MIB))
        pid = cluster.pid("n1")
        assert pid is not None
        fail(data_dir)
        with suppress(RaftfsError):  # the node may stop before it responds
            client.admin.cluster.scrub(start=True, timeout=3)
        ended = os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
        assert ended is not None
        assert ended.si_status == FSYNC_FAILED_EXIT
        assert "corrupt" not in cluster.log_tail("n1", 100).replace(str(tmp_path), "")


def test_scrub_reads_the_disk_although_the_database_is_cached_in_large_folios(xfs: Path) -> None:
    database = xfs / "state.db"
    database.write_bytes(random.randbytes(8 * MIB))  # XFS caches one large write in folios of up to 2 MiB
    checksums = PageChecksums(database)
    checksums.create()
    flip_bit_on_disk(database, 5 * MIB, stays_cached=True)
    with database.open("rb") as file, pytest.raises(CorruptPage):  # noqa: PT012
        for first in range(1, 8 * MIB // BLOCK_BYTES, SCRUB_PAGES):
            checksums.verify_online(file.fileno(), first, SCRUB_PAGES)
