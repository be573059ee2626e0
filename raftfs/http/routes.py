"""The route table: paths, methods and required permissions, shared by nodes, frontends, metrics and the audit log.
Parameters and responses are declared with the handlers (``raftfs.server.api.protocol.operations``)."""

from __future__ import annotations

import re
from collections.abc import Mapping
from enum import Enum
from typing import Final, NamedTuple

from raftfs.errors import NoSuchRoute
from raftfs.http.header_names import PAGE_PREFIX, UPLOAD_NAME


class Need(Enum):
    """The access that a caller needs for one method of a route, if authentication is enabled."""

    NOTHING = "no authentication"
    NAME = "a valid token or certificate"
    RIGHTS = "rights at some path"
    PATHS = "rights at the paths that the use case checks; a response without any check is held back as a bug"
    LINK = "the secret of a share, which is in the path; the handler looks it up"
    ADMIN = "an administrator of the whole tree; for changes that are no commands of the replicated state"


class Route(NamedTuple):
    """One route of the API. ``path`` uses OpenAPI syntax: ``{path}`` matches any file path, and other parameters match
    one component. ``pattern`` is a regular expression with one group, for cases that ``path`` cannot express. An
    ``endless`` response streams until either side ends it, and sends data at least every WATCH_HEARTBEAT_S."""

    path: str
    methods: Mapping[str, Need]
    pattern: str = ""
    endless: bool = False


_READ: Final = {"GET": Need.PATHS, "HEAD": Need.PATHS}
_PUBLIC: Final = {"GET": Need.NOTHING, "HEAD": Need.NOTHING}
_STATUS: Final = {"GET": Need.NAME, "HEAD": Need.NAME}
_SHARED: Final = {"GET": Need.RIGHTS, "HEAD": Need.RIGHTS}
_CHANGE: Final = {"POST": Need.PATHS}

