"""Turns the dashboard's token into a cookie for one download.

The page could set the cookie itself, but not as ``HttpOnly``. All ports of a host share their cookies, so a script in
a page from another port, such as a stored page from the S3 gateway, could then read the token.
"""

import re
from typing import Final

from raftfs.common.http.header_names import DOWNLOAD_COOKIE
from raftfs.common.http.request import Request
from raftfs.common.http.response import Response
from raftfs.common.protocol.routes import DASHBOARD_PREFIX
from raftfs.errors import InvalidRequest

COOKIE_ROUTE: Final = f"{DASHBOARD_PREFIX}download-cookie"
_URL_HEADER: Final = "Raftfs-Download-Url"
_URL: Final = re.compile(r"http(?P<tls>s?)://[^/]+(?P<path>/[!-:<-~]*)")  # printable ASCII, except for ";"
_BEARER: Final = re.compile(r"Bearer (?P<token>[\w-]+)", re.ASCII)
_LIFETIME_S: Final = 60
_PATH_BYTES_MAX: Final = 1024  # browsers ignore a longer attribute


def cookie_response(request: Request) -> Response:
    """Return the request's token as a cookie for the URL in its header. Only a page of the same origin can send that
    header. The token is checked when the cookie is used. Raises InvalidRequest."""
    url = _URL.fullmatch(request.headers.get(_URL_HEADER, ""))
    bearer = _BEARER.fullmatch(request.headers.get("Authorization", ""))
    if url is None or bearer is None:
        raise InvalidRequest(f"a download cookie requires an access token and the file's URL in {_URL_HEADER}")
    path = url["path"]
    if len(path) > _PATH_BYTES_MAX:
        path = path[: path.rindex("/", 0, _PATH_BYTES_MAX) + 1]
    cookie = f"{DOWNLOAD_COOKIE}={bearer['token']}; Path={path}; Max-Age={_LIFETIME_S}; HttpOnly; SameSite=Strict"
    secure = "; Secure" if url["tls"] else ""
    return Response(status=204, headers={"Set-Cookie": cookie + secure, "Cache-Control": "no-store"})
