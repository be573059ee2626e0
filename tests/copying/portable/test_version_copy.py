"""Histories are exported from one cluster and written into another, which then has the same versions."""

import random
import time
from collections.abc import Sequence
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from raftfs import AsyncClient, errors, limits
from raftfs.client import Transaction
from raftfs.copying.portable import version_operations
from raftfs.copying.portable.version_export import export_versions, pair_histories, read_histories, read_version
from raftfs.copying.portable.version_plan import Amend, Insert, RemoveCurrent, WriteCurrent
from raftfs.copying.portable.version_writer import Content, VersionWriter, WriteFailure, WriteTotals
from raftfs.copying.portable.versions import DirectoryRecord, KeyHistory, VersionObjectLock, VersionRecord
from raftfs.models.buckets import HistoryPolicy
from tests.copying.portable.conftest import Clusters
from tests.support.stages import quick_first

KEY = "/bucket/key"
DAY_MS = 86_400_000
FUTURE_MS = int(time.time() * 1000) + 30 * DAY_MS
COMPLIANCE = VersionObjectLock("compliance", FUTURE_MS)


async def start(clusters: Clusters, name: str, *, has_locks: bool = False) -> AsyncClient:
    client = await clusters.start(name)
    await client.mkdir("/bucket")
    await client.buckets.set("bucket", versioning="Enabled")
    if has_locks:
        await client.admin.retention.enable("/bucket", "governance", days=1)
    return client


def version(number: int, version_id: str | None = None, path: str = KEY, **fields: Any) -> VersionRecord:
    """Return a record whose time and data follow from its number."""
    version_id = version_id or f"v{number}"
    return VersionRecord(path=path, modified_ms=1000 * number, version_id=version_id, size=4, **fields)


def marker(number: int, version_id: str | None = None) -> VersionRecord:
    return VersionRecord(path=KEY, modified_ms=1000 * number, version_id=version_id or f"m{number}", is_marker=True)


