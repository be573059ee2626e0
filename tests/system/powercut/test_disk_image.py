"""The disk model without a kernel: which data may survive a power cut, and which must."""

import random
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.fault_injection.powercut.image import ROOT_INODE, DiskImage, FileInode

SEEDS = range(200)


def outcomes(image: DiskImage) -> list[dict[str, bytes | None]]:
    """Return, for each seed, the surviving content by path (None for a directory)."""
    return [
        {
            path: None if file is None else bytes(file.data)
            for path, file in image.paths_surviving_power_cut(random.Random(seed))
        }
        for seed in SEEDS
    ]


def put(image: DiskImage, path: str, data: bytes) -> int:
    inode = image.create(path, 0o600, 1)
    image.file(inode).write(data, 0, 1)
    return inode


def put_durably(image: DiskImage, path: str, data: bytes) -> int:
    inode = put(image, path, data)
    image.file(inode).sync(data_only=True)
    image.sync_directory(ROOT_INODE)
    return inode


def count_outcomes(image: DiskImage, holds: Callable[[dict[str, bytes | None]], bool]) -> int:
    return sum(map(holds, outcomes(image)))


def test_synced_data_survives_every_cut() -> None:
    image = DiskImage()
    put_durably(image, "/a", b"synced" * 1000)
    image.create_directory("/d", 0o700, 1)
    image.sync_directory(ROOT_INODE)
    assert count_outcomes(image, lambda left: left == {"a": b"synced" * 1000, "d": None}) == len(SEEDS)


def test_synced_file_may_vanish_without_a_directory_sync() -> None:
    image = DiskImage()
    inode = put(image, "/a", b"synced")
    image.file(inode).sync(data_only=False)
    gone = count_outcomes(image, lambda left: "a" not in left)
    assert 0 < gone < len(SEEDS)
    assert gone + count_outcomes(image, lambda left: left.get("a") == b"synced") == len(SEEDS)


def test_unsynced_file_with_a_durable_name_may_be_short_or_garbled() -> None:
    image = DiskImage()
    put(image, "/a", bytes([1]) * 5000)
    image.sync_directory(ROOT_INODE)
    lengths = {len(left["a"] or b"") for left in outcomes(image)}
    assert {0, 5000} < lengths
    # Zeros or garbage, where a file grew and nothing was written to the disk.
    assert count_outcomes(image, lambda left: bytes(512) in (left["a"] or b"")) > 0
    assert count_outcomes(image, lambda left: bool(set(left["a"] or b"") - {0, 1})) > 0


def test_later_write_may_survive_while_an_earlier_one_is_lost() -> None:
    image = DiskImage()
    file = image.file(put_durably(image, "/a", bytes(16384)))
    file.write(b"1" * 4096, 0, 2)
    file.write(b"2" * 4096, 8192, 3)
    assert (
        count_outcomes(image, lambda left: left["a"][:4096] == bytes(4096) and left["a"][8192:12288] == b"2" * 4096) > 0
    )  # type: ignore[index]
    assert (
        count_outcomes(image, lambda left: left["a"][:4096] == b"1" * 4096 and left["a"][8192:12288] == bytes(4096)) > 0
    )  # type: ignore[index]
    assert count_outcomes(image, lambda left: left["a"][12288:] == bytes(4096)) == len(SEEDS)  # type: ignore[index]


def test_write_is_torn_only_at_sector_boundaries() -> None:
    image = DiskImage()
    file = image.file(put_durably(image, "/a", b"0" * 8192))
    file.write(b"1" * 8192, 0, 2)
    torn = 0
    for left in outcomes(image):
        data = left["a"] or b""
        sectors = [data[start : start + 512] for start in range(0, 8192, 512)]
        assert all(sector in (b"0" * 512, b"1" * 512) for sector in sectors)
        torn += len(set(sectors)) == 2
    assert torn > len(SEEDS) / 10


def test_unsynced_truncation_may_be_lost() -> None:
    image = DiskImage()
    file = image.file(put_durably(image, "/a", b"0" * 8192))
    file.truncate(100, 2)
    lengths = {len(left["a"] or b"") for left in outcomes(image)}
    assert lengths == {100, 8192}


def test_rename_is_atomic_and_its_target_is_never_missing() -> None:
    image = DiskImage()
    put_durably(image, "/a", b"old")
    put_durably(image, "/a.new", b"new")
    image.rename("/a.new", "/a")
    both = [{"a": b"old", "a.new": b"new"}, {"a": b"new"}]
    left = outcomes(image)
    assert all(one in both for one in left)
    assert all(one in left for one in both)
    image.sync_directory(ROOT_INODE)
    assert count_outcomes(image, lambda left: left == {"a": b"new"}) == len(SEEDS)


