"""No route shows or restores the past of a name to its new owner. A token for the parent has all of it."""

import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import NamedTuple

import pytest

from raftfs import AsyncClient, errors
from raftfs.common.revisions import StoreRevision
from raftfs.server.state.queries.listing import ListingQuery, encode_listing_cursor
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.system.security.token_requests import AUTH, ROOT, new_token, send

HOME = "/home/alice"
UPLOAD = "0123456789abcdef" * 2


class Site(NamedTuple):
    """``old``: a revision of the earlier HOME. ``version_id``: that of its ``f``."""

    url: str
    root: AsyncClient
    newcomer: str
    parent: str
    old: StoreRevision
    version_id: str


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    async with (
        InProcessCluster(tmp_path, nodes=1, auth=AUTH) as cluster,
        AsyncClient(cluster.urls, token=ROOT) as root,
    ):
        url = root.options.endpoints[0]
        await root.buckets.create("home", versioning="Enabled", object_lock=True)
        await root.write(f"{HOME}/secret-dir/secret-name", b"secret", parents=True)
        started = await send(
            url,
            "POST",
            f"/v1/uploads?path={HOME}/secret-upload&upload={UPLOAD}",
            ROOT,
            Upload_Length="9",
            Tus_Resumable="1.0.0",
        )
        assert started.status == 201, started.body
        written = await root.write(f"{HOME}/f", b"secret", metadata={"note": "secret"})
        hold = {"path": f"{HOME}/secret-dir/secret-name", "legal_hold": True}
        assert (await send(url, "POST", "/v1/legal-hold", ROOT, hold)).status == 204
        await root.write(f"{HOME}/secret-trash", b"secret")
        old = await root.revision()
        await root.snapshots.create("secret-snapshot")
        await root.remove(f"{HOME}/secret-trash")
        await root.remove(HOME, recursive=True)
        await root.write(f"{HOME}/g", b"own", parents=True)
        newcomer = await new_token(url, "newcomer", f"writer:{HOME}")
        parent = await new_token(url, "parent", "writer:/home")
        assert written.version_id is not None
        yield Site(url, root, newcomer, parent, old, written.version_id)


async def test_no_read_shows_the_earlier_owner(site: Site) -> None:
    at = f"revision={site.old}"
    time_ms = (await site.root.stat(f"{HOME}/secret-trash", at=site.old)).modified_ms
    cursor = encode_listing_cursor(ListingQuery(HOME, False, None), site.old, ["a"])
    top_cursor = encode_listing_cursor(ListingQuery("/home", True, None), site.old, ["a"])
    targets = [
        f"/v1/files{HOME}/f?{at}",
        f"/v1/files{HOME}/f?{at}&consistency=stale",
        f"/v1/files{HOME}/f?version_id={site.version_id}",
        f"/v1/dirs{HOME}?{at}",
        f"/v1/dirs{HOME}?{at}&order=keys",
        f"/v1/dirs{HOME}?time_ms={time_ms}",
        f"/v1/dirs{HOME}?cursor={cursor}",
        f"/v1/dirs/?{at}&recursive",
        f"/v1/dirs/home?{at}&recursive&order=keys",
        f"/v1/dirs/home?recursive&cursor={top_cursor}",
        f"/v1/archive{HOME}?{at}",
        f"/v1/history{HOME}/f",
        f"/v1/history{HOME}/f?version_id={site.version_id}",
        f"/v1/history{HOME}?recursive",
        f"/v1/history{HOME}?recursive&limit=1&after=g",
        f"/v1/history{HOME}?removed",
        f"/v1/history{HOME}?removed&recursive",
        f"/v1/export?path={HOME}&{at}",
        f"/v1/export/entries?paths={HOME}/f&{at}",
        f"/v1/export/ranges?paths={HOME}/f&ranges={site.old}-0-6",
        f"/v1/export/versions?path={HOME}",
        f"/v1/export/versions?path={HOME}&{at}&all_files",
        f"/v1/export/written?path={HOME}",
        f"/v1/retention?path={HOME}&limit=1",
        f"/v1/uploads?path={HOME}&limit=1",
        "/v1/snapshots",
    ]
    for target in targets:
        assert b"secret" in (await send(site.url, "GET", target, site.parent)).body, target
        response = await send(site.url, "GET", target, site.newcomer)
        assert response.status in (200, 404), target
        assert b"secret" not in response.body, target
    for method, target in (
        ("HEAD", f"/v1/files{HOME}/f?{at}"),
        ("HEAD", f"/v1/dirs{HOME}/secret-dir?{at}"),
        ("GET", f"/v1/uploads/{UPLOAD}?path={HOME}/secret-upload"),
    ):
        assert (await send(site.url, method, target, site.parent)).status == 200, target
        assert (await send(site.url, method, target, site.newcomer)).status == 404, target
    assert (await send(site.url, "GET", f"/v1/thumbnails{HOME}/f?{at}", site.newcomer)).status == 404


