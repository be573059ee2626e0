"""The dashboard's static files, and the traffic counters behind its charts."""

from __future__ import annotations

import io
import re

import aiohttp

from raftfs.models import ClusterStatus, TrafficReport


async def test_the_page_and_all_that_it_loads_come_from_here(url: str, http: aiohttp.ClientSession) -> None:
    types = {"html": "text/html", "css": "text/css", "js": "text/javascript", "svg": "image/svg+xml"}
    todo, seen = ["/"], set()
    while todo:
        path = todo.pop()
        seen.add(path)
        async with http.get(url + path) as answer:
            text = await answer.text()
            assert answer.status == 200, path
            assert answer.content_type == types[path.partition(".")[2] or "html"]
            policy = answer.headers["Content-Security-Policy"]
            assert "default-src 'none'" in policy
            assert "unsafe" not in policy
        async with http.get(url + path, headers={"If-None-Match": answer.headers["ETag"]}) as again:
            assert (again.status, await again.read()) == (304, b"")
        assert not re.search(r'["`]/(ui|v1)/', text), f"{path} leaves a proxy's folder"
        named = re.findall(r'(?:href|src)="ui/([^"]+)"', text) + re.findall(r'from "\./([^"]+)"', text)
        named = [f"/ui/{name}" for name in named]
        todo += [name for name in named if name not in seen and name not in todo]
    assert len(seen) > 10
    async with http.get(f"{url}/ui/../page.py") as answer:
        assert answer.status == 404
    async with http.get(f"{url}/ui/nothing.js") as answer:
        assert (answer.status, (await answer.json())["code"]) == (404, "no_such_route")


async def test_what_a_node_answers_is_counted(url: str, http: aiohttp.ClientSession) -> None:
    async def traffic() -> TrafficReport:
        async with http.get(f"{url}/v1/cluster") as answer:
            (member,) = ClusterStatus.model_validate_json(await answer.read()).members
            assert member.traffic is not None
            return member.traffic

    async with http.put(f"{url}/v1/files/short", data=b"ten bytes.") as answer:
        assert answer.status == 201
    earlier = await traffic()
    async with http.get(f"{url}/v1/files/short") as answer:
        assert await answer.read() == b"ten bytes."
    before = await traffic()
    assert before.bytes_out - earlier.bytes_out == 10
    assert await traffic() == before, "looking at it is no work"
    for size in (10, 2_000_000):
        async with http.put(f"{url}/v1/files/f", data=io.BytesIO(bytes(size))) as answer:
            assert answer.status in (200, 201)
    async with http.get(f"{url}/v1/files/f") as answer:
        assert len(await answer.read()) == 2_000_000
    after = await traffic()
    assert (after.writes - before.writes, after.reads - before.reads) == (2, 1)
    assert after.bytes_in - before.bytes_in == 2_000_010
    assert after.bytes_out - before.bytes_out > 2_000_000
    assert sum(after.write_times) - sum(before.write_times) == 1, "long ones are not timed"
    assert sum(after.read_times) == sum(before.read_times)
