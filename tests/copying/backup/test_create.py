"""Creating and pruning backups: their contents, incremental downloads, and interrupted runs."""

import asyncio
import io
import random
import re
import subprocess
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, closing
from pathlib import Path

import msgspec
import pytest

from raftfs import Slice, errors
from raftfs.client import AsyncClient, Progress
from raftfs.client.export_pages import TreePage
from raftfs.copying import backup
from raftfs.copying.backup.archive.store import BACKUPS_DIR, UNFINISHED_DIR, BackupDirectory, translate_disk_full_error
from tests.copying.backup.builders import CHUNK_BYTES, read_local_files, read_tree, write_sample_tree
from tests.copying.backup.operations import extract_format_1_backup, passes_verification
from tests.copying.portable.conftest import Clusters


class Interrupted(Exception):
    pass


class InterceptingClient(AsyncClient):
    """A client whose reads are counted, and can be altered or made to fail."""

    on_read: Callable[[str, bytes], Awaitable[bytes]] | None = None
    reads = 0

    async def read(self, path: str, **options: object) -> bytes:
        data = await super().read(path, **options)  # type: ignore[arg-type]
        self.reads += 1
        return data if self.on_read is None else await self.on_read(path, data)


def backup_names(directory: Path) -> list[str]:
    return [info.name for info in backup.list_backups(directory)]


async def test_backup_records_its_revision_cluster_and_totals(tmp_path: Path, client: AsyncClient) -> None:
    await write_sample_tree(client)
    revision = (await client.list_page("/")).revision
    done = await backup.create(client, tmp_path / "b")
    assert (done.backup.revision, done.backup.cluster_id) == (revision, "test")
    assert (done.backup.files, done.backup.directories) == (7, 5)
    assert done.backup.size == sum(len(data) for _, data, _, _ in (await read_tree(client)).values() if data)
    assert backup.list_backups(tmp_path / "b") == [done.backup]
    assert passes_verification(tmp_path / "b")


async def test_data_in_earlier_backups_is_not_downloaded_again(tmp_path: Path, client: AsyncClient) -> None:
    await write_sample_tree(client)
    reader = InterceptingClient(client.options.endpoints)
    async with reader:
        first = await backup.create(reader, tmp_path / "b")
        reader.reads = 0
        await client.rename("/docs", "/renamed")
        await client.copy("/large", "/copy")
        second = await backup.create(reader, tmp_path / "b")
        assert (second.new_objects, second.new_bytes, reader.reads) == (0, 0, 0)
        await client.write("/new", b"n" * 100)
        await client.write("/newer", random.Random(7).randbytes(CHUNK_BYTES))
        third = await backup.create(reader, tmp_path / "b")
        assert (third.new_bytes, reader.reads) == (CHUNK_BYTES + 100, 1)
    assert first.new_bytes > CHUNK_BYTES
    assert passes_verification(tmp_path / "b")
    assert len(backup_names(tmp_path / "b")) == 3


@pytest.mark.parametrize("full", [False, True])
async def test_small_files_are_found_in_bundles_after_moves_and_copies(
    tmp_path: Path, client: AsyncClient, full: bool
) -> None:
    await client.buckets.create("docs", versioning="Enabled")
    for name in ("moved", "copied", "replaced", "tree/inner"):
        await client.write(f"/docs/{name}", name.encode(), parents=True)
    await backup.create(client, tmp_path / "b")
    await client.rename("/docs/moved", "/a")
    await client.copy("/docs/copied", "/z")
    await client.copy("/docs/tree", "/tree")
    await client.write("/docs/replaced", b"new")
    assert (await backup.create(client, tmp_path / "b", full=full)).new_bytes == len(b"new")
    assert passes_verification(tmp_path / "b")


async def test_chunks_are_downloaded_in_batches_and_patched_ones_singly(tmp_path: Path, client: AsyncClient) -> None:
    for number in range(40):
        await client.write(f"/{number}", random.Random(number).randbytes(70_000))
    await client.compose("/7", [Slice("/7", 0, 5), b"patch", Slice("/7", 10)])
    async with InterceptingClient(client.options.endpoints) as reader:
        done = await backup.create(reader, tmp_path / "b")
        assert (done.new_objects, done.new_bytes, reader.reads) == (40, 40 * 70_000, 1)
    assert passes_verification(tmp_path / "b")


