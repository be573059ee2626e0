"""One-way sync: which files are transferred, which are preserved, and when nothing may be deleted."""

import asyncio
import os
import random
import socket
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftfs import AsyncClient, Client, Slice, errors, limits
from raftfs.client import Progress
from tests.support.stages import quick_first

LARGE_FILE_BYTES = limits.CLIENT_COMPARED_BYTES_MIN + 5
ODD_NAME = "x[1].txt" if sys.platform == "win32" else "x*[1]?.txt"


@pytest.fixture
async def other(other_url: str) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(other_url) as client:
        yield client


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    """A tree with empty entries, unusual names, an executable, a symbolic link and a multi-chunk file."""
    top = tmp_path / "tree"
    (top / "a b" / "größe").mkdir(parents=True)
    (top / "empty").mkdir()
    (top / "nothing").touch()
    (top / "a b" / "größe" / ODD_NAME).write_text("odd")
    (top / "a b" / "chunks").write_bytes(os.urandom(5_000_000))
    (top / "run").write_text("#!/bin/sh\n")
    (top / "run").chmod(0o755)
    if sys.platform == "win32":
        (top / "link").touch()
    else:
        (top / "link").symlink_to("run")
    return top


FILES = ["a b/chunks", f"a b/größe/{ODD_NAME}", "link", "nothing", "run"]


async def remote_paths(fs: AsyncClient, top: str) -> list[str]:
    return [entry.path[len(top) + 1 :] async for entry in fs.list(top, recursive=True)]


async def test_sync_put_and_sync_get_round_trip_a_tree(
    fs: AsyncClient, folder: str, tree: Path, tmp_path: Path
) -> None:
    planned = await fs.sync.put(tree, folder, dry_run=True)
    assert (planned.added, planned.unchanged) == (FILES, 0)
    assert not await fs.exists(folder)
    assert await fs.sync.put(tree, folder) == planned
    assert await remote_paths(fs, folder) == sorted([*FILES, "a b", "a b/größe", "empty"])
    again = await fs.sync.put(tree, folder, delete=True)
    assert (again.added, again.changed, again.removed, again.unchanged, again.size) == ([], [], [], 5, 0)

    back = tmp_path / "back"
    assert await fs.sync.get(folder, back) == planned
    assert os.access(back / "run", os.X_OK)
    assert not os.access(back / "nothing", os.X_OK)
    assert (back / "a b" / "chunks").read_bytes() == (tree / "a b" / "chunks").read_bytes()
    assert (back / "empty").is_dir()
    assert (await fs.sync.get(folder, back, delete=True)).unchanged == 5


async def test_sync_put_uploads_only_files_that_differ(fs: AsyncClient, folder: str, tree: Path) -> None:
    await fs.sync.put(tree, folder)
    before = {entry.path: entry.revision async for entry in fs.list(folder, recursive=True)}
    (tree / "a b" / "größe" / ODD_NAME).write_text("ODD")
    (tree / "run").chmod(0o644)
    (tree / "new").write_text("new")
    done = await fs.sync.put(tree, folder)
    assert (done.added, done.changed) == (["new"], [f"a b/größe/{ODD_NAME}", "link", "run"])
    after = {entry.path: entry.revision async for entry in fs.list(folder, recursive=True)}
    assert after[f"{folder}/a b/chunks"] == before[f"{folder}/a b/chunks"]
    assert "mode" not in (await fs.stat(f"{folder}/run")).metadata


