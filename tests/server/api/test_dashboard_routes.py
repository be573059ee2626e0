"""The dashboard's static files, and the traffic counters behind its charts."""

import io
import re
from importlib.resources import files
from pathlib import Path
from urllib.parse import urljoin

import aiohttp

from raftfs.models import ClusterStatus, TrafficReport


async def test_dashboard_and_all_its_assets_are_served_by_the_node(url: str, http: aiohttp.ClientSession) -> None:
    types = {"html": "text/html", "css": "text/css", "js": "text/javascript", "svg": "image/svg+xml"}
    todo, seen = ["/"], set()
    while todo:
        path = todo.pop()
        seen.add(path)
        async with http.get(url + path) as response:
            text = await response.text()
            assert response.status == 200, path
            assert response.content_type == types[path.partition(".")[2] or "html"]
            policy = response.headers["Content-Security-Policy"]
            assert "default-src 'none'" in policy
            assert "unsafe" not in policy
        async with http.get(url + path, headers={"If-None-Match": response.headers["ETag"]}) as again:
            assert (again.status, await again.read()) == (304, b"")
        assert not re.search(r'["`]/(ui|v1)/', text), f"{path} leaves a proxy's folder"
        named = re.findall(r'(?:href|src)="ui/([^"]+)"', text)
        imported = re.findall(r'from "(\.[^"]+)"', text)
        named = [f"/ui/{name}" for name in named] + [urljoin(path, name) for name in imported]
        todo += [name for name in named if name not in seen and name not in todo]
    static = Path(str(files("raftfs.server.dashboard"))) / "static"
    assert len(seen) == sum(file.is_file() for file in static.rglob("*")), "the page uses every static file"
    async with http.get(f"{url}/ui/../page.py") as response:
        assert response.status == 404
    async with http.get(f"{url}/ui/nothing.js") as response:
        assert (response.status, (await response.json())["code"]) == (404, "no_such_route")


async def test_traffic_counters_count_file_requests_and_bytes(url: str, http: aiohttp.ClientSession) -> None:
    async def traffic() -> TrafficReport:
        async with http.get(f"{url}/v1/cluster") as response:
            (member,) = ClusterStatus.model_validate_json(await response.read()).members
            assert member.traffic is not None
            return member.traffic

    async with http.put(f"{url}/v1/files/short", data=b"ten bytes.") as response:
        assert response.status == 201
    earlier = await traffic()
    async with http.get(f"{url}/v1/files/short") as response:
        assert await response.read() == b"ten bytes."
    before = await traffic()
    assert before.bytes_out - earlier.bytes_out == 10
    assert await traffic() == before, "looking at it is no work"
    for size in (10, 2_000_000):
        async with http.put(f"{url}/v1/files/f", data=io.BytesIO(bytes(size))) as response:
            assert response.status in (200, 201)
    async with http.get(f"{url}/v1/files/f") as response:
        assert len(await response.read()) == 2_000_000
    after = await traffic()
    assert (after.writes - before.writes, after.reads - before.reads) == (2, 1)
    assert after.bytes_in - before.bytes_in == 2_000_010
    assert after.bytes_out - before.bytes_out > 2_000_000
    assert sum(after.write_times) - sum(before.write_times) == 1, "long ones are not timed"
    assert sum(after.read_times) == sum(before.read_times)
