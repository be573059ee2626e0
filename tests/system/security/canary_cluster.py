"""A cluster with canary strings planted in everything that a response could reveal, and who may see each canary."""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

import aiohttp

from raftfs.common.net.tokens import make_share_secret, make_token, share_digest
from tests.system.security.token_requests import ROOT, HttpResponse, sha256

ROLES = ("reader", "writer", "admin")
TUS = {"Upload-Length": "9", "Upload-Offset": "0", "Content-Type": "application/offset+octet-stream"}


@dataclass(frozen=True)
class Caller:
    """A client with at most one grant. ``token`` is None for an anonymous one."""

    token: str | None
    role: str = ""
    scope: str = ""

    def __str__(self) -> str:
        return f"{self.role}:{self.scope}" if self.role else "no grants" if self.token else "anonymous"

    def has(self, role: str, path: str) -> bool:
        covers = self.scope in ("/", path) or path.startswith(f"{self.scope}/")
        return bool(self.role) and covers and ROLES.index(self.role) >= ROLES.index(role)


Rule = Callable[[Caller], bool]


def needs(role: str, path: str) -> Rule:
    return lambda caller: caller.has(role, path)


_EVERYTHING, _TEAM = needs("reader", "/"), needs("reader", "/team")
CANARIES: Mapping[str, Rule] = {
    "zqOutsideName": _EVERYTHING,
    "zqOutsideMetadata": _EVERYTHING,
    "zqRootMetadata": _EVERYTHING,
    "zqLockedDirectory": _EVERYTHING,
    "zqMovedFrom": _EVERYTHING,
    "zqMovedTo": _EVERYTHING,
    "zqRemovedBeforeTheMove": _EVERYTHING,
    "zqLeaseName": _EVERYTHING,
    "zqLeaseHolder": _EVERYTHING,
    "zqBackupSnapshot": _EVERYTHING,
    "zqEarlySnapshot": _EVERYTHING,
    "zqReplicatedPath": _EVERYTHING,
    "zqSourceCluster": _EVERYTHING,
    "zqTargetBucket": lambda caller: _EVERYTHING(caller) or str(caller) == "no grants",  # monitoring, by /metrics
    "987654321": _EVERYTHING,  # the quota of the root
    "zqOutsideUpload": needs("writer", "/"),
    "zqShareMaker": needs("writer", "/"),
    "zqTokenName": needs("admin", "/"),
    "zqTeamName": _TEAM,
    "zqTeamContent": _TEAM,
    "zqTeamMetadata": _TEAM,
    "zqTeamLease": _TEAM,
    "zqTeamUpload": needs("writer", "/team"),
}
"""Canary string → the callers that may see it."""


@dataclass
class CanaryCluster:
    """Sends requests to a node, with the root token unless another is given."""

    session: aiohttp.ClientSession
    url: str
    values: dict[str, Any] = field(default_factory=dict)  # for the placeholders of the route table

    async def send(
        self,
        method: str,
        target: str,
        body: bytes | dict[str, Any] | None = None,
        *,
        token: str | None = ROOT,
        headers: Mapping[str, str] | None = None,
        url: str | None = None,
    ) -> HttpResponse:
        sent = dict(headers or {}) | ({} if token is None else {"Authorization": f"Bearer {token}"})
        if isinstance(body, dict):
            body, sent["Content-Type"] = json.dumps(body).encode(), "application/json"
        async with self.session.request(
            method, (url or self.url) + target, data=body, headers=sent, allow_redirects=False
        ) as response:
            is_stream = response.content_type == "text/event-stream"
            data = await (self._read_events(response) if is_stream else response.read())
            return HttpResponse(response.status, dict(response.headers), data)

    async def _read_events(self, response: aiohttp.ClientResponse) -> bytes:
        """Read a watch stream up to the last revision that ``plant_canaries`` created."""
        data, is_last = b"", False
        async for line in response.content:
            data += line
            is_last |= line.startswith(b"id: ") and int(line[4:]) >= self.values["revision"]
            if is_last and line == b"\n":
                break
        return data

    async def do(self, method: str, target: str, body: bytes | dict[str, Any] | None = None, **options: Any) -> Any:
        """Send a request that must succeed, and return its JSON if it has any."""
        response = await self.send(method, target, body, **options)
        assert response.status < 300, (method, target, response.body)
        return response.json if response.body.startswith(b"{") else None

    async def create_token(self, name: str, role: str = "", scope: str = "") -> Caller:
        token, grants = make_token(), [{"role": role, "prefix": scope}] if role else []
        await self.do("POST", "/v1/tokens", {"name": name, "grants": grants, "sha256": sha256(token)})
        return Caller(token, role, scope)


