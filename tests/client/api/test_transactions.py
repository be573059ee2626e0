"""The client's transactions, and the staging of their contents."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest
from aiohttp import web
from yarl import URL

from raftfs import AsyncClient, Client, errors, limits
from tests.support.scripted_server import ScriptedServer, Step, body_of, drop, held, problem


async def test_all_of_it_is_done_when_the_block_ends(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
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


async def test_an_exception_sends_nothing(fs: AsyncClient, folder: str) -> None:
    async def fail() -> None:
        async with fs.transaction() as tx:
            tx.write(f"{folder}-never", bytes(100_000))
            raise RuntimeError("no")

    with pytest.raises(RuntimeError, match="no"):
        await fail()
    assert not await fs.exists(f"{folder}-never")


async def test_a_refusal_names_what_was_refused_and_leaves_nothing(fs: AsyncClient, folder: str) -> None:
    async def remove_nothing() -> None:
        async with fs.transaction() as tx:
            tx.write(f"{folder}/big", bytes(100_000), parents=True)
            tx.remove(f"{folder}/no")

    async def require_nothing() -> None:
        async with fs.transaction() as tx:
            tx.require(folder)
            tx.mkdir(folder)

    with pytest.raises(FileNotFoundError, match=r"^do\[1\]: ") as caught:
        await remove_nothing()
    assert isinstance(caught.value, errors.NotFound)
    assert caught.value.outcome == "not_applied"
    with pytest.raises(errors.PreconditionFailed, match=r"^if\[0\]: "):
        await require_nothing()
    assert not await fs.exists(folder)


async def test_too_many_changes_are_refused_before_anything_is_sent(scripted: ScriptedServer) -> None:
    async def many(client: AsyncClient) -> None:
        async with client.transaction() as tx:
            tx.write("/big", bytes(limits.INLINE_BYTES_MAX + 1))
            for number in range(limits.TRANSACTION_OPERATIONS_MAX):
                tx.mkdir(f"/{number}")

    async with AsyncClient(scripted.url) as client:
        with pytest.raises(errors.InvalidRequest, match=r"at most 1000 items, but has 1001"):
            await many(client)
    assert scripted.seen == []


async def test_a_change_that_is_refused_is_no_part_of_it(fs: AsyncClient, folder: str) -> None:
    async with fs.transaction() as tx:
        with pytest.raises(errors.InvalidRequest, match="if_match"):
            tx.write(f"{folder}/f", b"x", if_match=-1)
        with pytest.raises(errors.InvalidRequest, match="offset"):
            tx.append(f"{folder}/f", b"x", offset=-1)
        with pytest.raises(errors.InvalidRequest, match="revision and type cannot be combined"):
            tx.require(folder, exists=False, revision=1)
        tx.mkdir(folder)
    assert [entry.path async for entry in fs.list(folder)] == []


def test_many_small_files_at_once(blocking: Client, folder: str) -> None:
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


def _store(*, knows_sizes: bool, refuses: bool = False) -> Step:
    """Return a server step that accepts uploads, and transactions unless ``rejects`` is set."""

    async def step(request: web.BaseRequest) -> web.StreamResponse:
        seen = await body_of(request)
        if request.path == "/v1/transactions" and not refuses:
            done = {"type": "file", "size": 4096, "revision": 1}
            return web.json_response({"revision": 1, "results": [done] * len(json.loads(seen.body)["do"])})
        if request.path == "/v1/transactions" or ("sizes" in request.query and not knows_sizes):
            return await problem(400, "invalid_request", "not_applied")(request)
        return web.Response(status=204)

    return step


async def test_small_contents_go_ahead_together(scripted: ScriptedServer) -> None:
    scripted.play(_store(knows_sizes=True))
    async with AsyncClient(scripted.url, direct=False) as client:
        await _write_many(client)
        ahead, asked = scripted.seen
        sizes = URL(ahead.target).query["sizes"].split(",")
        operations = json.loads(asked.body)["do"]
        assert len(ahead.body) == sum(map(int, sizes)) == 4096 * sum("upload" in one for one in operations)
        assert len(asked.body) <= limits.TRANSACTION_BODY_BYTES_MAX
        scripted.play(_store(knows_sizes=True, refuses=True))
        with pytest.raises(errors.InvalidRequest):
            await _write_many(client)
        assert [seen.method for seen in scripted.seen] == ["PUT", "POST", "DELETE"], "nothing is left behind"


async def test_an_older_server_gets_them_one_by_one(scripted: ScriptedServer) -> None:
    scripted.play(_store(knows_sizes=False))
    async with AsyncClient(scripted.url, direct=False) as client:
        await _write_many(client)
    refused, *ahead, asked = scripted.seen
    assert "sizes" in URL(refused.target).query
    names = {one["upload"] for one in json.loads(asked.body)["do"] if "upload" in one}
    assert sorted(URL(seen.target).query["upload"] for seen in ahead) == sorted(names)


async def test_what_the_store_holds_is_not_sent_again(scripted: ScriptedServer) -> None:
    data = os.urandom(limits.BUFFERED_BODY_BYTES_MAX)
    scripted.play(drop, held(len(data)), _store(knows_sizes=True))
    async with AsyncClient(scripted.url, direct=False) as client, client.transaction() as tx:
        tx.write("/f", data)
    first, _, again, _ = scripted.seen
    assert (len(first.body), URL(first.target).query["offset"]) == (len(data), "0")
    assert (again.body, URL(again.target).query["offset"]) == (b"", str(len(data)))


async def test_nothing_was_done_if_the_bytes_did_not_arrive(scripted: ScriptedServer) -> None:
    scripted.play(drop)
    async with AsyncClient(scripted.url, direct=False, deadline_s=0.2) as client:
        with pytest.raises(errors.Unavailable) as caught:
            await _write_many(client)
    assert caught.value.outcome == "not_applied"
    assert {seen.method for seen in scripted.seen} == {"PUT"}, "who does not answer is not asked to forget it"
