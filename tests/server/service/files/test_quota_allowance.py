"""A quota bounds the unfinished uploads below its directory, and rejects none that are needed to fill it."""

import asyncio
import os
from collections.abc import AsyncIterator

import pytest

from raftfs import errors, limits
from raftfs.common.limit_waits import waits_at
from raftfs.server.service import WriteOptions
from raftfs.server.service.caller import Caller, CallerScope
from raftfs.server.service.files.slices import Slice
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.files.uploading.upload_patching import UploadRange
from raftfs.server.state.chunks.uploads import summarize_uploads
from raftfs.server.state.commands import Grant, SetQuota, UploadPlan
from tests.support.three_services import FakeCluster, pieces

QUOTA = limits.CHUNK_BYTES + 2
DATA = os.urandom(QUOTA)
WRITE = WriteOptions(timeout_s=60)


@pytest.fixture(autouse=True)
async def directory_with_quota(three: FakeCluster) -> None:
    await three.put("/q/inner/empty", b"", parents=True)
    await set_quota(three, "/q", QUOTA)


async def set_quota(three: FakeCluster, path: str, size: int) -> None:
    await three.leader.proposer.propose(SetQuota(path, None, size))


async def stage(three: FakeCluster, name: str, path: str = "/q/f", write: WriteOptions = WRITE) -> None:
    await three.leader.uploads.stage(name, path, UploadBody(DATA, QUOTA), write)


async def use_up(three: FakeCluster, path: str = "/q/f") -> None:
    await stage(three, "first", f"{path}1")
    await stage(three, "second", f"{path}2")


def held_bytes(three: FakeCluster) -> int:
    return sum(one.size for one in three.leader.reader.run_query(summarize_uploads))


@pytest.mark.parametrize("way", ["put", "stream", "staged", "resumed", "batch", "tus", "copy", "patch"])
async def test_every_way_of_uploading_is_rejected_until_an_abort(three: FakeCluster, way: str) -> None:
    leader = three.leader
    await three.put("/source", DATA)
    await leader.uploads.create("/q/f", UploadPlan(QUOTA, "text/plain", {}), "planned", WRITE)
    await use_up(three)
    upload = {
        "put": lambda: three.put("/q/f", DATA),
        "stream": lambda: three.put("/q/f", pieces(DATA)),
        "staged": lambda: stage(three, "new", "/q"),
        "resumed": lambda: stage(three, "planned", "/elsewhere"),
        "batch": lambda: leader.uploads.stage_many("new", "/q/f", [b"1", b"2"], WRITE),
        "tus": lambda: leader.uploads.append("planned", UploadBody(DATA, QUOTA), WRITE),
        "copy": lambda: leader.composer.stage_copy("new", "/q/f", Slice("/source"), WRITE),
        "patch": lambda: leader.upload_patcher.append("new", "/q/f", UploadRange("first", 0, QUOTA), b"", WRITE),
    }[way]
    with pytest.raises(errors.QuotaExceeded, match=f"/q is {QUOTA} bytes, .* hold {2 * QUOTA}.*raftfs uploads abort"):
        await upload()
    assert held_bytes(three) == 2 * QUOTA
    await leader.uploads.abort_by_name("second", WRITE)
    await upload()


@pytest.mark.parametrize("way", ["put", "stream", "tus"])
async def test_interrupted_uploads_block_neither_their_retry_nor_another_file(three: FakeCluster, way: str) -> None:
    for number in range(4):
        await stage(three, f"interrupted{number}")
    if way == "tus":
        await three.leader.uploads.create("/q/f", UploadPlan(QUOTA, "text/plain", {}), "planned", WRITE)
        await three.leader.uploads.append("planned", UploadBody(DATA, QUOTA), WRITE)
    else:
        await three.put("/q/f", DATA if way == "put" else pieces(DATA))
    assert await three.read("n1", "/q/f") == DATA
    await stage(three, "other", "/q/other")
    assert held_bytes(three) == 5 * QUOTA, "none was aborted, because its client may only have paused"