async def test_extracted_tar_stream_is_a_valid_backup_directory(tmp_path: Path, client: AsyncClient) -> None:
    await write_sample_tree(client)
    stream = io.BytesIO()
    done = await backup.create_tar(client, stream)
    (tmp_path / "unpacked").mkdir()
    unpack = ["tar", "-xC", str(tmp_path / "unpacked")]
    await asyncio.to_thread(subprocess.run, unpack, input=stream.getvalue(), check=True)
    assert passes_verification(tmp_path / "unpacked")
    assert backup.list_backups(tmp_path / "unpacked") == [done.backup]
    await client.write("/another", b"one")
    assert (await backup.create(client, tmp_path / "unpacked")).new_bytes == 3


async def test_downloaded_data_with_a_wrong_digest_is_rejected(tmp_path: Path, client: AsyncClient) -> None:
    await write_sample_tree(client)

    async def flip(path: str, data: bytes) -> bytes:
        return bytes([data[0] ^ 1]) + data[1:]

    async with InterceptingClient(client.options.endpoints) as reader:
        reader.on_read = flip
        with pytest.raises(errors.CorruptData, match="checksum mismatch"):
            await backup.create(reader, tmp_path / "b")
        with pytest.raises(errors.CorruptData, match="checksum mismatch"):
            await backup.create_tar_file(reader, tmp_path / "b.tar")
    assert backup_names(tmp_path / "b") == []
    assert not list(tmp_path.glob("*.tar*"))


async def test_interrupted_backup_is_not_listed_and_the_next_one_resumes_it(
    tmp_path: Path, client: AsyncClient
) -> None:
    await write_sample_tree(client)
    for number in range(4):
        await client.write(f"/z{number}", random.Random(number).randbytes(CHUNK_BYTES))

    async def stop(path: str, data: bytes) -> bytes:
        if path == "/z2":
            raise Interrupted
        return data

    async with InterceptingClient(client.options.endpoints) as reader:
        reader.on_read = stop
        with pytest.raises(Interrupted):
            await backup.create(reader, tmp_path / "b", concurrency=1)
        assert backup_names(tmp_path / "b") == []
        before = read_local_files(tmp_path / "b")
        reader.on_read, reader.reads = None, 0
        done = await backup.create(reader, tmp_path / "b", concurrency=1)
        assert reader.reads <= 3, "what the first attempt brought is there"
    after = read_local_files(tmp_path / "b")
    objects = {name: data for name, data in before.items() if name.startswith("objects/")}
    assert objects
    assert objects.items() <= after.items()
    assert not list((tmp_path / "b" / UNFINISHED_DIR).iterdir())
    assert passes_verification(tmp_path / "b")
    assert done.backup.files == 11


async def test_backup_excludes_writes_made_while_it_runs(tmp_path: Path, client: AsyncClient) -> None:
    await write_sample_tree(client)
    before = await read_tree(client)

    async def write(path: str, data: bytes) -> bytes:
        if await client.exists("/moved"):
            return data
        await client.remove("/large")
        await client.write("/large", b"other")
        await client.rename("/docs", "/moved")
        await client.write("/docs/new", b"later", parents=True)
        return data

    async with InterceptingClient(client.options.endpoints) as reader:
        reader.on_read = write
        done = await backup.create(reader, tmp_path / "b", concurrency=1)
    assert await read_tree(client, revision=done.backup.revision) == before
    assert passes_verification(tmp_path / "b")


async def test_backup_rejects_a_target_with_unrelated_files_or_other_backups(
    tmp_path: Path, client: AsyncClient
) -> None:
    (tmp_path / "full").mkdir()
    (tmp_path / "full" / "mine").write_text("precious")
    with pytest.raises(errors.InvalidRequest, match="not empty"):
        await backup.create(client, tmp_path / "full")
    assert read_local_files(tmp_path / "full") == {"mine": b"precious"}
    BackupDirectory.open_or_create(tmp_path / "other", "another-cluster").close()
    with pytest.raises(errors.Conflict, match="another-cluster"):
        await backup.create(client, tmp_path / "other")
    await backup.create_tar_file(client, tmp_path / "one.tar")
    with pytest.raises(errors.AlreadyExists):
        await backup.create_tar_file(client, tmp_path / "one.tar")
    # A directory whose initialization was interrupted still counts as empty.
    (tmp_path / "begun").mkdir()
    (tmp_path / "begun" / "raftfs-backups.json.new").write_text("")
    await backup.create(client, tmp_path / "begun")
    assert passes_verification(tmp_path / "begun")


