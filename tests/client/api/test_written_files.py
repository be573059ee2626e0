"""Open files and streams are sent in parts, share their memory, and leave nothing behind."""

import asyncio
import io
import random
import struct
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from raftfs import AsyncClient, Client, errors, limits
from raftfs.common.net.tokens import make_upload_name
from tests.support.clusters import wait_until
from tests.support.http_requests import send

PART = limits.WRITTEN_PART_BYTES
PIECE = limits.CLIENT_BLOCK_BYTES
DATA = random.Random(2).randbytes(PART + 300_017)


def uploads(url: str, path: str) -> list[dict[str, Any]]:
    return [
        one for one in send(url, "GET", "/v1/uploads").json["uploads"] if (one["path"] + "/").startswith(path + "/")
    ]


async def pieces() -> AsyncIterator[bytes]:
    for start in range(0, len(DATA), PIECE):
        yield DATA[start : start + PIECE]


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(3))
def test_random_seeks_and_truncations_match_a_local_file(
    blocking: Client, server_url: str, folder: str, tmp_path: Path, seed: int
) -> None:
    rng = random.Random(seed)
    with blocking.open(folder, "wb") as file, (tmp_path / "f").open("wb") as local:
        for _ in range(40):
            position = rng.choice((local.tell(), rng.randrange(PART * 3 // 2), limits.CHUNK_BYTES - 2))
            data = rng.randbytes(rng.choice((1, 5, 70_000, 1_200_000)))
            size = rng.randrange(PART * 3 // 2) if rng.random() < 0.1 else None
            for one in (file, local):
                one.seek(position)
                one.write(data)
                if size is not None:
                    one.truncate(size)
    assert blocking.read(folder) == (tmp_path / "f").read_bytes()
    wait_until("the deletion of the first upload", lambda: not uploads(server_url, folder))


@pytest.mark.parametrize("size", [0, 10, PART - 1])
def test_truncation_of_sent_bytes(blocking: Client, folder: str, size: int) -> None:
    with blocking.open(folder, "wb") as file:
        file.write(DATA)
        file.truncate(size)
    assert blocking.read(folder) == DATA[:size]


def test_patching_an_upload_is_idempotent_and_rejects_bad_patches(server_url: str, folder: str) -> None:
    source = make_upload_name()
    target = make_upload_name()
    assert send(server_url, "PUT", f"/v1/uploads?path={folder}&upload={source}", body=b"0123456789").status == 204

    def patch(offset: int, length: int, body: bytes = b"", origin: str = source) -> int:
        query = f"path={folder}&upload={target}&offset={offset}&source_upload={origin}&source_length={length}"
        return send(server_url, "PUT", f"/v1/uploads?{query}", body=body).status

    at_2 = struct.pack(">QI", 2, 3) + b"abc"
    for body in (at_2[:5], at_2[:-1], at_2 * 2, struct.pack(">QI", 9, 2) + b"ab", struct.pack(">QI", 1, 0)):
        assert patch(0, 10, body) == 400
    assert patch(0, 11) == 400
    assert patch(0, 1, origin=target) == 400
    assert patch(0, 1, origin=make_upload_name()) == 404
    assert patch(1, 1) == 409
    assert patch(0, 3, struct.pack(">QI", 2, 1) + b"a") == 204  # as if the next request had been interrupted
    assert [patch(0, 10, at_2), patch(0, 10, at_2), patch(0, 4)] == [204, 204, 204]
    assert send(server_url, "PUT", f"/v1/files{folder}?upload={target}&offset=10", body=b"").status == 201
    assert send(server_url, "GET", f"/v1/files{folder}").body == b"01abc56789"
    send(server_url, "DELETE", f"/v1/uploads/{source}")


async def test_many_files_share_their_memory(fs: AsyncClient, folder: str) -> None:
    data = DATA[:PIECE]
    pool = fs._transport.channel.write_buffers

    async def write(number: int) -> None:
        async with fs.open(f"{folder}/{number}", "wb", parents=True) as file:
            for _ in range(2):
                await file.write(data)
                assert pool.used_bytes <= limits.WRITE_BUFFERS_BYTES_MAX + PIECE
            await all_have_written.wait()

    all_have_written = asyncio.Barrier(30)
    await fs.exists(folder)
    await asyncio.gather(*map(write, range(30)))
    for number in range(30):
        assert await fs.read(f"{folder}/{number}") == data * 2
    assert (pool.used_bytes, pool.files) == (0, set())


async def test_options_apply_to_content_that_is_sent_in_parts(fs: AsyncClient, folder: str) -> None:
    first = await fs.write(folder, pieces(), checksum=True, ack="all")
    options: dict[str, Any] = {"metadata": {"a": "b"}, "content_type": "text/x", "checksum": True, "in_place": True}
    async with fs.open(folder, "wb", if_match=first.revision, **options) as file:
        await file.write(DATA[::-1])
    assert file.entry is not None
    assert (file.entry.metadata, file.entry.content_type) == ({"a": "b"}, "text/x")
    assert file.entry.file_id == first.file_id
    late = await fs.open(folder, "wb", if_match=file.entry.revision)
    await late.write(DATA)
    entry = await fs.append(folder, pieces(), offset=len(DATA), checksum=True)
    assert entry == await fs.stat(folder)
    with pytest.raises(errors.PreconditionFailed):
        await late.close()
    with pytest.raises(errors.PreconditionFailed):
        await fs.open(folder, "wb", if_match=first.revision)
    with pytest.raises(errors.PreconditionFailed):
        await fs.append(folder, pieces(), offset=1)
    assert await fs.read(folder) == DATA[::-1] + DATA


def test_open_reads_a_past_version_or_a_range(blocking: Client, folder: str) -> None:
    first = blocking.write(folder, b"0123456789")
    blocking.write(folder, b"new")
    with blocking.open(folder, "rb", revision=first.revision, start=2, stop=5, timeout=30) as file:
        assert (file.tell(), file.read()) == (2, b"234")
    with blocking.open(folder, consistency="stale") as text:
        assert text.read() == "new"
    with pytest.raises(errors.RangeNotSatisfiable):
        blocking.open(folder, start=4)


@pytest.mark.parametrize(
    ("mode", "options", "error", "message"),
    [
        ("wb", {"revision": 1}, ValueError, "revision cannot be used with mode 'w', only with 'r'"),
        ("r", {"metadata": {"a": "b"}}, ValueError, "only with 'w' or 'x'"),
        ("ab", {"metadata": {"a": "b"}}, ValueError, "mode 'a'"),
        ("xb", {"if_match": 1}, ValueError, "only with 'w' or 'a'"),
        ("wb", {"offset": 0}, ValueError, "only with 'a'"),
        ("wb", {"metdata": {}}, TypeError, "'metdata'; mode 'w' takes .*metadata"),
        ("wb", {"metadata": {"a": 1}}, TypeError, "must be strings"),
        ("wb", {"ack": "some"}, ValueError, "ack must be"),
        ("wb", {"timeout": -1}, ValueError, "positive"),
        ("rb", {"revision": 1, "at": "yesterday"}, ValueError, "mutually exclusive"),
    ],
)
async def test_open_rejects_unfit_options(
    fs: AsyncClient, blocking: Client, folder: str, mode: Any, options: Any, error: type[Exception], message: str
) -> None:
    with pytest.raises(error, match=message):
        blocking.open(folder, mode, **options)
    with pytest.raises(error, match=message):
        await fs.open(folder, mode, **options)


@pytest.mark.parametrize("mode", ["wb", "ab"])
@pytest.mark.parametrize("more", [b"", DATA * 2], ids=["commit", "part"])
def test_a_lost_upload_is_reported(blocking: Client, server_url: str, folder: str, mode: Any, more: bytes) -> None:
    file = blocking.open(folder, mode)
    file.write(DATA[: PART + 20_000])
    wait_until("the first part", lambda: [one["offset"] for one in uploads(server_url, folder)] == [PART])
    send(server_url, "DELETE", f"/v1/uploads/{uploads(server_url, folder)[0]['name']}")
    with pytest.raises(errors.Unavailable, match="has expired or was aborted") as caught, file:
        file.write(more)
    assert caught.value.outcome == "not_applied"
    assert not blocking.exists(folder)


async def test_a_blocked_event_loop_outlasts_the_deadline(server_url: str, folder: str) -> None:
    async with AsyncClient(server_url, deadline_s=3) as fs, fs.open(folder, "wb") as file:
        await file.write(DATA[: PART + 1])  # starts a request
        time.sleep(3.5)  # noqa: ASYNC251
        await file.write(DATA[PART + 1 :])
    assert file.entry is not None
    assert file.entry.size == len(DATA)


@pytest.mark.parametrize("how", ["open", "stream"])
async def test_cancellation_at_any_moment_stores_all_or_nothing(
    fs: AsyncClient, server_url: str, folder: str, how: str
) -> None:
    async def write(path: str) -> None:
        if how == "stream":
            await fs.write(path, pieces(), parents=True)
            return
        async with fs.open(path, "ab", parents=True) as file:
            await file.write(DATA)

    delay_s = 0.001
    while True:
        path = f"{folder}/{delay_s}"
        task = asyncio.create_task(write(path))
        await asyncio.sleep(delay_s)
        if not task.cancel():
            break
        await asyncio.wait([task])
        assert not await fs.exists(path) or await fs.read(path) == DATA
        delay_s *= 1.7
    task.result()
    await asyncio.to_thread(wait_until, "the deletion of all uploads", lambda: not uploads(server_url, folder))
    assert fs._transport.channel.write_buffers.used_bytes == 0


def test_a_failing_producer_and_a_closed_client_leave_no_upload(server_url: str, folder: str) -> None:
    def failing() -> Iterator[bytes]:
        yield DATA
        raise TimeoutError("of the producer")

    with Client(server_url) as fs:
        with pytest.raises(TimeoutError, match="of the producer"):
            fs.write(folder, failing(), timeout=60)
        file: io.BufferedWriter = fs.open(folder, "wb")
        file.write(DATA)
        wait_until("the first part", lambda: uploads(server_url, folder))
    wait_until("the deletion of all uploads", lambda: not uploads(server_url, folder))
    with pytest.raises(RuntimeError, match="closed"):
        file.close()
