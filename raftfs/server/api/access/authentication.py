"""Authentication: finding out the caller of a request before it is handled, on all routes.

A token identifies its owner however the request came here. A client certificate is only seen by the server to which the
client connects. So a forwarder names the client's certificate in a header, which counts if the forwarder's own
certificate is that of a member or of a frontend in the configuration. The forwarder's certificate never stands for the
client.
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
_ROLES: Final = ("reader", "writer")  # that a request for a file needs: to read, to write
_DOWNLOADED: Final = ("files", "archive")
_OPEN: Final = ("files", "dirs", "archive")  # routes that show everybody what is shared with everybody


class Authenticator:
    """Finds out the caller of a request, and checks that it has the rights that the route needs."""

    def __init__(self, auth: AuthConfig, access: Access) -> None:
        self._root = {bytes.fromhex(digest) for digest in auth.root_tokens}
        self._frontends = frozenset(auth.frontends)
        self._access = access
        self._addresses = AddressRateLimiter(auth.requests_per_s)

    async def answer(self, request: Request, answer: Callable[[Request], Awaitable[Response]]) -> Response:
        """Return what ``answer`` returns, called on behalf of the request's caller. Raises Unauthorized, Forbidden,
        TooManyRequests, Unavailable, and the errors of ``answer``."""
        need = request.need
        if need is Need.LINK:
            self._read_forwarder(request)
        if need in (Need.NOTHING, Need.LINK):
            return await answer(request)
        caller = await self._admit(request)
        request.client.name, request.client.touched = caller.name, caller.touched
        # Forwarders ask often how far an upload is; that does not count as requests of the client.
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
        """Return the caller of a request for a file if its token is known here, and gives it the rights that it needs.
        None: only ``answer`` can say more."""
        header = request.headers.get("Authorization")
        caller = None if header is None else self._known(_digest(header))
        return caller if caller is not None and caller.may(_ROLES[request.write], request.path) else None

    def admit(self, request: Request, caller: Caller) -> None:
        """Count a request of a caller that ``recognize`` has returned. Raises TooManyRequests."""
        self._read_forwarder(request)
        request.client.name, request.client.touched = caller.name, caller.touched
        caller.note(request.path)

    async def _admit(self, request: Request) -> Caller:
        """Return the caller of a request, with the right that it needs if everybody has that. Raises Unauthorized."""
        is_open = request.route in _OPEN and not request.write
        refusal = Unauthorized(
            "authentication required: send an access token (Authorization: Bearer ...) or a client certificate"
        )
        try:
            caller = await self._identify(request)
        except Unauthorized as error:
            if not is_open or "Authorization" in request.headers:
                raise
            caller, refusal = None, error  # a certificate need not be known here to read what everybody may read
        if is_open:
            caller = await self._access.admit_to_open(request.path, caller, request.remaining_s())
        if caller is None:
            raise refusal
        return caller

    def _read_forwarder(self, request: Request) -> tuple[Set[str], bool]:
        """Set the address of the client, and count its request. Return the members whose certificate the forwarder
        showed, and whether what it says about the client is believed. Raises TooManyRequests."""
        client, shown = request.client, dns_names(request.peer.certificate)
        members = shown & self._access.members if shown else shown
        believed = bool(request.hops() and (members or shown & self._frontends))
        if believed:
            client.address = request.headers.get(header_names.CLIENT, client.address)
        # a member has counted the requests that it forwards
        if not members and not (believed and request.asks("peek")):
            self._addresses.count(client.address)
        return members, believed

    async def _identify(self, request: Request) -> Caller | None:
        """Return the caller as its token or certificate tells, None if it shows neither."""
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
        """Set ``request.client.certificate`` to the client's own, and return the member whose certificate it is, if
        any. Members may do everything, as they can do so on the peer port anyway."""
        if request.hops() == 0:
            if members:
                # the next node knows members by this name, whatever the certificate's common name is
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
        """Return the caller that has the token with this digest, None if this node does not know it."""
        if digest is None or digest in self._root:
            return None if digest is None else Caller("root token", EVERYTHING)
        return self._access.known(digest)


@lru_cache(256)
def _digest(header: str) -> bytes | None:
    """Return the digest of the token in an Authorization header, None if there is none of raftfs."""
    return digest_of(header[len(_SCHEME) :].strip()) if header[: len(_SCHEME)].lower() == _SCHEME else None


def _cookie(request: Request) -> str | None:
    """Return the token of the cookie that the dashboard sets for a download. Only downloads accept it: browsers send
    cookies with every request, so a page of another site could otherwise write with it."""
    if request.route not in _DOWNLOADED or request.write:
        return None
    for cookie in request.headers.get("Cookie", "").split(";"):
        name, _, token = cookie.strip().partition("=")
        if name == header_names.DOWNLOAD_COOKIE:
            return f"Bearer {token}"
    return None