async def test_no_command_reaches_the_earlier_owner(site: Site) -> None:
    file = f"{HOME}/f"
    revision = (await site.root.stat(file, at=site.old)).revision
    requests = [
        ("/v1/undelete", {"source": file, "target": f"{HOME}/1"}),
        ("/v1/undelete", {"source": file, "target": f"{HOME}/2", "revision": site.old}),
        ("/v1/undelete", {"source": f"{HOME}/secret-dir", "target": f"{HOME}/3", "as_removed": True}),
        ("/v1/copy-version", {"source": file, "target": f"{HOME}/4", "version_id": site.version_id}),
        ("/v1/compose", {"path": f"{HOME}/5", "parts": [{"path": file, "revision": site.old}]}),
        ("/v1/version-tags", {"path": file, "version_id": site.version_id, "tags": {"a": "b"}}),
        ("/v1/legal-hold", {"path": file, "revision": revision, "legal_hold": True}),
        ("/v1/transactions", {"operations": [{"op": "revert", "path": file, "revision": site.old}]}),
        ("/v1/compose", {"path": f"{HOME}/6", "parts": [{"upload": UPLOAD}]}),
    ]
    for target, body in requests:
        assert (await send(site.url, "POST", target, site.newcomer, body)).status == 404, body
    async with AsyncClient(site.url, token=site.newcomer) as fs:
        (marker,) = (await site.root.history.list(file)).removals
        await fs.history.delete(file, [marker.revision, revision])
        await fs.history.delete(file, version_ids=[marker.version_id or "", site.version_id])
        assert [entry.name async for entry in fs.list(HOME)] == ["g"]
    for target, body in requests:
        response = await send(site.url, "POST", target, site.parent, body)
        assert response.status < 300, (body, response.body)


async def test_emptying_the_trash_leaves_the_versions_of_the_earlier_owner(site: Site) -> None:
    file = f"{HOME}/f"
    await site.root.write(file, b"own")
    await site.root.remove(file)
    deleted_at = await site.root.revision()
    body = {"files": [{"path": path, "deleted_at": deleted_at} for path in (file, f"{HOME}/secret-trash")]}
    response = await send(site.url, "POST", "/v1/forget/trash", site.newcomer, body)
    assert [one["result"] for one in json.loads(response.body)["results"]] == ["deleted", "skipped"]
    assert [one.version_id for one in (await site.root.history.list(file)).versions] == [site.version_id]
    assert len((await site.root.history.list(f"{HOME}/secret-trash")).versions) == 1
    assert not await site.root.exists(file)


async def test_watch_reports_only_that_the_earlier_owner_is_gone(site: Site) -> None:
    seen = []
    async with AsyncClient(site.url, token=site.newcomer) as fs, fs.watch(HOME, since=StoreRevision(0)) as events:
        async for event in events:
            seen += [(one.change, one.path) for one in event.changes]
            if seen[-1][1] == f"{HOME}/g":
                break
    assert seen == [("reset", HOME), ("created", f"{HOME}/g")]


async def test_owner_keeps_the_past_of_its_subdirectories(site: Site) -> None:
    async with AsyncClient(site.url, token=site.newcomer) as fs:
        first = await fs.write(f"{HOME}/d/f", b"first", parents=True)
        await fs.remove(f"{HOME}/d", recursive=True)
        await fs.write(f"{HOME}/d/g", b"second", parents=True)
        assert await fs.read(f"{HOME}/d/f", revision=first.revision) == b"first"
        await fs.trash.restore(f"{HOME}/d/f")
        assert await fs.read(f"{HOME}/d/f") == b"first"
        with pytest.raises(errors.NotFound):
            await fs.read(f"{HOME}/f", at=site.old)


async def test_origin_of_a_move_is_named_only_to_those_who_have_its_history(tmp_path: Path) -> None:
    async with (
        InProcessCluster(tmp_path, nodes=1, auth=AUTH) as cluster,
        AsyncClient(cluster.urls, token=ROOT) as root,
    ):
        await root.mkdir("/shared")
        await root.write(f"{HOME}/secret-name", b"x", parents=True)
        owner = await root.admin.tokens.create("owner", ["reader:/shared", f"reader:{HOME}"])
        await root.rename(f"{HOME}/secret-name", "/shared/f")

        async def origin_for(token: str) -> str | None:
            async with AsyncClient(cluster.urls, token=token) as fs:
                return (await fs.history.list("/shared/f")).versions[0].moved_from

        assert await origin_for(owner) == f"{HOME}/secret-name"
        assert await origin_for(await root.admin.tokens.create("outsider", ["reader:/shared"])) is None
        await root.remove(HOME, recursive=True)
        await root.mkdir(HOME)
        newcomer = await root.admin.tokens.create("newcomer", ["reader:/shared", f"reader:{HOME}"])
        assert await origin_for(newcomer) is None