ROUTES: Final = {
    "files": Route("/v1/files/{path}", {**_READ, "PUT": Need.PATHS, "PATCH": Need.PATHS, "DELETE": Need.PATHS}),
    "dirs": Route("/v1/dirs/{path}", {**_READ, "PUT": Need.PATHS, "DELETE": Need.PATHS}, "/v1/dirs(/.*|)"),
    "thumbnails": Route("/v1/thumbnails/{path}", _READ),
    "archive": Route("/v1/archive/{path}", _READ, "/v1/archive(/.*|)"),
    "export": Route("/v1/export", _READ),
    "export/written": Route("/v1/export/written", _READ),
    "uploads": Route(
        "/v1/uploads", {"OPTIONS": Need.NOTHING, "GET": Need.PATHS, "POST": Need.PATHS, "PUT": Need.PATHS}
    ),
    "upload": Route(
        "/v1/uploads/{upload}",
        {"OPTIONS": Need.NOTHING, "HEAD": Need.PATHS, "PATCH": Need.PATHS, "DELETE": Need.PATHS},
        f"/v1/uploads/({UPLOAD_NAME.pattern})",
    ),
    "rename": Route("/v1/rename", _CHANGE),
    "copy": Route("/v1/copy", _CHANGE),
    "undelete": Route("/v1/undelete", _CHANGE),
    "forget": Route("/v1/forget", _CHANGE),
    "compose": Route("/v1/compose", _CHANGE),
    "transactions": Route("/v1/transactions", _CHANGE),
    "history": Route("/v1/history/{path}", _READ),
    "watch": Route("/v1/watch", {"GET": Need.PATHS}, endless=True),
    "bookmark": Route("/v1/bookmark", {"GET": Need.RIGHTS}),
    "quotas/all": Route("/v1/quotas", _SHARED),
    "quotas": Route("/v1/quotas/{path}", {**_READ, "PUT": Need.PATHS}),
    "snapshots": Route("/v1/snapshots", {**_SHARED, "POST": Need.PATHS}),
    "snapshot": Route("/v1/snapshots/{name}", {"DELETE": Need.PATHS}),
    "tokens": Route("/v1/tokens", {**_SHARED, "POST": Need.PATHS}),
    "token": Route("/v1/tokens/{name}", {"DELETE": Need.PATHS}),
    "token/s3": Route("/v1/tokens/{name}/s3", {"GET": Need.ADMIN}),
    "shares": Route("/v1/shares", {**_SHARED, "POST": Need.PATHS}),
    "share": Route("/v1/shares/{name}", {"DELETE": Need.PATHS}),
    "leases": Route("/v1/leases", {"GET": Need.RIGHTS, "POST": Need.PATHS}),
    "lease": Route("/v1/leases/{name}", {"PATCH": Need.PATHS, "DELETE": Need.PATHS}, "/v1/leases/(.*)"),
    "locks": Route("/v1/locks", {"GET": Need.PATHS, "POST": Need.PATHS}),
    "delegations": Route("/v1/delegations", {"GET": Need.PATHS, "POST": Need.PATHS}),
    "delegations/return": Route("/v1/delegations/return", _CHANGE),
    "follow": Route("/v1/follow", {"GET": Need.RIGHTS}),
    "follow/lag": Route("/v1/follow/lag", _CHANGE),
    "whoami": Route("/v1/whoami", _STATUS),
    "cluster": Route("/v1/cluster", _STATUS),
    # Public, because forwarders look up the leader without a token of their own.
    "cluster/leader": Route("/v1/cluster/leader", {**_PUBLIC, "POST": Need.ADMIN}),
    "cluster/members": Route("/v1/cluster/members", {**_STATUS, "POST": Need.ADMIN}),
    "cluster/member": Route("/v1/cluster/members/{id}", {"DELETE": Need.ADMIN}),
    "cluster/placement": Route("/v1/cluster/placement", {**_STATUS, "POST": Need.ADMIN}),
    "cluster/replace": Route("/v1/cluster/members/{id}/replace", {"POST": Need.ADMIN}),
    "cluster/move": Route("/v1/cluster/members/{id}/move", {"POST": Need.ADMIN}),
    "cluster/scrub": Route("/v1/cluster/scrub", {**_SHARED, "POST": Need.ADMIN}),
    "cluster/settings": Route("/v1/cluster/settings", {**_SHARED, "PATCH": Need.PATHS}),
    # The secret may be followed by a path below the shared directory.
    "link": Route("/s/{secret}", {"GET": Need.LINK, "HEAD": Need.LINK, "POST": Need.LINK}, "/s/(.+)"),
    "livez": Route("/livez", _PUBLIC),
    "readyz": Route("/readyz", _PUBLIC),
    "metrics": Route("/metrics", _STATUS),
    "openapi": Route("/openapi.json", _PUBLIC),
    "page": Route("/", _PUBLIC, f"(/|{PAGE_PREFIX}.*)"),
}
"""Routes by name. The names are also used as metric labels."""


def _pattern(route: Route) -> str:
    """Return a route's regular expression. It always has exactly one group, even if the route has no parameter."""
    path = re.sub(r"{\w+}", "([^/]+)", route.path.replace(".", r"\."))
    return route.pattern or (path if "(" in path else f"{path}()")


_NAMES: Final = tuple(ROUTES)
_TREES: Final = [
    (above, len(above) - 1, name)
    for name, (above, parameter, _) in ((name, route.path.partition("{path}")) for name, route in ROUTES.items())
    if parameter
]
_PATH: Final = re.compile("|".join(map(_pattern, ROUTES.values())), re.DOTALL)
NAMED: Final = {name for name, route in ROUTES.items() if re.search("{(id|name)}", route.path)}
"""Routes whose parameter is recorded as the request's subject in the audit log."""
_PLACES: Final = ", ".join(dict.fromkeys(re.findall(r"/v1/\w+", " ".join(route.path for route in ROUTES.values()))))


def find_route(path: str) -> tuple[str, str]:
    """Return the name of the matching route and its still-encoded parameter. Raises NoSuchRoute."""
    for above, size, name in _TREES:  # faster than the regex, and matches most requests
        if path.startswith(above):
            return name, path[size:]
    match = _PATH.fullmatch(path)
    if match is None or match.lastindex is None:
        raise NoSuchRoute(f"there is no route {path!r}; the API is under {_PLACES}")
    return _NAMES[match.lastindex - 1], match[match.lastindex]
