"""After a wipe, a promoted standby lists and reads as the source did before it."""

import asyncio
import random
from contextlib import suppress

import pytest
from msgspec.structs import replace

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.copying.replication import promote, read_status, restore_withheld, switch_over
from raftfs.copying.replication.history.withheld_restore import JOURNAL
from raftfs.models.buckets import HistoryPolicy
from tests.copying.replication.site_contents import read_histories
from tests.copying.replication.standby_checker import catch_up, wait_for_status


async def describe(site: AsyncClient) -> dict[str, list]:
    """Return what S3 shows of each history, and read each version by its ID."""
    found = {}
    for path, records in (await read_histories(site)).items():
        found[path] = [replace(one, ended_ms=None, author=None, created_ms=None) for one in records]
        for record in records:
            if record.version_id and not record.is_marker:
                version = await site.history.show(path, record.version_id)
                assert len(await site.read(path, revision=version.at)) == record.size
    return found


async def assert_restored(site: AsyncClient, expected: dict[str, list]) -> None:
    def outline(histories: dict[str, list]) -> set[tuple]:
        return {
            (path, *((one.version_id, one.is_marker, one.is_current) for one in records))
            for path, records in histories.items()
        }

    found = await describe(site)
    assert not (different := outline(found) ^ outline(expected)), "\n".join(sorted(map(str, different)))
    assert found == expected


async def write_keys(source: AsyncClient, directory: str) -> None:
    for name in ("single", "several", "deleted", "recreated", "untrashed", "nested/key"):
        await source.write(f"{directory}/{name}", b"first", parents=True, metadata={"name": name})
    for name in ("deleted", "recreated", "untrashed"):
        await source.remove(f"{directory}/{name}")
    for name in ("several", "several", "recreated", "nested/key"):
        await source.write(f"{directory}/{name}", random.randbytes(9))
    await source.trash.restore(f"{directory}/untrashed")


async def wipe(source: AsyncClient, directory: str, newest: int = 100) -> None:
    """Permanently delete the newest entries of every history in a directory."""
    for path, records in (await read_histories(source)).items():
        if path.startswith(f"{directory}/"):
            await source.history.delete(path, version_ids=[one.version_id for one in records[-newest:]])


async def test_wipes_of_all_kinds_are_undone(sites):
    source, target = sites
    for name in ("docs", "gone", "suspended"):
        await source.write(f"/{name}/at-once/several", b"before versioning", parents=True)
        await source.buckets.set(name, versioning="Enabled")
        await write_keys(source, f"/{name}/at-once")
    await source.buckets.set("suspended", versioning="Suspended")
    await source.write("/suspended/at-once/single", b"the null version")
    await catch_up(sites)
    await source.write("/docs/slowly/several", b"replayed", parents=True)
    for name in ("slowly", "partly", "rewritten"):
        await write_keys(source, f"/docs/{name}")
    await catch_up(sites)
    expected = await describe(source)

    for directory in ("/docs/at-once", "/docs/rewritten", "/gone", "/suspended"):
        await wipe(source, directory)
    await source.remove("/docs/at-once", recursive=True)
    await source.remove("/gone", recursive=True)
    await wipe(source, "/docs/partly", newest=1)
    for _ in range(4):
        await wipe(source, "/docs/slowly", newest=1)
        await catch_up(sites)
    await source.write("/docs/rewritten/several", b"after the wipe")
    await catch_up(sites)
    await promote(target)
    await target.write("/docs/rewritten/deleted", b"after the promotion")
    for path, records in (await describe(target)).items():
        if path.startswith("/docs/rewritten/"):
            expected[path] = [replace(one, is_current=False) for one in expected[path]] + records

    assert await restore_withheld(target)
    await assert_restored(target, expected)
    assert (await read_status(target)).withheld.versions == 0
    assert await restore_withheld(target) == 0
    await assert_restored(target, expected)


async def test_a_restore_that_cannot_finish_fails_and_is_continued(sites):
    source, target = sites
    await source.buckets.create("docs", versioning="Enabled")
    await write_keys(source, "/docs")
    await catch_up(sites)
    expected = await describe(source)
    await wipe(source, "/docs")
    await catch_up(sites)
    await promote(target)
    await target.mkdir("/docs/several")
    for _ in range(2):
        with pytest.raises(errors.Conflict, match="1 file could not be restored completely, such as /docs/several"):
            await restore_withheld(target, "/docs")
    await target.rmdir("/docs/several")
    await restore_withheld(target, "/docs")
    assert not await target.exists(JOURNAL)
    await assert_restored(target, expected)


async def test_a_bucket_that_was_deleted_with_its_contents_is_restored(sites, caplog):
    source, target = sites
    await source.buckets.create("docs", versioning="Enabled")
    await write_keys(source, "/docs")
    await catch_up(sites)
    expected = await describe(source)
    await source.buckets.delete("docs", force=True)
    await catch_up(sites)
    await promote(target)
    await restore_withheld(target, "/docs")
    await assert_restored(target, expected)
    assert "created again" not in caplog.text
    with pytest.raises(errors.NotFound, match="/dcos does not exist"):
        await restore_withheld(target, "/dcos")


