"""The route table: paths, methods, permissions and delivery, shared by clients, servers, metrics and the audit log.
Parameters and responses are declared with the handlers (``raftfs.server.api.protocol.operations``)."""

import re
from collections.abc import Mapping
from enum import Enum
from functools import cache
from typing import Final, NamedTuple

from raftfs.common.protocol.upload_names import UPLOAD_NAME
from raftfs.errors import NoSuchRoute

DASHBOARD_PREFIX: Final = "/ui/"  # URL path of the dashboard's static files


class RequiredAccess(Enum):
    """The access that a caller needs for one method of a route, if authentication is enabled."""

    NOTHING = "no authentication"
    ANYONE = "no authentication, but the rate limits apply; for signing in"
    NAME = "a valid token or certificate"
    RIGHTS = "rights at some path"
    PATHS = "rights at the paths that the use case checks; a response without any check is held back as a bug"
    LINK = "the secret of a share, which is in the path; the handler looks it up"
    ADMIN = "an administrator of the whole tree; for changes that are no commands of the replicated state"


class Delivery(Enum):
    """How a client sends one method of a route. A direct attempt that times out is repeated at the endpoints."""

    ENDPOINT = "over HTTP to a configured endpoint: it is rare, concerns that server, or needs its own connection"
    QUICK = "to a member, in a frame if it fits; one lookup or commit, which gets CLIENT_SHORTCUT_S_MAX"
    SLOW = "like QUICK, but it may wait for a thread or for other writes, so it gets CLIENT_SHORTCUT_IDLE_S"


class Route(NamedTuple):
    """One route of the API. ``path`` uses OpenAPI syntax: ``{path}`` matches any file path, and other parameters match
    one component. ``pattern`` is a regular expression with one group, for cases that ``path`` cannot express. An
    ``endless`` response streams until either side ends it, and sends data at least every WATCH_HEARTBEAT_S. The leader
    delays the response to a ``held`` request on purpose, by up to LEASE_HOLD_S_MAX. ``quick`` and ``slow`` list the
    methods with that ``Delivery``. In a client, ``locking`` requests never wait for those of other routes."""

    path: str
    methods: Mapping[str, RequiredAccess]
    pattern: str = ""
    endless: bool = False
    held: bool = False
    quick: str = ""
    slow: str = ""
    locking: bool = False

    def delivery_of(self, method: str) -> Delivery:
        if method in self.quick:
            return Delivery.QUICK
        return Delivery.SLOW if method in self.slow else Delivery.ENDPOINT


def _by_path(*methods: str) -> dict[str, RequiredAccess]:
    return dict.fromkeys(methods, RequiredAccess.PATHS)


_OPTIONS_PUBLIC: Final = {"OPTIONS": RequiredAccess.NOTHING}
_READ_PATHS: Final = {"GET": RequiredAccess.PATHS, "HEAD": RequiredAccess.PATHS}
_READ_PUBLIC: Final = {"GET": RequiredAccess.NOTHING, "HEAD": RequiredAccess.NOTHING}
_READ_AUTHENTICATED: Final = {"GET": RequiredAccess.NAME, "HEAD": RequiredAccess.NAME}
_READ_ANY_GRANT: Final = {"GET": RequiredAccess.RIGHTS, "HEAD": RequiredAccess.RIGHTS}
_POST_PATHS: Final = {"POST": RequiredAccess.PATHS}

