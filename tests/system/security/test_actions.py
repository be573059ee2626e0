"""Grants that list actions: each request needs exactly its actions, also where it reaches its goal indirectly."""

import itertools
from collections.abc import AsyncIterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp
import pytest

from raftfs import AsyncClient, errors
from raftfs.common.permissions import ACTIONS
from raftfs.common.protocol.routes import ROUTES
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.system.security.canary_cluster import CANARIES, Caller, CanaryCluster, plant_canaries
from tests.system.security.route_table import Body, fill_in, rows_of
from tests.system.security.token_requests import AUTH, ROOT, HttpResponse

Setup = Sequence[tuple[str, str, Body]]
_numbers = itertools.count(10**30)


class Case(NamedTuple):
    """A request that succeeds with ``actions``, and is forbidden with all others plus all but one of these. The actions
    ``alternatives`` would do as well. ``<old>`` is a revision before the last setup request."""

    actions: str
    request: str
    body: Body = None
    before: Setup = ()
    alternatives: str = ""


_F = "/team/w/<n>"
_FILE = [("PUT", f"/v1/files{_F}?parents", b"old")]
_REPLACED = [*_FILE, ("PUT", f"/v1/files{_F}", b"new")]
_REMOVED = [*_FILE, ("DELETE", f"/v1/files{_F}", None)]
_TRASHED = {"path": _F, "deleted_at": 2**40}
_BUCKET = [("PUT", "/v1/buckets/<n>", {})]
_VERSIONED = [("PUT", "/v1/buckets/<n>", {"versioning": "Enabled"})]
_UPLOAD = [("PUT", f"/v1/uploads?path={_F}&upload=<n>", b"x")]
_WORM = [("PUT", "/v1/files/team/worm/<n>", b"x")]
_RETENTION = {"mode": "governance", "retain_until_ms": 2**42}
_MOVE = {"from": _F, "to": f"{_F}-2"}
_NULL_COPY = {"source": "/<n>/f", "version_id": "null", "target": _F}
_NULL = [*_BUCKET, ("PUT", "/v1/files/<n>/f", b"null")]
_OLD_NULL = [*_NULL, ("PATCH", "/v1/buckets/<n>", {"versioning": "Enabled"}), ("PUT", "/v1/files/<n>/f", b"new")]
_SEES_ATTRIBUTES = "list,get-tags,get-retention,tag,set-retention,set-legal-hold,publish"
_WRITER = ",".join(ACTIONS)


def _transaction(*operations: dict[str, Any]) -> dict[str, Any]:
    return {"do": list(operations)}


