"""The replication loop: the identities of targets, and what it does about errors that persist."""

import asyncio
import json

import pytest

from raftfs import errors
from raftfs.copying.replication import forget_target, read_status, retry_loop
from raftfs.copying.replication.bucket import follow_to_bucket, measure_bucket_lag, read_record
from tests.copying.replication import standby_checker
from tests.copying.replication.bucket_targets import catch_up, provider, source, target  # noqa: F401
from tests.copying.replication.fake_s3_provider import (
    MARKER,
    S3Object,
    S3Rejection,
    S3Request,
    etag_of,
    running_provider,
)

# ruff: noqa: F811


@pytest.mark.parametrize("is_clone", [False, True])
async def test_buckets_with_one_name_are_different_targets(source, target, provider, is_clone):
    await source.write("/first", b"1")
    await catch_up(source, target)
    with running_provider() as other, other.connect() as second:
        if is_clone:
            other.objects = dict(provider.objects)
        async with asyncio.timeout(120), asyncio.TaskGroup() as tasks:
            running = tasks.create_task(follow_to_bucket(source, target))
            while not await source.leases.list():  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            await source.write("/second", b"2")
            await catch_up(source, second)
            await standby_checker.wait_for_status(source, lambda status: len(status.lags) == 2)
            running.cancel()
        assert other.files == {"/first": b"1", "/second": b"2"}


async def test_standbys_with_one_name_have_their_own_reports(clusters):
    site = await clusters.new("a", "/f")
    standbys = [await clusters.new("b"), await clusters.new("b")]
    for standby in standbys:
        await standby_checker.catch_up((site, standby))
    first, second = [f"b#{(await read_status(one)).identity[:8]}" for one in standbys]
    with pytest.raises(errors.NotFound, match=first):
        await forget_target(site, "b")
    await forget_target(site, first)
    assert [one.target for one in (await read_status(site)).lags] == [second]


@pytest.mark.deep  # it waits for the run to give up
async def test_a_persistent_error_is_logged_and_reported_and_ends_a_limited_run(source, target, provider, caplog):
    def reject_writes(request: S3Request) -> None:
        if request.method == "PUT":
            raise S3Rejection(409, "OperationAborted")

    await catch_up(source, target)
    await source.write("/f", b"x")
    provider.rule = reject_writes
    with pytest.raises(errors.Unavailable, match="OperationAborted"):
        await catch_up(source, target)
    assert "will be retried: s3://copy: An error occurred (OperationAborted)" in caplog.text
    (report,) = (await read_status(source)).lags
    assert "OperationAborted" in report.interruption
    provider.rule = lambda _: None
    await catch_up(source, target)
    assert [one.interruption for one in (await read_status(source)).lags] == [None]
    assert provider.files == {"/f": b"x"}


@pytest.mark.deep  # it waits for the run to give up
async def test_a_limited_run_takes_over_from_a_replicator_that_hangs(sites, caplog):
    await sites[0].write("/f", b"x")
    await sites[1].leases.acquire(retry_loop.REPLICATOR_LEASE, ttl_s=600)
    await standby_checker.catch_up(sites)
    assert "waiting, because another replicator is active" in caplog.text
    assert await sites[1].read("/f") == b"x"


@pytest.mark.parametrize("accepts_unquoted", [True, False])
async def test_a_provider_may_reject_a_condition_that_holds(source, target, provider, caplog, accepts_unquoted):
    def check_condition(request: S3Request) -> None:
        if (etag := request.headers["If-Match"]) is not None:
            if etag.startswith('"') or not accepts_unquoted:
                raise S3Rejection(412, "PreconditionFailed")
            request.headers.replace_header("If-Match", f'"{etag}"')

    provider.rule = check_condition
    await source.write("/f", b"x")
    await catch_up(source, target)
    assert provider.files == {"/f": b"x"}
    assert ("does not support conditional writes" in caplog.text) != accepts_unquoted


async def test_the_headers_of_an_earlier_release_are_corrected_by_the_next_run(source, target, provider):
    await source.write("/plain", b"1")
    await source.write("/page", b"2", metadata={"s3:cache-control": "no-store", "s3:tags": "a=b"})
    record = await catch_up(source, target)
    page = provider.objects["page"]
    correct = dict(page.headers)
    del page.headers["cache-control"], page.headers["x-amz-tagging"]
    page.headers["x-amz-meta-raftfs-digest"] = correct["x-amz-meta-raftfs-digest"].partition(".")[0]
    page.headers["x-amz-meta-raftfs-metadata"] = '{"s3:cache-control":"no-store","s3:tags":"a=b"}'
    body = json.dumps(record.model_dump(exclude={"identity", "endpoint", "has_native_headers"})).encode()
    provider.objects[MARKER] = S3Object(body, {}, etag_of(body))
    provider.written.clear()
    assert (await measure_bucket_lag(source, target, await read_record(target))).revisions == 1
    record = await catch_up(source, target)
    assert provider.objects["page"].headers == correct
    assert {key for key, _ in provider.written} == {MARKER, "page"}
    assert (await measure_bucket_lag(source, target, record)).revisions == 0


async def test_rejected_tags_are_reported_and_the_other_headers_are_kept(source, provider):
    def apply_policy(request: S3Request) -> None:
        is_encrypted = request.headers["x-amz-server-side-encryption"] == "AES256"
        if request.method == "PUT" and (request.headers["x-amz-tagging"] or not is_encrypted):
            raise S3Rejection(403, "AccessDenied")

    provider.rule = apply_policy
    await source.write("/page", b"x", metadata={"s3:cache-control": "no-store", "s3:tags": "a=b"})
    with provider.connect(encryption="AES256") as bucket:
        assert "not all its metadata" in (await catch_up(source, bucket)).left_out["/page"]
    assert provider.objects["page"].headers["cache-control"] == "no-store"
