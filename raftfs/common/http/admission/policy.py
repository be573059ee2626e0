"""The classes of requests, and how a protocol assigns a request to a class and an owner."""

import re
from enum import Enum
from typing import Final, NamedTuple, Protocol

from raftfs.common.http.proxies import Headers
from raftfs.common.http.response import Response, problem_response
from raftfs.common.protocol.routes import find_route
from raftfs.errors import NoSuchRoute, Overloaded
from raftfs.limits import ADMISSION_LATENCY_S, BUFFERED_BODY_BYTES_MAX, FRAMED_WINDOW_S, PLAIN_BODY_BYTES_MAX

_MEDIUM_WRITE_LATENCY_S: Final = FRAMED_WINDOW_S * 0.7
"""A server forwards in frames only what the leader accepts within FRAMED_WINDOW_S. The rest takes the slow path."""


class ClassTraits(NamedTuple):
    """How many requests of a class may be in progress: as many as complete within ``latency_s``, but always ``least``
    (or a quarter of that, if they are very slow), and never more than ``most``. ``is_cheap``: rejecting one costs
    nearly as much as serving it. ``keeps_place``: one that takes long still counts."""

    description: str
    least: int
    most: int
    is_cheap: bool = False
    latency_s: float = ADMISSION_LATENCY_S
    keeps_place: bool = False


class RequestClass(Enum):
    """Requests of similar cost. Even a slow cluster completes ``least`` of them within seconds, and ``most`` of them
    saturate a fast one and fit into memory."""

    SMALL_WRITE = ClassTraits("small writes", 64, 512, is_cheap=True)
    MEDIUM_WRITE = ClassTraits("medium uploads", 16, 64, latency_s=_MEDIUM_WRITE_LATENCY_S, keeps_place=True)
    LARGE_WRITE = ClassTraits("large uploads", 2, 64)
    CONTINUED_WRITE = ClassTraits("further parts of large uploads", 16, 64)
    READ = ClassTraits("reads", 16, 512, is_cheap=True)
    DOWNLOAD = ClassTraits("large downloads", 8, 64)
    LISTING = ClassTraits("listings", 8, 256)
    OTHER = ClassTraits("other requests", 16, 256)

    __hash__ = object.__hash__  # that of Enum runs in Python, for every request


class AdmissionPolicy(Protocol):
    """What admission control needs to know about a protocol. It sees only a request's unvalidated head."""

    def classify(self, method: str, target: str, size: int | None) -> RequestClass | None:
        """Return None for a request that never waits. ``size`` is the length of the body, if known. A file's content
        is a READ; the controller finds out which ones are downloads."""

    def claimed_owner(self, target: str, headers: Headers) -> str:
        """Return the credentials that a request names, or "". They are not verified, so they only order a queue."""

    def overloaded_response(self, method: str, error: Overloaded) -> Response:
        """Return an error that the protocol's clients retry. It has a body of bytes, which is empty for HEAD."""


def class_of_upload(size: int | None) -> RequestClass:
    if size is None or size > BUFFERED_BODY_BYTES_MAX:
        return RequestClass.LARGE_WRITE
    if size > PLAIN_BODY_BYTES_MAX:
        return RequestClass.MEDIUM_WRITE
    return RequestClass.SMALL_WRITE


_FILES_PREFIX: Final = "/v1/files/"
_NONZERO_OFFSET: Final = re.compile(r"[?&]offset=[1-9]")
_READINESS_TARGET: Final = "/v1/dirs/"  # gateways of every release check their readiness with a HEAD of the root
_UNQUEUED_ROUTES: Final = frozenset(
    {
        *("livez", "readyz", "metrics", "cluster", "page"),  # monitoring and failover must work under overload
        *("lease", "leases", "locks", "delegations"),  # a delayed renewal loses its lease
        *("watch", "waiters"),  # they mostly wait, and have their own limits
        *("whoami", "token", "session", "local-reads"),  # for requests that another server has admitted; revocations
    }
)
"""The first components of route names."""

_READ_CLASSES: Final = {
    **dict.fromkeys(("files", "link", "thumbnails", "upload"), RequestClass.READ),
    **dict.fromkeys(("dirs", "history"), RequestClass.LISTING),
}


class ApiAdmissionPolicy:
    """The policy of nodes and frontends. ``path_prefix`` is that of a reverse proxy."""

    def __init__(self, path_prefix: str = "") -> None:
        self._path_prefix = path_prefix

    def classify(self, method: str, target: str, size: int | None) -> RequestClass | None:
        route = "files" if target.startswith(_FILES_PREFIX) else self._route_of(target)
        if route != "files" and route.partition("/")[0] in _UNQUEUED_ROUTES:
            return None
        if route == "upload" and method in ("HEAD", "DELETE"):  # one renews an upload, and the other frees it
            return None
        if method == "HEAD" and route == "dirs" and self._path_of(target) == _READINESS_TARGET:
            return None
        if method in ("GET", "HEAD"):
            return _READ_CLASSES.get(route, RequestClass.OTHER)
        if route in ("files", "dirs", "transactions") or size is None or size > PLAIN_BODY_BYTES_MAX:
            request_class = class_of_upload(size)
            if request_class is RequestClass.LARGE_WRITE and _NONZERO_OFFSET.search(target):
                return RequestClass.CONTINUED_WRITE  # behind new uploads, it would wait again for each part
            return request_class
        return RequestClass.OTHER

    def _route_of(self, target: str) -> str:
        try:
            return find_route(self._path_of(target))[0]
        except NoSuchRoute:
            return "none"

    def _path_of(self, target: str) -> str:
        path = target.partition("?")[0]
        if path.startswith(f"{self._path_prefix}/"):
            return path.removeprefix(self._path_prefix)
        return path

    def claimed_owner(self, target: str, headers: Headers) -> str:
        path = self._path_of(target)
        if path.startswith("/s/"):  # a share link
            return path.split("/", 3)[2]
        return headers.get("Authorization", "")

    def overloaded_response(self, method: str, error: Overloaded) -> Response:
        response = problem_response(error, write=method not in ("GET", "HEAD"))
        if method == "HEAD":
            response.body = b""
        return response
