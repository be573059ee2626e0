"""The Python examples that readers run first, or copy into a server, do more than finish without an error."""

import asyncio
import io
import os
import socket
from collections.abc import AsyncIterator, Iterator
from typing import Any

import aiohttp
import pytest
import uvicorn

from raftfs.testing import LocalCluster
from tests.docs.conftest import code_blocks
from tests.support.clusters import run_cluster
from tests.support.repository import ROOT

GUIDE = "docs/how-to/python.md"
COLUMNS_OF_THE_THEME = 88  # in a window of 1280 pixels
VIDEO = os.urandom(3_000_000)


def find_example(page: str, marker: str = "") -> str:
    blocks = code_blocks((ROOT / page).read_text(encoding="utf-8"))
    return next(block.text for block in blocks if block.language == "python" and marker in block.text)


def run_example(source: str, cluster: LocalCluster) -> dict[str, Any]:
    names: dict[str, Any] = {}
    exec(source.replace("http://127.0.0.1:7400", cluster.url), names)
    return names


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with run_cluster(nodes=1) as cluster:
        yield cluster


@pytest.fixture
async def videos(cluster: LocalCluster) -> AsyncIterator[aiohttp.ClientSession]:
    """A session with the guide's FastAPI application."""
    names = run_example(find_example(GUIDE, "FastAPI"), cluster)
    server = uvicorn.Server(uvicorn.Config(names["app"], log_config=None, lifespan="off", ws="none"))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        running = asyncio.create_task(server.serve([listener]))
        async with names["store"], aiohttp.ClientSession(url) as session:
            yield session
        server.should_exit = True
        await running


def test_first_example_of_the_guide_fits_the_page() -> None:
    assert max(map(len, find_example(GUIDE).splitlines())) <= COLUMNS_OF_THE_THEME


@pytest.mark.cluster
def test_example_of_the_readme_works_twice(cluster: LocalCluster) -> None:
    with cluster.client() as fs:
        fs.write("/hello.txt", b"hello\n")
        for _ in range(2):
            run_example(find_example("README.md"), cluster)
        assert fs.read("/reports/count") == b"2"


@pytest.mark.cluster
async def test_web_application_stores_uploads_and_serves_ranges(videos: aiohttp.ClientSession) -> None:
    async def get(**headers: str) -> tuple[int, str | None, bytes]:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        async with videos.get("/videos/a", headers=named) as response:
            return response.status, response.headers.get("Content-Range"), await response.read()

    assert await get() == (404, None, b"")
    async with videos.post("/videos/a", data={"file": io.BytesIO(VIDEO)}) as response:
        assert await response.json() == len(VIDEO)
    assert await get() == (200, None, VIDEO)
    assert await get(Range="bytes=0-0") == (206, "bytes 0-0/3000000", VIDEO[:1])
    assert await get(Range="bytes=5-1999999") == (206, "bytes 5-1999999/3000000", VIDEO[5:2_000_000])
    assert await get(Range="bytes=2999990-") == (206, "bytes 2999990-2999999/3000000", VIDEO[-10:])
    assert await get(Range="bytes=3000000-") == (416, "bytes */3000000", b"")
    assert await get(Range="bytes=5-", If_Range='"another version"') == (200, None, VIDEO)
