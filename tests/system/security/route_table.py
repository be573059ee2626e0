"""The expected permissions for each route and method. ``test_routes`` sends every row as every role in every scope."""

import json
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from raftfs.common.protocol.routes import Route
from raftfs.models.configuration import SECTIONS
from raftfs.models.iam_policy import CANNED_POLICIES
from tests.system.security.canary_cluster import TUS, Caller, Rule, needs

Body = bytes | dict[str, Any] | None


@dataclass(frozen=True)
class Row:
    """A request, the callers that are ``allowed`` to send it, and the ``status`` that they get. All others must get
    403, and anonymous callers the status ``anonymous``. ``before`` lists setup requests, sent with the root token.

    ``<n>`` stands for a new 32-digit number, and other placeholders for ``CanaryCluster.values``.
    """

    target: str
    allowed: Rule
    status: int = 200
    body: Body = None
    before: Sequence[tuple[str, str, Body]] = ()
    headers: Mapping[str, str] = field(default_factory=dict)
    anonymous: int = 401


def fill_in(template: str | Body, values: Mapping[str, Any]) -> Any:
    """Replace the placeholders. In JSON, the fencing token and the revision ``<old>`` become numbers."""
    if isinstance(template, dict):
        return json.loads(fill_in(re.sub(r'"(<lease>|<old>)"', r"\1", json.dumps(template)), values))
    return re.sub(r"<(\w+)>", lambda found: str(values[found[1]]), template) if isinstance(template, str) else template


def examples() -> Iterator[tuple[str, str, Body]]:
    """Yield the method, target and body of one well-formed request for each route and method."""
    values = defaultdict(lambda: 32 * "a", lease="1", revision="1", secret=43 * "a")
    for (_, method), (row, *_) in TABLE.items():
        yield method, fill_in(row.target, values), fill_in(row.body, values)


def anyone(_caller: Caller) -> bool:
    return True


def nobody(_caller: Caller) -> bool:
    return False


def authenticated(caller: Caller) -> bool:
    return caller.token is not None


def any_grant(caller: Caller) -> bool:
    return bool(caller.role)


def overlaps_team(caller: Caller) -> bool:
    """Directories above a caller's scope list the names that lead to the scope."""
    return caller.has("reader", "/team") or caller.scope.startswith("/team/")


READ, WRITE, MANAGE = (needs(role, "/team") for role in ("reader", "writer", "admin"))
READ_ALL, WRITE_ALL, ADMIN = (needs(role, "/") for role in ("reader", "writer", "admin"))

_FILE = [("PUT", "/v1/files/team/w/<n>?parents", b"x")]
_TWO_SCOPES = ("/team/f", "/tea/f")
_REMOVED = [*_FILE, ("DELETE", "/v1/files/team/w/<n>", None)]
_WORM, _UNTIL_MS = {"path": "/team/worm/<n>"}, 2**42
_RETAIN = f"/v1/files/team/worm/<n>?retention_mode=governance&retain_until_ms={_UNTIL_MS}"
_RETAINED, _HELD = [("PUT", _RETAIN, b"x")], [("PUT", "/v1/files/team/worm/<n>?legal_hold", b"x")]
_UPLOAD = [("PUT", "/v1/uploads?path=/team/w/<n>&upload=<n>", b"x")]
_GRANT = {"name": "t<n>", "sha256": "<n><n>", "grants": [{"role": "reader", "prefix": "/team"}]}
_BINDING = {"provider": "a", "claim": "groups", "value": "staff", "grants": _GRANT["grants"]}
_POLICY = {"document": CANNED_POLICIES["readonly"]}
_NEW_POLICY = [("PUT", "/v1/access-policies/p<n>", _POLICY)]
_NEW_USER = [("PUT", "/v1/users/u<n>", {"secret": "<n>"})]
_ACCOUNT = {"name": "a<n>", "secret": "<n>", "parent": "u<n>"}
_SHARE = {"path": "/team/f", "sha256": "<r><n>"}
_BACKUP = {"destination": "zqBackupHost", "revision": 1, "files": 1, "bytes": 1, "duration_ms": 1}
_RULES = [("PUT", "/v1/lifecycle/team", {"rules": [{"id": "<n>"}]})]
_CLAIM = {"lease": "/team/lease", "token": "<lease>"}
_DELEGATION = {"path": "/team/w/<n>", "number": 1, **_CLAIM}
_NEW_LEASE = {"name": "/team/w/<n>", "holder": "x"}
_FILE_READS = [
    Row("/v1/files/team/f", READ),
    Row("/v1/files/team/f?revision=<revision>", READ),
    Row("/v1/files/team/missing", READ, 404),
    Row("/v1/files/public/f", anyone),
    Row("/v1/files/public/f?revision=1", READ_ALL, 404, anonymous=403),
]


