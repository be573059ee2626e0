"""Authenticates the caller of each request before the request is handled.

A token works through any number of forwarders, but only the first server sees a client certificate. A forwarder
therefore passes the certificate's name in a header, which is trusted if the forwarder's own certificate belongs to a
member or a configured frontend. The forwarder's certificate never authenticates the client.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Set
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from raftfs.errors import Forbidden, RaftfsError, Unauthorized
from raftfs.http import Request, Response, header_names
from raftfs.http.rate_limits import AddressRateLimiter
from raftfs.http.routes import Need
from raftfs.net.tls import dns_names
from raftfs.net.tokens import digest_of
from raftfs.paths import ROOT
from raftfs.server.service.authorization import EVERYTHING, Access, Caller

if TYPE_CHECKING:
    from raftfs.settings import AuthConfig

_SCHEME: Final = "bearer "
_ROLES: Final = ("reader", "writer")  # for a file, indexed by ``request.write``
_DOWNLOADED: Final = ("files", "archive")
_OPEN: Final = ("files", "dirs", "archive")  # routes that serve publicly shared paths without a token


class Authenticator:
    """Identifies the caller of a request and checks the permissions that the route requires."""

    def __init__(self, auth: AuthConfig, access: Access) -> None:
        self._root = {bytes.fromhex(digest) for digest in auth.root_tokens}
        self._frontends = frozenset(auth.frontends)
        self._access = access
        self._addresses = AddressRateLimiter(auth.requests_per_s)

    async def answer(self, request: Request, answer: Callable[[Request], Awaitable[Response]]) -> Response:
        """Run a handler as the request's caller. Raises Unauthorized, Forbidden, TooManyRequests, Unavailable."""
        need = request.need
        if need is Need.LINK:
            self._read_forwarder(request)
        if need in (Need.NOTHING, Need.LINK):
            return await answer(request)
        caller = await self._admit(request)
        request.client.name, request.client.touched = caller.name, caller.touched
        # Forwarders often poll the progress of an upload; polls do not count toward the client's rate limit.
        with self._access.acting(caller, counted=not request.asks("peek")):
            if need is Need.ADMIN:
                caller.require("admin", ROOT)
                await self._access.require_valid_caller(request.remaining_s())
            if need is Need.RIGHTS and not caller.grants:
                raise Forbidden(
                    f"permission denied: this request requires a permission on at least one path, and {caller.name} "
                    "has none (its token or certificate grants no role, such as reader, on any path)"
                )
            response = await answer(request)
        if need is Need.PATHS and not caller.touched and not request.relayed and response.status < 400:
            raise RaftfsError(f"internal server error: {request.method} {request.route} did not check permissions")
        return response

    def recognize(self, request: Request) -> Caller | None:
        """Return the caller if this node knows its token and the token permits this file request. Otherwise return
        None: ``run_authenticated`` must decide."""
        header = request.headers.get("Authorization")
        caller = None if header is None else self._known(_digest(header))
        return caller if caller is not None and caller.may(_ROLES[request.write], request.path) else None

    def admit(self, request: Request, caller: Caller) -> None:
        """Rate-limit and record a request of a caller from ``known_authorized_caller``. Raises TooManyRequests."""
        self._read_forwarder(request)
        request.client.name, request.client.touched = caller.name, caller.touched
        caller.note(request.path)

    async def _admit(self, request: Request) -> Caller:
        """Return the caller, with read permission added if the path is publicly shared. Raises Unauthorized."""
        is_open = request.route in _OPEN and not request.write
        refusal = Unauthorized(
            "authentication required: send an access token (Authorization: Bearer ...) or a client certificate"
        )
        try:
            caller = await self._identify(request)
        except Unauthorized as error:
            if not is_open or "Authorization" in request.headers:
                raise
            caller, refusal = None, error  # an unknown certificate may still read public paths
        if is_open:
            caller = await self._access.admit_to_open(request.path, caller, request.remaining_s())
        if caller is None:
            raise refusal
        return caller

    def _read_forwarder(self, request: Request) -> tuple[Set[str], bool]:
        """Set the client's address and apply its rate limit. Return the members that the peer's certificate names, and
        whether the forwarder's headers about the client are trusted. Raises TooManyRequests."""
        client, shown = request.client, dns_names(request.peer.certificate)
        members = shown & self._access.members if shown else shown
        believed = bool(request.hops() and (members or shown & self._frontends))
        if believed:
            client.address = request.headers.get(header_names.CLIENT, client.address)
        # A member has already counted the requests that it forwards.
        if not members and not (believed and request.asks("peek")):
            self._addresses.count(client.address)
        return members, believed

    async def _identify(self, request: Request) -> Caller | None:
        """Return the caller that the token or certificate identifies, or None if the request has neither."""
        members, believed = self._read_forwarder(request)
        header = request.headers.get("Authorization")
        if header is None:
            header = _cookie(request)
        if header is not None:
            return await self._by_token(header, request)
        member = self._by_certificate(request, members, believed=believed)
        if member is not None:
            return Caller(f"member {member}", EVERYTHING, member=member)
        if request.client.certificate is None:
            return None
        return await self._access.identify(name=request.client.certificate, timeout_s=request.remaining_s())

    def _by_certificate(self, request: Request, members: Set[str], *, believed: bool) -> str | None:
        """Set ``request.client.certificate`` to the client's certificate name, and return that name if it is a
        member's. Members have all permissions, because the peer port gives them full access anyway."""
        if request.hops() == 0:
            if members:
                # The next node knows members by this name, whatever the certificate's common name is.
                request.client.certificate = min(members)
            return request.client.certificate if members else None
        name = request.headers.get(header_names.CERTIFICATE)
        if name is None:
            return None
        if not believed:
            raise Unauthorized(
                "the request has no access token, and the server that forwarded it is not trusted to verify client "
                "certificates on this node's behalf: "
                "that server's own certificate names neither a member nor a frontend listed in [auth] frontends"
            )
        request.client.certificate = name
        return name if members and name in self._access.members else None

    async def _by_token(self, header: str, request: Request) -> Caller:
        digest = _digest(header)
        if digest is None:
            raise Unauthorized(
                "the Authorization header does not contain a raftfs access token; expected Bearer raftfs_..."
            )
        return self._known(digest) or await self._access.identify(digest=digest, timeout_s=request.remaining_s())

    def _known(self, digest: bytes | None) -> Caller | None:
        """Return the caller whose token has this digest, or None if this node does not know the token."""
        if digest is None or digest in self._root:
            return None if digest is None else Caller("root token", EVERYTHING)
        return self._access.known(digest)


@lru_cache(256)
def _digest(header: str) -> bytes | None:
    return digest_of(header[len(_SCHEME) :].strip()) if header[: len(_SCHEME)].lower() == _SCHEME else None


def _cookie(request: Request) -> str | None:
    """Return the dashboard's download cookie as an Authorization value. Only downloads accept the cookie: browsers send
    cookies with every request, so another site could otherwise forge writes (CSRF)."""
    if request.route not in _DOWNLOADED or request.write:
        return None
    for cookie in request.headers.get("Cookie", "").split(";"):
        name, _, token = cookie.strip().partition("=")
        if name == header_names.DOWNLOAD_COOKIE:
            return f"Bearer {token}"
    return None
