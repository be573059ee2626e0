"""A public directory or a share link shows only the current state, whichever revision a request names."""

import io
import zipfile
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftfs import AsyncClient
from raftfs.server.state.queries.listing import ListingQuery, encode_listing_cursor
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.system.security.token_requests import AUTH, ROOT, new_token, send


@pytest.fixture
async def fs(tmp_path: Path) -> AsyncIterator[AsyncClient]:
    async with (
        InProcessCluster(tmp_path, nodes=1, auth=AUTH) as cluster,
        AsyncClient(cluster.urls, token=ROOT) as fs,
    ):
        for name in ("a", "b/1", "b/2", "c", "z-secret"):
            await fs.write(f"/site/{name}", b"secret", metadata={"note": "secret"}, parents=True)
        yield fs


@pytest.mark.parametrize("removed", ["before", "after"])
async def test_public_requests_never_reveal_removed_or_replaced_files(fs: AsyncClient, removed: str) -> None:
    """``removed`` says whether the files are removed before or after the directory is shared."""
    url, old = fs.options.endpoints[0], await fs.revision()
    await fs.snapshots.create("old")
    if removed == "after":
        await fs.shares.create("/site", public=True)
    await fs.remove("/site/z-secret")
    for name in ("a", "b/1", "b/2", "c"):
        await fs.write(f"/site/{name}", b"new")
    await fs.shares.create("/site", public=True)
    link = (await fs.shares.create("/site")).removeprefix(url)
    cursors = [
        f"/v1/dirs/site?{text}cursor={encode_listing_cursor(query, old, ['a'])}"
        for text, query in (
            ("", ListingQuery("/site", False, None)),
            ("recursive&", ListingQuery("/site", True, None)),
            ("glob=*&", ListingQuery("/site", False, "*")),
        )
    ]
    for target in cursors:
        assert b"z-secret" in (await send(url, "GET", target, ROOT)).body, "the cursor is valid"
    routes = (
        "/v1/files/site/a?",
        "/v1/files/site/z-secret?",
        "/v1/dirs/site?",
        "/v1/dirs/site?order=keys&",
        "/v1/dirs/site?glob=z*&",
        "/v1/archive/site?",
        "/v1/archive/site?names=z-secret&",
        "/v1/thumbnails/site/a?",
        "/v1/markdown/site/a?",
        "/v1/export?path=/site&",
        "/v1/export/written?path=/site&",
        "/v1/history/site?",
        "/v1/watch?prefix=/site&",
        f"{link}?",
        f"{link}/a?",
        f"{link}?download&",
    )
    pasts = (f"revision={old}", "snapshot=old", "time_ms=1", "since=0", "removed", "consistency=stale")
    targets = [*cursors, *(f"{one}&revision={old}" for one in cursors), *(a + b for a in routes for b in pasts)]
    outsider = await new_token(url, "stranger", "reader:/other")
    for target in targets:
        for token, more in ((None, ""), (outsider, ""), (ROOT, "&public")):
            response = await send(url, "GET", target + more, token)
            shown = response.body.replace(b"z-secret", b"") if "z-secret" in target else response.body
            assert b"secret" not in shown + str(response.headers).encode(), (target, token)
    with zipfile.ZipFile(io.BytesIO((await send(url, "GET", f"{link}?download")).body)) as archive:
        assert archive.read("site/c") == b"new"


async def test_public_listing_continues_after_changes(fs: AsyncClient) -> None:
    """Pagination continues even if the directory in which the last page ended has been removed."""
    url, target = fs.options.endpoints[0], "/v1/dirs/site?recursive&limit=3"
    await fs.shares.create("/site", public=True)
    first = (await send(url, "GET", target)).json
    assert [one["path"] for one in first["entries"]] == ["/site/a", "/site/b", "/site/b/1"]
    await fs.remove("/site/b", recursive=True)
    await fs.remove("/site/z-secret")
    second = (await send(url, "GET", f"{target}&cursor={first['next']}")).json
    assert ([one["path"] for one in second["entries"]], second["next"]) == (["/site/c"], None)
