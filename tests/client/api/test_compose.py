"""Composing files from parts of other files, and delta uploads."""

import os
import random
from pathlib import Path, PurePosixPath

import aiohttp
import pytest

import raftfs
from raftfs import AsyncClient, Slice, errors, limits
from raftfs.client import Progress

LARGE = os.urandom(5_000_000)


async def test_compose_concatenates_paths_slices_and_new_bytes(fs: AsyncClient, folder: str) -> None:
    a, b, composed = (f"{folder}/{name}" for name in ("a", "b", "made"))
    await fs.write(a, LARGE, parents=True)
    await fs.write(b, b"0123456789")
    parts = [PurePosixPath(a), raftfs.Slice(b, 2, 3), b"new", raftfs.Slice(a, 4_999_000), LARGE[:100_000], b"", b]
    entry = await fs.compose(composed, parts, content_type="x/y", metadata={"a": "b"})
    expected = LARGE + b"234" + b"new" + LARGE[4_999_000:] + LARGE[:100_000] + b"0123456789"
    assert (entry.size, entry.content_type, entry.metadata) == (len(expected), "x/y", {"a": "b"})
    assert await fs.read(composed) == expected
    with pytest.raises(errors.AlreadyExists):
        await fs.compose(composed, [b], if_absent=True)
    with pytest.raises(errors.PreconditionFailed):
        await fs.compose(composed, [b], if_match=entry.revision - 1)
    with pytest.raises(errors.InvalidRequest, match="has 10 bytes"):
        await fs.compose(composed, [raftfs.Slice(b, 11)])
    assert (await fs.compose(composed, [], if_match=entry.revision)).size == 0


async def test_compose_in_a_transaction(fs: AsyncClient, folder: str) -> None:
    await fs.write(f"{folder}/a", b"0123456789", parents=True)
    async with fs.transaction() as tx:
        tx.compose(f"{folder}/b", [raftfs.Slice(f"{folder}/a", 5), b"!", f"{folder}/a"])
        tx.remove(f"{folder}/a")
    assert await fs.read(f"{folder}/b") == b"56789!0123456789"
    assert not await fs.exists(f"{folder}/a")


async def test_s3_secret_can_be_retrieved_until_the_key_is_revoked(fs: AsyncClient) -> None:
    secret = await fs.admin.tokens.create("an-s3-key", ["reader:/"], s3=True)
    assert await fs.admin.tokens.s3_secret("an-s3-key") == secret
    await fs.admin.tokens.revoke("an-s3-key")
    with pytest.raises(errors.NotFound):
        await fs.admin.tokens.s3_secret("an-s3-key")


@pytest.fixture
def large(tmp_path: Path) -> Path:
    """A local file that is large enough for a delta upload."""
    path = tmp_path / "large"
    path.write_bytes(random.Random(1).randbytes(limits.CLIENT_COMPARED_BYTES_MIN + 1_000_000))
    return path


@pytest.mark.sample(1)
@pytest.mark.parametrize("change", ["nothing", "the middle", "the end", "a shorter file", "everything"])
async def test_put_sends_only_what_changed(fs: AsyncClient, folder: str, large: Path, change: str) -> None:
    await fs.put(large, f"{folder}/large", parents=True)
    data = bytearray(large.read_bytes())
    sent_max = limits.CHUNK_BYTES
    match change:
        case "nothing":
            sent_max = 0
        case "the middle":
            data[20_000_000:20_000_010] = b"0123456789"
        case "the end":
            data += b"0123456789"
        case "a shorter file":
            del data[-500_000:]
        case "everything":
            data.reverse()
            sent_max = len(data)
    large.write_bytes(data)
    reports: list[Progress] = []
    entry = await fs.put(large, f"{folder}/large", progress=reports.append, metadata={"a": "b"}, content_type="x/y")
    assert (entry.size, entry.content_type, entry.metadata) == (len(data), "x/y", {"a": "b"})
    assert await fs.read(f"{folder}/large") == data
    assert reports[-1].done_bytes == len(data)
    assert len(data) - reports[-1].resumed_bytes <= sent_max


@pytest.mark.sample(1)
@pytest.mark.parametrize("renamed", ["/large", ""], ids=["file", "directory"])
async def test_put_reuses_the_chunks_of_a_renamed_file(fs: AsyncClient, folder: str, large: Path, renamed: str) -> None:
    data = large.read_bytes()
    await fs.write(f"{folder}/live/large", bytes(len(data)), parents=True)
    await fs.put(large, f"{folder}/next/large", parents=True)
    await fs.rename(f"{folder}/next{renamed}", f"{folder}/live{renamed}", replace=True)
    large.write_bytes(data + b"more")
    reports: list[Progress] = []
    await fs.put(large, f"{folder}/live/large", progress=reports.append)
    assert await fs.read(f"{folder}/live/large", stop=100) == data[:100]
    assert await fs.read(f"{folder}/live/large") == data + b"more"
    assert reports[-1].resumed_bytes == len(data)


async def test_slice_must_select_the_version_that_it_names(fs: AsyncClient, folder: str) -> None:
    conf, copy = f"{folder}/conf", f"{folder}/copy"
    old = await fs.write(conf, b"old", parents=True)
    new = await fs.write(f"{conf}.tmp", b"new")
    await fs.rename(f"{conf}.tmp", conf, replace=True)
    for wrong in (Slice(conf, revision=new.revision, version=new.revision), Slice(conf, version=old.revision)):
        with pytest.raises(errors.Conflict, match="expects version"):
            await fs.compose(copy, [wrong])
    assert not await fs.exists(copy)
    parts = [
        Slice(conf, version=new.revision),
        Slice(conf, 0, 3, revision=new.revision, version=old.revision),
        Slice(conf, 0, 3, at=new.revision),
    ]
    await fs.compose(copy, parts)
    assert await fs.read(copy) == b"newoldold"


@pytest.mark.parametrize("change", ["rename", "rename of the parent", "exchange", "rename and overwrite"])
async def test_slice_from_before_an_atomic_save_has_the_former_contents(
    fs: AsyncClient, server_url: str, folder: str, change: str
) -> None:
    live, following, copy = f"{folder}/live/f", f"{folder}/next/f", f"{folder}/copy"
    old = await fs.write(live, b"old!", parents=True)
    new = await fs.write(following, b"new", parents=True)
    async with fs.transaction() as tx:
        if change == "rename of the parent":
            tx.rename(f"{folder}/next", f"{folder}/live", replace=True)
        elif change == "exchange":
            tx.rename(live, f"{folder}/aside")
            tx.rename(following, live)
            tx.rename(f"{folder}/aside", following)
        else:
            tx.rename(following, live, replace=True)
    if change == "rename and overwrite":
        await fs.write(live, b"newer")

    async def compose(**part: int) -> int:
        body = {"path": copy, "parts": [{"path": live, **part}]}
        async with aiohttp.request("POST", f"{server_url}/v1/compose", json=body) as response:
            return response.status

    assert await compose(revision=new.revision, length=3) == 201
    assert await fs.read(copy) == b"old"
    assert await compose(revision=old.revision, length=3) == 200
    assert await compose(revision=new.revision, length=3, version=old.revision) == 200
    assert await compose(revision=new.revision, length=4) == 200
    assert await compose(revision=new.revision) == 200
    assert await fs.read(copy) == b"old!"
