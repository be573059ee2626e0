"""Composing files from parts of other files, and delta uploads."""

from __future__ import annotations

import os
import random
from pathlib import Path, PurePosixPath

import pytest

import raftfs
from raftfs import AsyncClient, errors, limits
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
    secret = await fs.token_create("an-s3-key", ["reader:/"], s3=True)
    assert await fs.token_s3_secret("an-s3-key") == secret
    await fs.token_revoke("an-s3-key")
    with pytest.raises(errors.NotFound):
        await fs.token_s3_secret("an-s3-key")


@pytest.fixture
def large(tmp_path: Path) -> Path:
    """A local file that is large enough for a delta upload."""
    path = tmp_path / "large"
    path.write_bytes(random.Random(1).randbytes(limits.CLIENT_COMPARED_BYTES_MIN + 1_000_000))
    return path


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
