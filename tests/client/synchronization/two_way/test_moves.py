"""Renames are executed as renames, and deletions come last."""

import os
import random

import pytest

from raftfs import errors, limits
from tests.client.synchronization.two_way.conftest import SyncPair, numbered_files, read, write
from tests.client.synchronization.two_way.store import RestorableStore
from tests.support.no_fallocate_disk import no_fallocate_disk

FILES = {"a": "A", "b": "B", "c": "C", "dir/x": "X", "dir/sub/y": "Y", "stays": "stays"}
RENAMES = {
    "file": "a>new/a2",
    "over another": "a>b",
    "chain": "c>d b>c a>b",
    "swap": "a>t b>a t>b",
    "rotation": "a>t b>a c>b t>c",
    "directory": "dir>new/deep",
    "split directory": "dir/x>x dir>new",
    "into its own name": "a>t t>a/a",
    "directory takes a freed name": "a>a2 dir>a",
    "onto its directory": "dir/x>t dir>new t>dir",
    "file and directory swap": "a>t dir>a t>dir",
}


def rename(pair: SyncPair, side: str, old: str, new: str) -> None:
    if side == "here":
        (pair.here / new).parent.mkdir(parents=True, exist_ok=True)
        (pair.here / old).rename(pair.here / new)
    else:
        pair.fs.rename(f"{pair.top}/{old}", f"{pair.top}/{new}", replace=True, parents=True)


def identities(pair: SyncPair) -> set[tuple[str, int, int]]:
    """Return the text, local inode and stored revision of each file. A transfer would change one of them."""
    return {
        (text, (pair.here / name).stat().st_ino, pair.fs.stat(f"{pair.top}/{name}").revision)
        for name, text in read(pair.here).items()
    }


@pytest.mark.parametrize("side", ["here", "there"])
@pytest.mark.parametrize("case", RENAMES)
def test_renamed_files_are_not_transferred(pair: SyncPair, side: str, case: str) -> None:
    pair.write_and_sync(FILES)
    before = identities(pair)
    for step in RENAMES[case].split():
        rename(pair, side, *step.split(">"))
    expected = read(pair.here) if side == "here" else pair.read_remote()
    planned = pair.sync(dry_run=True)
    assert pair.sync() == planned
    assert (planned.size, planned.renamed, planned.kept) == (0, {}, [])
    assert read(pair.here) == pair.read_remote() == expected
    assert identities(pair) <= before
    for name in expected:  # the record knows the new names, so these are no conflicts
        pair.write_remote(name, f"edited {name}")
    assert pair.sync().renamed == {}


@pytest.mark.deep
def test_rename_that_changes_only_the_case_reaches_a_case_insensitive_disk(pair: SyncPair) -> None:
    pair.write_remote("docs/a", "A")
    pair.write_remote("readme", "text")
    with no_fallocate_disk(pair.here, 10_000_000, "folded"):
        pair.sync()
        rename(pair, "there", "docs", "Docs")
        rename(pair, "there", "readme", "README")
        assert pair.sync().moved_here == {"docs/a": "Docs/a", "readme": "README"}
        assert sorted(read(pair.here).values()) == ["A", "text"]


def test_large_files_of_equal_size_are_told_apart(pair: SyncPair) -> None:
    one, other = (random.Random(seed).randbytes(limits.CHUNK_BYTES + 1) for seed in range(2))
    (pair.here / "one").write_bytes(one)
    pair.write_and_sync({"stays": "stays"})
    rename(pair, "there", "one", "two")
    assert pair.sync().moved_here == {"one": "two"}
    pair.remove_remote("two")
    pair.fs.write(f"{pair.top}/three", other)
    assert pair.sync().moved_here == {}
    assert (pair.here / "three").read_bytes() == other


def test_renamed_directory_keeps_its_metadata_and_quota(pair: SyncPair) -> None:
    pair.write_and_sync(FILES)
    pair.fs.set_metadata(f"{pair.top}/dir", {"project": "7"})
    pair.fs.admin.quotas.set(f"{pair.top}/dir", files_max=9)
    rename(pair, "here", "dir", "new")
    pair.sync()
    assert pair.fs.stat(f"{pair.top}/new").metadata["project"] == "7"
    assert pair.fs.admin.quotas.show(f"{pair.top}/new").files_max == 9