CASES = [
    Case("get", f"GET /v1/files{_F}", before=_FILE),
    Case("get", f"HEAD /v1/files{_F}", before=_FILE, alternatives=_SEES_ATTRIBUTES),
    Case("get", f"GET /v1/files{_F}?revision=<old>", before=[*_FILE, *_BUCKET], alternatives="get-versions"),
    Case("get-versions", f"GET /v1/files{_F}?revision=<old>", before=_REPLACED),
    Case("get-versions", f"GET /v1/files{_F}?revision=<old>", before=_REMOVED),
    Case("get-versions", f"GET /v1/export/ranges?paths={_F}&ranges=<old>-0-1", before=_REPLACED),
    Case("get,list,get-versions", f"GET /v1/export/entries?paths={_F}&data_since=0&revision=<old>", before=_REPLACED),
    Case("get,list,get-versions", f"GET /v1/archive{_F}?revision=<old>", before=_REPLACED),
    Case("get,list", f"GET /v1/archive{_F}", before=_FILE),
    Case("get,list", "GET /v1/export?path=/team/moved"),
    Case("list", "GET /v1/dirs/team"),
    Case("list", "GET /v1/watch?prefix=/team&since=0&progress"),
    Case("list-versions", f"GET /v1/history{_F}", before=_REPLACED),
    Case("list,get-retention", "GET /v1/retention?path=/team/worm"),
    Case("get-settings", "GET /v1/buckets/team"),
    Case("get-settings", "GET /v1/policies/team", alternatives="get-policy"),
    Case("get-settings", "GET /v1/lifecycle/team", alternatives="get-lifecycle"),
    Case("get-settings", "GET /v1/quotas/team"),
    Case("put", f"PUT /v1/files{_F}/a/b?parents", b"x"),
    Case("put", f"PUT /v1/files{_F}", bytes(300_000), _FILE),
    Case("put", f"PUT /v1/dirs{_F}?parents"),
    Case("put", "PUT /v1/dirs/team?parents", alternatives="create-bucket"),
    Case("put", f"PATCH /v1/files{_F}", {"metadata": {"a": "b"}}, _FILE),
    Case("put", "POST /v1/compose", {"path": _F, "parts": [{"upload": "<n>"}]}, _UPLOAD),
    Case("put,get", "POST /v1/compose", {"path": f"{_F}-2", "parts": [{"path": _F}]}, _FILE),
    Case("put,get-versions", "POST /v1/compose", {"path": _F, "parts": [{"path": _F, "revision": "<old>"}]}, _REPLACED),
    Case("put,get", "POST /v1/copy-version", {"source": _F, "target": f"{_F}-2"}, _FILE),
    Case("put,get,publish", "POST /v1/copy-version", {"source": _F, "target": _F, "acl": "public-read"}, _FILE),
    Case("put,get", "POST /v1/copy-version", _NULL_COPY, _NULL),
    Case("put,get,get-versions", "POST /v1/copy-version", _NULL_COPY, _OLD_NULL),
    Case("put,get", f"PUT /v1/files{_F}?if_etag=*", b"x", _FILE, alternatives=_SEES_ATTRIBUTES),
    Case("put,publish", f"PUT /v1/files{_F}?parents&acl=public-read", b"x"),
    Case("put,set-legal-hold", "PUT /v1/files/team/worm/<n>?legal_hold", b"x"),
    Case("put,set-retention", f"PUT /v1/files/team/worm/<n>?retention_mode=governance&retain_until_ms={2**42}", b"x"),
    Case("put,create-bucket", "PUT /v1/files/<n>/f?parents", b"x"),
    Case("put,create-bucket", "PUT /v1/dirs/<n>/d?parents"),
    Case("put,get,list", "POST /v1/copy", _MOVE, _FILE),
    Case("put,get,list,delete", "POST /v1/copy", _MOVE | {"replace": True}, _FILE),
    Case("put,get,list,delete", "POST /v1/rename", _MOVE, _FILE),
    Case("put,get,list,get-versions", "POST /v1/undelete", {"from": _F}, _REMOVED),
    Case(_WRITER, "POST /v1/rename", {"from": "/<n>", "to": _F}, _BUCKET),
    Case(_WRITER, "POST /v1/copy", {"from": "/team/moved", "to": "/<n>"}),
    Case("delete", f"DELETE /v1/files{_F}", before=_FILE),
    Case("delete", f"DELETE /v1/dirs{_F}?recursive", before=[("PUT", f"/v1/files{_F}/f?parents", b"x")]),
    Case("delete-versions", "POST /v1/forget", {"path": _F, "revisions": ["<old>"]}, _REPLACED),
    Case("delete-versions,list-versions", "POST /v1/forget/trash", {"files": [_TRASHED]}, _REMOVED),
    Case("delete", f"DELETE /v1/files{_F}/f?as_key", before=_FILE),
    Case("delete", "POST /v1/delete-keys", {"keys": [{"path": f"{_F}/f", "version_id": "null"}]}, _FILE),
    Case("delete-versions", "POST /v1/delete-keys", {"keys": [{"path": "/<n>/f", "version_id": "null"}]}, _VERSIONED),
    Case("put", "POST /v1/directory-keys", {"path": _F, "metadata": {}}),
    Case("put,publish,get", "POST /v1/directory-keys", {"path": _F, "metadata": {}, "public": True}),
    Case("tag", f"PATCH /v1/files{_F}", {"metadata": {"s3:tags": "a=b"}}, _FILE),
    Case("list-uploads", "GET /v1/uploads?path=/team&beginning=t"),
    Case("put", "GET /v1/uploads?path=/team&beginning=<n>", alternatives="list-uploads,list-parts,abort-uploads"),
    Case("abort-uploads", "DELETE /v1/uploads/<n>", before=_UPLOAD, alternatives="put"),
    Case("lock", "POST /v1/leases", {"name": _F, "holder": "x"}),
    Case("lock", f"POST /v1/waiters{_F}?waiter=a"),
    Case("set-retention", "POST /v1/retention", {"path": "/team/worm/<n>", **_RETENTION}, _WORM),
    Case("set-legal-hold", "POST /v1/legal-hold", {"path": "/team/worm/<n>", "legal_hold": True}, _WORM),
    Case("publish,get", "POST /v1/public", {"path": _F, "public": True}, _FILE),
    Case("publish,get,list", "POST /v1/shares", {"path": "/<n>", "public": True}, _BUCKET),
    Case("publish,get,list", "PUT /v1/policies/<n>", {"document": '{"Statement": []}'}, _BUCKET),
    Case("publish", "PATCH /v1/buckets/<n>", {"public_access_block": {}}, _BUCKET),
    Case("create-bucket", "PUT /v1/buckets/<n>", {"ownership": "ObjectWriter"}),
    Case("create-bucket", "PUT /v1/dirs/<n>"),
    Case("create-bucket,set-versioning", "PUT /v1/buckets/<n>", {"versioning": "Enabled"}),
    Case("delete-bucket", "DELETE /v1/buckets/<n>", before=_BUCKET),
    Case(
        "delete-bucket",
        "DELETE /v1/buckets/<n>",
        before=[*_BUCKET, ("POST", "/v1/shares", {"path": "/<n>", "public": True})],
    ),
    Case("delete-bucket", "DELETE /v1/buckets/<n>", before=[*_VERSIONED, ("DELETE", "/v1/dirs/<n>", None), *_BUCKET]),
    Case("delete-bucket,delete-versions", "DELETE /v1/dirs/<n>", before=_VERSIONED),
    Case("delete-bucket,delete,delete-versions", "DELETE /v1/buckets/<n>?force", before=_BUCKET),
    Case("set-versioning", "PATCH /v1/buckets/<n>", {"versioning": "Suspended"}, _VERSIONED),
    Case("set-versioning", "PATCH /v1/files/<n>", {"metadata": {"s3:versioning": "Suspended"}}, _BUCKET),
    Case("set-lifecycle", "PUT /v1/lifecycle/<n>", {"rules": [{"id": "a"}]}, _BUCKET),
    Case("set-notifications", "PATCH /v1/buckets/<n>", {"notifications": []}, _BUCKET),
    Case("delete-versions", "PATCH /v1/buckets/<n>", {"expendable_history": True}, _BUCKET),
    Case("configure", "PATCH /v1/buckets/<n>", {"tags": {"a": "b"}}, _BUCKET),
    Case("configure", "PATCH /v1/files/<n>", {"metadata": {"s3:cors": "[]"}}, _BUCKET),
    Case(
        "put,delete",
        "POST /v1/transactions",
        _transaction({"op": "remove", "path": _F}, {"op": "mkdir", "path": _F}),
        _FILE,
    ),
    Case("get", "POST /v1/transactions", {"if": [{"path": _F}]}, _FILE, f"{_SEES_ATTRIBUTES},put,delete"),
]


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[CanaryCluster]:
    async with InProcessCluster(tmp_path, nodes=1, auth=AUTH) as cluster, aiohttp.ClientSession() as session:
        world = CanaryCluster(session, cluster.urls[0])
        await plant_canaries(world)
        await world.do("PUT", "/v1/dirs/team/w?parents")
        yield world