def data_of(record: VersionRecord) -> bytes:
    return b"" if record.is_marker else b"%04d" % (record.modified_ms // 1000)


async def generate(record: VersionRecord) -> Content:
    return Content(data_of(record))


async def write(client: AsyncClient, records: Sequence[VersionRecord], **options: Any) -> WriteTotals:
    async with VersionWriter(client, **options) as writer:
        await writer.add(KEY, records, generate)
    return writer.totals


async def history(client: AsyncClient, path: str = KEY) -> KeyHistory:
    return (await read_histories(client, [path]))[path]


async def assert_history(client: AsyncClient, records: Sequence[VersionRecord]) -> None:
    found = await history(client)
    assert [(one.version_id, one.modified_ms, one.is_marker, one.is_current) for one in found.records] == [
        (one.version_id, one.modified_ms, one.is_marker, one.is_current) for one in records
    ]
    for one in found.versions:
        if not one.record.is_marker:
            assert await client.read(KEY, at=one.at) == data_of(one.record)
    assert await client.exists(KEY) == any(one.is_current for one in records)


async def copy(source: AsyncClient, target: AsyncClient, **options: Any) -> WriteTotals:
    async def read(found: KeyHistory, record: VersionRecord) -> Content:
        return Content(await read_version(source, next(one for one in found.versions if one.record is record)))

    pairs = pair_histories(export_versions(source, all_files=True), export_versions(target, all_files=True))
    async with VersionWriter(target, **options) as writer:
        async for wanted, present in pairs:
            await writer.add(wanted.path, wanted.records, partial(read, wanted), present=present)
    return writer.totals


async def describe(client: AsyncClient) -> dict[str, list[VersionRecord]]:
    """Return everything that a copy must have too. The last version of a deleted path keeps its time of deletion."""
    return {
        found.path: [replace(one, metadata=one.stored_metadata, etag="") for one in found.records]
        async for found in export_versions(client, all_files=True, chunks=True)
    }


@pytest.mark.parametrize("is_current", [False, True])
async def test_versions_can_be_copied_again_into_a_recreated_bucket(clusters: Clusters, is_current: bool) -> None:
    client = await start(clusters, "a")
    records = [version(1, "null"), marker(2), version(3), version(4, is_current=is_current)]
    await write(client, [*records[:-1], version(4), version(5, is_current=True)])
    await client.buckets.delete("bucket", force=True)
    await client.buckets.create("bucket", versioning="Enabled")
    if not is_current:
        records.append(marker(6))
    await write(client, records)
    await assert_history(client, records)
    await client.write(KEY, b"newer")
    for record in (records[0], records[2], records[3]):
        found = await client.history.show(KEY, record.version_id)
        assert await client.read(KEY, at=found.at) == data_of(record)


async def test_copy_has_the_same_versions_and_a_second_run_changes_nothing(clusters: Clusters) -> None:
    source = await start(clusters, "a", has_locks=True)
    target = await start(clusters, "b", has_locks=True)
    await source.admin.retention.enable("/bucket", None)
    app = await clusters.connect(source, await source.admin.tokens.create("app", ["writer:/"]))
    large = random.Random(1).randbytes(limits.CHUNK_BYTES + 5)
    first = await app.write(KEY, large, metadata={"a": "1"}, content_type="text/x-first")
    await app.admin.retention.hold(KEY, True)
    await app.remove(KEY)
    await app.write(KEY, b"second")
    await app.admin.retention.set(KEY, "compliance", FUTURE_MS)
    await app.write("/bucket/d/gone", b"gone", parents=True)
    await app.remove("/bucket/d", recursive=True)
    await app.write("/bucket/empty", b"")
    await app.write("/plain/file", large, parents=True)
    await source.history.tag(KEY, first.version_id, {"k": "v"})
    await target.admin.quotas.set("/bucket", files_max=1, bytes_max=1)

    assert await copy(source, target) == WriteTotals(written=7)
    copied = await describe(target)
    assert copied == await describe(source)
    assert [one.author.name for one in copied[KEY]] == ["app"] * 3
    assert await target.read(KEY, at=(await history(target)).versions[0].at) == large
    assert not await target.exists("/bucket/d")

    revision = await target.revision()
    assert await copy(source, target) == WriteTotals(same=7)
    assert await target.revision() == revision

    await source.history.tag(KEY, first.version_id, {"k": "changed"})
    await app.admin.retention.set(KEY, "compliance", FUTURE_MS + DAY_MS)
    await app.remove("/bucket/empty")
    await copy(source, target)
    assert await describe(target) == await describe(source)


async def test_versions_go_beneath_and_between_those_that_exist(clusters: Clusters) -> None:
    client = await start(clusters, "a")
    records = [version(1), marker(2), version(3), version(4), marker(5), version(6), version(7, is_current=True)]
    await write(client, [replace(records[3], is_current=True)])
    await write(client, records[-1:])
    current = await client.stat(KEY)

    assert (await write(client, records, current="keep")).written == 5
    await assert_history(client, records)
    assert await client.stat(KEY) == current

    await client.history.delete(KEY, version_ids="v7")
    assert await client.read(KEY) == b"0006"
    await client.history.delete(KEY, version_ids=["v6", "m5"])
    await assert_history(client, [*records[:3], replace(records[3], is_current=True)])


async def test_versions_avoid_the_positions_of_the_ordinary_history(clusters: Clusters) -> None:
    client = await clusters.start("a")
    current = replace(version(3, is_current=True), version_id=None)
    await write(client, [replace(current, modified_ms=9000)])
    await write(client, [current], current="replace")
    records = [replace(current, modified_ms=1000, is_current=False), current]
    assert await write(client, records) == WriteTotals(written=1, same=1)
    await assert_history(client, records)
    assert [one.modified_ms for one in (await client.history.list(KEY)).versions] == [3000, 9000, 1000]


async def test_null_and_decimal_ids_address_the_same_versions(clusters: Clusters) -> None:
    client = await start(clusters, "a")
    decimals = [version(number, str(number)) for number in range(2, 30)]  # these are also revisions here
    records = [version(1, "null"), *decimals, version(30, is_current=True)]
    await write(client, records)
    await assert_history(client, records)
    while len(records) > 1:
        await client.history.delete(KEY, version_ids=records.pop(len(records) // 2 - 1).version_id)
        await assert_history(client, records)


@pytest.mark.parametrize("seed", quick_first(2, range(40)))
async def test_repeated_copies_follow_random_changes(clusters: Clusters, seed: int) -> None:
    rng = random.Random(seed)
    source = await start(clusters, "a", has_locks=seed % 4 == 3)
    target = await start(clusters, "b", has_locks=seed % 4 == 3)
    if seed % 4 == 3:
        await source.admin.retention.enable("/bucket", None)
    files = [KEY, "/bucket/d/x", "/bucket/d-x"]
    for _ in range(12):
        for _ in range(rng.randint(1, 7)):
            await change_randomly(source, rng.choice(files), rng.choice(files), rng)
        if seed % 4 == 1:
            status = rng.choice(["Enabled", "Suspended"])
            await source.buckets.set("bucket", versioning=status)
            await target.buckets.set("bucket", versioning=status)
        await copy(source, target, current="replace", deletes_others=True)
        assert without_authors(await describe(target)) == without_authors(await describe(source))
        totals = await copy(source, target, current="replace", deletes_others=True)
        assert totals == WriteTotals(same=totals.same)


def without_authors(described: dict[str, list[VersionRecord]]) -> dict[str, list[VersionRecord]]:
    return {path: [replace(one, author=None) for one in records] for path, records in described.items()}


async def change_randomly(client: AsyncClient, path: str, other: str, rng: random.Random) -> None:
    records = (await history(client, path)).records
    chosen = rng.choice(records) if records else None
    choice = rng.random()
    if choice < 0.25 and chosen is not None:
        await client.history.delete(path, version_ids=rng.choice([chosen, records[-1]]).version_id)
    elif choice < 0.35 and chosen is not None and not (chosen.is_marker or chosen.is_current):
        await client.history.tag(path, chosen.version_id, {"k": str(choice)})
    elif choice < 0.6 or not await client.exists(path):
        await client.write(path, rng.randbytes(3), parents=True)
    elif choice < 0.7:
        await client.set_metadata(path, {"s3:tags": f"k={choice}"})
    elif choice < 0.8 and other != path:
        await client.rename(path, other, replace=True, parents=True)
    else:
        await client.remove(path)


@pytest.mark.parametrize("seed", quick_first(2, range(40)))
async def test_any_parts_of_a_history_add_up_to_the_whole(clusters: Clusters, seed: int) -> None:
    rng = random.Random(seed)
    client = await start(clusters, "a", has_locks=seed % 2 == 1)
    lock = VersionObjectLock(legal_hold=True) if seed % 2 else None
    records = [
        marker(number) if rng.random() < 0.3 else version(number, lock=rng.choice([None, lock]))
        for number in range(1, 25)
    ]
    written = set[int]()
    for end in [*sorted(rng.sample(range(1, 24), 5)), 24]:
        written |= {end - 1, *rng.sample(range(end), end if end == 24 else end // 3)}
        part = [records[number] for number in sorted(written)]
        part[-1] = replace(part[-1], is_current=not part[-1].is_marker)
        await write(client, part)
        await assert_history(client, part)
    assert [one.lock for one in (await history(client)).records] == [one.lock for one in records]


async def test_locks_are_strengthened_but_never_weakened(clusters: Clusters) -> None:
    client = await start(clusters, "a", has_locks=True)
    ended = VersionObjectLock("compliance", 5000)
    await write(client, [version(1, lock=ended), version(2, is_current=True)])
    assert [one.lock for one in (await history(client)).records] == [None, None], "the default does not apply"

    held = replace(COMPLIANCE, legal_hold=True)
    await write(client, [version(1, lock=held), version(2, is_current=True, lock=held)])
    for weaker in (
        None,
        VersionObjectLock("governance", FUTURE_MS + 1),
        VersionObjectLock("compliance", FUTURE_MS - 1),
    ):
        totals = await write(client, [version(1, lock=weaker), version(2, is_current=True, lock=weaker)])
        assert totals == WriteTotals(same=2)

    for stored in (await history(client)).versions:
        for step in (
            Amend(0, stored, lock=VersionObjectLock("governance", FUTURE_MS + 1)),
            Amend(0, stored, lock=VersionObjectLock("compliance", FUTURE_MS - 1)),
            Insert(0, 1, 0, False),
            WriteCurrent(0, (await history(client)).versions[-1]),
        ):
            tx = Transaction()
            version_operations.add_step(tx, KEY, step, stored.record, b"evil", locks=False)
            with pytest.raises((errors.ObjectLocked, errors.AlreadyExists)):
                await client._commit(tx)

    failures = list[WriteFailure]()
    newer = version(3, is_current=True)
    await write(client, [newer], current="replace", deletes_others=True, on_failure=failures.append)
    assert [type(one.error) for one in failures] == [errors.ObjectLocked] * 2
    await assert_history(client, [version(1), version(2), newer])
    assert [one.lock for one in (await history(client)).records] == [held, held, None]


async def test_locked_version_outlasts_a_shorter_history_policy(clusters: Clusters) -> None:
    client = await start(clusters, "a", has_locks=True)
    records = [version(1, lock=COMPLIANCE), version(2), version(3, is_current=True)]
    await write(client, records)
    await client.admin.history_policies.set("/bucket", HistoryPolicy(versions=0))
    await assert_history(client, [records[0], records[2]])


async def test_advance_leaves_a_newer_file_and_replace_does_not(clusters: Clusters) -> None:
    client = await start(clusters, "a")
    await client.write(KEY, b"mine")
    with pytest.raises(errors.Conflict, match="newer version"):
        await write(client, [version(1, is_current=True)])
    assert await client.read(KEY) == b"mine"

    await write(client, [version(1, is_current=True)], current="replace")
    await write(client, [], current="replace")
    assert not await client.exists(KEY)
    assert [one.is_marker for one in (await history(client)).records] == [False, False]


async def test_one_failure_does_not_fail_the_batch(clusters: Clusters) -> None:
    client = await start(clusters, "a")

    async def read(record: VersionRecord) -> Content:
        if record.path == "/bucket/deleted":
            raise errors.NotFound("it was deleted at the source")
        return Content(b"" if record.path == "/bucket/short" else data_of(record))

    failures = list[WriteFailure]()
    async with VersionWriter(client, on_failure=failures.append) as writer:
        for name in ("a", "a/thumb", "deleted", "short", "x/../y", "z"):
            path = f"/bucket/{name}"
            await writer.add(path, [version(1, path=path, is_current=True)], read)
    assert {one.path.removeprefix("/bucket/"): type(one.error) for one in failures} == {
        "a/thumb": errors.NotADirectory,
        "deleted": errors.NotFound,
        "short": errors.CorruptData,
        "x/../y": errors.InvalidPath,
    }
    assert list(await describe(client)) == ["/bucket/a", "/bucket/z"]


async def test_version_with_full_metadata_is_written_without_its_etag(clusters: Clusters) -> None:
    client = await start(clusters, "a")
    many = {str(number): "" for number in range(limits.METADATA_KEYS_MAX)}
    large = {"k": "x" * (limits.METADATA_BYTES_MAX - 1)}
    records = [version(1, etag="e", metadata=many), version(2, etag="e", metadata=large, is_current=True)]
    assert await write(client, records) == WriteTotals(written=2, lost_etags=2)
    assert [one.metadata for one in (await history(client)).records] == [many, large]
    assert await write(client, records) == WriteTotals(same=2)


async def test_deleted_version_is_not_mistaken_for_one_of_the_same_time_and_size(clusters: Clusters) -> None:
    client = await start(clusters, "a")
    await write(client, [version(1, "old"), version(1, "new", is_current=True)])
    await write(client, [version(1, "older"), version(1, "old"), version(1, "new", is_current=True)])
    older = (await history(client)).versions[0]
    await client.history.delete(KEY, version_ids="older")
    with pytest.raises(errors.NotFound):
        await read_version(client, older)


@pytest.mark.deep
async def test_long_history_spans_pages(clusters: Clusters) -> None:
    client = await start(clusters, "a")
    count = limits.EXPORT_PAGE_ENTRIES_DEFAULT + 10
    records = [version(number, is_current=number == count) for number in range(1, count + 1)]
    await write(client, records)
    assert [one.version_id for one in (await history(client)).records] == [one.version_id for one in records]


async def test_directory_gets_its_times_and_a_bucket_keeps_its_configuration(clusters: Clusters) -> None:
    client = await start(clusters, "a")
    await write(client, [version(1, is_current=True)])
    async with VersionWriter(client) as writer:
        for path in ("/", "/bucket", "/new/directory"):
            await writer.add_directory(DirectoryRecord(path=path, created_ms=5, modified_ms=7, metadata={"k": "v"}))
    for path in ("/", "/bucket", "/new/directory"):
        entry = await client.stat(path)
        assert (entry.created_ms, entry.modified_ms, entry.metadata["k"]) == (5, 7, "v")
    assert (await client.buckets.show("bucket")).versioning == "Enabled"


async def test_export_is_paged_in_byte_order_and_pinned_to_a_revision(clusters: Clusters) -> None:
    client = await start(clusters, "a")
    paths = sorted(f"/bucket/{number}{end}" for number in range(400) for end in ("-", "/x", "0x"))
    async with VersionWriter(client) as writer:
        for path in paths:
            await writer.add(path, [version(1, path=path), version(2, path=path, is_current=True)], generate)
    revision = await client.revision()
    await client.write(paths[0], b"later")
    await client.remove(paths[1])
    await client.write("/bucket/new", b"later")

    for policy in (HistoryPolicy(), HistoryPolicy(versions=5)):  # the second needs a walk of the tree
        await client.admin.history_policies.set("/bucket", policy)
        found = [one async for one in export_versions(client, revision=revision)]
        assert [one.path for one in found] == paths
        assert {tuple((each.version_id, each.is_current) for each in one.records) for one in found} == {
            (("v1", False), ("v2", True))
        }
        rest = export_versions(client, "/bucket", revision=revision, after=paths[-3])
        assert [one.path async for one in rest] == paths[-2:]


async def test_only_an_administrator_imports_and_a_reader_exports_only_its_paths(clusters: Clusters) -> None:
    root = await start(clusters, "a")
    records = [version(1), version(2, is_current=True)]
    await write(root, records)
    await root.write("/secret/file", b"secret", parents=True)
    reader = await clusters.connect(root, await root.admin.tokens.create("reader", ["reader:/bucket"]))
    assert [one.path async for one in export_versions(reader, "/bucket", all_files=True)] == [KEY]
    with pytest.raises(errors.Forbidden):
        await anext(export_versions(reader, all_files=True))
    with pytest.raises(errors.Forbidden):
        await read_histories(reader, [KEY, "/secret/file"])
    with pytest.raises(errors.InvalidRequest):
        await anext(export_versions(reader, "/bucket", after="/secret"))

    old, current = (await history(root)).versions
    anonymous = VersionRecord(path=KEY, modified_ms=1, size=4)
    transactions = [Transaction() for _ in range(6)]
    version_operations.add_directory(transactions[0], DirectoryRecord(path="/bucket/d", modified_ms=1))
    for tx, (step, record) in zip(
        transactions[1:],
        [
            (WriteCurrent(0, current), anonymous),
            (Insert(0, 1, 0, False), anonymous),
            (Insert(0, 1, 0, False), replace(anonymous, is_marker=True)),
            (Amend(0, old, ended_ms=1), anonymous),
            (RemoveCurrent(None, current), None),
        ],
        strict=True,
    ):
        version_operations.add_step(tx, KEY, step, record, b"evil", locks=False)
    owner = await clusters.connect(root, await root.admin.tokens.create("owner", ["admin:/bucket", "writer:/"]))
    for tx in transactions:
        plain = Transaction()  # without the authors, which need admin:/ by themselves
        plain.operations = tx.operations
        plain.bodies = tx.bodies
        with pytest.raises(errors.Forbidden):
            await owner._commit(plain)
    await assert_history(root, records)
