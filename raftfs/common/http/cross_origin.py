"""Requests from web pages of other origins (CORS).

Browsers let any page send some requests, even to the loopback address, but name the page in the ``Origin`` header. Only
the first server knows the host that the browser has used, so it decides. Such a request never has the credentials that
a browser adds by itself. Unless its origin is allowed, it cannot write, and the browser hides the response.
"""

import re
from collections.abc import Iterable
from typing import Final, Protocol, runtime_checkable

from raftfs.common.http.interned_headers import MutableHeaders
from raftfs.common.http.proxies import ReverseProxies
from raftfs.common.http.request import Request
from raftfs.common.http.response import Response
from raftfs.errors import Forbidden, RaftfsError, Unavailable
from raftfs.limits import CORS_ORIGIN_BYTES_MAX

ALLOW_ORIGIN: Final = "Access-Control-Allow-Origin"
REQUEST_METHOD: Final = "Access-Control-Request-Method"

_ORIGIN: Final = re.compile(r"[a-z][a-z0-9+.-]*://[\w.:\[\]-]+", re.ASCII)  # not "null", which any page can send
_HEADER_NAME: Final = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)
_FORWARDING_HEADER: Final = re.compile(r"\*|forwarded|x-forwarded-.*|raftfs-(forwarded|certificate|client|folder)")
"""With these, a page could pose as a proxy or a frontend, and so hide that it has another origin."""
_PREFLIGHT_CACHE_S: Final = 600  # a removed origin is rejected sooner, because every request is checked


@runtime_checkable
class OriginPolicy(Protocol):
    """An application that may allow other origins. Any other application allows none."""

    async def allows_origin(self, request: Request) -> bool:
        """Check the Origin header of a request that is not routed yet. Raises Unavailable."""


def matches_any_pattern(patterns: Iterable[str], text: str) -> bool:
    return any(re.fullmatch(re.escape(each).replace(r"\*", ".*"), text, re.IGNORECASE) for each in patterns)


def is_cross_origin(request: Request, proxies: ReverseProxies) -> bool:
    """Return True if this server has to check the request's origin. Raises InvalidRequest."""
    origin = request.headers.get("Origin")
    if origin is None:
        return False
    if _is_preflight(request):
        return True
    return request.hop_count() == 0 and not proxies.is_own_origin(origin, request.peer.address, request.headers)


async def route_cross_origin(request: Request, proxies: ReverseProxies, policy: OriginPolicy | None) -> Response | None:
    """Return the response to a preflight, or else route the request. Raises Forbidden, Unavailable and the errors of
    ``Request.route_and_validate``."""
    rejection = await _find_rejection(request, policy)
    if rejection is None:  # before routing, so that the page can read those errors too
        request.allowed_origin = request.headers["Origin"]
    if _is_preflight(request):
        request.is_probe = request.hop_count() > 0  # the frontend that asks writes the audit record
        if rejection is not None:
            raise rejection
        return _preflight_response(request)
    _drop_browser_credentials(request)
    request.route_and_validate(proxies)
    if rejection is not None and request.write:
        raise rejection
    return None


def share_with_origin(response: Response, origin: str) -> None:
    """Let the page read the response. Without Access-Control-Allow-Credentials, it cannot do so with cookies."""
    headers = response.headers
    headers[ALLOW_ORIGIN] = origin
    headers["Access-Control-Expose-Headers"] = "*"
    headers["Vary"] = ", ".join([*headers.getall("Vary", ()), "Origin"])
    headers.popall("Set-Cookie", None)


def _is_preflight(request: Request) -> bool:
    return request.method == "OPTIONS" and REQUEST_METHOD in request.headers


async def _find_rejection(request: Request, policy: OriginPolicy | None) -> RaftfsError | None:
    origin = request.headers["Origin"]
    if policy is not None and len(origin) <= CORS_ORIGIN_BYTES_MAX and _ORIGIN.fullmatch(origin):
        try:
            if await policy.allows_origin(request):
                return None
        except Unavailable as error:
            return error
    return Forbidden(
        f"cross-origin requests from {origin[:200]} are not allowed: add the origin with `raftfs cluster cors` "
        "(wildcards apply only with access control); if this server is behind a proxy, set public_url to the "
        "proxy's URL"
    )


def _drop_browser_credentials(request: Request) -> None:
    request.peer = request.peer._replace(certificate=None)
    headers = MutableHeaders(request.headers)
    headers.popall("Cookie", None)
    request.headers = headers


def _preflight_response(request: Request) -> Response:
    # The names are repeated, because metadata can have any name, and "*" would exclude Authorization.
    requested = _HEADER_NAME.findall(request.headers.get("Access-Control-Request-Headers", "").lower())
    allowed = [name for name in requested if not _FORWARDING_HEADER.fullmatch(name)]
    headers = {
        "Access-Control-Allow-Methods": "GET, HEAD, PUT, PATCH, POST, DELETE, OPTIONS",
        "Access-Control-Allow-Headers": ", ".join(allowed),
        "Access-Control-Max-Age": str(_PREFLIGHT_CACHE_S),
    }
    return Response(status=204, headers=headers)
