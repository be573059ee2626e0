"""A complete restore brings back versions, delete markers, locks, snapshots and configuration."""

import itertools
import random
import time
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest
from blake3 import blake3

from raftfs import LifecycleRule, ObjectLockRequest, errors, limits
from raftfs.client import AsyncClient
from raftfs.client.http.body import SeekableBody
from raftfs.copying import backup
from raftfs.copying.backup.archive.store import OBJECTS_DIR
from raftfs.copying.backup.progress_snapshots import UNFINISHED_RESTORE
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.portable.version_export import export_versions, read_version
from raftfs.models.buckets import HistoryPolicy
from tests.copying.backup.operations import REJECTIONS, change_randomly, restore
from tests.copying.portable.conftest import Clusters
from tests.system.recovery.responses import Responses, fingerprint

UNTIL_MS = int(time.time() + 7200) * 1000
OLD_LARGE = random.Random(1).randbytes(100_000)
PAUSED = "the lifecycle rules of 1 directory (/docs) are paused"


async def write_history(fs: AsyncClient) -> None:
    await fs.write("/docs/plan", b"before versioning", parents=True)
    await fs.buckets.set("docs", versioning="Enabled", tags={"team": "a"})
    await fs.admin.lifecycle.set("/docs", [LifecycleRule(id="date", prefix="old/", expire_at_ms=0)])
    await fs.write("/docs/plan", OLD_LARGE, content_type="text/plain", metadata={"state": "draft"})
    erased = await fs.write("/docs/erased", b"only in the first snapshot")
    await fs.write("/plain/becomes-directory", b"file", parents=True)
    await fs.write("/plain/becomes-file/inner", b"inner", parents=True)
    await fs.buckets.create("suspended", versioning="Suspended")
    await fs.write("/suspended/null", b"replaced by the next version")
    await fs.snapshots.create("first", expires_s=3600)

    await fs.write("/suspended/null", b"null")
    await fs.buckets.set("suspended", versioning="Enabled")
    await fs.write("/suspended/null", b"with an ID")
    await fs.remove("/docs/plan")
    await fs.write("/docs/plan", b"second")
    await fs.history.delete("/docs/erased", erased.revision)
    await fs.remove("/plain/becomes-directory")
    await fs.write("/plain/becomes-directory/inner", b"inner", parents=True)
    await fs.remove("/plain/becomes-file", recursive=True)
    await fs.write("/plain/becomes-file", b"file")
    await fs.mkdir("/worm")
    await fs.admin.retention.enable("/worm", "compliance", days=30)
    await fs.write("/worm/deleted", b"still locked")
    await fs.snapshots.create("second", expires_s=3600, locked=True)
    await fs.snapshots.create("also-second")

    await fs.remove("/worm/deleted")
    lock = ObjectLockRequest(mode="governance", retain_until_ms=UNTIL_MS, legal_hold=True)
    await fs.write("/worm/held", b"held", object_lock=lock)
    await fs.write("/docs/plan", b"third", public=True)
    await fs.mkdir("/wiki")
    await fs.admin.history_policies.set("/wiki", HistoryPolicy(versions=50))
    for text in (b"one", b"two"):
        await fs.write("/wiki/page", text)
    await fs.admin.quotas.set("/wiki", files_max=1)  # already exceeded
    await fs.admin.cluster.set_settings({"history_versions": 7, "retention_days_max": 1})  # shorter than the locks


async def describe_versions(fs: AsyncClient) -> dict[str, list[Any]]:
    found: dict[str, list[Any]] = {}
    async for history in export_versions(fs, all_files=True):
        for version in history.versions:
            record = version.record
            data = b"" if record.is_marker else await read_version(fs, version)
            if isinstance(data, SeekableBody):
                data = b"".join([piece async for piece in data.chunks()])
            fields = msgspec.to_builtins(record) | {"metadata": record.stored_metadata, "etag": ""}
            found.setdefault(history.path, []).append(fields | {"data": fingerprint(data)})
    return found


async def describe_tree(fs: AsyncClient, revision: int | None = None) -> dict[str, Any]:
    found = {}
    async for entry in fs.list("/", recursive=True, revision=revision):
        is_file = entry.type == "file"
        data = fingerprint(await fs.read(entry.path, at=revision)) if is_file else None
        found[entry.path] = (data, entry.created_ms, entry.modified_ms, entry.names_changed_ms)
    return found


async def describe_store(fs: AsyncClient) -> Responses:
    local = {"counters": True, "snapshots": {"__all__": {"revision"}}, "rules": {"__all__": {"paused"}}}
    found = Responses()
    found.add("configuration", (await read_configuration(fs, Omissions())).model_dump(exclude=local))
    found.add("versions", await describe_versions(fs))
    found.add("tree", await describe_tree(fs))
    for snapshot in await fs.snapshots.list():
        found.add(f"snapshot {snapshot.name}", await describe_tree(fs, snapshot.revision))
    return found


async def assert_same_store(original: AsyncClient, copy: AsyncClient) -> None:
    (await describe_store(original)).assert_same(await describe_store(copy), [])


