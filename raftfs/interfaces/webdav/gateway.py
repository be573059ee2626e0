"""Handles WebDAV requests: authenticates the caller, dispatches on the method, and turns errors into responses."""

import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Final
from urllib.parse import unquote

from raftfs.client.caller_authenticator import CallerAuthenticator
from raftfs.client.http.encoding import quote_path
from raftfs.common import http
from raftfs.common.http import HttpMetrics, RequestBody, Response
from raftfs.common.http.host_names import AllowedHosts
from raftfs.common.http.monitoring import audit
from raftfs.errors import RaftfsError, TooManyRequests, Unauthorized
from raftfs.interfaces.webdav import locking, reading, writing, xml
from raftfs.interfaces.webdav.call import DavRequest
from raftfs.interfaces.webdav.errors import DavError, from_store_error
from raftfs.interfaces.webdav.locks import DavLockManager
from raftfs.interfaces.webdav.space import SpaceMeter
from raftfs.interfaces.webdav.xml import dav_element

log = logging.getLogger(__name__)

_HANDLERS: Final[Mapping[str, Callable[[DavRequest], Awaitable[Response]]]] = {
    "OPTIONS": reading.options,
    "GET": reading.get,
    "HEAD": reading.head,
    "PROPFIND": reading.propfind,
    "PROPPATCH": writing.handle_proppatch,
    "PUT": writing.put,
    "MKCOL": writing.handle_mkcol,
    "DELETE": writing.delete,
    "COPY": writing.handle_copy_or_move,
    "MOVE": writing.handle_copy_or_move,
    "LOCK": locking.lock,
    "UNLOCK": locking.handle_unlock,
}
_MESSAGE_ELEMENT: Final = "{urn:raftfs}message"
HEALTH_CHECK_TARGETS: Final = ("/?livez", "/?readyz")
"""For monitoring and load balancers. They use a query string because any path could name a file."""

_DRAIN_BYTES_MAX: Final = 64 * 1024


class WebdavGateway:
    """The HTTP application of the WebDAV server. Unless the cluster has access control, it rejects requests whose host
    name is not in ``hosts``. If ``hosts`` is None, every host name is accepted."""

    has_audit_log = False  # the nodes log changes; ``_log_denial`` logs the denials that they do not see

    def __init__(self, auth: CallerAuthenticator, deadline_s: float, hosts: AllowedHosts | None = None) -> None:
        self.metrics, self.deadline_s = HttpMetrics(), deadline_s
        self._auth, self._space, self._hosts = auth, SpaceMeter(), hosts

    async def respond(self, request: http.Request) -> Response:
        """Handle a request, converting errors into responses. Raises ConnectionError."""
        try:
            response = await self._dispatch(request)
        except (DavError, RaftfsError) as error:
            failure = error if isinstance(error, DavError) else from_store_error(error)
            if failure.status in (401, 403) and not failure.is_from_store:
                await self._log_denial(request, failure.status)
            response = _error_response(request, failure)
        except ConnectionError:
            raise
        except Exception:
            log.exception("internal error while handling %s", request.method)
            response = _error_response(request, DavError(500, "internal server error; see the server log for details"))
        await _drain_short_body(request.body)
        response.closes_connection = not request.body.is_complete
        return response

    async def _dispatch(self, request: http.Request) -> Response:
        if request.target in HEALTH_CHECK_TARGETS and request.method in ("GET", "HEAD"):
            fault = await self._auth.probe_for_cluster_error() if request.target == "/?readyz" else None
            if fault is not None:
                raise DavError(503, fault)
            return Response(b"ok\n", content_type="text/plain; charset=utf-8")
        handler = _HANDLERS.get(request.method)
        if handler is None:
            raise DavError(405, f"method {request.method} is not allowed")
        store, caller = await self._auth.authenticate(request.headers.get("Authorization", ""))
        request.claim_connection_share(caller)
        host = request.headers.get("Host", "")
        if (
            self._hosts is not None
            and not await self._hosts.is_host_allowed(host)
            and not await store.has_access_control()
        ):
            raise DavError(403, self._hosts.rejection_error(host).detail)
        locker = DavLockManager(store, self._auth.own_client)
        return await handler(DavRequest(request, store, locker, caller, self._space))

    async def _log_denial(self, request: http.Request, status: int) -> None:
        if status == 403:
            try:
                identity = await self._auth.verify(request.headers.get("Authorization", ""))
            except Unauthorized, TooManyRequests:  # the node has now logged this caller
                return
            except RaftfsError:
                pass  # a record without the name is better than none
            else:
                request.client.name = identity.person or identity.name or ""
        path = unquote(request.target.partition("?")[0])
        audit.log_gateway_denial(request, path, status, is_authenticated=status == 403)


async def _drain_short_body(body: RequestBody) -> None:
    """Read the unused rest of a short body, so that the connection can be reused. After a long body it is closed."""
    if not body.is_complete and body.size is not None and body.size <= _DRAIN_BYTES_MAX:
        with suppress(RaftfsError):
            await body.try_buffer_whole_body()


def _error_response(request: http.Request, error: DavError) -> Response:
    response = Response(status=error.status, headers=error.headers)
    response.headers["DAV"] = reading.DAV_CLASSES  # tells a raftfs client that it has the wrong port
    if error.condition:
        about = "".join(dav_element("href", quote_path(path)) for path in error.hrefs)
        # Only a full disk or an exceeded quota needs more explanation than the condition name.
        message = xml.render_element(_MESSAGE_ELEMENT, xml.escape(error.detail)) if error.status == 507 else ""
        response.body = xml.document("error", dav_element(error.condition, about) + message)
        response.headers["Content-Type"] = reading.XML_TYPE
    else:
        response.body = f"{error.detail}\n".encode("utf-8", "backslashreplace")
        response.headers["Content-Type"] = "text/plain; charset=utf-8"
    if request.is_head:
        response.body = b""
    if error.status == 401:
        response.headers["WWW-Authenticate"] = 'Basic realm="raftfs", charset="UTF-8"'
    if error.status == 405:
        response.headers["Allow"] = ", ".join(reading.METHODS)
    if error.status in (429, 503):
        response.headers["Retry-After"] = "1"
    return response