async def test_a_recreated_bucket_never_hides_what_is_reported_as_restored(sites, caplog):
    source, target = sites
    for name in ("before", "after"):
        await source.buckets.create(name, versioning="Enabled")
        await write_keys(source, f"/{name}")
    await catch_up(sites)
    expected = await describe(source)
    await wipe(source, "/before")
    await wipe(source, "/after")
    await source.buckets.delete("before", force=True)
    await catch_up(sites)
    await promote(target)

    await target.buckets.create("before")
    withheld = (await read_status(target)).withheld
    with pytest.raises(errors.Conflict, match="raftfs bucket set before --versioning"):
        await restore_withheld(target, "/before")
    assert (await read_status(target)).withheld == withheld
    await target.buckets.set("before", versioning="Enabled")
    caplog.clear()
    assert await restore_withheld(target, "/before")
    assert "bucket policy, lifecycle rules and quota" in caplog.text

    await target.buckets.delete("after", force=True)
    await target.buckets.create("after", versioning="Enabled")
    for _ in range(2):
        with pytest.raises(errors.Conflict, match="rename it back"):
            await restore_withheld(target, "/after")
    await target.rename("/after", "/elsewhere")
    await target.rename("/elsewhere", "/after")
    assert await restore_withheld(target, "/after")
    await assert_restored(target, expected)


async def test_files_of_a_recreated_bucket_that_are_only_in_the_trash_are_reported(sites):
    source, target = sites
    await source.buckets.create("docs", versioning="Enabled")
    await source.write("/docs/plan", b"plan")
    await catch_up(sites)
    await source.buckets.delete("docs", force=True)
    await catch_up(sites)
    await promote(target)
    await target.buckets.create("docs")
    with pytest.raises(errors.Conflict, match="trash restore /docs /docs-old --revision=") as raised:
        await restore_withheld(target, "/docs")
    await target.trash.restore("/docs", "/docs-old", revision=int(raised.value.detail.rpartition("=")[2].strip("`")))
    assert await target.read("/docs-old/plan") == b"plan"


@pytest.mark.deep
async def test_a_former_source_keeps_the_delete_markers_of_its_own_clients(sites):
    old, new = sites
    await old.buckets.create("docs", versioning="Enabled")
    await write_keys(old, "/docs")
    await catch_up(sites)
    await switch_over(old, new)
    await catch_up((new, old))
    expected = await describe(new)
    await wipe(new, "/docs")
    await catch_up((new, old))
    await promote(old)
    await restore_withheld(old)
    await assert_restored(old, expected)


@pytest.mark.deep
async def test_files_under_a_history_policy_are_restored_without_version_ids(sites):
    source, target = sites
    await source.mkdir("/wiki")
    await source.admin.history_policies.set("/wiki", HistoryPolicy())
    await catch_up(sites)
    written = [await source.write("/wiki/page", data) for data in (b"one", b"two", b"three")]
    await source.write("/wiki/deleted", b"one")
    await source.remove("/wiki/deleted")
    await catch_up(sites)
    expected = await describe(source)
    history = await source.history.list("/wiki/deleted")
    await source.history.delete("/wiki/deleted", [one.revision for one in (*history.versions, *history.removals)])
    for one in reversed(written):
        await source.history.delete("/wiki/page", one.revision)
        await catch_up(sites)
    await promote(target)
    await restore_withheld(target)
    await assert_restored(target, expected)
    assert await target.read("/wiki/page") == b"three"


@pytest.mark.deep
@pytest.mark.parametrize("seed", range(8))
async def test_random_permanent_deletions_are_undone_despite_an_interruption(sites, seed):
    source, target = sites
    rng = random.Random(seed)
    await source.buckets.create("docs", versioning="Enabled")
    for _ in range(40):
        path = f"/docs/{rng.choice('ab')}/{rng.choice('xyz')}"
        with suppress(errors.NotFound):
            await (source.remove(path) if rng.random() < 0.3 else source.write(path, rng.randbytes(9), parents=True))
        if rng.random() < 0.05:
            await catch_up(sites)
    await catch_up(sites)
    expected = await describe(source)
    entries = [one for records in expected.values() for one in records]
    for entry in rng.sample(entries, rng.choice([len(entries), len(entries) // 2])):
        await source.history.delete(entry.path, version_ids=entry.version_id)
        with suppress(errors.NotFound, errors.DirectoryNotEmpty):  # as the S3 gateway does
            await source.rmdir(entry.path[:-2])
        if rng.random() < 0.3:
            await catch_up(sites)
    await catch_up(sites)
    await promote(target)
    interrupted = asyncio.create_task(restore_withheld(target))
    await wait_for_status(target, lambda status: not status.withheld.versions)
    interrupted.cancel()
    await asyncio.gather(interrupted, return_exceptions=True)
    await restore_withheld(target)
    await assert_restored(target, expected)
