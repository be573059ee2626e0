"""The client's transactions, and the staging of their contents."""

import json
import os
from pathlib import Path

import pytest
from aiohttp import web
from yarl import URL

from raftfs import AsyncClient, Client, errors, limits
from tests.support.scripted_server import ScriptedServer, Step, drop, problem, read_body, upload_offset


async def test_all_operations_are_committed_when_the_block_ends(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    big, local = os.urandom(3_000_000), tmp_path / "local.bin"
    local.write_bytes(big[::-1])
    lock = await fs.write(f"{folder}/lock", b"", parents=True)
    async with fs.transaction() as tx:
        tx.require(f"{folder}/lock", revision=lock.revision)
        tx.require(f"{folder}/d", exists=False)
        tx.mkdir(f"{folder}/d")
        tx.write(f"{folder}/d/small", b"small", metadata={"a": "1", "b": "2"})
        tx.write(f"{folder}/d/big", big)
        tx.put(local, f"{folder}/d/local")
        tx.append(f"{folder}/d/small", b"er", offset=5)
        tx.set_metadata(f"{folder}/d/small", {"a": None}, content_type="text/plain")
        tx.copy(f"{folder}/d/small", f"{folder}/copy")
        tx.rename(f"{folder}/d", f"{folder}/e")
        tx.mkdir(f"{folder}/empty")
        tx.rmdir(f"{folder}/empty")
        tx.remove(f"{folder}/lock")
        assert not await fs.exists(f"{folder}/d")
    assert tx.result is not None
    assert [one.size for one in tx.result.results][:5] == [0, 5, len(big), len(big), 7]
    assert await fs.read(f"{folder}/e/big") == big
    assert await fs.read(f"{folder}/e/local") == big[::-1]
    copy = await fs.stat(f"{folder}/copy")
    assert (copy.size, copy.metadata, copy.content_type) == (7, {"b": "2"}, "text/plain")
    assert sorted([entry.name async for entry in fs.list(folder)]) == ["copy", "e"]


async def test_exception_in_the_block_discards_the_transaction(fs: AsyncClient, folder: str) -> None:
    async def fail() -> None:
        async with fs.transaction() as tx:
            tx.write(f"{folder}-never", bytes(100_000))
            raise RuntimeError("no")

    with pytest.raises(RuntimeError, match="no"):
        await fail()
    assert not await fs.exists(f"{folder}-never")


async def test_rejected_transaction_names_the_failed_step_and_changes_nothing(fs: AsyncClient, folder: str) -> None:
    async def remove_missing_file() -> None:
        async with fs.transaction() as tx:
            tx.write(f"{folder}/big", bytes(100_000), parents=True)
            tx.remove(f"{folder}/no")

    async def require_missing_directory() -> None:
        async with fs.transaction() as tx:
            tx.require(folder)
            tx.mkdir(folder)

    with pytest.raises(FileNotFoundError, match=r"^do\[1\]: ") as caught:
        await remove_missing_file()
    assert isinstance(caught.value, errors.NotFound)
    assert caught.value.outcome == "not_applied"
    with pytest.raises(errors.PreconditionFailed, match=r"^if\[0\]: "):
        await require_missing_directory()
    assert not await fs.exists(folder)


async def test_too_many_operations_are_rejected_before_anything_is_sent(scripted: ScriptedServer) -> None:
    async def commit_too_many(client: AsyncClient) -> None:
        async with client.transaction() as tx:
            tx.write("/big", bytes(limits.INLINE_BYTES_MAX + 1))
            for number in range(limits.TRANSACTION_OPERATIONS_MAX):
                tx.mkdir(f"/{number}")

    async with AsyncClient(scripted.url) as client:
        with pytest.raises(errors.InvalidRequest, match=r"at most 1000 items, but has 1001"):
            await commit_too_many(client)
    assert scripted.seen == []


async def test_invalid_operation_is_not_added_to_the_transaction(fs: AsyncClient, folder: str) -> None:
    async with fs.transaction() as tx:
        with pytest.raises(errors.InvalidRequest, match="if_match"):
            tx.write(f"{folder}/f", b"x", if_match=-1)
        with pytest.raises(errors.InvalidRequest, match="offset"):
            tx.append(f"{folder}/f", b"x", offset=-1)
        with pytest.raises(errors.InvalidRequest, match="revision, type and unchanged_since cannot be combined"):
            tx.require(folder, exists=False, revision=1)
        tx.mkdir(folder)
    assert [entry.path async for entry in fs.list(folder)] == []


def test_transaction_writes_more_data_than_fits_into_one_request(blocking: Client, folder: str) -> None:
    """Some contents have to be staged as uploads. Some are text, which is sent without base64."""
    some = [os.urandom(20_000), '\0\r\n"\\\ufeff\u2028\U0001f600'.encode() * 900, b"", os.urandom(300_000), b"\xff"]
    files = {f"{folder}/{number}": some[number % len(some)] + b"%d" % number for number in range(150)}
    with blocking.transaction() as tx:
        tx.mkdir(folder)
        for path, data in files.items():
            tx.write(path, data)
    assert {entry.path: entry.size for entry in blocking.list(folder)} == {p: len(data) for p, data in files.items()}
    assert all(blocking.read(path) == data for path, data in files.items())


async def _write_many(client: AsyncClient, count: int = 300) -> None:
    async with client.transaction() as tx:
        for number in range(count):
            tx.write(f"/{number}", os.urandom(4096))


def _fake_store(*, supports_batches: bool, rejects: bool = False) -> Step:
    """Return a server step that accepts uploads, and transactions unless ``rejects`` is set."""

    async def step(request: web.BaseRequest) -> web.StreamResponse:
        seen = await read_body(request)
        if request.path == "/v1/transactions" and not rejects:
            done = {"type": "file", "size": 4096, "revision": 1}
            return web.json_response({"revision": 1, "results": [done] * len(json.loads(seen.body)["do"])})
        if request.path == "/v1/transactions" or ("sizes" in request.query and not supports_batches):
            return await problem(400, "invalid_request", "not_applied")(request)
        return web.Response(status=204)

    return step


async def test_small_contents_are_staged_in_one_batch(scripted: ScriptedServer) -> None:
    scripted.play(_fake_store(supports_batches=True))
    async with AsyncClient(scripted.url, direct=False) as client:
        await _write_many(client)
        batch, commit = scripted.seen
        sizes = URL(batch.target).query["sizes"].split(",")
        operations = json.loads(commit.body)["do"]
        assert len(batch.body) == sum(map(int, sizes)) == 4096 * sum("upload" in one for one in operations)
        assert len(commit.body) <= limits.TRANSACTION_BODY_BYTES_MAX
        scripted.play(_fake_store(supports_batches=True, rejects=True))
        with pytest.raises(errors.InvalidRequest):
            await _write_many(client)
        assert [seen.method for seen in scripted.seen] == ["PUT", "POST", "DELETE"], "nothing is left behind"


async def test_staged_data_is_not_resent_after_a_lost_response(scripted: ScriptedServer) -> None:
    data = os.urandom(limits.BUFFERED_BODY_BYTES_MAX)
    scripted.play(drop, upload_offset(len(data)), _fake_store(supports_batches=True))
    async with AsyncClient(scripted.url, direct=False) as client, client.transaction() as tx:
        tx.write("/f", data)
    first, _, again, _ = scripted.seen
    assert (len(first.body), URL(first.target).query["offset"]) == (len(data), "0")
    assert (again.body, URL(again.target).query["offset"]) == (b"", str(len(data)))


async def test_full_disk_is_reported_as_such_even_if_an_earlier_response_was_lost(scripted: ScriptedServer) -> None:
    scripted.play(drop, problem(507, "storage_full", "not_applied"))
    async with AsyncClient(scripted.url, direct=False) as client:
        with pytest.raises(errors.StorageFull):
            await client.compose("/f", [bytes(limits.PATCH_BYTES_MAX + 1)])
    assert scripted.seen[-1].method == "DELETE"


async def test_transaction_is_not_applied_if_staging_fails(scripted: ScriptedServer) -> None:
    scripted.play(drop)
    async with AsyncClient(scripted.url, direct=False, deadline_s=0.2) as client:
        with pytest.raises(errors.Unavailable) as caught:
            await _write_many(client)
    assert caught.value.outcome == "not_applied"
    assert {seen.method for seen in scripted.seen} == {"PUT", "DELETE"}
