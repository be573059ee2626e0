"""Listing quotas over HTTP and through the client library."""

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
    kept = {"kept_files": 0, "kept_bytes": 0, "counts_kept": True, "unfinished_bytes": 0}
    assert page["quotas"][0] == {"path": "/a", "files": 1, "bytes": 3, "files_max": None, "bytes_max": 12, **kept}
    status, page = await api("GET", f"quotas?limit=2&after={page['next']}")
    assert (status, [one["path"] for one in page["quotas"]], page["next"]) == (200, ["/ä <b>"], None)
    assert (await api("GET", "quotas?limit=0"))[0] == 400
    async with AsyncClient(url) as client:
        assert [one.path for one in await client.admin.quotas.list()] == ["/a", "/b", "/ä <b>"]


async def test_a_transaction_stages_the_successors_of_all_files_in_full_directories(url: str) -> None:
    data = bytes(2**18)
    async with AsyncClient(url) as client:
        for directory in ("/a", "/b"):
            await client.write(f"{directory}/old", data * 12, parents=True)
            await client.admin.quotas.set(directory, bytes_max=len(data) * 12)
        async with client.transaction() as tx:
            tx.remove("/a/old")
            tx.remove("/b/old")
            for number in range(12):  # every batch starts with a file of /a
                tx.write(f"/a/{number}", data)
                tx.write(f"/b/{number}", data)
        assert [quota.files for quota in await client.admin.quotas.list()] == [12, 12]
