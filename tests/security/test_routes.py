"""Every route, for a client without rights. A route that is missing here was forgotten."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from urllib.parse import urljoin

import pytest

from raftfs.http.routes import ROUTES, Need
from raftfs.testing.inprocess import InProcessCluster

from .web import AUTH, ROOT, ask, let_in

_DELEGATION = {"path": "/theirs/job", "lease": "/theirs/job", "token": 1, "number": 1}
UPLOAD = f"/v1/uploads/{32 * 'a'}"
MOVE = {"from": "/theirs/f", "to": "/theirs/g"}
REQUESTS: dict[tuple[str, str], tuple[str, bytes | dict[str, Any] | None]] = {
    ("files", "GET"): ("/v1/files/theirs/f", None),
    ("files", "PUT"): ("/v1/files/theirs/f", b"x"),
    ("files", "PATCH"): ("/v1/files/theirs/f", {"metadata": {"a": "b"}}),
    ("files", "DELETE"): ("/v1/files/theirs/f", None),
    ("dirs", "GET"): ("/v1/dirs/theirs", None),
    ("dirs", "PUT"): ("/v1/dirs/theirs/d", None),
    ("dirs", "DELETE"): ("/v1/dirs/theirs?recursive", None),
    ("thumbnails", "GET"): ("/v1/thumbnails/theirs/f", None),
    ("archive", "GET"): ("/v1/archive/theirs", None),
    ("export", "GET"): ("/v1/export?path=/theirs", None),
    ("uploads", "OPTIONS"): ("/v1/uploads", None),
    ("uploads", "GET"): ("/v1/uploads?path=/theirs", None),
    ("uploads", "POST"): ("/v1/uploads?path=/theirs/g", None),
    ("uploads", "PUT"): (f"/v1/uploads?path=/theirs/g&upload={32 * 'a'}", b"x"),
    ("upload", "OPTIONS"): (UPLOAD, None),
    ("upload", "HEAD"): (UPLOAD, None),
    ("upload", "PATCH"): (UPLOAD, b"x"),
    ("upload", "DELETE"): (UPLOAD, None),
    ("rename", "POST"): ("/v1/rename", MOVE),
    ("copy", "POST"): ("/v1/copy", MOVE),
    ("undelete", "POST"): ("/v1/undelete", MOVE),
    ("forget", "POST"): ("/v1/forget", {"path": "/theirs/f", "revisions": [1]}),
    ("compose", "POST"): ("/v1/compose", {"path": "/mine/f", "parts": [{"path": "/theirs/f"}]}),
    ("transactions", "POST"): ("/v1/transactions", {"do": [{"op": "mkdir", "path": "/theirs/d"}]}),
    ("history", "GET"): ("/v1/history/theirs/f", None),
    ("watch", "GET"): ("/v1/watch?prefix=/theirs", None),
    ("bookmark", "GET"): ("/v1/bookmark", None),
    ("export/written", "GET"): ("/v1/export/written?path=/theirs", None),
    ("follow", "GET"): ("/v1/follow", None),
    ("follow/lag", "POST"): ("/v1/follow/lag", {"source": "a", "target": "b"}),
    ("quotas/all", "GET"): ("/v1/quotas", None),
    ("quotas", "GET"): ("/v1/quotas/theirs", None),
    ("quotas", "PUT"): ("/v1/quotas/theirs", {"files_max": 0}),
    ("snapshots", "GET"): ("/v1/snapshots", None),
    ("snapshots", "POST"): ("/v1/snapshots", {"name": "backup-x"}),
    ("snapshot", "DELETE"): ("/v1/snapshots/backup-x", None),
    ("cluster/settings", "GET"): ("/v1/cluster/settings", None),
    ("cluster/settings", "PATCH"): ("/v1/cluster/settings", {"history_age_s": 0}),
    ("tokens", "GET"): ("/v1/tokens", None),
    ("tokens", "POST"): ("/v1/tokens", {"name": "x", "certificate": True, "grants": [{"role": "reader"}]}),
    ("token", "DELETE"): ("/v1/tokens/mine", None),
    ("token/s3", "GET"): ("/v1/tokens/mine/s3", None),
    ("shares", "GET"): ("/v1/shares", None),
    ("shares", "POST"): ("/v1/shares", {"path": "/theirs/f", "sha256": 64 * "a"}),
    ("share", "DELETE"): ("/v1/shares/000000000000", None),
    ("leases", "GET"): ("/v1/leases", None),
    ("leases", "POST"): ("/v1/leases", {"name": "/theirs/job", "holder": "x"}),
    ("lease", "PATCH"): ("/v1/leases/theirs/job", {"token": 1}),
    ("lease", "DELETE"): ("/v1/leases/theirs/job", None),
    ("locks", "GET"): ("/v1/locks?path=/theirs/job", None),
    ("locks", "POST"): ("/v1/locks", {"path": "/theirs/job", "type": "write", "lease": "/theirs/job", "token": 1}),
    ("delegations", "GET"): ("/v1/delegations?lease=/theirs/job&token=1", None),
    ("delegations", "POST"): ("/v1/delegations", _DELEGATION),
    ("delegations/return", "POST"): ("/v1/delegations/return", _DELEGATION),
    ("whoami", "GET"): ("/v1/whoami", None),
    ("cluster", "GET"): ("/v1/cluster", None),
    ("cluster/leader", "GET"): ("/v1/cluster/leader", None),
    ("cluster/leader", "POST"): ("/v1/cluster/leader", {}),
    ("cluster/members", "GET"): ("/v1/cluster/members", None),
    ("cluster/members", "POST"): ("/v1/cluster/members", {"id": "x", "peer": "a:1", "url": "http://a:2"}),
    ("cluster/member", "DELETE"): ("/v1/cluster/members/n1", None),
    ("cluster/placement", "GET"): ("/v1/cluster/placement", None),
    ("cluster/placement", "POST"): ("/v1/cluster/placement", {}),
    ("cluster/replace", "POST"): ("/v1/cluster/members/n1/replace", {}),
    ("cluster/move", "POST"): ("/v1/cluster/members/n1/move", {}),
    ("cluster/scrub", "GET"): ("/v1/cluster/scrub", None),
    ("cluster/scrub", "POST"): ("/v1/cluster/scrub", None),
    ("link", "GET"): (f"/s/{43 * 'a'}", None),
    ("livez", "GET"): ("/livez", None),
    ("readyz", "GET"): ("/readyz", None),
    ("metrics", "GET"): ("/metrics", None),
    ("openapi", "GET"): ("/openapi.json", None),
    ("page", "GET"): ("/", None),
}
"""One for each route and method; HEAD like GET, if it is not there. UPLOAD stands for an upload that another client has
begun."""
TUS = {"Upload_Length": "1", "Upload_Offset": "0", "Content_Type": "application/offset+octet-stream"}


@pytest.fixture
async def url(tmp_path: Path) -> AsyncIterator[str]:
    async with InProcessCluster(tmp_path, nodes=1, auth=AUTH) as cluster:
        (url,) = cluster.urls
        assert (await ask(url, "PUT", "/v1/files/theirs/f?parents", ROOT, b"secret")).status == 201
        yield url


async def test_every_route_refuses_who_may_not(url: str) -> None:
    """One cluster for all: what were not refused would be done, and the next ones would show it."""
    mine = await let_in(url, "mine", "writer:/mine", "reader:/mine")
    nothing = await let_in(url, "nothing")
    begun = await ask(url, "POST", "/v1/uploads?path=/theirs/f", ROOT, **TUS)
    upload = urljoin("/v1/uploads", begun.headers["Location"])
    before = (await ask(url, "GET", "/v1/cluster", ROOT)).json["revision"]
    asked = [(name, method, need) for name, route in ROUTES.items() for method, need in route.methods.items()]
    for route, method, need in asked:
        target, body = REQUESTS.get((route, method)) or REQUESTS[route, "GET"]
        target = upload if target == UPLOAD else target
        nobody = await ask(url, method, target, None, body, **TUS)
        known = await ask(url, method, target, mine, body, **TUS)
        print(f"{method} {target}: {need.name}, nobody {nobody.status}, another {known.status} {known.code}")
        if need is Need.NOTHING:
            assert nobody.status == known.status == (204 if method == "OPTIONS" else 200)
            continue
        if need is Need.LINK:
            assert nobody.status == known.status == 404
            continue
        assert (nobody.status, nobody.code) == (401, "unauthorized")
        assert nobody.headers["WWW-Authenticate"] == 'Bearer realm="raftfs"'
        if need in (Need.NAME, Need.RIGHTS):
            assert known.status == 200
            assert (await ask(url, method, target, nothing)).status == (200 if need is Need.NAME else 403)
        else:
            assert (known.status, known.code) == (403, "forbidden")
        assert b"secret" not in nobody.body + known.body
        assert b"theirs" not in known.body or "theirs" in f"{target} {body!r}"
    assert (await ask(url, "GET", "/v1/cluster", ROOT)).json["revision"] == before
    assert (await ask(url, "GET", "/v1/files/theirs/f", ROOT)).body == b"secret"
