"""Serves ``static/`` at ``/`` and below ``/ui/``. The files are read once, so a browser never gets two releases
mixed."""

import hashlib
from pathlib import Path
from typing import Final

from raftfs.common.http.request import Request
from raftfs.common.http.response import Response
from raftfs.common.protocol.routes import DASHBOARD_PREFIX
from raftfs.errors import NoSuchRoute
from raftfs.server.dashboard.download_cookie import COOKIE_ROUTE, cookie_response

_STATIC_DIRECTORY: Final = Path(__file__).with_name("static")
_CONTENT_TYPES: Final = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
_COMMON_HEADERS: Final = {
    # Forbid inline code and other hosts. Trusted Types keep text, such as a file name, from becoming markup.
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; media-src 'self'; frame-src 'self'; "
        "connect-src 'self'; "
        "frame-ancestors 'none'; base-uri 'none'; form-action 'none'; "
        "require-trusted-types-for 'script'; trusted-types 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cache-Control": "no-cache",  # browsers cache the file, but revalidate its ETag on each use
}


def _load_assets() -> dict[str, tuple[bytes, dict[str, str]]]:
    """Return the body and headers of each static file, keyed by URL path."""
    assets = {}
    for file in _STATIC_DIRECTORY.rglob("*.*"):
        body = file.read_bytes()
        file_headers = {
            "Content-Type": _CONTENT_TYPES[file.suffix],
            "ETag": f'"{hashlib.sha256(body).hexdigest()[:32]}"',
        }
        path = "/" if file.name == "index.html" else DASHBOARD_PREFIX + file.relative_to(_STATIC_DIRECTORY).as_posix()
        assets[path] = body, {**_COMMON_HEADERS, **file_headers}
    return assets


_ASSETS: Final = _load_assets()


def page_response(request: Request) -> Response:
    """Return the requested static file of the dashboard, or a download cookie. Raises NoSuchRoute."""
    if not request.target:  # links in the page are relative, so its URL must end with a slash
        return Response(status=308, headers={"Location": "/"})
    if request.path == COOKIE_ROUTE:
        return cookie_response(request)
    if request.path not in _ASSETS:
        raise NoSuchRoute(f"the dashboard has no file {request.path!r}")
    body, headers = _ASSETS[request.path]
    if headers["ETag"] in request.headers.get("If-None-Match", ""):
        return Response(status=304, headers=headers)
    return Response(body, headers=headers)
