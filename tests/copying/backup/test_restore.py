"""Full and selective restores: nothing is overwritten unless requested, and corrupt data is never restored."""

import random
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from raftfs import errors
from raftfs.client import AsyncClient, Slice
from raftfs.client.api.transactions import Transaction
from raftfs.copying import backup
from raftfs.copying.backup.archive.store import OBJECTS_DIR
from raftfs.models.transactions import TransactionResult
from tests.copying.backup.builders import CHUNK_BYTES, read_tree, write_sample_tree


@contextmanager
def open_backup(path: Path) -> Iterator[backup.Source]:
    with closing(backup.open_source(path)) as source:
        yield source


@pytest.fixture
async def saved(tmp_path: Path, client: AsyncClient) -> Path:
    await write_sample_tree(client)
    await backup.create(client, tmp_path / "b")
    await backup.create_tar_file(client, tmp_path / "b.tar")
    return tmp_path / "b"


@pytest.mark.parametrize("suffix", ["", ".tar"])
async def test_restore_into_an_empty_cluster_reproduces_the_tree_and_is_idempotent(
    saved: Path, client: AsyncClient, other: AsyncClient, suffix: str
) -> None:
    with open_backup(Path(f"{saved}{suffix}")) as source:
        done = await backup.restore(other, source)
        assert await read_tree(other) == await read_tree(client)
        assert done.revision == (await other.list_page("/")).revision
        again = await backup.restore(other, source)
        assert (again.written, again.same, again.revision) == (0, done.written + done.same, done.revision)


async def test_restore_uses_the_named_backup_or_else_the_newest(
    saved: Path, client: AsyncClient, other: AsyncClient
) -> None:
    before = await read_tree(client)
    (first,) = backup.list_backups(saved)
    await client.remove("/docs", recursive=True)
    second = (await backup.create(client, saved)).backup
    with open_backup(saved) as source:
        assert (await backup.restore(other, source, name=first.name)).backup == first
        assert await read_tree(other) == before
        await other.remove("/docs", recursive=True)
        assert (await backup.restore(other, source)).backup == second
        with pytest.raises(errors.NotFound):
            await backup.restore(other, source, name="../raftfs-backups")
        with pytest.raises(errors.NotFound):
            await backup.restore(other, source, name="gone")


async def test_restore_into_a_non_empty_cluster_is_rejected_without_changes(saved: Path, other: AsyncClient) -> None:
    await other.write("/docs/a.txt", b"mine", parents=True)
    await other.write("/extra", b"mine, too")
    before = await read_tree(other)
    with open_backup(saved) as source, pytest.raises(errors.Conflict, match="not empty") as caught:
        await backup.restore(other, source)
    assert "/extra is not in the backup" in str(caught.value)
    assert "/docs/a.txt" in str(caught.value)
    assert await read_tree(other) == before


async def test_interrupted_restore_can_be_resumed(saved: Path, client: AsyncClient, other: AsyncClient) -> None:
    class FailingClient(AsyncClient):
        commits = 0

        async def _commit(self, asked: Transaction, **options: Any) -> TransactionResult:
            self.commits += 1
            if self.commits > 2:
                raise errors.Unavailable("gone")
            return await super()._commit(asked, **options)

    async with FailingClient(other.options.endpoints) as failing:
        with open_backup(saved) as source, pytest.raises(errors.Unavailable):
            await backup.restore(failing, source, concurrency=1)
    assert len(await read_tree(other)) < len(await read_tree(client))
    with open_backup(saved) as source:
        done = await backup.restore(other, source)
    assert done.same >= 3
    assert await read_tree(other) == await read_tree(client)


