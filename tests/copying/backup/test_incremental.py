"""An incremental backup equals a full one, does work in proportion to change, and says when it cannot."""

import asyncio
import random
import time
from collections.abc import AsyncIterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import msgspec
import pytest
from blake3 import blake3

from raftfs import LifecycleRule, ObjectLockRequest, errors
from raftfs.client import AsyncClient, Progress
from raftfs.copying import backup
from raftfs.copying.backup.archive.contents import BackupContents
from raftfs.copying.backup.archive.manifest import EntryLine, SegmentLine, VersionLine, read_segment
from raftfs.copying.backup.archive.store import BackupDirectory, object_path
from raftfs.copying.backup.creating.base_backup import BaseBackup
from raftfs.copying.replication import follow
from raftfs.models.buckets import HistoryPolicy
from raftfs.server.state.commands import Prune, SetClock
from tests.copying.backup.builders import read_local_files
from tests.copying.backup.operations import (
    REJECTIONS,
    TOP_LEVEL,
    change_randomly,
    extract_format_1_backup,
    passes_verification,
    restore,
)
from tests.copying.portable.conftest import Clusters
from tests.fault_injection.in_memory.cluster import InProcessCluster, InProcessNode
from tests.system.upgrades.recorded_data import CONTENTS


def describe_backup(directory: Path) -> dict[str, Any]:
    """Return the newest backup's lines, with the data instead of its location."""

    def describe(line: EntryLine | VersionLine, *ignored: str) -> dict[str, Any]:
        fields = msgspec.to_builtins(line) | {"chunks": contents.chunks.read_all(getattr(line, "chunks", []))}
        return {name: value for name, value in fields.items() if name not in ignored}

    with closing(backup.open_source(directory)) as source, closing(BackupContents(source, None)) as contents:
        info = contents.info
        found: dict[str, Any] = {"totals": (info.files, info.directories, info.size)}
        found |= {line.path: describe(line) for line in contents.entries()}
        found |= {f"versions of {one[0].path}": list(map(describe, one)) for one in contents.histories()}
        for snapshot in contents.snapshot_records():
            # The cluster has only the latest change of a directory's names, and shows IDs by the latest versioning.
            for line in contents.entries(snapshot.revision):
                fields = describe(line, "names_changed_ms")
                found[f"{line.path} in {snapshot.name}"] = {"version_id": "null"} | fields
        return found


class Backups:
    """A directory of incremental backups."""

    def __init__(self, client: AsyncClient, path: Path) -> None:
        self._client = client
        self.path = path
        self._full_backups = 0

    async def add_and_compare(self) -> None:
        created = await backup.create(self._client, self.path)
        assert (created.full_reason, created.unreadable) == ("", 0)
        await self.compare()

    async def compare(self) -> None:
        self._full_backups += 1
        fresh = self.path.with_name(f"full-{self._full_backups}")
        await backup.create(self._client, fresh)
        assert describe_backup(self.path) == describe_backup(fresh)

    def leaves(self) -> list[SegmentLine]:
        """Return the segments with the entries of the newest tree."""
        with closing(BackupDirectory(self.path, exclusive=False)) as directory:
            tree = BaseBackup(directory, directory.names()[-1]).sections["tree"]
            lines = [line for segment in tree for line in read_segment(directory.read_object, segment)]
        return [line for line in lines if isinstance(line, SegmentLine)]

    def corrupt(self, *digests: str) -> None:
        for digest in digests:
            path = self.path / object_path(digest)
            path.write_bytes(path.read_bytes().swapcase())


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[InProcessNode]:
    async with InProcessCluster(tmp_path / "node", nodes=1) as cluster:
        yield cluster.nodes["n1"]


@pytest.fixture
async def client(node: InProcessNode) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(node.url) as fs:
        yield fs


async def run_background_work(node: InProcessNode) -> None:
    await node.service.lifecycle.run_round()
    while (await node.service.proposer.propose(Prune())).pruned:
        pass


@pytest.fixture
def backups(client: AsyncClient, tmp_path: Path) -> Backups:
    return Backups(client, tmp_path / "b")


