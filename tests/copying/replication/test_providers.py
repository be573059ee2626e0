"""Replication to providers that ignore conditions, reject single objects, or fail as a whole."""

import asyncio
import json
import threading

import pytest

from raftfs import errors, limits
from raftfs.client import Slice
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.copying.replication import read_status
from raftfs.copying.replication.bucket import follow_to_bucket, read_record
from raftfs.copying.replication.bucket.object_headers import build_metadata_encodings, unverified_digest
from tests.copying.replication.bucket_targets import LARGE, MEDIUM, catch_up, provider, random_bytes, source, target  # noqa: F401
from tests.copying.replication.fake_s3_provider import (
    MARKER,
    S3Object,
    S3Rejection,
    S3Request,
    etag_of,
)
from tests.copying.replication.standby_checker import read_tree

__all__ = ["provider", "target"]  # fixtures

# ruff: noqa: F811

WEAK_CONDITIONS = ["ignored", "rejected"]


async def read_files(source) -> dict[str, bytes]:
    return {path: entry[3] for path, entry in (await read_tree(source)).items() if entry[0] == "file"}


def rejecting(applies, status=400, code="InvalidArgument"):
    def rule(request: S3Request) -> None:
        if applies(request):
            raise S3Rejection(status, code)

    return rule


@pytest.mark.sample(1)
@pytest.mark.parametrize("conditions", ["enforced", *WEAK_CONDITIONS])
async def test_rotated_and_swapped_files_never_get_another_files_bytes(source, target, provider, conditions):
    provider.conditions = conditions
    for number in range(6):
        await source.write(f"/log.{number}", random_bytes(number))
    await catch_up(source, target)
    async with source.transaction() as txn:
        for old, new in [(3, 9), (2, 3), (1, 2), (0, 1), (4, 0), (5, 4), (0, 5)]:
            txn.rename(f"/log.{old}", f"/log.{new}")
    provider.written.clear()
    provider.requests.clear()
    await catch_up(source, target)
    expected = await read_files(source)
    assert provider.files == expected
    assert all(expected[f"/{key}"] == written for key, written in provider.written if key != MARKER)
    if conditions == "enforced":  # only the cycle may need an upload
        assert provider.uploaded_bytes <= MEDIUM


@pytest.mark.sample(1)
@pytest.mark.parametrize("conditions", WEAK_CONDITIONS)
async def test_copy_is_not_completed_if_its_source_object_is_replaced(source, target, provider, conditions):
    provider.conditions = conditions
    await source.write("/a", random_bytes(1, LARGE))
    await catch_up(source, target)
    await source.rename("/a", "/b")
    provider.requests.clear()
    await catch_up(source, target)
    assert (provider.uploaded_bytes, provider.files) == (0, await read_files(source))

    def late_write(request: S3Request) -> None:
        if request.origin == "b":
            provider.objects["b"] = S3Object(other := random_bytes(2, LARGE), {}, etag_of(other))

    provider.rule = late_write
    await source.rename("/b", "/c")
    await catch_up(source, target)
    assert [written == random_bytes(1, LARGE) for key, written in provider.written if key == "c"] == [True]
    assert not provider.uploads


async def test_corrupt_object_from_an_earlier_release_is_not_used_as_a_copy_source(source, target, provider):
    provider.conditions = "ignored"
    written = await source.write("/a", random_bytes(1, LARGE))
    await catch_up(source, target)
    entry = await RemoteTree(source, written.revision).entry("/a")
    form = build_metadata_encodings(entry, unverified_digest(entry)).complete[0]
    headers = {f"x-amz-meta-{name}": text for name, text in form["Metadata"].items()}
    provider.objects["a"] = S3Object(other := random_bytes(2, LARGE), headers, etag_of(other))
    await source.rename("/a", "/b")
    await catch_up(source, target)
    assert provider.files == await read_files(source)