def test_rename_across_directories_never_loses_the_file() -> None:
    for synced in ("/d", "/", None):
        image = DiskImage()
        put_durably(image, "/a", b"bytes")
        image.create_directory("/d", 0o700, 1)
        image.sync_directory(ROOT_INODE)
        image.rename("/a", "/d/b")
        if synced:
            image.sync_directory(image.lookup(synced))
        assert count_outcomes(image, lambda left: "a" in left or "d/b" in left) == len(SEEDS)
        if synced:
            assert count_outcomes(image, lambda left: left.get("d/b") == b"bytes") == len(SEEDS)
        assert (count_outcomes(image, lambda left: "a" in left) > 0) is (synced != "/")


def test_unsynced_name_changes_are_lost_in_any_order() -> None:
    image = DiskImage()
    for name in "abc":
        put_durably(image, f"/{name}", b"1")
    for name in "abc":
        image.remove(f"/{name}")
    found = {"".join(sorted(left)) for left in outcomes(image)}
    assert {"", "abc", "bc", "c", "a"} <= found


def test_inode_is_collected_once_durably_removed_and_closed() -> None:
    image = DiskImage()
    inode = put_durably(image, "/a", b"1")
    image.remove("/a")
    image.delete_unreachable_inodes([])
    assert inode in image.inodes  # the removal may be lost
    image.sync_directory(ROOT_INODE)
    image.delete_unreachable_inodes([inode])
    assert inode in image.inodes  # it is open
    image.delete_unreachable_inodes([])
    assert inode not in image.inodes


def test_removed_directory_may_reappear_with_its_contents() -> None:
    image = DiskImage()
    image.create_directory("/d", 0o700, 1)
    image.sync_directory(ROOT_INODE)
    put(image, "/d/a", b"1")
    image.remove("/d/a")
    image.remove("/d")
    image.delete_unreachable_inodes([])
    assert (
        0
        < count_outcomes(image, lambda left: "d/a" in left)
        < count_outcomes(image, lambda left: "d" in left)
        < len(SEEDS)
    )
    image.sync_directory(ROOT_INODE)
    image.delete_unreachable_inodes([])
    assert count_outcomes(image, lambda left: left == {}) == len(SEEDS)


def test_seed_determines_the_survivors(tmp_path: Path) -> None:
    image = DiskImage()
    for number in range(20):
        put(image, f"/{number}", bytes([number]) * 3000)
    trees = [tmp_path / "1", tmp_path / "2", tmp_path / "3"]
    for tree, seed in zip(trees, (7, 7, 8), strict=True):
        image.export_files_after_power_cut(random.Random(seed), tree)
    contents = [{path.name: path.read_bytes() for path in tree.iterdir()} for tree in trees]
    assert contents[0] == contents[1] != contents[2]
    again = DiskImage.load(trees[0])
    assert outcomes(again) == [contents[0]] * len(SEEDS)


WRITES = st.lists(
    st.one_of(
        st.tuples(st.just("write"), st.integers(0, 6000), st.integers(1, 3000)),
        st.tuples(st.just("truncate"), st.integers(0, 9000), st.just(0)),
        st.tuples(st.just("sync"), st.just(0), st.just(0)),
    ),
    max_size=12,
)


@given(WRITES, st.integers(0, 2**32))
def test_torn_file_consists_of_earlier_sector_contents(steps: list[tuple[str, int, int]], seed: int) -> None:
    """Each sector matches some state since the last sync, or lies where the file grew and was never written."""
    file = FileInode()
    states = [b""]
    for number, (what, first, second) in enumerate(steps, start=1):
        if what == "write":
            file.write(bytes([number]) * second, first, number)
        elif what == "truncate":
            file.truncate(first, number)
        else:
            file.sync(data_only=True)
            states = []
        states.append(bytes(file.data))
    assert file.durable_content() == states[0]
    torn = file.torn_content(random.Random(seed))
    assert min(map(len, states)) <= len(torn) <= max(map(len, states))
    durable = states[0]
    for start in range(0, len(torn), 512):
        sector = torn[start : start + 512]
        past = {state[start : start + len(sector)].ljust(len(sector), b"\0") for state in states}
        assert sector in past or start + 512 > len(durable)


def test_errors_match_those_of_a_real_file_system() -> None:
    image = DiskImage()
    put(image, "/a", b"1")
    image.create_directory("/d", 0o700, 1)
    put(image, "/d/x", b"1")
    cases: list[tuple[type[OSError], Callable[[], object]]] = [
        (FileNotFoundError, lambda: image.lookup("/b")),
        (NotADirectoryError, lambda: image.lookup("/a/b")),
        (FileExistsError, lambda: image.create("/a", 0o600, 1)),
        (IsADirectoryError, lambda: image.file(image.lookup("/d"))),
        (IsADirectoryError, lambda: image.rename("/a", "/d")),
        (NotADirectoryError, lambda: image.rename("/d", "/a")),
        (FileNotFoundError, lambda: image.rename("/b", "/c")),
        (OSError, lambda: image.remove("/d")),
    ]
    for error, do in cases:
        with pytest.raises(error):
            do()