async def write_many(fs: AsyncClient, top: str, count: int) -> None:
    for start in range(0, count, 200):
        async with fs.transaction() as tx:
            for number in range(start, min(count, start + 200)):
                tx.write(f"{top}/{number // 50}/{number}", b"%d" % number, parents=True)


async def change_anything(fs: AsyncClient, rng: random.Random, number: int) -> None:
    top = f"/{rng.choice(TOP_LEVEL)}"
    path = "/".join([top, *rng.choices(["a", "b", "a.x", "c"], k=rng.randint(1, 2))])
    many = f"/many/{rng.randrange(7)}"
    match rng.choice(
        ["other"] * 14
        + ["hold", "tag", "undelete", "expire", "policy", "versioning", "metadata", "many", "move", "append"]
    ):
        case "other":
            await change_randomly(fs, rng, number)
        case "hold" if versions := (await fs.history.list(path)).versions:
            await fs.admin.retention.hold(path, rng.random() < 0.7, revision=rng.choice(versions).revision)
        case "tag" if versions := [one for one in (await fs.history.list(path)).versions if one.version_id]:
            await fs.history.tag(path, rng.choice(versions).version_id, {"number": str(number)})
        case "undelete":
            await fs.trash.restore(path)
        case "expire" if snapshots := await fs.snapshots.list():
            await fs.snapshots.delete(rng.choice(snapshots).name)
            await fs.snapshots.create(f"past{number}", revision=rng.randint(1, await fs.revision()))
        case "policy":
            await fs.admin.history_policies.set(
                top, HistoryPolicy(age_s=rng.choice([0, None]), versions=rng.choice([1, None]))
            )
        case "versioning" if rng.random() < 0.3:
            await fs.buckets.set(rng.choice(["many", "limited"]), versioning="Enabled")
        case "metadata":
            await fs.set_metadata(top, {"number": str(number)})
        case "many":
            await fs.write(f"{many}/{rng.randrange(300)}", b"%d" % number, parents=True)
        case "move":
            await fs.rename(many, rng.choice([f"/many/{rng.randrange(7)}", path]), replace=True, parents=True)
        case "append":
            await fs.append(path, b"more")


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.deep) for seed in range(1, 12))])
async def test_incremental_backup_after_random_changes_equals_a_full_one(
    node: InProcessNode, client: AsyncClient, backups: Backups, seed: int
) -> None:
    rng = random.Random(seed)
    await client.buckets.create("versioned", versioning="Enabled")
    for path in ("/kept", "/limited", "/locked"):
        await client.mkdir(path)
    await client.admin.history_policies.set("/kept", HistoryPolicy())
    await client.admin.history_policies.set("/limited", HistoryPolicy(versions=2))
    await client.admin.retention.enable("/locked", "governance", days=1)
    await write_many(client, "/many", 250)
    for generation in range(10 if seed else 3):
        for number in range(rng.choice([3, 15, 60])):
            with suppress(*REJECTIONS, errors.Pruned, errors.PreconditionFailed):
                await change_anything(client, rng, 100 * generation + number)
        if rng.random() < 0.4:
            await client.admin.cluster.set_settings({"history_age_s": rng.choice([0, None])})
            await run_background_work(node)
        await backups.add_and_compare()
        if rng.random() < 0.3:
            backup.prune(backups.path, backup.Policy(last=1))
    assert passes_verification(backups.path)


@pytest.mark.parametrize("is_deleted_first", [False, True])
async def test_null_version_that_gets_its_own_id_in_the_background_is_backed_up(
    node: InProcessNode, client: AsyncClient, backups: Backups, is_deleted_first: bool
) -> None:
    await client.write("/bucket/target/last", b"replaced", parents=True)
    await client.write("/bucket/source/last", b"moved", parents=True)
    await write_many(client, "/bucket/source", 100)  # the rename leaves the last key to a job
    await client.buckets.set("bucket", versioning="Enabled")
    if is_deleted_first:
        await client.remove("/bucket/target/last")
    await client.rename("/bucket/source", "/bucket/target", replace=True)
    await backup.create(client, backups.path)
    await run_background_work(node)
    await backups.add_and_compare()
    versions = describe_backup(backups.path)["versions of /bucket/target/last"]
    assert [one["chunks"] for one in versions if one["chunks"]] == [b"replaced", b"moved"]