async def test_comparison_repairs_corrupt_objects_and_rewrites_nothing_else(source, target, provider):
    for name, size in {"small": 9, "medium": 2_000_000, "large": LARGE}.items():
        for state in ("good", "wrong"):
            await source.write(f"/{state}-{name}", random_bytes(1, size))
    await source.write("/good-encrypted", random_bytes(1, 2_000_000))
    await catch_up(source, target)
    for key, stored in provider.objects.items():
        if key.startswith("wrong"):
            provider.objects[key] = stored._replace(
                data=(other := random_bytes(2, len(stored.data))), etag=etag_of(other)
            )
    provider.objects["good-encrypted"] = provider.objects["good-encrypted"]._replace(etag='"opaque"')
    provider.written.clear()
    provider.requests.clear()
    provider.rule = rejecting(lambda one: (one.method, one.key) == ("PUT", "wrong-small"), 403, "AccessDenied")
    assert (await catch_up(source, target, compare=True)).left_out.keys() == {"/wrong-small"}
    provider.rule = lambda _: None
    assert not (await catch_up(source, target)).left_out
    assert provider.files == await read_files(source)
    assert not [key for key, _ in provider.written if key.startswith("good")]
    downloaded = {one.key for one in provider.requests if one.method == "GET" and one.key.startswith("good")}
    assert downloaded == {"good-small", "good-encrypted"}


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("status", "code"),
    [
        (400, "InvalidObjectName"),
        (403, "AccessDenied"),
        (409, "ParentIsObject"),
        (412, "PreconditionFailed"),
        (413, "TooLarge"),
        (500, "InternalError"),
        (501, "NotImplemented"),
    ],
)
async def test_a_rejected_key_is_skipped_reported_and_retried(source, target, provider, status, code):
    provider.rule = rejecting(lambda one: "bad" in one.key, status, code)
    await source.write("/bad-first", b"1")
    await source.write("/good", b"2")
    assert (await catch_up(source, target)).left_out.keys() == {"/bad-first"}
    await source.copy("/good", "/bad-copy")
    await source.mkdir("/bad-directory")
    await source.write("/bad-deleted", b"3")
    await source.remove("/bad-deleted")
    revision = (await source.write("/later", b"4")).revision
    record = await catch_up(source, target)
    assert (record.marker.revision, record.left_out.keys()) == (revision, {"/bad-first", "/bad-copy", "/bad-directory"})
    assert provider.files == {"/good": b"2", "/later": b"4"}
    assert [report.lag.failed_files for report in (await read_status(source)).lags] == [3]
    provider.rule = lambda _: None
    assert not (await catch_up(source, target)).left_out
    assert (provider.files, "bad-directory/" in provider.objects) == (await read_files(source), True)


async def test_a_rejected_deletion_is_retried(source, target, provider):
    await source.write("/d/locked", b"1", parents=True)
    await source.write("/d/other", b"2")
    await catch_up(source, target)
    provider.rule = rejecting(lambda one: (one.method, one.key) == ("DELETE", "d/locked"), 403, "AccessDenied")
    await source.remove("/d", recursive=True)
    assert ((await catch_up(source, target)).left_out.keys(), provider.files) == ({"/d/locked"}, {"/d/locked": b"1"})
    provider.rule = lambda _: None
    assert ((await catch_up(source, target)).left_out, provider.files) == ({}, {})


@pytest.mark.deep
async def test_all_failures_are_retried_even_if_the_failure_list_overflows(source, target, provider):
    count = limits.FAILED_PATHS_MAX + 5
    async with source.transaction() as txn:
        for number in range(count):
            txn.write(f"/many/bad-{number}", b"x", parents=True)
        txn.write("/bad", b"x")
    provider.rule = rejecting(lambda one: "bad" in one.key, 403, "AccessDenied")
    entries = (await catch_up(source, target)).failures().entries
    assert [(one.path, one.files) for one in entries] == [("/bad", 1), ("/many", count)]
    provider.rule = lambda _: None
    assert ((await catch_up(source, target)).left_out, len(provider.files)) == ({}, count + 1)


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    "rule",
    [
        rejecting(lambda one: one.origin, 403, "AccessDenied"),
        rejecting(lambda one: one.origin and one.key[0] != ".", 500, "InternalError"),
        rejecting(lambda one: one.method == "POST", 501, "NotImplemented"),
        rejecting(lambda one: len(one.body) > 5 * 1024**2, 400, "EntityTooLarge"),
        rejecting(lambda one: one.key != MARKER and one.headers["If-Match"], 412, "PreconditionFailed"),
    ],
    ids=["copies", "broken copies", "multipart", "large requests", "conditions"],
)
async def test_another_write_method_is_used_if_the_provider_rejects_one(source, target, provider, rule):
    provider.rule = rule
    await source.write("/d/large", random_bytes(1, LARGE), parents=True)
    await source.write("/d/medium", random_bytes(2, 6 * 1024**2))
    assert not (await catch_up(source, target)).left_out
    await source.compose("/d/large", [Slice("/d/large", 0, LARGE - 5), b"other end"])
    await source.rename("/d/medium", "/moved")
    assert not (await catch_up(source, target)).left_out
    assert (provider.files == await read_files(source), provider.uploads) == (True, {})