async def test_attempts_for_one_path_are_bounded(three: FakeCluster) -> None:
    for number in range(5):
        await stage(three, f"interrupted{number}")
    with pytest.raises(errors.QuotaExceeded, match=f"hold {5 * QUOTA}.*`raftfs uploads abort --idle 1m /q`"):
        await stage(three, "last")


async def test_a_stream_stores_no_more_than_the_quota(three: FakeCluster) -> None:
    with pytest.raises(errors.QuotaExceeded, match="this upload has at least"):
        await three.put("/q/f", pieces(os.urandom(3 * QUOTA)))
    assert len(three.digests("n1")) <= 1


async def test_concurrent_uploads_share_the_bound(three: FakeCluster) -> None:
    results = await asyncio.gather(*(stage(three, f"u{n}", f"/q/{n}") for n in range(6)), return_exceptions=True)
    assert sum(isinstance(one, errors.QuotaExceeded | errors.Overloaded) for one in results) == 4
    assert held_bytes(three) == 2 * QUOTA


async def test_the_bound_survives_failovers(three: FakeCluster) -> None:
    await stage(three, "first", "/q/1")
    three.log.set_leader("n2")
    await stage(three, "second", "/q/2")
    three.log.set_leader("n1")
    with pytest.raises(errors.QuotaExceeded):
        await stage(three, "third")


@pytest.mark.parametrize(("small", "large"), [("/q", "/q/inner"), ("/q/inner", "/q")])
async def test_each_nested_quota_applies_only_below_its_directory(three: FakeCluster, small: str, large: str) -> None:
    await set_quota(three, small, QUOTA)
    await set_quota(three, large, 10 * QUOTA)
    await stage(three, "before", f"{small}-sibling")
    await use_up(three, "/q/inner/f")
    with pytest.raises(errors.QuotaExceeded, match=f"the quota of {small} is"):
        await stage(three, "third", "/q/inner/missing/f")
    await stage(three, "after", f"{small}-sibling")


@pytest.mark.parametrize("quota", [QUOTA, 1])
async def test_concurrent_writers_replace_a_file_in_a_full_directory(three: FakeCluster, quota: int) -> None:
    await three.put("/q/f", DATA)
    await set_quota(three, "/q", quota)
    await asyncio.gather(*(three.put("/q/f", DATA, write=WRITE) for _ in range(3)))


async def test_a_rejection_can_be_retried_while_other_uploads_run(three: FakeCluster) -> None:
    waited_s = waits_at("upload_quota").total_s()
    await stage(three, "first", "/q/1")
    async with three.leader.uploads.allowance.claim("/q/2", None, WRITE, QUOTA):
        assert waits_at("upload_quota").total_s() == waited_s
        with pytest.raises(errors.Overloaded, match="running uploads fill the quota"):
            await stage(three, "second", write=WriteOptions(timeout_s=0.5))
    assert waits_at("upload_quota").total_s() > waited_s
    await stage(three, "second")


async def test_a_failed_request_frees_its_claim(three: FakeCluster) -> None:
    async def cut_off() -> AsyncIterator[bytes]:
        yield DATA[:200_000]

    with pytest.raises(errors.IncompleteBody):
        await three.put("/q/f", cut_off(), size=QUOTA)
    await use_up(three)


async def test_only_administrators_are_exempt_and_only_readers_see_the_numbers(three: FakeCluster) -> None:
    await use_up(three)
    exact_copy = WriteOptions(is_exact_copy=True)
    await stage(three, "restored", write=exact_copy)
    with CallerScope(Caller("app", [Grant("writer", "/q/inner")])), pytest.raises(errors.QuotaExceeded) as caught:
        await stage(three, "pretended", "/q/inner/f", exact_copy)
    assert str(QUOTA) not in caught.value.detail