ROUTES: Final = {
    "files": Route(
        "/v1/files/{path}", _READ_PATHS | _by_path("PUT", "PATCH", "DELETE"), quick="GET HEAD PUT PATCH DELETE"
    ),
    "dirs": Route(
        "/v1/dirs/{path}",
        _READ_PATHS | _by_path("PUT", "DELETE"),
        "/v1/dirs(/.*|)",
        quick="HEAD PUT DELETE",
        slow="GET",
    ),
    "thumbnails": Route("/v1/thumbnails/{path}", _READ_PATHS),
    "markdown": Route("/v1/markdown/{path}", _READ_PATHS),
    "archive": Route("/v1/archive/{path}", _READ_PATHS, "/v1/archive(/.*|)"),
    "export": Route("/v1/export", _READ_PATHS),
    "export/changes": Route("/v1/export/changes", _READ_PATHS),
    "export/entries": Route("/v1/export/entries", _READ_PATHS),
    "export/ranges": Route("/v1/export/ranges", _READ_PATHS),
    "export/versions": Route("/v1/export/versions", _READ_PATHS),
    "export/written": Route("/v1/export/written", _READ_PATHS),
    "uploads": Route("/v1/uploads", _OPTIONS_PUBLIC | _by_path("GET", "POST", "PUT"), slow="GET POST"),
    "upload": Route(
        "/v1/uploads/{upload}",
        _OPTIONS_PUBLIC | _by_path("GET", "HEAD", "PATCH", "DELETE"),
        f"/v1/uploads/({UPLOAD_NAME.pattern})",
        slow="DELETE",
    ),
    "rename": Route("/v1/rename", _POST_PATHS, slow="POST"),
    "copy": Route("/v1/copy", _POST_PATHS, slow="POST"),
    "copy-version": Route("/v1/copy-version", _POST_PATHS, quick="POST"),
    "public": Route("/v1/public", _POST_PATHS, slow="POST"),
    "public-access": Route("/v1/public/{path}", _by_path("GET")),
    "public-entries": Route("/v1/public-entries/{path}", _by_path("GET")),
    "undelete": Route("/v1/undelete", _POST_PATHS),
    "forget": Route("/v1/forget", _POST_PATHS, slow="POST"),
    "forget/trash": Route("/v1/forget/trash", _POST_PATHS, slow="POST"),
    "delete-keys": Route("/v1/delete-keys", _POST_PATHS, slow="POST"),
    "directory-keys": Route("/v1/directory-keys", _POST_PATHS, slow="POST"),
    "version-tags": Route("/v1/version-tags", _POST_PATHS, slow="POST"),
    "changes": Route("/v1/changes", {"GET": RequiredAccess.ADMIN}),
    "undo": Route("/v1/undo", {"POST": RequiredAccess.ADMIN}),
    "compose": Route("/v1/compose", _POST_PATHS, quick="POST"),
    "transactions": Route("/v1/transactions", _POST_PATHS, slow="POST"),
    "history": Route("/v1/history/{path}", _READ_PATHS, slow="GET"),
    "history-policies": Route("/v1/history-policies", _READ_ANY_GRANT),
    "history-policy": Route("/v1/history-policies/{path}", _READ_PATHS | _by_path("PUT", "DELETE")),
    "buckets": Route("/v1/buckets", _READ_ANY_GRANT),
    "bucket": Route("/v1/buckets/{name}", _READ_PATHS | _by_path("PUT", "PATCH", "DELETE")),
    "object-lock/all": Route("/v1/object-lock", _READ_ANY_GRANT),
    "object-lock": Route("/v1/object-lock/{path}", _by_path("PUT")),
    "retention": Route("/v1/retention", _READ_PATHS | _POST_PATHS, slow="POST"),
    "legal-hold": Route("/v1/legal-hold", _POST_PATHS, slow="POST"),
    "watch": Route("/v1/watch", {"GET": RequiredAccess.PATHS}, endless=True),
    "bookmark": Route("/v1/bookmark", {"GET": RequiredAccess.RIGHTS}),
    "quotas/all": Route("/v1/quotas", _READ_ANY_GRANT),
    "quotas": Route("/v1/quotas/{path}", {**_READ_PATHS, "PUT": RequiredAccess.PATHS}),
    "lifecycle/all": Route("/v1/lifecycle", _READ_ANY_GRANT),
    "lifecycle": Route("/v1/lifecycle/{path}", _READ_PATHS | _by_path("PUT", "POST", "PATCH")),
    "snapshots": Route("/v1/snapshots", {**_READ_ANY_GRANT, "POST": RequiredAccess.PATHS}),
    "snapshot": Route("/v1/snapshots/{name}", {"DELETE": RequiredAccess.PATHS}),
    "tokens": Route("/v1/tokens", {**_READ_ANY_GRANT, "POST": RequiredAccess.PATHS}),
    "token": Route("/v1/tokens/{name}", {"DELETE": RequiredAccess.PATHS}),
    "token/s3": Route("/v1/tokens/{name}/s3", {"GET": RequiredAccess.ADMIN}, quick="GET"),
    "access-policies": Route("/v1/access-policies", {"GET": RequiredAccess.ADMIN}),
    "access-policy": Route("/v1/access-policies/{name}", {"GET": RequiredAccess.ADMIN, **_by_path("PUT", "DELETE")}),
    "users": Route("/v1/users", {"GET": RequiredAccess.ADMIN}),
    "user": Route("/v1/users/{name}", {"GET": RequiredAccess.ADMIN, **_by_path("PUT", "DELETE")}),
    "user/policies": Route("/v1/users/{name}/policies", _POST_PATHS),
    "service-accounts": Route("/v1/service-accounts", dict.fromkeys(("GET", "POST"), RequiredAccess.NAME)),
    "service-account": Route(
        "/v1/service-accounts/{name}", dict.fromkeys(("GET", "PATCH", "DELETE"), RequiredAccess.NAME)
    ),
    "providers": Route("/v1/providers", {"GET": RequiredAccess.ANYONE}),
    "provider": Route("/v1/providers/{name}", {"GET": RequiredAccess.ANYONE}),
    "provider/device": Route("/v1/providers/{name}/device", {"POST": RequiredAccess.ANYONE}),
    "session": Route("/v1/session", {"POST": RequiredAccess.ANYONE, "DELETE": RequiredAccess.NAME}),
    "rejected-sign-ins": Route("/v1/rejected-sign-ins", {"GET": RequiredAccess.ADMIN}),
    "keys": Route("/v1/keys", dict.fromkeys(("GET", "POST"), RequiredAccess.NAME)),
    "key": Route("/v1/keys/{name}", {"DELETE": RequiredAccess.NAME}),
    "temporary-keys": Route("/v1/temporary-keys", {"POST": RequiredAccess.NAME}),
    "people": Route("/v1/people", {"GET": RequiredAccess.ADMIN}),
    "person": Route("/v1/people/{name}", _by_path("DELETE"), "/v1/people/(.+)"),
    "bindings": Route("/v1/bindings", {"GET": RequiredAccess.ADMIN}),
    "binding": Route("/v1/bindings/{name}", _by_path("PUT", "DELETE")),
    "shares": Route("/v1/shares", {**_READ_ANY_GRANT, "POST": RequiredAccess.PATHS}),
    "share": Route("/v1/shares/{name}", {"DELETE": RequiredAccess.PATHS}),
    "policy": Route("/v1/policies/{name}", _by_path("GET", "PUT", "DELETE")),
    "leases": Route("/v1/leases", {"GET": RequiredAccess.RIGHTS, "POST": RequiredAccess.PATHS}, locking=True),
    "lease": Route("/v1/leases/{name}", _by_path("PATCH", "DELETE"), "/v1/leases/(.*)", locking=True),
    "waiters": Route("/v1/waiters/{name}", _by_path("POST", "DELETE"), "/v1/waiters/(.*)", held=True, locking=True),
    "locks": Route("/v1/locks", {"GET": RequiredAccess.PATHS, "POST": RequiredAccess.PATHS}, locking=True),
    "delegations": Route("/v1/delegations", {"GET": RequiredAccess.PATHS, "POST": RequiredAccess.PATHS}, locking=True),
    "delegations/return": Route("/v1/delegations/return", _POST_PATHS, locking=True),
    "follow": Route("/v1/follow", {"GET": RequiredAccess.RIGHTS}),
    "follow/lag": Route("/v1/follow/lag", _POST_PATHS),
    "follow/changes": Route("/v1/follow/changes", _by_path("GET")),
    "follow/withhold": Route("/v1/follow/withhold", _POST_PATHS),
    "follow/withheld": Route("/v1/follow/withheld", {"GET": RequiredAccess.ADMIN}),
    "follow/release": Route("/v1/follow/release", _POST_PATHS),
    "backups": Route("/v1/backups", {"GET": RequiredAccess.ADMIN, "POST": RequiredAccess.PATHS}),
    "backups/secrets": Route("/v1/backups/secrets", _by_path("GET")),
    "configuration": Route("/v1/configuration", _by_path("GET", "POST")),
    "local-reads/barrier": Route("/v1/local-reads/barrier", _by_path("GET")),  # not ADMIN, which has its own barrier
    "local-reads/heartbeat": Route("/v1/local-reads/heartbeat", {"GET": RequiredAccess.ADMIN}),
    "counters": Route("/v1/counters", _POST_PATHS),
    "whoami": Route("/v1/whoami", _READ_AUTHENTICATED, quick="GET"),
    "cluster": Route("/v1/cluster", _READ_AUTHENTICATED),
    # Public, because forwarders look up the leader without a token of their own.
    "cluster/leader": Route("/v1/cluster/leader", {**_READ_PUBLIC, "POST": RequiredAccess.ADMIN}),
    "cluster/members": Route("/v1/cluster/members", {**_READ_AUTHENTICATED, "POST": RequiredAccess.ADMIN}),
    "cluster/member": Route("/v1/cluster/members/{id}", {"DELETE": RequiredAccess.ADMIN}),
    "cluster/placement": Route("/v1/cluster/placement", {**_READ_AUTHENTICATED, "POST": RequiredAccess.ADMIN}),
    "cluster/replace": Route("/v1/cluster/members/{id}/replace", {"POST": RequiredAccess.ADMIN}),
    "cluster/move": Route("/v1/cluster/members/{id}/move", {"POST": RequiredAccess.ADMIN}),
    "cluster/doctor": Route("/v1/cluster/doctor", _by_path("GET")),  # not ADMIN, which needs a quorum
    "cluster/usage": Route("/v1/cluster/usage", _by_path("GET")),  # likewise
    "cluster/scrub": Route("/v1/cluster/scrub", {**_READ_ANY_GRANT, "POST": RequiredAccess.ADMIN}),
    "cluster/settings": Route("/v1/cluster/settings", {**_READ_ANY_GRANT, "PATCH": RequiredAccess.PATHS}),
    "cluster/s3": Route("/v1/cluster/s3", {"GET": RequiredAccess.RIGHTS}),
    "cluster/cors": Route("/v1/cluster/cors", {"GET": RequiredAccess.RIGHTS, "PUT": RequiredAccess.PATHS}),
    # The secret may be followed by a path below the shared directory.
    "link": Route("/s/{secret}", dict.fromkeys(("GET", "HEAD", "POST"), RequiredAccess.LINK), "/s/(.+)"),
    "livez": Route("/livez", _READ_PUBLIC),
    "readyz": Route("/readyz", _READ_PUBLIC),
    "metrics": Route("/metrics", _READ_AUTHENTICATED),
    "openapi": Route("/openapi.json", _READ_PUBLIC),
    "page": Route("/", _READ_PUBLIC, f"(/|{DASHBOARD_PREFIX}.*)"),
}
"""Routes by name. The names are also used as metric labels."""