@pytest.mark.parametrize("side", ["here", "there"])
def test_excluded_files_do_not_move_with_their_directory(pair: SyncPair, side: str) -> None:
    pair.write_and_sync(FILES)
    rename(pair, side, "dir", "new")
    pair.sync(exclude=["y"])
    other = pair.read_remote() if side == "here" else read(pair.here)
    assert {name for name in other if "/" in name} == {"new/x", "dir/sub/y"}


def test_guessed_content_type_follows_the_name(pair: SyncPair) -> None:
    pair.write_and_sync({"page.txt": "text"})
    rename(pair, "here", "page.txt", "page.html")
    pair.sync()
    assert pair.fs.stat(f"{pair.top}/page.html").content_type.startswith("text/html")


@pytest.mark.parametrize("is_edited", [False, True])
def test_rejected_move_leaves_each_file_under_one_of_its_names(pair: SyncPair, is_edited: bool) -> None:
    (pair.here / "archive").mkdir()
    pair.write_and_sync(numbered_files(4, "old/") | {"stays": "stays"})
    pair.fs.admin.quotas.set(f"{pair.top}/archive", files_max=1)
    rename(pair, "here", "old", "archive/new")
    write(pair.here, {"z": "unrelated"} | (numbered_files(4, "archive/new/") if is_edited else {}))
    with pytest.raises(errors.QuotaExceeded, match=r"3 paths could not be synced .* must wait"):
        pair.sync()
    assert {os.path.basename(name) for name in pair.read_remote()} == {*"0123z", "stays"}
    pair.fs.admin.quotas.set(f"{pair.top}/archive")
    pair.sync()
    assert pair.read_remote() == read(pair.here)
    assert not (pair.here / "old").exists()


@pytest.mark.parametrize("size", [100, 101])
def test_deletion_precedes_an_upload_only_if_it_frees_enough_of_the_quota(pair: SyncPair, size: int) -> None:
    pair.write_and_sync({"old": "o" * 100, "stays": "s"})
    pair.fs.admin.quotas.set(pair.top, bytes_max=101)
    (pair.here / "old").unlink()
    write(pair.here, {"new": "n" * size})
    if size == 100:
        assert pair.sync().sent == ["new"]
    else:
        with pytest.raises(errors.QuotaExceeded):
            pair.sync()
        assert pair.sync(exclude=["new"]).removed_there == ["old"]


@pytest.mark.parametrize("bytes_max", [None, 110])
def test_rotated_log_is_not_uploaded_again(pair: SyncPair, bytes_max: int | None) -> None:
    pair.write_and_sync({"log": "o" * 100})
    pair.fs.admin.quotas.set(pair.top, bytes_max=bytes_max)
    rename(pair, "here", "log", "log.old")
    write(pair.here, {"log": "new"})
    assert pair.sync().size == 3
    assert pair.read_remote() == {"log": "new", "log.old": "o" * 100}


@pytest.mark.parametrize("name", ["a", "b"])
def test_rename_spares_a_concurrent_write_to_either_name(pair: SyncPair, name: str) -> None:
    pair.write_and_sync(FILES)
    rename(pair, "here", "a", "b")
    pair.write_remote("c", "a download, which precedes the rename")
    assert name in pair.sync(progress=lambda _: pair.write_remote(name, "concurrent")).late
    assert pair.read_remote()[name] == "concurrent"
    assert "A" in pair.read_remote().values()


def test_rollback_of_an_unconfirmed_rename_does_not_undo_it_locally(store: RestorableStore, pair: SyncPair) -> None:
    def interrupt(_: object) -> None:
        raise KeyboardInterrupt

    pair.write_and_sync(FILES)
    store.back_up()
    rename(pair, "here", "a", "renamed")
    write(pair.here, {"large": " " * 3_000_000})
    with pytest.raises(KeyboardInterrupt):
        pair.sync(progress=interrupt)
    assert "renamed" in pair.read_remote()
    store.roll_back()
    pair.sync()
    assert read(pair.here)["renamed"] == pair.read_remote()["renamed"] == "A"