async def _create_key(world: CanaryCluster, role: str, scope: str = "/") -> Caller:
    return await world.create_token(f"key{next(_numbers)}", role, scope)


async def _prepare(world: CanaryCluster, before: Setup) -> dict[str, Any]:
    number = f"{next(_numbers):032d}"
    values = {**world.values, "n": number, "r": number[::-1], "name": number[::-1][:12]}
    for method, target, body in before:
        values["old"] = (await world.do("GET", "/v1/bookmark"))["revision"]
        await world.do(method, fill_in(target, values), fill_in(body, values))
    return values


async def test_every_request_needs_exactly_its_actions(world: CanaryCluster) -> None:
    keys: dict[frozenset[str], Caller] = {}

    async def send(case: Case, values: dict[str, Any], actions: frozenset[str]) -> HttpResponse:
        if actions not in keys:
            keys[actions] = await _create_key(world, ",".join(actions))
        method, target = fill_in(case.request, values).split()
        return await world.send(method, target, fill_in(case.body, values), token=keys[actions].token)

    problems = []
    for case in CASES:
        values = await _prepare(world, case.before)
        needed = frozenset(case.actions.split(","))
        for action in sorted(needed):
            response = await send(case, values, frozenset(ACTIONS) - {action, *case.alternatives.split(",")})
            if response.status != 403:
                problems.append(f"{case.request} without {action}: {response.status} {response.body[:200]!r}")
        response = await send(case, values, needed)
        if response.status >= 300:
            problems.append(f"{case.request} with {case.actions}: {response.status} {response.body[:200]!r}")
    assert not problems, "\n".join(problems)