async def test_running_backup_locks_its_directory_against_other_operations(tmp_path: Path, client: AsyncClient) -> None:
    await write_sample_tree(client)
    entered = asyncio.Event()
    resume = asyncio.Event()

    async def wait(path: str, data: bytes) -> bytes:
        entered.set()
        await resume.wait()
        return data

    async with InterceptingClient(client.options.endpoints) as reader:
        reader.on_read = wait
        first = asyncio.create_task(backup.create(reader, tmp_path / "b"))
        await entered.wait()
        for attempt in (
            lambda: backup.create(client, tmp_path / "b"),
            lambda: asyncio.to_thread(backup.prune, tmp_path / "b", backup.Policy(last=1)),
            lambda: asyncio.to_thread(backup.open_source, tmp_path / "b"),
        ):
            with pytest.raises(errors.Conflict, match="in use"):
                await attempt()
        resume.set()
        await first
    assert passes_verification(tmp_path / "b")


async def test_export_pages_with_different_revisions_are_rejected(tmp_path: Path, client: AsyncClient) -> None:
    class MixedRevisionClient(AsyncClient):
        async def _export_pages(self, *arguments: object, **options: object) -> AsyncGenerator[TreePage]:
            async with aclosing(super()._export_pages(*arguments, **options)) as pages:  # type: ignore[arg-type]
                async for page in pages:
                    yield page
                    yield msgspec.structs.replace(page, revision=page.revision + 1)

    async with MixedRevisionClient(client.options.endpoints) as mixed:
        with pytest.raises((errors.BadAnswer, errors.InvalidRequest)):
            await backup.create(mixed, tmp_path / "b")
    assert backup_names(tmp_path / "b") == []


async def test_final_progress_report_matches_the_backup_totals(tmp_path: Path, client: AsyncClient) -> None:
    await write_sample_tree(client)
    reports: list[Progress] = []
    done = await backup.create(client, tmp_path / "b", report=reports.append)
    assert (reports[-1].done_bytes, reports[-1].done_files) == (done.backup.size, done.backup.files)


def backup_info(day: int, hour: int = 0) -> backup.Info:
    return backup.Info(f"{day:04d}-{hour:02d}", "c", day, (day * 24 + hour) * 3_600_000, 0, 1, 0)


@pytest.mark.parametrize(
    ("policy", "kept"),
    [
        (backup.Policy(last=2), ["0030-00", "0030-12"]),
        (backup.Policy(daily=3), ["0028-12", "0029-12", "0030-12"]),
        (backup.Policy(weekly=2), ["0024-12", "0030-12"]),  # day 0 was a Thursday, so day 24 a Sunday
        (backup.Policy(monthly=2), ["0030-12"]),
        (backup.Policy(last=1, daily=2), ["0029-12", "0030-12"]),
        (backup.Policy(last=999), [backup_info(day, hour).name for day in range(31) for hour in (0, 12)]),
    ],
)
def test_retention_policy_keeps_the_expected_backups(policy: backup.Policy, kept: list[str]) -> None:
    backups = [backup_info(day, hour) for day in range(31) for hour in (0, 12)]
    assert policy.keep(backups) == set(kept)


async def test_prune_removes_objects_that_only_expired_backups_reference(tmp_path: Path, client: AsyncClient) -> None:
    await write_sample_tree(client)
    first = (await backup.create(client, tmp_path / "b")).backup
    await client.write("/large", random.Random(3).randbytes(CHUNK_BYTES))
    second = (await backup.create(client, tmp_path / "b")).backup
    policy = backup.Policy(last=1)
    before = read_local_files(tmp_path / "b")
    planned = backup.prune(tmp_path / "b", policy, dry_run=True)
    assert read_local_files(tmp_path / "b") == before
    done = backup.prune(tmp_path / "b", policy)
    assert done == planned
    assert (done.removed, done.kept, done.objects) == ([first], [second], 1 + 4)  # two segments and their copies
    assert CHUNK_BYTES < done.size < CHUNK_BYTES + 20_000
    assert passes_verification(tmp_path / "b")
    assert backup.prune(tmp_path / "b", policy).objects == 0
    with pytest.raises(errors.InvalidRequest):
        backup.prune(tmp_path / "b", backup.Policy())


