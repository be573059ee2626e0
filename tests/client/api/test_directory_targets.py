"""A rename or copy to ``dir/`` while other clients change its source, or the cluster fails."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import pytest

from raftfs import AsyncClient, errors
from raftfs.client.http.credentials import Credentials
from raftfs.client.http.request import Request
from raftfs.client.http.transport import Transport


class Mover:
    """A client, and the observer of its requests."""

    def __init__(self, client: AsyncClient) -> None:
        self.client = client
        self.before_writes: list[Callable[[], Awaitable[object]]] = []
        self._has_written = False
        client._transport = Transport(client._transport.channel, Credentials(), self)

    async def observe_call(self, request: Request, consume: Any, send: Any) -> Any:
        if self._has_written:
            raise errors.Unavailable("the cluster has failed just after the write")
        if request.mutation and self.before_writes:
            await self.before_writes.pop()()
        result = await send(request, consume)
        self._has_written = request.mutation
        return result

    async def before_attempt(self, request: Request, left_s: float) -> None:
        pass


@pytest.fixture
async def mover(server_url: str) -> AsyncIterator[Mover]:
    async with AsyncClient(server_url) as client:
        yield Mover(client)


@pytest.mark.parametrize("method", ["rename", "copy"])
async def test_result_is_the_stored_entry_even_if_no_lookup_can_follow(
    fs: AsyncClient, mover: Mover, folder: str, method: str
) -> None:
    await fs.write(f"{folder}/a", b"x", parents=True, metadata={"owner": "ann"})
    entry = await getattr(mover.client, method)(f"{folder}/a", f"{folder}/day/", parents=True)
    assert entry == await fs.stat(f"{folder}/day/a")


@pytest.mark.parametrize("method", ["rename", "copy"])
@pytest.mark.parametrize(("becomes", "path"), [("file", "day/a"), ("directory", "day")])
async def test_type_of_the_source_at_the_write_decides(
    fs: AsyncClient, mover: Mover, folder: str, method: str, becomes: str, path: str
) -> None:
    await fs.write(f"{folder}/file", b"x", parents=True)
    await fs.mkdir(f"{folder}/directory")
    first = "directory" if becomes == "file" else "file"
    await fs.rename(f"{folder}/{first}", f"{folder}/a")

    async def replace_source() -> None:
        await fs.remove(f"{folder}/a", recursive=True)
        await fs.rename(f"{folder}/{becomes}", f"{folder}/a")

    mover.before_writes = [replace_source]
    entry = await getattr(mover.client, method)(f"{folder}/a", f"{folder}/day/", parents=True)
    assert (entry.type, entry.path) == (becomes, f"{folder}/{path}")


async def test_condition_of_the_caller_is_never_dropped(fs: AsyncClient, mover: Mover, folder: str) -> None:
    written = await fs.write(f"{folder}/log", b"", parents=True)
    mover.before_writes = [lambda: fs.append(f"{folder}/log", b"line")]
    with pytest.raises(errors.PreconditionFailed):
        await mover.client.rename(f"{folder}/log", f"{folder}/day/", parents=True, if_match=written.revision)


@pytest.mark.parametrize("is_transaction", [False, True])
async def test_losers_of_a_race_for_a_file_find_it_missing(fs: AsyncClient, folder: str, is_transaction: bool) -> None:
    await fs.write(f"{folder}/job", b"x", parents=True)

    async def claim(worker: int) -> None:
        if is_transaction:
            async with fs.transaction() as tx:
                tx.rename(f"{folder}/job", f"{folder}/{worker}/", parents=True)
        else:
            await fs.rename(f"{folder}/job", f"{folder}/{worker}/", parents=True)

    results = await asyncio.gather(*map(claim, range(8)), return_exceptions=True)
    assert [type(result) for result in results if result is not None] == [errors.NotFound] * 7