@pytest.fixture
async def saved(tmp_path: Path, client: AsyncClient) -> Path:
    await write_history(client)
    created = await backup.create(client, tmp_path / "b")
    assert (created.backup.versions, created.snapshots, created.notes) == (8, 3, ())
    return tmp_path / "b"


@pytest.mark.parametrize("as_tar", [False, pytest.param(True, marks=pytest.mark.deep)])
async def test_everything_is_restored(saved: Path, client: AsyncClient, other: AsyncClient, as_tar: bool) -> None:
    if as_tar:
        saved = saved.with_suffix(".tar")
        await backup.create_tar_file(client, saved)
    for _ in range(2):
        done = await restore(other, saved)
        assert (done.versions, done.snapshots) == (8, 3)
        assert [note.partition(":")[0] for note in done.notes] == [PAUSED]
        await assert_same_store(client, other)
    assert done.written == 0
    assert done.revision > await client.revision() + limits.RECOVERY_GAP_REVISIONS // 2


async def test_later_backup_reuses_the_data_of_versions_and_survives_pruning(
    saved: Path, client: AsyncClient, other: AsyncClient
) -> None:
    await client.snapshots.create("third")
    await client.write("/docs/plan", b"fourth")
    assert (await backup.create(client, saved)).new_bytes == len(b"fourth")
    assert len(backup.prune(saved, backup.Policy(last=1)).removed) == 1
    await restore(other, saved)
    await assert_same_store(client, other)


async def test_corrupt_old_version_is_reported_and_the_rest_is_restored(
    saved: Path, client: AsyncClient, other: AsyncClient
) -> None:
    (path,) = (one for one in (saved / OBJECTS_DIR).glob("*/*") if one.stat().st_size == len(OLD_LARGE))
    path.write_bytes(OLD_LARGE[::-1])
    with closing(backup.open_source(saved)) as source:
        assert "required by /docs/plan" in backup.verify(source).findings[0].detail
    with pytest.raises(errors.CorruptData, match="/docs/plan, /docs/plan in the snapshot first"):
        await restore(other, saved)
    assert {one.name for one in await other.snapshots.list()} == {"second", "also-second", UNFINISHED_RESTORE}
    assert await describe_tree(other) == await describe_tree(client)

    path.write_bytes(OLD_LARGE)
    with pytest.raises(backup.Incomplete, match=r"1 snapshot \(first\): the current files were restored without it"):
        await restore(other, saved)
    assert await describe_versions(other) == await describe_versions(client)


async def test_history_and_locks_can_be_left_out(saved: Path, client: AsyncClient, other: AsyncClient) -> None:
    done = await restore(other, saved, history=False, object_lock=False)
    assert any(note.startswith("not restored: 8 old versions (/docs/plan, ") for note in done.notes)
    assert "not restored: 3 snapshots (first, also-second, second): --no-history was given" in done.notes
    assert await describe_tree(other) == await describe_tree(client)
    assert [history async for history in export_versions(other)] == []
    assert await other.snapshots.list() == []


async def test_paths_are_restored_from_a_snapshot_in_the_backup(saved: Path, other: AsyncClient) -> None:
    with closing(backup.open_source(saved)) as source:
        done = await backup.restore_paths(other, source, ["/docs"], to="/then", snapshot="first")
        with pytest.raises(errors.NotFound, match="newest snapshots: first, "):
            await backup.restore_paths(other, source, ["/docs"], snapshot="frist")
    assert await other.read("/then/plan") == OLD_LARGE
    assert await other.read("/then/erased") == b"only in the first snapshot"
    assert "not restored: 4 old versions (/docs/plan, ...): only a complete restore includes that" in done.notes


async def test_writer_of_one_directory_restores_into_it(saved: Path, clusters: Clusters) -> None:
    root = await clusters.start("new")
    await root.mkdir("/teams/a", parents=True)
    writer = await clusters.connect(root, await root.admin.tokens.create("writer", ["writer:/teams/a"]))
    with closing(backup.open_source(saved)) as source:
        await backup.restore_paths(writer, source, ["/docs"], to="/teams/a")
    assert await root.read("/teams/a/plan") == b"third"


async def test_writer_must_ask_for_only_the_current_files(saved: Path, clusters: Clusters) -> None:
    root = await clusters.start("new")
    writer = await clusters.connect(root, await root.admin.tokens.create("writer", ["writer:/"]))
    with pytest.raises(errors.Forbidden, match="`--path /` restores only the current files"):
        await restore(writer, saved)
    assert not await root.exists("/docs")
    with closing(backup.open_source(saved)) as source:
        done = await backup.restore_paths(writer, source, ["/"])
    assert await root.read("/docs/plan") == b"third"
    for what in ("8 old versions", "1 quota"):
        assert f"not restored: {what} (" in "".join(done.notes)