async def plant_canaries(world: CanaryCluster) -> None:
    """Fill an empty cluster. The routes are tested on /team; /tea and /team/part are other scopes."""
    await _plant_files(world)
    do = world.do
    lease = await do("POST", "/v1/leases", {"name": "/vault/zqLeaseName", "holder": "zqLeaseHolder", "ttl_s": 3600})
    claim = {"lease": lease["name"], "token": lease["token"]}
    await do("POST", "/v1/locks", {"path": "/team/locked", "type": "write", **claim})
    lease = await do("POST", "/v1/leases", {"name": "/team/lease", "holder": "zqTeamLease", "ttl_s": 3600})
    await do("PUT", f"/v1/uploads?path=/vault/zqOutsideUpload&upload={'o' * 32}", b"x")
    await do("PUT", f"/v1/uploads?path=/team/zqTeamUpload&upload={'t' * 32}", b"x")
    await do("POST", "/v1/snapshots", {"name": "backup-zqBackupSnapshot", "expires_s": 3000})
    for directory in ("team/worm", "vault/zqLockedDirectory"):
        await do("PUT", f"/v1/dirs/{directory}")
        await do("PUT", f"/v1/object-lock/{directory}", {})
        await do("PUT", f"/v1/files/{directory}/f?legal_hold", b"x")
    await do("PUT", "/v1/quotas/", {"bytes_max": 987654321})
    await do("PATCH", "/v1/buckets/vault", {"tags": {"owner": "zqOutsideName"}})
    await do("PUT", "/v1/lifecycle/vault", {"rules": [{"id": "zqRuleName"}]})
    await world.create_token("zqTokenName", "reader", "/vault")
    maker, secret = await world.create_token("zqShareMaker", "writer", "/vault"), make_share_secret()
    await do("POST", "/v1/shares", {"path": "/vault/zqOutsideName", "sha256": 64 * "f"}, token=maker.token)
    await do("POST", "/v1/shares", {"path": "/public", "sha256": (share_digest(secret) or b"").hex()})
    await do("POST", "/v1/shares", {"path": "/public", "public": True})
    marker = {"source": "zqSourceCluster", "paths": ["/zqReplicatedPath"]}
    await do("POST", "/v1/transactions", {"do": [], "marker": {"if_match": 0, "marker": marker}})
    lag = {"seconds": 1, "revisions": 1, "bytes": 1}
    await do("POST", "/v1/follow/lag", {"source": "test", "target": "s3://zqTargetBucket", "lag": lag})
    revision = (await do("GET", "/v1/cluster"))["revision"]
    world.values |= {"lease": lease["token"], "secret": secret, "revision": revision}


async def _plant_files(world: CanaryCluster) -> None:
    do = world.do
    await do("PUT", "/v1/files/vault/zqOutsideName?parents", b"x", headers={"Raftfs-Meta-a": "zqOutsideMetadata"})
    await do("PATCH", "/v1/files/", {"metadata": {"a": "zqRootMetadata"}})
    await do("POST", "/v1/snapshots", {"name": "zqEarlySnapshot"})
    for path in ("team/f", "team/locked", "team/zqTeamName"):
        await do("PUT", f"/v1/files/{path}?parents", b"zqTeamContent", headers={"Raftfs-Meta-a": "zqTeamMetadata"})
    await do("PATCH", "/v1/files/team", {"metadata": {"a": "zqTeamMetadata"}})
    for path in ("team/part/f", "team/leaves", "tea/f", "public/f", "vault/zqMovedFrom/f"):
        await do("PUT", f"/v1/files/{path}?parents", b"x")
    await do("PUT", "/v1/files/vault/zqMovedFrom/zqRemovedBeforeTheMove", b"x")
    await do("DELETE", "/v1/files/vault/zqMovedFrom/zqRemovedBeforeTheMove")
    await do("POST", "/v1/rename", {"from": "/vault/zqMovedFrom", "to": "/team/moved"})
    await do("POST", "/v1/rename", {"from": "/team/leaves", "to": "/vault/zqMovedTo"})
    await do("POST", "/v1/copy", {"from": "/vault/zqMovedTo", "to": "/team/copied"})