def _move(source: str, target: str) -> dict[str, Any]:
    return {"from": source, "to": target, "parents": True}


def _compose(part: dict[str, str], path: str = "/team/w/<n>") -> dict[str, Any]:
    return {"path": path, "parents": True, "parts": [part]}


TABLE: Mapping[tuple[str, str], Sequence[Row]] = {
    ("files", "GET"): _FILE_READS,
    ("files", "HEAD"): [*_FILE_READS, Row("/v1/files/", any_grant), Row("/v1/files/team", overlaps_team)],
    ("files", "PUT"): [
        Row("/v1/files/team/w/<n>?parents", WRITE, 201, b"x"),
        Row(f"{_RETAIN}&legal_hold", WRITE, 201, b"x"),
        Row("/v1/files/public/<n>", WRITE_ALL, 201, b"x"),
        Row("/v1/files/team/f", WRITE, 412, b"x", headers={"If-None-Match": "*"}),
        Row("/v1/files/team/f", WRITE_ALL, 412, b"x", headers={"Raftfs-Lease": "/vault/zqLeaseName=999"}),
    ],
    ("files", "PATCH"): [Row("/v1/files/team/w/<n>", WRITE, 200, {"metadata": {"a": "b"}}, _FILE)],
    ("files", "DELETE"): [Row("/v1/files/team/w/<n>", WRITE, 204, None, _FILE)],
    ("dirs", "GET"): [
        Row("/v1/dirs/team", overlaps_team),
        Row("/v1/dirs/team?order=keys", overlaps_team),
        Row("/v1/dirs/?recursive&revision=<revision>", any_grant),
        Row("/v1/dirs/?recursive&revision=<revision>&glob=**/zq*", any_grant),
        Row("/v1/dirs/?recursive&revision=<revision>&order=keys", any_grant),
        Row("/v1/dirs/?limit=1", any_grant),
        Row("/v1/dirs/vault", READ_ALL),
        Row("/v1/dirs/public", anyone),
        Row("/v1/dirs/public?revision=<revision>", READ_ALL, anonymous=403),
    ],
    ("dirs", "HEAD"): [
        Row("/v1/dirs/team", overlaps_team),
        Row("/v1/dirs/", any_grant),
        Row("/v1/dirs/vault", READ_ALL),
        Row("/v1/dirs/public", anyone),
    ],
    ("dirs", "PUT"): [Row("/v1/dirs/team/w/<n>?parents", WRITE, 201)],
    ("dirs", "DELETE"): [Row("/v1/dirs/team/w/<n>", WRITE, 204, None, [("PUT", "/v1/dirs/team/w/<n>?parents", None)])],
    ("thumbnails", "GET"): [
        Row("/v1/thumbnails/team/missing", READ, 404),
        Row("/v1/thumbnails/public/x", READ_ALL, 404),
    ],
    ("markdown", "GET"): [Row("/v1/markdown/team/f", READ), Row("/v1/markdown/public/x", READ_ALL, 404)],
    ("archive", "GET"): [
        Row("/v1/archive/team?names=f//zqTeamName//moved", READ),
        Row("/v1/archive/?names=vault", READ_ALL),
        Row("/v1/archive/public?names=f", anyone),
        Row("/v1/archive/public?revision=<revision>", READ_ALL, anonymous=403),
    ],
    ("export", "GET"): [
        Row("/v1/export?path=/team&revision=<revision>", READ),
        Row("/v1/export?revision=<revision>", READ_ALL),
        Row("/v1/export?path=/public", READ_ALL),
    ],
    ("export/changes", "GET"): [Row("/v1/export/changes?since=0", READ_ALL)],
    ("export/entries", "GET"): [
        Row("/v1/export/entries?paths=/team//team/f&data_since=0", READ),
        Row("/v1/export/entries?paths=/team/f//vault/zqMovedTo&data_since=0", READ_ALL),
        Row("/v1/export/entries?paths=/public", READ_ALL),
    ],
    ("export/ranges", "GET"): [
        Row("/v1/export/ranges?paths=/team/f&ranges=<revision>-0-1", READ),
        Row("/v1/export/ranges?paths=/team/f//vault/zqMovedTo&ranges=<revision>-0-1.<revision>-0-1", READ_ALL),
        Row("/v1/export/ranges?paths=/public/f&ranges=<revision>-0-1", READ_ALL),
    ],
    ("local-reads/barrier", "GET"): [Row("/v1/local-reads/barrier?keys=<n><n>", ADMIN)],
    ("local-reads/heartbeat", "GET"): [Row("/v1/local-reads/heartbeat?results=local-0", ADMIN, 204)],
    ("export/versions", "GET"): [
        Row("/v1/export/versions?path=/team&all_files&chunks&data_since=0", READ),
        Row("/v1/export/versions?paths=/team/f//vault/zqMovedTo&all_files", READ_ALL),
        Row("/v1/export/versions?path=/team&paths=/vault/zqMovedTo&all_files", READ_ALL),
        Row("/v1/export/versions?path=/public&all_files", READ_ALL),
    ],
    ("export/written", "GET"): [
        Row("/v1/export/written?path=/team&until=<revision>", READ),
        Row("/v1/export/written?path=/public&until=<revision>", READ_ALL),
    ],
    ("uploads", "OPTIONS"): [Row("/v1/uploads", anyone, 204)],
    ("uploads", "GET"): [Row("/v1/uploads?path=/team", WRITE), Row("/v1/uploads", WRITE_ALL)],
    ("uploads", "POST"): [
        Row("/v1/uploads?path=/team/<n>", WRITE, 201, headers=TUS),
        Row(f"/v1/uploads?path=/team/<n>&upload={'o' * 32}", WRITE_ALL, 201, headers=TUS),
        Row("/v1/uploads?path=/team/<n>", WRITE, 413, headers=TUS | {"Upload-Length": str(2**31)}),
    ],
    ("uploads", "PUT"): [
        Row("/v1/uploads?path=/team/<n>&upload=<n>", WRITE, 204, b"x"),
        Row(f"/v1/uploads?path=/team/<n>&upload={'o' * 32}", WRITE_ALL, 409, b"x"),
        Row(f"/v1/uploads?path=/team/<n>&upload=<n>&offset=0&source_length=0&source_upload={'t' * 32}", WRITE, 204),
        Row(f"/v1/uploads?path=/team/<n>&upload=<n>&offset=0&source_length=0&source_upload={'o' * 32}", WRITE_ALL, 204),
        Row(
            f"/v1/uploads?path=/team/<n>&upload={'o' * 32}&offset=0&source_length=0&source_upload={'t' * 32}",
            WRITE_ALL,
            204,
        ),
    ],
    ("upload", "OPTIONS"): [Row("/v1/uploads/<n>", anyone, 204)],
    ("upload", "GET"): [
        Row(f"/v1/uploads/{'t' * 32}?path=/team/zqTeamUpload", WRITE),
        Row(f"/v1/uploads/{'o' * 32}?path=/vault/zqOutsideUpload", WRITE_ALL),
    ],
    ("upload", "HEAD"): [Row(f"/v1/uploads/{'t' * 32}", WRITE), Row(f"/v1/uploads/{'o' * 32}?peek", WRITE_ALL)],
    ("upload", "PATCH"): [Row("/v1/uploads/<n>", WRITE, 204, b"y", _UPLOAD, TUS | {"Upload-Offset": "1"})],
    ("upload", "DELETE"): [Row("/v1/uploads/<n>", WRITE, 204, None, _UPLOAD)],
    ("rename", "POST"): [
        Row("/v1/rename", WRITE, 200, _move("/team/w/<n>", "/team/w/<n>-2"), _FILE),
        Row("/v1/rename", WRITE_ALL, 200, _move("/team/w/<n>", "/tea/w/<n>"), _FILE),
    ],
    ("copy", "POST"): [
        Row("/v1/copy", WRITE, 200, _move("/team/moved/f", "/team/w/<n>")),
        Row("/v1/copy", WRITE_ALL, 200, _move("/team/moved/f", "/tea/w/<n>")),
    ],
    ("copy-version", "POST"): [
        Row("/v1/copy-version", WRITE, 200, {"source": "/team/moved/f", "target": "/team/w/<n>"}),
        Row("/v1/copy-version", WRITE_ALL, 200, {"source": "/team/moved/f", "target": "/tea/w/<n>"}),
    ],
    ("public", "POST"): [Row("/v1/public", WRITE, 200, {"path": "/team/w/<n>", "public": False}, _FILE)],
    ("public-access", "GET"): [Row("/v1/public/team?search_ms=0", READ), Row("/v1/public/", READ_ALL)],
    ("public-entries", "GET"): [Row("/v1/public-entries/team", overlaps_team), Row("/v1/public-entries/", any_grant)],
    ("undelete", "POST"): [
        Row("/v1/undelete", WRITE, 201, {"from": "/team/w/<n>"}, _REMOVED),
        Row("/v1/undelete", WRITE_ALL, 201, _move("/team/w/<n>", "/tea/w/<n>"), _REMOVED),
        Row("/v1/undelete", WRITE, 404, {"from": "/team/moved/zqRemovedBeforeTheMove"}),
    ],
    ("forget", "POST"): [
        Row("/v1/forget", WRITE, 200, {"path": "/team/f", "revisions": [1]}),
        Row("/v1/forget", nobody, 200, {"path": "/zqReplicatedPath/f", "revisions": [1]}),
        Row("/v1/forget", ADMIN, 200, {"path": "/zqReplicatedPath/f", "revisions": [1], "as_replicator": True}),
    ],
    ("forget/trash", "POST"): [
        Row("/v1/forget/trash", WRITE, 200, {"files": [{"path": "/team/w/<n>", "deleted_at": 2**40}]}, _REMOVED),
        Row("/v1/forget/trash", WRITE_ALL, 200, {"files": [{"path": path, "deleted_at": 1} for path in _TWO_SCOPES]}),
    ],
    ("delete-keys", "POST"): [
        Row("/v1/delete-keys", WRITE, 200, {"keys": [{"path": "/team/w/<n>"}]}),
        Row("/v1/delete-keys", WRITE, 200, {"keys": [{"path": "/team/f", "version_id": "1"}]}),
    ],
    ("directory-keys", "POST"): [Row("/v1/directory-keys", WRITE, 200, {"path": "/team/w/<n>", "metadata": {}})],
    ("version-tags", "POST"): [Row("/v1/version-tags", WRITE, 404, {"path": "/team/f", "version_id": "1", "tags": {}})],
    ("changes", "GET"): [Row("/v1/changes?author=root:root&since=0", ADMIN)],
    ("undo", "POST"): [Row("/v1/undo", ADMIN, 200, {"author": "root:root", "since": 0, "until": 0})],
    ("compose", "POST"): [
        Row("/v1/compose", WRITE, 201, _compose({"path": "/team/moved/f"})),
        Row("/v1/compose", WRITE_ALL, 201, _compose({"path": "/team/moved/f"}, "/tea/w/<n>")),
        Row("/v1/compose", WRITE_ALL, 201, _compose({"upload": "<n>"}, "/tea/w/<n>"), _UPLOAD),
    ],
    ("transactions", "POST"): [
        Row("/v1/transactions", WRITE, 200, {"do": [{"op": "mkdir", "path": "/team/w/<n>", "parents": True}]}),
        Row("/v1/transactions", MANAGE, 200, {"do": [{"op": "object_lock", "path": "/team/worm"}]}),
        Row("/v1/transactions", ADMIN, 200, {"do": [{"op": "mkdir", "path": "/team/<n>"}], "authors": [None]}),
        Row("/v1/transactions", any_grant, 200, {}),
        Row("/v1/transactions", READ, 200, {"if": [{"path": "/team/f"}], "do": []}),
        Row(
            "/v1/transactions",
            ADMIN,
            412,
            {"do": [], "marker": {"if_match": 9, "marker": {"source": "a", "paths": ["/team"]}}},
        ),
    ],
    ("history", "GET"): [
        Row("/v1/history/team/moved/f", READ),
        Row("/v1/history/team/leaves", READ),
        Row("/v1/history/team/moved?recursive", READ),
        Row("/v1/history/team/moved?removed", READ),
        Row("/v1/history/team/moved?removed&recursive", READ),
        Row("/v1/history/vault?recursive", READ_ALL),
        Row("/v1/history/public/f", READ_ALL),
    ],
    ("object-lock/all", "GET"): [
        Row("/v1/object-lock", any_grant),
        Row("/v1/object-lock?path=/team/worm/f", READ),
        Row("/v1/object-lock?path=/public", READ_ALL),
    ],
    ("object-lock", "PUT"): [Row("/v1/object-lock/team/worm", MANAGE, 200, {})],
    ("retention", "GET"): [Row("/v1/retention?path=/team/worm&limit=1", READ), Row("/v1/retention?limit=9", READ_ALL)],
    ("retention", "POST"): [
        Row("/v1/retention", WRITE, 204, _WORM | {"mode": "governance", "retain_until_ms": _UNTIL_MS + 1}, _RETAINED),
        Row("/v1/retention", MANAGE, 204, _WORM | {"bypass_governance": True}, _RETAINED),
    ],
    ("legal-hold", "POST"): [
        Row("/v1/legal-hold", WRITE, 204, _WORM | {"legal_hold": True}, _RETAINED),
        Row("/v1/legal-hold", MANAGE, 204, _WORM | {"legal_hold": False}, _HELD),
    ],
    ("bookmark", "GET"): [Row("/v1/bookmark", any_grant)],
    ("watch", "GET"): [
        Row("/v1/watch?prefix=/team&since=0&progress", overlaps_team),
        Row("/v1/watch?since=0&progress", any_grant),
        Row("/v1/watch?prefix=/public&since=0&progress", READ_ALL),
    ],
    ("quotas/all", "GET"): [Row("/v1/quotas", any_grant)],
    ("quotas", "GET"): [Row("/v1/quotas/team", READ), Row("/v1/quotas/", READ_ALL)],
    ("quotas", "PUT"): [Row("/v1/quotas/team/moved", MANAGE, 200, {}), Row("/v1/quotas/team", ADMIN, 200, {})],
    ("buckets", "GET"): [Row("/v1/buckets", any_grant)],
    ("bucket", "GET"): [Row("/v1/buckets/team", READ), Row("/v1/buckets/vault", READ_ALL)],
    ("bucket", "PUT"): [
        Row("/v1/buckets/<n>", WRITE_ALL, 201, {"versioning": "Enabled"}),
        Row("/v1/buckets/<n>", ADMIN, 201, {"object_lock": {}}),
        Row("/v1/buckets/team", WRITE, 409, {}),
    ],
    ("bucket", "PATCH"): [Row("/v1/buckets/team", WRITE, 200, {"tags": {"run": "<n>"}})],
    ("bucket", "DELETE"): [Row("/v1/buckets/<n>", WRITE_ALL, 204, before=[("PUT", "/v1/buckets/<n>", {})])],
    ("history-policies", "GET"): [Row("/v1/history-policies", any_grant)],
    ("history-policy", "GET"): [Row("/v1/history-policies/team", READ), Row("/v1/history-policies/", READ_ALL)],
    ("history-policy", "PUT"): [Row("/v1/history-policies/team/moved", MANAGE, 200, {})],
    ("history-policy", "DELETE"): [Row("/v1/history-policies/team/moved", MANAGE)],
    ("lifecycle/all", "GET"): [Row("/v1/lifecycle", any_grant)],
    ("lifecycle", "GET"): [Row("/v1/lifecycle/team", READ), Row("/v1/lifecycle/", READ_ALL)],
    ("lifecycle", "PUT"): [Row("/v1/lifecycle/team", WRITE, 200, {"rules": [{"id": "<n>"}]})],
    ("lifecycle", "POST"): [Row("/v1/lifecycle/team", READ, 200, {"rules": [{"id": "a", "expire_at_ms": 0}]})],
    ("lifecycle", "PATCH"): [Row("/v1/lifecycle/team", MANAGE, 200, {"paused": False}, _RULES)],
    ("snapshots", "GET"): [Row("/v1/snapshots", any_grant)],
    ("snapshots", "POST"): [
        Row("/v1/snapshots", ADMIN, 201, {"name": "snapshot-<n>"}),
        Row("/v1/snapshots", READ_ALL, 201, {"name": "backup-<n>", "expires_s": 600}),
        Row("/v1/snapshots", ADMIN, 201, {"name": "backup-<n>", "expires_s": 600, "locked": True}),
    ],
    ("snapshot", "DELETE"): [
        Row("/v1/snapshots/snapshot-<n>", ADMIN, 204, None, [("POST", "/v1/snapshots", {"name": "snapshot-<n>"})]),
        Row(
            "/v1/snapshots/backup-<n>",
            ADMIN,
            204,
            None,
            [("POST", "/v1/snapshots", {"name": "backup-<n>", "expires_s": 600})],
        ),
    ],
    ("tokens", "GET"): [Row("/v1/tokens", any_grant), Row("/v1/tokens?hashes", ADMIN)],
    ("tokens", "POST"): [
        Row("/v1/tokens", MANAGE, 201, _GRANT),
        Row("/v1/tokens", ADMIN, 201, _GRANT | {"grants": []}),
    ],
    ("token", "DELETE"): [
        Row("/v1/tokens/t<n>", MANAGE, 204, None, [("POST", "/v1/tokens", _GRANT)]),
        Row("/v1/tokens/t<n>?shares", MANAGE, 204, None, [("POST", "/v1/tokens", _GRANT)]),
        Row("/v1/tokens/missing?shares", ADMIN, 404),
        Row("/v1/tokens/t<n>?descendants", MANAGE, 204, None, [("POST", "/v1/tokens", _GRANT)]),
    ],
    ("token/s3", "GET"): [Row("/v1/tokens/missing/s3", ADMIN, 404)],
    ("providers", "GET"): [Row("/v1/providers", anyone)],
    ("provider", "GET"): [Row("/v1/providers/missing", anyone, 404)],
    ("provider/device", "POST"): [Row("/v1/providers/missing/device", anyone, 404)],
    ("session", "POST"): [Row("/v1/session", anyone, 401, {"jwt": "x", "sha256": "<n><n>"})],
    # No ordinary token is a session. tests/system/security/test_sign_in.py sends these as sessions and personal keys.
    ("session", "DELETE"): [Row("/v1/session", nobody, 204)],
    ("keys", "GET"): [Row("/v1/keys", nobody)],
    ("keys", "POST"): [Row("/v1/keys", nobody, 201, {"label": "a", "sha256": "<n><n>"})],
    ("key", "DELETE"): [Row("/v1/keys/missing", nobody, 404)],
    ("temporary-keys", "POST"): [
        Row("/v1/temporary-keys", authenticated, 201, {"s3_secret": "<n>00000000", "expires_s": 60})
    ],
    ("access-policies", "GET"): [Row("/v1/access-policies", ADMIN)],
    ("access-policy", "GET"): [Row("/v1/access-policies/readonly", ADMIN)],
    ("access-policy", "PUT"): [Row("/v1/access-policies/p<n>", ADMIN, 201, _POLICY)],
    ("access-policy", "DELETE"): [Row("/v1/access-policies/p<n>", ADMIN, 204, None, _NEW_POLICY)],
    ("users", "GET"): [Row("/v1/users", ADMIN)],
    ("user", "GET"): [Row("/v1/users/missing", ADMIN, 404)],
    ("user", "PUT"): [Row("/v1/users/u<n>", ADMIN, 201, {"secret": "<n>"})],
    ("user", "DELETE"): [Row("/v1/users/u<n>", ADMIN, 204, None, _NEW_USER)],
    ("user/policies", "POST"): [Row("/v1/users/u<n>/policies", ADMIN, 200, {"attach": ["readonly"]}, _NEW_USER)],
    ("service-accounts", "GET"): [Row("/v1/service-accounts", authenticated)],
    ("service-accounts", "POST"): [Row("/v1/service-accounts", ADMIN, 201, _ACCOUNT, _NEW_USER)],
    ("service-account", "GET"): [Row("/v1/service-accounts/missing", authenticated, 404)],
    ("service-account", "PATCH"): [Row("/v1/service-accounts/missing", authenticated, 404, {"enabled": False})],
    ("service-account", "DELETE"): [Row("/v1/service-accounts/missing", authenticated, 404)],
    ("people", "GET"): [Row("/v1/people", ADMIN), Row("/v1/people?person=a:b", ADMIN)],
    ("person", "DELETE"): [Row("/v1/people/a:b", ADMIN, 404), Row("/v1/people/a:b?shares&tokens", ADMIN, 404)],
    ("rejected-sign-ins", "GET"): [Row("/v1/rejected-sign-ins", ADMIN)],
    ("bindings", "GET"): [Row("/v1/bindings", ADMIN)],
    ("binding", "PUT"): [Row("/v1/bindings/b<n>", ADMIN, 201, _BINDING)],
    ("binding", "DELETE"): [Row("/v1/bindings/b<n>", ADMIN, 204, None, [("PUT", "/v1/bindings/b<n>", _BINDING)])],
    ("shares", "GET"): [Row("/v1/shares", any_grant), Row("/v1/shares?token=zqShareMaker", any_grant)],
    ("shares", "POST"): [Row("/v1/shares", WRITE, 201, _SHARE)],
    ("share", "DELETE"): [Row("/v1/shares/<name>", WRITE, 204, None, [("POST", "/v1/shares", _SHARE)])],
    ("policy", "GET"): [Row("/v1/policies/team", READ)],
    ("policy", "PUT"): [Row("/v1/policies/team", WRITE, 200, {"document": '{"Statement": []}'})],
    ("policy", "DELETE"): [Row("/v1/policies/team", WRITE, 204)],
    ("cluster/s3", "GET"): [Row("/v1/cluster/s3", any_grant)],
    ("cluster/cors", "GET"): [Row("/v1/cluster/cors", any_grant)],
    ("cluster/cors", "PUT"): [Row("/v1/cluster/cors", ADMIN, 200, {"origins": []})],
    ("leases", "GET"): [Row("/v1/leases", any_grant)],
    ("leases", "POST"): [
        Row("/v1/leases", WRITE, 201, _NEW_LEASE),
        Row("/v1/leases", WRITE_ALL, 409, {"name": "/vault/zqLeaseName", "holder": "x"}),
    ],
    ("waiters", "POST"): [
        Row("/v1/waiters/team/lease?waiter=<n>", WRITE),
        Row("/v1/waiters/vault/zqLeaseName?waiter=<n>", WRITE_ALL),
    ],
    ("waiters", "DELETE"): [Row("/v1/waiters/team/lease?waiter=<n>", WRITE, 204)],
    ("lease", "PATCH"): [Row("/v1/leases/team/lease", WRITE, 200, {"token": "<lease>", "ttl_s": 3600})],
    ("lease", "DELETE"): [Row("/v1/leases/team/w/<n>", WRITE, 204, None, [("POST", "/v1/leases", _NEW_LEASE)])],
    ("locks", "GET"): [Row("/v1/locks?path=/team/locked", READ)],
    ("locks", "POST"): [
        *(
            Row("/v1/locks", WRITE, 204, {"path": "/team/f", "type": kind, **_CLAIM})
            for kind in ("write", "read", "none")
        ),
        Row("/v1/locks", WRITE, 409, {"path": "/team/locked", "type": "read", **_CLAIM}),
        Row(
            "/v1/locks",
            WRITE_ALL,
            412,
            {"path": "/team/f", "type": "none", "lease": "/vault/zqLeaseName", "token": 999},
        ),
    ],
    ("delegations", "GET"): [Row("/v1/delegations?lease=/team/lease&token=<lease>", WRITE)],
    ("delegations", "POST"): [
        Row("/v1/delegations", WRITE, 204, _DELEGATION),
        Row("/v1/delegations", WRITE, 409, _DELEGATION | {"path": "/team/locked"}),
    ],
    ("delegations/return", "POST"): [Row("/v1/delegations/return", WRITE, 204, _DELEGATION)],
    ("follow", "GET"): [Row("/v1/follow", any_grant)],
    ("follow/lag", "POST"): [Row("/v1/follow/lag", READ_ALL, 204, {"source": "a", "target": "b"})],
    ("follow/changes", "GET"): [Row("/v1/follow/changes", READ_ALL)],
    ("follow/withhold", "POST"): [
        Row("/v1/follow/withhold", ADMIN, 412, {"if_match": 0, "revisions": {"/team/f": [1]}})
    ],
    ("follow/withheld", "GET"): [Row("/v1/follow/withheld", ADMIN)],
    ("follow/release", "POST"): [Row("/v1/follow/release", ADMIN, 200, {"path": "/team", "action": "restore"})],
    ("backups", "GET"): [Row("/v1/backups", ADMIN)],
    ("backups", "POST"): [Row("/v1/backups", READ_ALL, 204, _BACKUP)],
    ("backups/secrets", "GET"): [Row("/v1/backups/secrets", READ_ALL)],
    ("configuration", "GET"): [
        Row(f"/v1/configuration?sections={','.join(SECTIONS)}", READ_ALL),
        Row("/v1/configuration?sections=tokens,links&cursor=tokens:", READ_ALL),
    ],
    ("configuration", "POST"): [
        Row("/v1/configuration", ADMIN, 204, {"tokens": _GRANT}),
        Row("/v1/configuration", ADMIN, 204, {"links": _SHARE}),
        Row("/v1/configuration", ADMIN, 204, {"history_policies": {"path": "/team/moved"}}),
    ],
    ("counters", "POST"): [Row("/v1/counters", ADMIN, 204, {"revision": 1})],
    ("cluster/doctor", "GET"): [Row("/v1/cluster/doctor", ADMIN)],
    ("cluster/usage", "GET"): [Row("/v1/cluster/usage", ADMIN)],
    ("whoami", "GET"): [Row("/v1/whoami", authenticated)],
    ("cluster", "GET"): [Row("/v1/cluster", authenticated)],
    ("cluster/leader", "GET"): [Row("/v1/cluster/leader", anyone)],
    ("cluster/leader", "POST"): [Row("/v1/cluster/leader", ADMIN, 404, {"to": "missing"})],
    ("cluster/members", "GET"): [Row("/v1/cluster/members", authenticated)],
    ("cluster/members", "POST"): [Row("/v1/cluster/members", ADMIN, 400, {"id": "no/id", "peer": "", "url": ""})],
    ("cluster/member", "DELETE"): [Row("/v1/cluster/members/missing", ADMIN, 404)],
    ("cluster/placement", "GET"): [Row("/v1/cluster/placement", authenticated)],
    ("cluster/placement", "POST"): [Row("/v1/cluster/placement", ADMIN, 409, {})],
    ("cluster/replace", "POST"): [Row("/v1/cluster/members/missing/replace", ADMIN, 404, {})],
    ("cluster/move", "POST"): [Row("/v1/cluster/members/missing/move", ADMIN, 404, {})],
    ("cluster/scrub", "GET"): [Row("/v1/cluster/scrub", any_grant)],
    ("cluster/scrub", "POST"): [Row("/v1/cluster/scrub", ADMIN)],
    ("cluster/settings", "GET"): [Row("/v1/cluster/settings", any_grant)],
    ("cluster/settings", "PATCH"): [Row("/v1/cluster/settings", ADMIN, 200, {"history_versions": 20})],
    ("link", "GET"): [
        Row("/s/<secret>", anyone),
        Row("/s/<secret>/f", anyone),
        Row("/s/<secret>/f?revision=1", anyone),
        Row(f"/s/{'a' * 43}", anyone, 404),
    ],
    ("link", "POST"): [Row("/s/<secret>", anyone, 303, b""), Row(f"/s/{'a' * 43}", anyone, 404, b"")],
    ("livez", "GET"): [Row("/livez?verbose", anyone)],
    ("readyz", "GET"): [Row("/readyz?verbose", anyone)],
    ("metrics", "GET"): [Row("/metrics", authenticated)],
    ("openapi", "GET"): [Row("/openapi.json", anyone)],
    ("page", "GET"): [Row("/", anyone)],
}
"""(Route, method) → rows. HEAD uses the rows of GET unless it has its own."""


def rows_of(routes: Mapping[str, Route]) -> Iterator[tuple[str, str, Row]]:
    for name, route in routes.items():
        for method in route.methods:
            rows = TABLE.get((name, method)) or (TABLE.get((name, "GET")) if method == "HEAD" else None)
            assert rows, f"{method} {route.path} has no row in route_table.py"
            yield from ((name, method, row) for row in rows)