@pytest.mark.deep
@pytest.mark.parametrize("is_deleted", [True, False])
async def test_old_version_that_cannot_be_read_is_left_out_and_reported(
    tmp_path: Path, client: AsyncClient, other: AsyncClient, is_deleted: bool
) -> None:
    await client.buckets.create("docs", versioning="Enabled")
    await client.write("/docs/plan", b"oldest")
    old = await client.write("/docs/plan", OLD_LARGE)
    await client.write("/docs/plan", b"current")

    class RacingClient(AsyncClient):
        async def read(self, path: str, **options: Any) -> bytes:
            for chunk in (tmp_path / "cluster").rglob(f"*{blake3(OLD_LARGE).hexdigest()[-16:]}*"):
                chunk.unlink()
            if is_deleted and len((await client.history.list(path)).versions) == 3:
                await client.history.delete(path, old.revision)
            return await super().read(path, **options)

    async with RacingClient(client.options.endpoints, deadline_s=2) as raced:
        if is_deleted:
            created = await backup.create(raced, tmp_path / "b")
            done = await restore(other, tmp_path / "b")
            omission = "1 version (/docs/plan): deleted during the backup"
            assert (created.notes, done.notes) == ((f"not included: {omission}",), (f"not in the backup: {omission}",))
        else:
            with pytest.raises(backup.Incomplete, match=r"1 version \(/docs/plan\): the cluster cannot read") as caught:
                await backup.create(raced, tmp_path / "b")
            assert caught.value.result.unreadable == 1
            with pytest.raises(backup.Incomplete, match="not in the backup: 1 version") as caught:
                await restore(other, tmp_path / "b")
            done = caught.value.result
    assert done.versions == 1


async def test_file_without_room_for_its_etag_is_restored(
    tmp_path: Path, client: AsyncClient, other: AsyncClient
) -> None:
    metadata = {f"key{number}": "" for number in range(limits.METADATA_KEYS_MAX)}
    await client.write("/docs/full", b"data", parents=True, metadata=metadata)
    await backup.create(client, tmp_path / "b")
    (note,) = (await restore(other, tmp_path / "b")).notes
    assert note.startswith("not restored: 1 S3 ETag")
    assert (await other.stat("/docs/full")).metadata == metadata


async def test_bucket_created_as_the_backup_starts_does_not_break_the_restore(
    tmp_path: Path, client: AsyncClient, other: AsyncClient
) -> None:
    async def pin_then_create_bucket(name: str, **options: Any) -> Any:
        pinned = await client.snapshots.create(name, **options)
        await client.buckets.create("late", versioning="Enabled")
        return pinned

    async with AsyncClient(client.options.endpoints) as raced:
        raced.snapshots.create = pin_then_create_bucket
        await backup.create(raced, tmp_path / "b")
    (note,) = (await restore(other, tmp_path / "b")).notes
    assert note == "not restored: 1 directory (/late): it was created after the backup had started"


class FailingClient(AsyncClient):
    """Loses its connection after ``writes_left`` writes."""

    writes_left = 0

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        for owner, name in (
            (self, "_commit"),
            (self.history, "delete"),
            (self.buckets, "set"),
            (self.admin.retention, "enable"),
            (self.snapshots, "create"),
            (self.snapshots, "delete"),
        ):
            setattr(owner, name, partial(self._count, getattr(owner, name)))

    async def _count(self, write: Any, /, *arguments: Any, **options: Any) -> Any:
        self.writes_left -= 1
        if self.writes_left < 0:
            raise errors.Unavailable("gone")
        return await write(*arguments, **options)


@pytest.mark.parametrize(
    "stops", [pytest.param([9], id="once"), pytest.param(itertools.count(1), id="everywhere", marks=pytest.mark.deep)]
)
async def test_interrupted_restore_is_completed_by_repeating_it(
    saved: Path, client: AsyncClient, clusters: Clusters, stops: Any
) -> None:
    for writes in stops:
        new = await clusters.start(f"new-{writes}", auth=None)
        async with FailingClient(new.options.endpoints) as failing:
            failing.writes_left = writes
            try:
                await restore(failing, saved)
            except errors.Unavailable:
                assert UNFINISHED_RESTORE in [one.name for one in await new.snapshots.list()]
            else:
                assert writes > 9
                return
        await restore(new, saved)
        await assert_same_store(client, new)


@pytest.mark.deep
@pytest.mark.parametrize("seed", range(16))
async def test_random_history_is_restored(tmp_path: Path, client: AsyncClient, other: AsyncClient, seed: int) -> None:
    rng = random.Random(seed)
    await client.buckets.create("versioned", versioning="Enabled")
    for path in ("/kept", "/limited", "/locked"):
        await client.mkdir(path)
    await client.admin.history_policies.set("/kept", HistoryPolicy())
    await client.admin.history_policies.set("/limited", HistoryPolicy(versions=2))
    await client.admin.retention.enable("/locked", "governance", days=1)
    for number in range(200):
        with suppress(*REJECTIONS):
            await change_randomly(client, rng, number)
        if number % 100 == 99:
            await backup.create(client, tmp_path / "b")
    async with FailingClient(other.options.endpoints) as failing:
        failing.writes_left = rng.randrange(150)
        with suppress(errors.Unavailable):
            await restore(failing, tmp_path / "b")
    assert (await restore(other, tmp_path / "b")).notes == ()
    await assert_same_store(client, other)