async def test_no_route_takes_a_list_of_actions_for_a_role(world: CanaryCluster) -> None:
    """One key may only upload, and the other has an action that no row of the route table needs."""
    uploader = await _create_key(world, "put", "/team")
    bystander = await _create_key(world, "set-notifications")
    stranger = Caller("token", "reader", "/tea")
    problems = []
    for _, method, row in rows_of(ROUTES):
        values = await _prepare(world, row.before)
        target, body = fill_in(row.target, values), fill_in(row.body, values)
        for key in (bystander, uploader):
            response = await world.send(method, target, body, token=key.token, headers=row.headers)
            if key is bystander and not row.allowed(stranger) and response.status != 403:
                problems.append(f"{method} {row.target} as {key}: {response.status}")
            shown = f"{response.headers} {response.body!r}"
            hidden = [name for name in CANARIES if name not in f"{target} {body!r} {row.headers}"]
            problems += [f"{method} {row.target} as {key}: {name}" for name in hidden if name in shown]
    assert not problems, "\n".join(problems)


async def test_writes_and_exports_reveal_no_more_than_the_actions_allow(world: CanaryCluster) -> None:
    uploader = await _create_key(world, "put", "/team")
    patched = await world.do("PATCH", "/v1/files/team/f", {"metadata": {"a": "b"}}, token=uploader.token)
    appended = await world.do(
        "PATCH", "/v1/files/team/f", b"x", token=uploader.token, headers={"Raftfs-Append": "true"}
    )
    assert patched["metadata"] == appended["metadata"] == {}

    application = await _create_key(world, "get,list", "/team")
    values = await _prepare(world, _REPLACED)
    target = fill_in(f"/v1/export?path={_F}&revision=<old>&data_since=0", values)
    assert (await world.do("GET", target))["entries"][0]["data"]
    assert not (await world.do("GET", target, token=application.token))["entries"][0]["data"]


async def test_below_admits_a_directory_but_no_file_at_the_prefix(world: CanaryCluster) -> None:
    key = await _create_key(world, "get,put,delete,list,below", "/team/table")
    await world.do("PUT", "/v1/files/team/table", b"x")
    for method in ("GET", "PUT", "DELETE"):
        assert (await world.send(method, "/v1/files/team/table", token=key.token)).status == 403
    await world.do("DELETE", "/v1/files/team/table")

    marker = _transaction(
        {"op": "mkdir", "path": "/team/table"}, {"op": "metadata", "path": "/team/table", "metadata": {"a": "b"}}
    )
    await world.do("POST", "/v1/transactions", marker, token=key.token)
    await world.do("PUT", "/v1/files/team/table/f", b"x", token=key.token)
    listing = await world.do("GET", "/v1/dirs/team", token=key.token)
    assert [entry["path"] for entry in listing["entries"]] == ["/team/table"]
    await world.do("DELETE", "/v1/dirs/team/table?recursive", token=key.token)


async def test_backup_key_cannot_destroy_a_version(world: CanaryCluster) -> None:
    async with AsyncClient(world.url, token=ROOT) as root:
        await root.buckets.create("backups", versioning="Enabled")
        token = await root.admin.tokens.create("backup", ["reader,put,delete:/backups", "writer:/team/w/scratch"])
        async with AsyncClient(world.url, token=token) as key:
            first = await key.write("/backups/d/f", b"first", parents=True)
            attempts = [
                partial(key.history.delete, "/backups/d/f", first.revision),
                partial(key.rename, "/backups/d/f", "/team/w/scratch"),  # to delete its versions there
                partial(key.buckets.set, "backups", versioning="Suspended"),
                partial(key.rename, "/backups", "/team/w/scratch"),
                partial(key.buckets.delete, "backups", force=True),
            ]
            for attempt in attempts:
                with pytest.raises(errors.Forbidden):
                    await attempt()
            await key.write("/backups/d/f", b"second")
            await key.rename("/backups/d/f", "/backups/d/g")
            await key.remove("/backups/d/g")
            assert first.version_id
            kept = await key.history.show("/backups/d/f", first.version_id)
            assert kept is not None
            assert kept.revision == first.revision


async def test_upload_key_can_put_a_private_tree_into_a_bucket(world: CanaryCluster, tmp_path: Path) -> None:
    local = tmp_path / "tree"
    local.mkdir(0o700)
    (local / "d").mkdir(0o700)
    (local / "d/f").touch(0o600)
    async with AsyncClient(world.url, token=ROOT) as root:
        await root.buckets.create("private-trees")
        token = await root.admin.tokens.create("private-trees", ["put:/private-trees"])
        async with AsyncClient(world.url, token=token) as key:
            await key.put_tree(local, "/private-trees")
            await key.put_tree(local, "/private-trees")
        assert (await root.stat("/private-trees/d")).metadata == {"mode": "040700"}
        assert (await root.stat("/private-trees/d/f")).metadata == {"mode": "0100600"}