async def test_prune_removes_nothing_if_a_retained_manifest_is_corrupt(tmp_path: Path, client: AsyncClient) -> None:
    await write_sample_tree(client)
    await backup.create(client, tmp_path / "b")
    await client.write("/large", b"gone")
    newest = (await backup.create(client, tmp_path / "b")).backup
    manifest = tmp_path / "b" / BACKUPS_DIR / f"{newest.name}.jsonl"
    manifest.write_bytes(manifest.read_bytes().replace(b"raftfs 0", b"raftfs 1"))
    before = read_local_files(tmp_path / "b")
    with pytest.raises(errors.CorruptData):
        backup.prune(tmp_path / "b", backup.Policy(last=1))
    assert read_local_files(tmp_path / "b") == before


async def test_corrupt_manifest_does_not_corrupt_later_backups(tmp_path: Path, clusters: Clusters) -> None:
    """The corruption is one digit of a small file's offset in its bundle, which only format 1 has in the manifest."""
    directory = extract_format_1_backup(tmp_path)
    client = await clusters.start("new", cluster_id="recorded")
    await client.write("/file", b"third")  # the content of /history/file
    (path,) = (directory / BACKUPS_DIR).iterdir()
    good = path.read_bytes()
    bad = re.sub(rb'(,5,"[0-9a-f]{64}",)[0-9]+', rb"\g<1>1", good)
    assert bad != good
    path.write_bytes(bad)
    await backup.create(client, directory)
    path.unlink()
    assert passes_verification(directory)
    # Simulate a backup that was interrupted and whose manifest was then corrupted.
    (directory / UNFINISHED_DIR / "manifest.jsonl").write_bytes(bad)
    (directory / BACKUPS_DIR / f"{backup_names(directory)[0]}.jsonl").unlink()
    await backup.create(client, directory)
    assert passes_verification(directory)


def test_full_local_disk_is_distinguished_from_a_full_store(tmp_path: Path) -> None:
    with (
        pytest.raises(errors.StorageFull, match="the local disk"),
        translate_disk_full_error(tmp_path),
        open("/dev/full", "wb", buffering=0) as file,
    ):
        file.write(b"x")
    with pytest.raises(errors.StorageFull, match="n1 is full"), translate_disk_full_error(tmp_path):
        raise errors.StorageFull("n1 is full")


async def test_overlapping_backups_to_one_tar_file_leave_the_first_intact(tmp_path: Path, client: AsyncClient) -> None:
    await write_sample_tree(client)
    path = tmp_path / "one.tar"
    (tmp_path / "one.tar.part").write_bytes(b"left by a killed run")
    runs = [backup.create_tar_file(client, path) for _ in range(2)]
    first, second = await asyncio.gather(*runs, return_exceptions=True)
    assert isinstance(second, errors.Conflict)
    with closing(backup.open_source(path)) as source:
        report = backup.verify(source)
    assert report.findings == []
    assert report.backups == [first.backup]


async def test_tar_backup_does_not_replace_a_file_that_appears_meanwhile(tmp_path: Path, client: AsyncClient) -> None:
    await write_sample_tree(client)
    path = tmp_path / "one.tar"
    with pytest.raises(errors.AlreadyExists):
        await backup.create_tar_file(client, path, report=lambda _: path.write_text("precious"))
    assert path.read_text() == "precious"
    assert not (tmp_path / "one.tar.part").exists()


async def test_backups_within_one_second_are_listed_in_order(tmp_path: Path, client: AsyncClient) -> None:
    for floor in (9, 10):
        async with client.transaction() as tx:
            tx.revision_floor = floor
        await backup.create(client, tmp_path / "b")
    assert [one.revision for one in backup.list_backups(tmp_path / "b")] == [9, 10]
