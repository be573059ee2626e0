"""A page that a client returns acts as the sequence of all items, and remains a pydantic model."""

import asyncio
import copy
import gc
import pickle
import weakref
from collections.abc import Callable
from typing import Any

import pytest
from aiohttp import web

from raftfs import AsyncClient, Client
from raftfs.models import VersionList
from tests.support.scripted_server import ScriptedServer, Step

COUNT = 5
LISTINGS: dict[str, Callable[[Any, str, int], Any]] = {
    "history": lambda fs, top, limit: fs.history.list(f"{top}/locked/0", limit=limit),
    "trash": lambda fs, top, limit: fs.trash.list(f"{top}/deleted", limit=limit),
    "retention": lambda fs, top, limit: fs.admin.retention.list(f"{top}/locked", limit=limit),
    "directory": lambda fs, top, limit: fs.list_page(f"{top}/locked", limit=limit, glob="[0-4]"),
}


@pytest.fixture(scope="module")
def top(server_url: str) -> str:
    """A directory in which each of the ``LISTINGS`` has ``COUNT`` items."""
    with Client(server_url) as fs:
        fs.write("/pages/locked/other", b"", parents=True)
        fs.admin.retention.enable("/pages/locked")
        for number in range(COUNT - 1):
            fs.write("/pages/locked/0", b"%d" % number)
        for number in range(COUNT):
            fs.write(f"/pages/locked/{number}", b"")
            fs.admin.retention.hold(f"/pages/locked/{number}", True)
            fs.write(f"/pages/deleted/{number}", b"", parents=True)
        fs.remove("/pages/deleted/0")
        with fs.transaction() as tx:  # several deletions at one revision
            for number in range(1, COUNT):
                tx.remove(f"/pages/deleted/{number}")
    return "/pages"


@pytest.mark.parametrize("limit", [1, 2, COUNT, 100])
@pytest.mark.parametrize("name", LISTINGS)
async def test_loop_yields_the_items_of_all_pages(
    blocking: Client, fs: AsyncClient, top: str, name: str, limit: int
) -> None:
    expected = LISTINGS[name](blocking, top, 100)._own_items()
    assert len(expected) == COUNT
    page = LISTINGS[name](blocking, top, limit)
    assert [item for item in page] == expected  # noqa: C416 - ``list`` would call ``len`` first
    assert list(page) == expected
    assert len(page) == COUNT
    assert [page[0], page[-1], page[1:4]] == [expected[0], expected[-1], expected[1:4]]
    assert expected[-1] in page
    assert [item async for item in await LISTINGS[name](fs, top, limit)] == expected


async def test_loop_over_an_export_yields_all_entries(fs: AsyncClient, top: str) -> None:
    whole = await fs._export_page(top)
    assert [entry async for entry in await fs._export_page(top, limit=2)] == whole.entries


def test_page_remains_a_model(blocking: Client, top: str) -> None:
    page = blocking.history.list(f"{top}/locked/0", limit=2)
    assert len(page) == COUNT
    assert len(page.versions) == 2
    assert dict(page) == {name: getattr(page, name) for name in VersionList.model_fields}
    assert VersionList(**dict(page)) == page
    for duplicate in (pickle.loads(pickle.dumps(page)), copy.deepcopy(page), VersionList(**page.model_dump())):
        assert duplicate == page
        with pytest.raises(TypeError, match=r"a copy of a page cannot fetch them.*`\.versions`"):
            next(iter(duplicate))


async def test_wrong_kind_of_loop_never_yields_only_a_part(blocking: Client, fs: AsyncClient, top: str) -> None:
    path = f"{top}/locked/0"
    assert len(list(await fs.history.list(path))) == COUNT
    with pytest.raises(TypeError, match="use `async for`"):
        next(iter(await fs.history.list(path, limit=2)))
    with pytest.raises(TypeError, match="use `for`"):
        _ = [version async for version in blocking.history.list(path, limit=2)]


async def test_cancelled_step_does_not_end_the_loop(fs: AsyncClient, top: str) -> None:
    versions = aiter(await fs.history.list(f"{top}/locked/0", limit=1))
    await anext(versions)
    step = asyncio.ensure_future(anext(versions))
    await asyncio.sleep(0)
    step.cancel()
    await asyncio.wait([step])
    assert len([version async for version in versions]) == COUNT - 1


def test_empty_trash_is_false(blocking: Client, top: str) -> None:
    assert not blocking.trash.list(f"{top}/locked")
    assert blocking.trash.list(f"{top}/deleted")


def changes(*revisions: int, following: int | None) -> Step:
    async def step(request: web.BaseRequest) -> web.StreamResponse:
        events = [{"revision": revision, "time_ms": 0, "changes": []} for revision in revisions]
        return web.json_response({"events": events, "next": following, "since": 3})

    return step


def test_empty_pages_are_skipped(scripted_aside: ScriptedServer) -> None:
    with Client(scripted_aside.url) as fs:
        scripted_aside.play(changes(following=20), changes(following=10), changes(9, 8, following=None))
        assert [event.revision for event in fs.history.changes("ci", since=3)] == [9, 8]
        scripted_aside.play(changes(following=20), changes(following=None))
        assert not fs.history.changes("ci", since=3)


def test_page_is_in_no_reference_cycle_with_its_client(server_url: str, top: str) -> None:
    fs = Client(server_url)
    client = weakref.ref(fs)
    page = fs.history.list(f"{top}/locked/0", limit=1)
    gc.disable()
    try:
        del fs
        assert len(page) == COUNT
        del page
        assert client() is None
    finally:
        gc.enable()