def _route_regex(route: Route) -> str:
    """Return a route's regular expression. It always has exactly one group, even if the route has no parameter."""
    path = re.sub(r"{\w+}", "([^/]+)", route.path.replace(".", r"\."))
    return route.pattern or (path if "(" in path else f"{path}()")


@cache  # slow to compile, and requests for files never need it
def _all_routes_regex() -> re.Pattern[str]:
    return re.compile("|".join(map(_route_regex, ROUTES.values())), re.DOTALL)


_ROUTE_NAMES: Final = tuple(ROUTES)
_PREFIX_ROUTES: Final = [
    (above, len(above) - 1, name)
    for name, (above, parameter, _) in ((name, route.path.partition("{path}")) for name, route in ROUTES.items())
    if parameter
]
_FIXED_ROUTES: Final = {route.path: name for name, route in ROUTES.items() if not (route.pattern or "{" in route.path)}
ROUTES_WITH_SUBJECT: Final = {name for name, route in ROUTES.items() if re.search("{(id|name)}", route.path)}
"""Routes whose parameter is recorded as the request's subject in the audit log."""
_API_PREFIXES_TEXT: Final = ", ".join(
    dict.fromkeys(re.findall(r"/v1/\w+", " ".join(route.path for route in ROUTES.values())))
)


def find_route(path: str) -> tuple[str, str]:
    """Return the name of the matching route and its still-encoded parameter. Raises NoSuchRoute."""
    found = _match_route(path)
    if found is None:
        raise NoSuchRoute(f"there is no route {path!r}; the API is under {_API_PREFIXES_TEXT}")
    return found


def route_of(path: str) -> Route:
    """Return the route by which a client sends a request. An unknown path goes to an endpoint, which rejects it."""
    found = _match_route(path)
    if found is None:
        return Route(path, {})
    name, _ = found
    return ROUTES[name]


def _match_route(path: str) -> tuple[str, str] | None:
    if path in _FIXED_ROUTES:
        return _FIXED_ROUTES[path], ""
    for prefix, size, name in _PREFIX_ROUTES:  # faster than the regex, and matches most requests
        if path.startswith(prefix):
            # Generated clients encode an absolute path as one component. Two literal slashes stay an error, because
            # they usually come from an empty variable.
            if path.startswith(("/%2F", "/%2f"), size):
                return name, path[size + 1 :]
            return name, path[size:]
    match = _all_routes_regex().fullmatch(path)
    if match is None or match.lastindex is None:
        return None
    return _ROUTE_NAMES[match.lastindex - 1], match[match.lastindex]