async def test_excluded_files_are_untouched_on_both_sides(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    exclude = ["+ keep.tmp", "*.tmp", "/cache/"]
    here, there = tmp_path / "here", tmp_path / "there"
    for top, names_here in (
        (here, ["a", "a.tmp", "sub/keep.tmp", "sub/cache", "cache/x"]),
        (there, ["old", "old.tmp", "gone/b.tmp", "gone/c"]),
    ):
        for name in names_here:
            (top / name).parent.mkdir(parents=True, exist_ok=True)
            (top / name).write_text(name)
    (here / "broken.tmp").symlink_to("nothing")  # an excluded broken link is not an error
    await fs.sync.put(there, folder)

    done = await fs.sync.put(here, folder, delete=True, exclude=exclude)
    assert (done.added, done.removed) == (["a", "sub/cache", "sub/keep.tmp"], ["gone/c", "old"])
    left = ["a", "gone", "gone/b.tmp", "old.tmp", "sub", "sub/cache", "sub/keep.tmp"]
    assert await remote_paths(fs, folder) == left

    planned = await fs.sync.get(folder, there, delete=True, exclude=exclude, dry_run=True)
    assert await fs.sync.get(folder, there, delete=True, exclude=exclude) == planned
    assert (planned.added, planned.removed) == (["a", "sub/cache", "sub/keep.tmp"], ["gone/c", "old"])
    assert sorted(path.relative_to(there).as_posix() for path in there.rglob("*")) == left

    copied = await fs.sync.copy(folder, f"{folder}-copy", exclude=exclude)
    assert copied.added == ["a", "sub/cache", "sub/keep.tmp"]
    assert await remote_paths(fs, f"{folder}-copy") == ["a", "gone", "sub", "sub/cache", "sub/keep.tmp"]


async def test_file_cannot_replace_a_directory_that_contains_excluded_files(
    fs: AsyncClient, folder: str, tmp_path: Path
) -> None:
    (tmp_path / "there" / "x").mkdir(parents=True)
    (tmp_path / "there" / "x" / "a.tmp").touch()
    (tmp_path / "here").mkdir()
    (tmp_path / "here" / "x").touch()
    await fs.sync.put(tmp_path / "there", folder)
    await fs.sync.put(tmp_path / "here", f"{folder}-file")
    with pytest.raises(errors.Conflict, match="exclude"):
        await fs.sync.put(tmp_path / "here", folder, delete=True, exclude=["*.tmp"])
    with pytest.raises(errors.Conflict, match="exclude"):
        await fs.sync.copy(f"{folder}-file", folder, delete=True, exclude=["*.tmp"])
    with pytest.raises(errors.Conflict, match="exclude"):
        await fs.sync.get(f"{folder}-file", tmp_path / "there", delete=True, exclude=["*.tmp"])
    assert (tmp_path / "there" / "x" / "a.tmp").exists()
    assert await fs.exists(f"{folder}/x/a.tmp")


async def test_update_keeps_the_newer_version_of_a_file(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    """This holds long after both edits, in any order of runs, and even if some runs do not pass ``update``."""
    one, two = tmp_path / "one", tmp_path / "two"
    for root, changed_s in ((one, 1_000_000_000.25), (two, 1_000_000_100.5)):
        root.mkdir()
        for name, size in (("small", 5), ("chunked", 2_000_000), ("large", LARGE_FILE_BYTES)):
            (root / name).write_bytes(root.name.encode() * (size // 3))
            os.utime(root / name, (changed_s, changed_s))
    names = ["chunked", "large", "small"]
    await fs.sync.put(one, folder)
    assert (await fs.sync.put(two, folder, update=True)).changed == names
    done = await fs.sync.put(one, folder, update=True)
    assert (done.changed, done.newer) == ([], names)
    assert (await fs.sync.get(folder, two, update=True)).unchanged == 3
    assert (await fs.sync.get(folder, one, update=True, dry_run=True)).changed == names
    assert (await fs.sync.get(folder, one)).changed == names
    assert {(one / name).stat().st_mtime for name in names} == {1_000_000_100.5}
    assert (one / "large").read_bytes() == (two / "large").read_bytes()

    (one / "small").write_text("edited here")
    done = await fs.sync.get(folder, one, update=True)
    assert (done.changed, done.newer) == ([], ["small"])
    await fs.sync.put(one, f"{folder}-2")
    done = await fs.sync.copy(folder, f"{folder}-2", update=True)
    assert (done.changed, done.newer, done.unchanged) == ([], ["small"], 2)
    done = await fs.sync.copy(folder, f"{folder}-2")
    assert (done.changed, done.newer) == (["small"], ["small"])
    assert (await fs.sync.copy(folder, f"{folder}-2")).unchanged == 3


async def test_extra_files_in_the_target_are_removed_only_with_delete(fs: AsyncClient, folder: str, tree: Path) -> None:
    await fs.sync.put(tree, folder)
    await fs.write(f"{folder}/old/deep/x", b"x", parents=True)
    await fs.write(f"{folder}/old.txt", b"x")
    assert (await fs.sync.put(tree, folder)).removed == []
    planned = await fs.sync.put(tree, folder, delete=True, dry_run=True)
    assert planned.removed == ["old", "old.txt", "old/deep", "old/deep/x"]
    assert await fs.exists(f"{folder}/old.txt")
    assert await fs.sync.put(tree, folder, delete=True) == planned
    assert "old" not in await remote_paths(fs, folder)


async def test_nothing_is_deleted_if_part_of_the_source_is_unreadable(fs: AsyncClient, folder: str, tree: Path) -> None:
    await fs.sync.put(tree, folder)
    await fs.write(f"{folder}/only-there", b"x")
    (tree / "away").symlink_to("on-a-disk-that-is-not-mounted")
    failed: list[str] = []
    done = await fs.sync.put(tree, folder, delete=True, on_error=lambda path, error: failed.append(path.name))
    assert (done.removed, done.kept, failed) == ([], ["only-there"], ["away"])
    with pytest.raises(FileNotFoundError):
        await fs.sync.put(tree, folder, delete=True)
    assert await fs.exists(f"{folder}/only-there")


async def test_remote_file_is_not_deleted_if_its_local_counterpart_is_a_socket(
    fs: AsyncClient, folder: str, tree: Path
) -> None:
    await fs.sync.put(tree, folder)
    await fs.write(f"{folder}/door", b"x")
    await fs.write(f"{folder}/other", b"x")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(os.path.relpath(tree / "door"))
        done = await fs.sync.put(tree, folder, delete=True, on_error=lambda path, error: None)
    assert done.removed == ["other"]


async def test_delete_is_rejected_if_the_source_is_empty(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    await fs.write(f"{folder}/a", b"x", parents=True)
    (tmp_path / "unmounted").mkdir()
    with pytest.raises(errors.InvalidRequest, match="the source is empty"):
        await fs.sync.put(tmp_path / "unmounted", folder, delete=True)
    (tmp_path / "here").mkdir()
    (tmp_path / "here" / "a").touch()
    await fs.mkdir(f"{folder}/void")
    with pytest.raises(errors.InvalidRequest, match="the source is empty"):
        await fs.sync.get(f"{folder}/void", tmp_path / "here", delete=True)
    assert (tmp_path / "here" / "a").exists()


async def test_sync_get_does_not_delete_local_entries_that_the_store_cannot_hold(
    fs: AsyncClient, folder: str, tmp_path: Path
) -> None:
    await fs.write(f"{folder}/a", b"x", parents=True)
    outside, here = tmp_path / "outside", tmp_path / "here"
    outside.mkdir()
    (outside / "precious").touch()
    (here / "old" / "deep").mkdir(parents=True)
    (here / "old" / "deep" / "x").touch()
    (here / "linked").symlink_to(outside)
    (here / "broken").symlink_to("gone")
    (here / "circle").symlink_to("circle")
    (here / os.fsdecode(b"latin-\xe4")).touch()
    done = await fs.sync.get(folder, here, delete=True)
    assert done.removed == ["linked", "old", "old/deep", "old/deep/x"]
    assert sorted(os.listdir(os.fsencode(here))) == [b"a", b"broken", b"circle", b"latin-\xe4"]
    assert (outside / "precious").exists()


async def test_files_and_directories_replace_each_other_only_with_delete(
    fs: AsyncClient, folder: str, tmp_path: Path
) -> None:
    (tmp_path / "one" / "x").mkdir(parents=True)
    (tmp_path / "one" / "x" / "y").write_text("a file below")
    (tmp_path / "one" / "z").write_text("a file")
    await fs.write(f"{folder}/x", b"in the way", parents=True)
    await fs.write(f"{folder}/z/deep", b"in the way", parents=True)
    with pytest.raises(errors.Conflict):
        await fs.sync.put(tmp_path / "one", folder)
    await fs.sync.put(tmp_path / "one", folder, delete=True)
    assert await remote_paths(fs, folder) == ["x", "x/y", "z"]
    (tmp_path / "two" / "z").mkdir(parents=True)
    (tmp_path / "two" / "z" / "deep").touch()
    (tmp_path / "two" / "x").touch()
    with pytest.raises(errors.Conflict):
        await fs.sync.get(folder, tmp_path / "two")
    await fs.sync.get(folder, tmp_path / "two", delete=True)
    assert (tmp_path / "two" / "x" / "y").read_text() == "a file below"
    assert (tmp_path / "two" / "z").read_text() == "a file"


async def test_sync_copy_works_within_one_store_and_between_two(
    fs: AsyncClient, other: AsyncClient, folder: str, tree: Path
) -> None:
    await fs.sync.put(tree, f"{folder}/a")
    await fs.write(f"{folder}/a/labelled", b"x", content_type="text/x", metadata={"owner": "ada"})
    await fs.compose(f"{folder}/a/joined", [f"{folder}/a/a b/chunks", b"end"])
    for to in (None, other):
        client = to or fs
        done = await fs.sync.copy(f"{folder}/a", f"{folder}/b", to=to)
        assert len(done.added) == 7
        assert (await client.stat(f"{folder}/b/labelled")).metadata["owner"] == "ada"
        assert await client.read(f"{folder}/b/joined") == await fs.read(f"{folder}/a/joined")
        await client.write(f"{folder}/b/more", b"x")
        again = await fs.sync.copy(f"{folder}/a", f"{folder}/b", to=to, delete=True)
        assert (again.unchanged, again.removed) == (7, ["more"])
        assert await remote_paths(client, f"{folder}/b") == await remote_paths(fs, f"{folder}/a")


async def test_sync_copy_updates_a_partly_changed_large_file_in_another_store(
    fs: AsyncClient, other: AsyncClient, folder: str
) -> None:
    data = os.urandom(LARGE_FILE_BYTES)
    await fs.write(f"{folder}/a", data, parents=True)
    await other.write(f"{folder}/a", bytes(len(data)), parents=True)
    await fs.sync.copy(folder, f"{folder}-next", to=other)
    await other.rename(f"{folder}-next/a", f"{folder}/a", replace=True)  # the file keeps its revision
    await fs.compose(f"{folder}/a", [Slice(f"{folder}/a", 0, 100), b"new", Slice(f"{folder}/a", 103)])
    assert (await fs.sync.copy(folder, folder, to=other)).changed == ["a"]
    assert await other.read(f"{folder}/a") == data[:100] + b"new" + data[103:]


async def test_cancelled_download_of_a_large_file_is_resumed(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    data = os.urandom(LARGE_FILE_BYTES)
    await fs.write(f"{folder}/a", data, parents=True)
    partial = tmp_path / "here" / ".a.sync.part"

    def stop(now: Progress) -> None:
        if now.done_bytes > 2 * limits.CHUNK_BYTES:
            fetching.cancel()

    fetching = asyncio.create_task(fs.sync.get(folder, tmp_path / "here", progress=stop))
    with pytest.raises(asyncio.CancelledError):
        await fetching
    assert not (tmp_path / "here" / "a").exists()
    number = partial.stat().st_ino
    assert (await fs.sync.get(folder, tmp_path / "here", delete=True)).added == ["a"]
    assert (tmp_path / "here" / "a").read_bytes() == data
    assert (tmp_path / "here" / "a").stat().st_ino == number, "it is the file that was begun"
    assert os.listdir(tmp_path / "here") == ["a"]


async def test_delta_download_updates_a_large_file_and_preserves_its_mode(
    fs: AsyncClient, folder: str, tmp_path: Path
) -> None:
    data = os.urandom(LARGE_FILE_BYTES)
    (tmp_path / "a").write_bytes(data[:100] + b"old" + data[103:] + b"longer")
    (tmp_path / "a").chmod(0o600)
    await fs.write(f"{folder}/a", data, parents=True)
    assert (await fs.sync.get(folder, tmp_path)).changed == ["a"]
    assert (tmp_path / "a").read_bytes() == data
    assert (tmp_path / "a").stat().st_mode & 0o777 == 0o600


async def test_sync_copy_rejects_overlapping_source_and_target(fs: AsyncClient, server_url: str, folder: str) -> None:
    await fs.write(f"{folder}/a/f", b"x", parents=True)
    by_another_name = AsyncClient(server_url.replace("127.0.0.1", "localhost"))
    for to in (None, by_another_name):
        for source, target in ((folder, f"{folder}/a"), (f"{folder}/a", folder), (folder, folder)):
            with pytest.raises(errors.Conflict):
                await fs.sync.copy(source, target, to=to, delete=True)


def test_sync_copy_works_between_two_blocking_clients(blocking: Client, other_url: str, folder: str) -> None:
    blocking.write(f"{folder}/a", b"x", parents=True)
    with Client(other_url) as to:
        assert blocking.sync.copy(folder, f"{folder}/b", to=to).added == ["a"]
        assert to.read(f"{folder}/b/a") == b"x"


def random_tree(top: Path, rng: random.Random) -> Path:
    """Create a tree from few names and contents, so that two trees overlap and have file/directory conflicts."""
    top.mkdir()
    for name in rng.sample(["a", "a b", "a.txt", "b", "ä", "[x]"], rng.randint(1, 4)):
        if len(top.parts) < 9 and rng.random() < 0.45:
            random_tree(top / name, rng)
        else:
            (top / name).write_bytes(rng.choice([b"", b"x", b"y", bytes(40_000)]))
    return top


def contents(top: Path) -> dict[Path, bytes | None]:
    return {path.relative_to(top): None if path.is_dir() else path.read_bytes() for path in top.rglob("*")}


@pytest.mark.parametrize("seed", quick_first(3, range(8)))
def test_sync_with_delete_makes_any_random_target_equal_to_the_source(
    blocking: Client, other_url: str, folder: str, tmp_path: Path, seed: int
) -> None:
    rng = random.Random(seed)
    source, before, here = (random_tree(tmp_path / name, rng) for name in ("source", "before", "here"))
    with Client(other_url) as other:
        for client, there in ((blocking, f"{folder}/a"), (blocking, f"{folder}/b"), (other, folder)):
            client.sync.put(before, there)
        blocking.sync.put(source, f"{folder}/a", delete=True)
        again = blocking.sync.put(source, f"{folder}/a", delete=True)
        assert (again.added, again.changed, again.removed) == ([], [], [])
        blocking.sync.copy(f"{folder}/a", f"{folder}/b", delete=True)
        blocking.sync.copy(f"{folder}/b", folder, to=other, delete=True)
        other.sync.get(folder, here, delete=True)
    assert contents(here) == contents(source)


async def test_directory_is_replaced_only_after_its_moved_files_have_arrived(
    fs: AsyncClient, folder: str, tmp_path: Path
) -> None:
    await fs.write(f"{folder}/target/a/moved", bytes(1000), parents=True)
    await fs.mkdir(f"{folder}/target/full")
    await fs.admin.quotas.set(f"{folder}/target/full", bytes_max=1)
    (tmp_path / "a").write_bytes(b"a file now")
    (tmp_path / "full").mkdir()
    (tmp_path / "full/moved").write_bytes(bytes(1000))
    await fs.put_tree(tmp_path, f"{folder}/source")
    for sync, source in ((fs.sync.put, tmp_path), (fs.sync.copy, f"{folder}/source")):
        with pytest.raises(errors.QuotaExceeded):
            await sync(source, f"{folder}/target", delete=True)
        assert await fs.exists(f"{folder}/target/a/moved")