async def test_metadata_is_encoded_in_a_form_that_the_provider_accepts(source, target, provider):
    def exceeds_limit_with_prefixes(request: S3Request) -> bool:
        return sum(len(name + text) for name, text in request.headers.items() if name.startswith("x-amz-meta-")) > 2048

    provider.rule = rejecting(lambda one: exceeds_limit_with_prefixes(one) or one.headers["Content-Type"] == "odd/type")
    await source.write("/parts", b"x", metadata={"s3:partsums": "A" * 2040, "s3:parts": "5x43", "own": "1"})
    await source.write("/full", b"x", metadata={"own": "x" * 2030, "s3:cache-control": "no-cache", "s3:tags": "a=b"})
    await source.write("/typed", b"x", content_type="odd/type")
    await source.write("/over", b"x", metadata={"mode": "0100600"} | {f"field{n:02}": "v" * 85 for n in range(20)})
    assert (await catch_up(source, target)).left_out.keys() == {"/over", "/typed"}
    assert provider.files == await read_files(source)
    headers = {key: stored.headers for key, stored in provider.objects.items()}
    assert headers["parts"]["x-amz-meta-own"] == "1"
    full = [headers["full"][name] for name in ("x-amz-meta-own", "cache-control", "x-amz-tagging")]
    assert full == ["x" * 2030, "no-cache", "a=b"]
    assert headers["over"]["x-amz-meta-mode"] == "0100600"
    provider.written.clear()
    assert (await catch_up(source, target)).left_out.keys() == {"/over", "/typed"}
    assert {key for key, _ in provider.written} <= {MARKER}, "a retry must not add versions"


@pytest.mark.parametrize(
    ("status", "code", "raised"),
    [(403, "InvalidAccessKeyId", errors.Forbidden), (404, "NoSuchBucket", errors.ConfigError), (503, "SlowDown", None)],
)
async def test_no_file_is_skipped_during_a_provider_outage(source, target, provider, status, code, raised):
    before = await catch_up(source, target)
    await source.write("/f", b"x")
    is_down, loop, restarted = threading.Event(), asyncio.get_running_loop(), asyncio.Event()

    def rule(request: S3Request) -> None:
        if request.key == "f":
            is_down.set()
        if is_down.is_set():
            if request.method == "GET":
                loop.call_soon_threadsafe(restarted.set)
            raise S3Rejection(status, code)

    provider.rule = rule
    running = asyncio.create_task(catch_up(source, target))
    if raised:
        with pytest.raises(raised):
            await running
    else:
        await asyncio.wait_for(restarted.wait(), 120)
    assert json.loads(provider.objects[MARKER].data) == before.model_dump(mode="json")
    provider.rule = lambda _: None
    assert not (await (catch_up(source, target) if raised else running)).left_out
    assert provider.files == {"/f": b"x"}


@pytest.mark.parametrize("conditions", WEAK_CONDITIONS)
async def test_a_replicator_does_not_undo_a_promotion(source, target, provider, conditions):
    provider.conditions = conditions
    await catch_up(source, target)

    def promote(request: S3Request) -> None:
        if request.key == "f":
            promoted = provider.objects[MARKER].data.replace(b'"is_promoted":false', b'"is_promoted":true')
            provider.objects[MARKER] = S3Object(promoted, {}, etag_of(promoted))

    provider.rule = promote
    await source.write("/f", b"x")
    with pytest.raises(errors.Conflict, match="was promoted"):
        await catch_up(source, target)
    assert (await read_record(target)).marker.is_promoted


async def test_files_that_an_earlier_release_skipped_without_a_record_are_replicated(source, target, provider):
    await source.write("/unrecorded", b"x")
    marker = (await catch_up(source, target)).marker.model_dump(exclude={"source_identity", "timeline"})
    old = {"marker": marker, "left_out": {f"/{number}": "too large" for number in range(100)}, "uploads": {}}
    provider.objects = {MARKER: S3Object(body := json.dumps(old).encode(), {}, etag_of(body))}
    assert ((await catch_up(source, target)).left_out, provider.files) == ({}, {"/unrecorded": b"x"})


async def test_the_timeout_grows_until_a_slow_response_arrives(provider):
    provider.rule = lambda one: (one.method, one.key) == ("PUT", "slow") and threading.Event().wait(0.5)
    with provider.connect(timeout_s=0.2) as bucket:
        for _ in range(8):
            try:
                return await bucket.call("put_object", Key="slow", Body=b"x") and None
            except errors.Unavailable:
                continue
    pytest.fail("the request has timed out each time")


@pytest.mark.deep
async def test_running_replicator_retries_skipped_files_automatically(source, target, provider):
    provider.rule = rejecting(lambda one: one.key == "f", 403, "AccessDenied")
    await source.write("/f", b"x")
    running = asyncio.create_task(follow_to_bucket(source, target))
    async with asyncio.timeout(120):
        for failed in (1, 0):
            while [report.lag.failed_files for report in (await read_status(source)).lags] != [failed]:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
            provider.rule = lambda _: None
    running.cancel()
    assert provider.files == {"/f": b"x"}
