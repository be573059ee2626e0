"""Listing quotas over HTTP and through the client library."""

from __future__ import annotations

from raftfs import AsyncClient
from tests.server.api.calls import ApiDriver


async def test_quotas_are_listed_page_by_page(api: ApiDriver, url: str) -> None:
    assert await api("GET", "quotas") == (200, {"quotas": [], "next": None})
    for name in ("b", "a", "ä%20%3Cb%3E", "without"):
        await api("PUT", f"files/{name}/f?parents", b"123")
        if name != "without":
            await api("PUT", f"quotas/{name}", {"bytes_max": 12})
    status, page = await api("GET", "quotas?limit=2")
    assert (status, [one["path"] for one in page["quotas"]]) == (200, ["/a", "/b"])
    kept = {"kept_files": 0, "kept_bytes": 0, "counts_kept": True}
    assert page["quotas"][0] == {"path": "/a", "files": 1, "bytes": 3, "files_max": None, "bytes_max": 12, **kept}
    status, page = await api("GET", f"quotas?limit=2&after={page['next']}")
    assert (status, [one["path"] for one in page["quotas"]], page["next"]) == (200, ["/ä <b>"], None)
    assert (await api("GET", "quotas?limit=0"))[0] == 400
    async with AsyncClient(url) as client:
        assert [one.path for one in await client.admin.quotas.list()] == ["/a", "/b", "/ä <b>"]
