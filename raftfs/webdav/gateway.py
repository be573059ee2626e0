"""Handles WebDAV requests: authenticates the caller, dispatches on the method, and turns errors into responses."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Final

from raftfs import http
from raftfs.client.http.encoding import quoted
from raftfs.errors import RaftfsError
from raftfs.http import Body, HttpMetrics, Response
from raftfs.http.host_names import HostNames
from raftfs.webdav import locking, reading, writing, xml
from raftfs.webdav.call import Call
from raftfs.webdav.callers import Callers
from raftfs.webdav.errors import DavError, from_store
from raftfs.webdav.locks import LockKeeper
from raftfs.webdav.space import Space
from raftfs.webdav.xml import dav

log = logging.getLogger(__name__)

_ANSWERS: Final[Mapping[str, Callable[[Call], Awaitable[Response]]]] = {
    "OPTIONS": reading.options, "GET": reading.get, "HEAD": reading.head, "PROPFIND": reading.propfind,
    "PROPPATCH": writing.proppatch, "PUT": writing.put, "MKCOL": writing.mkcol, "DELETE": writing.delete,
    "COPY": writing.transfer, "MOVE": writing.transfer, "LOCK": locking.lock, "UNLOCK": locking.unlock,
}  # fmt: skip
_MESSAGE: Final = "{urn:raftfs}message"
_HEALTH: Final = ("/?livez", "/?readyz")
"""For monitoring and load balancers. They use a query string because any path could name a file."""

_SHORT_BYTES_MAX: Final = 64 * 1024


class Gateway:
    """The HTTP application of the WebDAV server. Unless the cluster has access control, it rejects requests whose host
    name is not in ``hosts``. If ``hosts`` is None, every host name is accepted."""

    audited = False

    def __init__(self, callers: Callers, deadline_s: float, hosts: HostNames | None = None) -> None:
        self.metrics, self.deadline_s = HttpMetrics(), deadline_s
        self._callers, self._space, self._hosts = callers, Space(), hosts
        self._keeper = LockKeeper(callers.store, callers.own)

    async def respond(self, asked: http.Request) -> Response:
        """Handle a request, converting errors into responses. Raises ConnectionError."""
        try:
            response = await self._answer(asked)
        except DavError as error:
            response = _error_response(asked, error)
        except RaftfsError as error:
            response = _error_response(asked, from_store(error))
        except ConnectionError:
            raise
        except Exception:
            log.exception("internal error while handling %s", asked.method)
            response = _error_response(asked, DavError(500, "internal server error; see the server log for details"))
        await _read_short_rest(asked.body)
        response.ends = not asked.body.complete
        return response

    async def _answer(self, asked: http.Request) -> Response:
        if asked.target in _HEALTH and asked.method in ("GET", "HEAD"):
            fault = await self._callers.find_fault() if asked.target == "/?readyz" else None
            if fault is not None:
                raise DavError(503, fault)
            return Response(b"ok\n", content_type="text/plain; charset=utf-8")
        answer = _ANSWERS.get(asked.method)
        if answer is None:
            raise DavError(405, f"method {asked.method} is not allowed")
        caller = await self._callers.enter(asked.headers.get("Authorization", ""))
        host = asked.headers.get("Host", "")
        if self._hosts is not None and not await self._hosts.accepts_name(host) and not await self._callers.are_asked():
            raise self._hosts.refusal(host)
        return await answer(Call(asked, self._callers.store, self._keeper, caller, self._space))


async def _read_short_rest(body: Body) -> None:
    """Read the unused rest of a short body, so that the connection can be reused. After a long body it is closed."""
    if not body.complete and body.size is not None and body.size <= _SHORT_BYTES_MAX:
        with suppress(RaftfsError):
            await body.buffer()


def _error_response(asked: http.Request, error: DavError) -> Response:
    response = Response(status=error.status, headers=error.headers)
    if error.condition:
        about = "".join(dav("href", quoted(path)) for path in error.hrefs)
        # Only a full disk or an exceeded quota needs more explanation than the condition name.
        message = xml.element(_MESSAGE, xml.escape(error.detail)) if error.status == 507 else ""
        response.body = xml.document("error", dav(error.condition, about) + message)
        response.headers["Content-Type"] = reading.XML_TYPE
    else:
        response.body = f"{error.detail}\n".encode("utf-8", "backslashreplace")
        response.headers["Content-Type"] = "text/plain; charset=utf-8"
    if asked.is_head:
        response.body = b""
    if error.status == 401:
        response.headers["WWW-Authenticate"] = 'Basic realm="raftfs", charset="UTF-8"'
    if error.status == 405:
        response.headers["Allow"] = ", ".join(reading.METHODS)
    if error.status in (429, 503):
        response.headers["Retry-After"] = "1"
    return response
