"""Limits on local copies and buffers: what is deleted, what never is, and what writers notice."""

import errno
import os
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftfs.interfaces.mount.content.budget import Budget
from raftfs.interfaces.mount.content.unsaved_files import list_unsaved
from raftfs.interfaces.mount.content.unsaved_limits import (
    UNSAVED_COPIES_MAX,
    UNSAVED_TOTAL_COPIES_MAX,
    CountedCopy,
    choose_evictions,
)
from raftfs.interfaces.mount.content.unsaved_writer import LocalCopy, UnsavedCopyStore
from tests.interfaces.mount.conftest import MountProcess, SharedDirectory

MIB = 1 << 20
COPY = LocalCopy(100_000, [(0, bytes(100_000))])


def space_for(copies: int) -> int:
    return copies * COPY.disk_bytes()


def kept(directory: Path) -> Counter[str]:
    return Counter(one.path for one in list_unsaved(directory))


def test_a_mount_without_limits_keeps_every_copy_even_beside_limited_ones(tmp_path: Path) -> None:
    plain = UnsavedCopyStore(tmp_path, Path("/a"), Budget())
    limited = UnsavedCopyStore(tmp_path, Path("/a"), Budget(unsaved_size=space_for(1), unsaved_total_size=space_for(1)))
    for _ in range(3):
        plain.write_copy("/plain", COPY, "rejected", is_reported=True)
        limited.write_copy("/limited", COPY, "rejected", is_reported=True)
    assert kept(tmp_path) == {"/plain": 3, "/limited": 1}


def test_copies_of_acknowledged_files_are_never_deleted_or_omitted(tmp_path: Path) -> None:
    copies = UnsavedCopyStore(tmp_path, Path("/a"), Budget(unsaved_size=space_for(2)))
    copies.write_copy("/reported", COPY, "rejected", is_reported=True)
    copies.write_copy("/acknowledged", COPY, "rejected")
    assert copies.can_retain_more()
    for _ in range(2):
        copies.write_copy("/acknowledged", COPY, "rejected")
    assert not copies.can_retain_more()
    assert copies.write_copy("/reported", COPY, "rejected", is_reported=True) is None
    assert kept(tmp_path) == {"/acknowledged": 3}
    assert len(os.listdir(tmp_path)) == 3


def test_a_copy_that_can_never_fit_displaces_no_other(tmp_path: Path) -> None:
    copies = UnsavedCopyStore(tmp_path, Path("/a"), Budget(unsaved_size=space_for(2)))
    copies.write_copy("/small", COPY, "rejected", is_reported=True)
    copies.write_copy("/large", LocalCopy(MIB, [(0, bytes(MIB))]), "rejected", is_reported=True)
    assert kept(tmp_path) == {"/small": 1}


def test_the_largest_user_of_the_total_loses_its_copies(tmp_path: Path) -> None:
    budget = Budget(unsaved_total_size=space_for(4))
    for name, count in (("/modest", 1), ("/greedy", 6), ("/modest", 1)):
        for _ in range(count):
            UnsavedCopyStore(tmp_path, Path(name), budget).write_copy(name, COPY, "rejected", is_reported=True)
    assert kept(tmp_path) == {"/modest": 2, "/greedy": 2}


@pytest.mark.parametrize(("count", "owners"), [(UNSAVED_COPIES_MAX, 1), (UNSAVED_TOTAL_COPIES_MAX, 20)])
def test_the_number_of_copies_is_limited_and_the_oldest_is_deleted(count: int, owners: int) -> None:
    *older, new = (CountedCopy(f"{n:05}", str(n % owners), 1, is_reported=True) for n in range(count + 1))
    assert choose_evictions(older, new, Budget(unsaved_size=MIB)) == older[:1]


@pytest.fixture
def mount(place: SharedDirectory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[MountProcess]:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    source = f"{place.fs.options.endpoints[0]}:{place.path}"
    mounted = MountProcess(tmp_path / "mount", source, "-o", "writeback,buffer_size=32M,unsaved_size=100K")
    yield mounted
    assert mounted.stop() == 0


@pytest.mark.cluster
def test_a_full_directory_loses_no_acknowledged_file_and_allows_deletions(
    place: SharedDirectory, mount: MountProcess, tmp_path: Path
) -> None:
    first, second = mount.directory / "first", mount.directory / "second"
    first.mkdir()
    second.mkdir()
    place.fs.admin.quotas.set(place.path, bytes_max=1000)
    (first / "acknowledged").write_bytes(bytes(200_000))
    with (first / "acknowledged").open("rb") as file, pytest.raises(OSError, match="quota exceeded"):
        os.fsync(file.fileno())
    with pytest.raises(OSError, match="quota exceeded"):
        (second / "reported").write_bytes(bytes(200_000))  # no longer deferred
    assert list(kept(tmp_path / "state/raftfs/unsaved")) == [f"{place.path}/first/acknowledged"]

    large = os.open(mount.directory / "large", os.O_RDWR | os.O_CREAT)
    try:
        place.fs.admin.quotas.set(place.path, bytes_max=6 * MIB)
        os.write(large, b"x" * 5 * MIB)  # uploaded ahead of the rest
        os.pwrite(large, b"end", 9 * MIB)
        with pytest.raises(OSError, match="quota exceeded"):
            os.fsync(large)
        (mount.directory / "large").unlink()
        os.posix_fadvise(large, 0, 0, os.POSIX_FADV_DONTNEED)
        assert os.pread(large, 3, 9 * MIB) == b"end"
        with pytest.raises(OSError) as unavailable:
            os.pread(large, 1, 0)
        assert unavailable.value.errno == errno.ESTALE
    finally:
        os.close(large)


@pytest.mark.cluster
@pytest.mark.deep
def test_many_writers_share_a_small_buffer(place: SharedDirectory, mount: MountProcess) -> None:
    def write(number: int) -> None:
        with (mount.directory / str(number)).open("wb", buffering=0) as file:
            for _ in range(8):
                file.write(bytes([number]) * MIB)

    with ThreadPoolExecutor(40) as pool:
        list(pool.map(write, range(40)))
    assert all(place.fs.read(f"{place.path}/{number}") == bytes([number]) * 8 * MIB for number in range(40))