async def test_corrupt_or_missing_objects_are_never_restored(saved: Path, other: AsyncClient) -> None:
    largest = max((path for path in (saved / OBJECTS_DIR).rglob("*") if path.is_file()), key=lambda p: p.stat().st_size)
    data = bytearray(largest.read_bytes())
    data[len(data) // 2] ^= 1
    largest.write_bytes(data)
    with open_backup(saved) as source:  # one file at a time: an aborted write could otherwise land after the next check
        with pytest.raises(errors.CorruptData, match=largest.name):
            await backup.restore(other, source, concurrency=1)
        assert not await other.exists("/large")
        largest.unlink()
        with pytest.raises(errors.NotFound, match=largest.name):
            await backup.restore(other, source, concurrency=1)
    assert not await other.exists("/large")


@pytest.mark.parametrize("size", [10, 100_000])
async def test_a_corrupt_file_does_not_stop_the_others(
    tmp_path: Path, client: AsyncClient, other: AsyncClient, size: int
) -> None:
    for name in "abc":
        await client.write(f"/{name}", name.encode() * size)
    await backup.create(client, tmp_path / "b")
    for path in (tmp_path / "b" / OBJECTS_DIR).rglob("*"):
        if path.is_file():
            path.write_bytes(path.read_bytes().replace(b"a" * size, b"x" * size))
    with open_backup(tmp_path / "b") as source, pytest.raises(errors.CorruptData, match="1 path could not be read: /a"):
        await backup.restore(other, source, concurrency=1)
    assert [one.path async for one in other.list("/")] == ["/b", "/c"]


async def test_restore_does_not_overwrite_a_concurrent_write(saved: Path, other: AsyncClient) -> None:
    class RacingClient(AsyncClient):
        async def _commit(self, asked: Transaction, **options: Any) -> TransactionResult:
            if not await other.exists("/large"):
                await other.write("/large", b"theirs")
            return await super()._commit(asked, **options)

    async with RacingClient(other.options.endpoints) as raced:
        with open_backup(saved) as source, pytest.raises(errors.Conflict, match="/large"):
            await backup.restore(raced, source)
    assert await other.read("/large") == b"theirs"


@pytest.mark.parametrize("existed", [False, True])
async def test_batch_does_not_overwrite_a_concurrent_write(saved: Path, other: AsyncClient, existed: bool) -> None:
    class RacingClient(AsyncClient):
        async def _commit(self, asked: Transaction, **options: Any) -> TransactionResult:
            await other.write("/docs/a.txt", b"theirs", parents=True)
            return await super()._commit(asked, **options)

    if existed:
        await other.write("/docs/a.txt", b"old", parents=True)
    async with RacingClient(other.options.endpoints) as raced:
        with open_backup(saved) as source, pytest.raises(errors.Conflict, match=r"/docs/a\.txt was changed"):
            await backup.restore_paths(raced, source, ["/"], existing="replace", concurrency=1)
    assert await other.read("/docs/a.txt") == b"theirs"


async def test_small_files_and_directories_share_log_entries(
    tmp_path: Path, client: AsyncClient, other: AsyncClient
) -> None:
    async with client.transaction() as tx:
        for number in range(300):
            tx.write(f"/{number}/file", b"%d" % number * 100, parents=True, metadata={"file": str(number)})
            tx.set_metadata(f"/{number}", {"directory": str(number)})
            tx.mkdir(f"/{number}/empty")
    await backup.create(client, tmp_path / "b")
    before = await _count_log_entries(other)
    with open_backup(tmp_path / "b") as source:
        assert (await backup.restore(other, source)).written == 900
    assert 4 <= await _count_log_entries(other) - before <= 24  # directories are written twice, for their times
    assert (await other.stat("/299")).metadata == {"directory": "299"}
    assert await other.read("/299/file") == b"299" * 100


async def _count_log_entries(client: AsyncClient) -> int:
    (member,) = (await client.admin.cluster.status()).members
    assert member.applied_index is not None
    return member.applied_index


async def test_files_replaced_in_a_batch_do_not_inherit_an_owner_or_mode(saved: Path, client: AsyncClient) -> None:
    before = await read_tree(client)
    for name in ("a.txt", "nothing", "same"):
        await client.write(f"/docs/{name}", b"changed", metadata={"mode": "33152", "uid": "7", "gid": "7"})
    with open_backup(saved) as source:
        await backup.restore_paths(client, source, ["/docs"], existing="replace")
    assert await read_tree(client) == before


async def test_selected_paths_are_restored_into_a_running_cluster(saved: Path, client: AsyncClient) -> None:
    before = await read_tree(client)
    await client.remove("/docs", recursive=True)
    await client.write("/other", b"stays")
    with open_backup(saved) as source:
        done = await backup.restore_paths(client, source, ["/docs", "/large"])
        assert done.same == 1
        assert await read_tree(client) == {**before, "/other": await _read_entry(client, "/other")}
        await backup.restore_paths(client, source, ["/docs"], to="/copies/docs")
        await backup.restore_paths(client, source, ["/docs/a.txt"], to="/single")
    copied = await read_tree(client, "/copies/docs")
    assert {path.removeprefix("/copies"): what for path, what in copied.items()} == {
        path: what for path, what in before.items() if path == "/docs" or path.startswith("/docs/")
    }
    assert await client.read("/single") == b"alpha"


async def _read_entry(client: AsyncClient, path: str) -> object:
    return (await read_tree(client, path))[path]


async def test_differing_files_are_rejected_skipped_or_replaced_as_requested(saved: Path, client: AsyncClient) -> None:
    before = await read_tree(client)
    changed = random.Random(5).randbytes(CHUNK_BYTES + 1)
    await client.write("/large", changed)
    await client.write("/docs/a.txt", b"changed")
    await client.remove("/docs/same")
    with open_backup(saved) as source:
        with pytest.raises(errors.AlreadyExists, match=r"/docs/a\.txt"):
            await backup.restore_paths(client, source, ["/docs", "/large"])
        assert not await client.exists("/docs/same"), "a refusal comes before the first write"
        skipped = await backup.restore_paths(client, source, ["/docs", "/large"], existing="skip")
        assert (skipped.skipped, skipped.written) == (2, 1)
        assert await client.read("/large") == changed
        replaced = await backup.restore_paths(client, source, ["/docs", "/large"], existing="replace")
        assert (replaced.skipped, replaced.written) == (0, 2)
    assert await read_tree(client) == before


@pytest.mark.parametrize("existing", ["refuse", "skip", "replace"])
async def test_restore_never_replaces_a_file_with_a_directory_or_vice_versa(
    saved: Path, client: AsyncClient, existing: backup.Existing
) -> None:
    await client.remove("/docs", recursive=True)
    await client.write("/docs", b"a file now")
    await client.remove("/large")
    await client.mkdir("/large")
    with open_backup(saved) as source:
        for path in ("/docs", "/large"):
            with pytest.raises(errors.AlreadyExists, match=path):
                await backup.restore_paths(client, source, [path], existing=existing)
    assert await client.read("/docs") == b"a file now"


async def test_restore_paths_rejects_missing_overlapping_and_invalid_paths(saved: Path, client: AsyncClient) -> None:
    with open_backup(saved) as source:
        with pytest.raises(errors.NotFound, match="/gone"):
            await backup.restore_paths(client, source, ["/gone"])
        for tops, to in (([], None), (["/docs", "/large"], "/x"), (["/docs", "/docs/a.txt"], None)):
            with pytest.raises(errors.InvalidRequest):
                await backup.restore_paths(client, source, tops, to=to)
        with pytest.raises(errors.InvalidPath):
            await backup.restore_paths(client, source, ["/a/../b"])


async def test_patched_file_is_restored_with_its_patches_applied(
    tmp_path: Path, client: AsyncClient, other: AsyncClient
) -> None:
    data = bytearray(random.Random(1).randbytes(2 * CHUNK_BYTES + 100))
    await client.write("/disk", bytes(data))
    for at in (CHUNK_BYTES - 2, 2 * CHUNK_BYTES + 98):
        await backup.create(client, tmp_path / "b")
        await client.compose("/disk", [Slice("/disk", 0, at), b"new!", Slice("/disk", min(at + 4, len(data)))])
        data[at : at + 4] = b"new!"
    await backup.create(client, tmp_path / "b")
    with open_backup(tmp_path / "b") as source:
        await backup.restore(other, source)
    assert await other.read("/disk") == data