async def test_incremental_backup_reads_and_writes_only_what_has_changed(client: AsyncClient, backups: Backups) -> None:
    await write_many(client, "/many", 1000)
    await client.snapshots.create("monday")
    await backup.create(client, backups.path)
    leaves = backups.leaves()
    assert len(leaves) > 10
    before = read_local_files(backups.path / "objects")
    backups.corrupt(*leaves[len(leaves) // 2].objects)  # reading it would cause a full comparison

    await client.write("/many/0/0", b"changed")
    await client.snapshots.create("tuesday")
    await client.remove("/many/0/1")
    reports: list[Progress] = []
    created = await backup.create(client, backups.path, report=reports.append)
    assert (created.full_reason, created.backup.files, reports[-1].done_files) == ("", 999, 1)
    assert len(set(backups.leaves()) - set(leaves)) == 1
    added = read_local_files(backups.path / "objects").keys() - before.keys()
    assert len(added) == 1 + 3 * 2 * 2  # a bundle, and two copies of two segments for each tree

    await backup.create(client, backups.path, full=True)
    backup.prune(backups.path, backup.Policy(last=1))
    assert passes_verification(backups.path)
    await backups.compare()


async def test_segments_do_not_depend_on_the_changes_that_led_to_them(client: AsyncClient, backups: Backups) -> None:
    await write_many(client, "/many", 400)
    for number in range(3):
        await backup.create(client, backups.path)
        await client.remove(f"/many/{2 * number}", recursive=True)
        await client.write(f"/z{number}", b"")
    await backup.create(client, backups.path)
    incremental = backups.leaves()
    await backup.create(client, backups.path, full=True)
    assert backups.leaves() == incremental


async def test_one_corrupt_copy_of_a_segment_is_reported_but_harmless(
    client: AsyncClient, other: AsyncClient, backups: Backups
) -> None:
    await client.write("/file", b"data")
    await backup.create(client, backups.path)
    (leaf,) = backups.leaves()
    backups.corrupt(leaf.objects[0])
    with closing(backup.open_source(backups.path)) as source:
        assert [one.what for one in backup.verify(source).findings] == [object_path(leaf.objects[0])]
    await restore(other, backups.path)
    assert await other.read("/file") == b"data"

    backups.corrupt(leaf.objects[1])
    before = read_local_files(backups.path)
    with pytest.raises(errors.CorruptData, match="/ to /file is corrupt"):
        backup.prune(backups.path, backup.Policy(last=1))
    assert read_local_files(backups.path) == before
    await client.write("/next", b"next")
    assert "previous backup is corrupt" in (await backup.create(client, backups.path)).full_reason
    await backups.compare()


async def test_prune_keeps_the_data_of_a_segment_that_is_also_a_file(client: AsyncClient, backups: Backups) -> None:
    for number in range(40):
        await client.write(f"/z/{number}", b"%d" % number, parents=True, metadata={"padding": "x" * 1500})
    await backup.create(client, backups.path)
    largest = max((backups.path / object_path(one.objects[0])).read_bytes() for one in backups.leaves()[-1:])
    await client.write("/a", largest)
    await backup.create(client, backups.path)
    backup.prune(backups.path, backup.Policy(last=1))
    assert passes_verification(backups.path)


async def test_deleted_object_is_noticed_and_fetched_again(client: AsyncClient, backups: Backups) -> None:
    await client.write("/old", random.Random(1).randbytes(70_000))
    await client.snapshots.create("monday")
    await client.remove("/old")
    await client.write("/file", random.Random(2).randbytes(70_000))
    await backup.create(client, backups.path)
    await backups.compare()
    for path in backups.path.glob("objects/*/*"):
        if path.stat().st_size == 70_000:
            path.unlink()
    backup.prune(backups.path, backup.Policy(last=1))
    created = await backup.create(client, backups.path)
    assert "directory was modified" in created.full_reason
    assert created.new_objects == 2
    assert passes_verification(backups.path)


async def test_full_comparison_is_explained(clusters: Clusters, client: AsyncClient, backups: Backups) -> None:
    old = await clusters.start("old", cluster_id="test")
    await old.write("/file", b"old")
    assert (await backup.create(old, backups.path)).full_reason == ""
    await client.write("/file", b"new")
    assert "rolled back or replaced" in (await backup.create(client, backups.path)).full_reason
    await backups.add_and_compare()


async def test_backup_in_format_1_provides_the_data_for_the_next_one(clusters: Clusters, tmp_path: Path) -> None:
    fs = await clusters.start("new", cluster_id="recorded")
    backups = Backups(fs, extract_format_1_backup(tmp_path))
    for name in ("inline", "chunk"):
        await fs.write(f"/moved-{name}", CONTENTS[f"/files/{name}"])
    assert (await backup.create(fs, backups.path)).new_bytes == 0
    await backups.add_and_compare()
    assert passes_verification(backups.path)


@pytest.mark.parametrize("cursor", [b"7-7-2", b"0-0"], ids=["pruned", "of release 0.3.0"])
async def test_unknown_changes_cause_a_full_comparison(client: AsyncClient, backups: Backups, cursor: bytes) -> None:
    name = (await backup.create(client, backups.path)).backup.name
    manifest = backups.path / f"backups/{name}.jsonl"
    *lines, trailer = manifest.read_bytes().splitlines(keepends=True)
    body = b"".join(lines).replace(b'"cursor":"0-0-2"', b'"cursor":"%s"' % cursor)
    digests = [blake3(one).hexdigest().encode() for one in (b"".join(lines), body)]
    manifest.write_bytes(body + trailer.replace(*digests))
    await client.write("/file", b"")
    assert "no longer retains" in (await backup.create(client, backups.path)).full_reason
    await backups.add_and_compare()


async def test_times_that_change_without_an_event_are_backed_up(
    node: InProcessNode, client: AsyncClient, clusters: Clusters, backups: Backups
) -> None:
    source = await clusters.start("source", auth=None)
    for name in ("first", "second"):
        await source.write(f"/docs/{name}/file", b"", parents=True)
        await follow(source, client, once=True)
        await backups.add_and_compare()
    await node.service.proposer.propose(SetClock(1000))
    await backups.add_and_compare()
    assert describe_backup(backups.path)["/docs/first/file"]["modified_ms"] == 1000


@pytest.mark.deep
async def test_versions_that_end_in_the_background_leave_the_backup(
    node: InProcessNode, client: AsyncClient, backups: Backups
) -> None:
    for name in ("expired", "unkept", "ruled"):
        await client.buckets.create(name, versioning="Enabled")
    await client.mkdir("/worm")
    await client.admin.retention.enable("/worm")
    await client.admin.history_policies.set("/expired", HistoryPolicy(age_s=4))
    await client.admin.history_policies.set("/unkept", HistoryPolicy(versions=0))
    lock = ObjectLockRequest(mode="governance", retain_until_ms=int(time.time() + 4) * 1000)
    await client.write("/worm/file", b"locked", object_lock=lock)
    for name in ("expired", "unkept", "ruled"):
        for data in (b"first", b"second"):
            await client.write(f"/{name}/file", data)
    await client.write("/ruled/due/file", b"due", parents=True)
    assert (await backup.create(client, backups.path)).backup.versions == 3

    rules = [
        LifecycleRule(id="due", prefix="due/", expire_at_ms=0),
        LifecycleRule(id="old", prefix="f", noncurrent_s=1),
    ]
    await client.admin.lifecycle.set("/ruled", rules)
    await client.admin.cluster.set_settings({"history_age_s": 0})
    await asyncio.sleep(4.1)
    await run_background_work(node)
    await backups.add_and_compare()
    assert [key for key in describe_backup(backups.path) if "versions" in key] == ["versions of /ruled/due/file"]
