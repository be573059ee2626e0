"""Authenticates the caller of each request before the request is handled.

A token works through any number of forwarders, but only the first server sees a client certificate. A forwarder
therefore passes the certificate's name in a header, which is trusted if the forwarder's own certificate belongs to a
member or a configured frontend. The forwarder's certificate never authenticates the client.
"""

import re
from collections.abc import Awaitable, Callable, Set
from functools import lru_cache
from typing import Final

from raftfs.common.http import Request, Response, header_names
from raftfs.common.http.rate_limits import AddressRateLimiter
from raftfs.common.net.tls import dns_names
from raftfs.common.net.tokens import digest_of
from raftfs.common.paths import ROOT
from raftfs.common.protocol.headers import GRANTS_DIGEST, PROBE
from raftfs.common.protocol.routes import RequiredAccess
from raftfs.common.redaction import Secret, redact
from raftfs.errors import Forbidden, InvalidRequest, RaftfsError, Unauthorized
from raftfs.server.api.access.anonymous_writers import identify_anonymous_writer, parse_anonymous_write
from raftfs.server.service.authorization import AccessControl
from raftfs.server.service.caller import ALL_PERMISSIONS, Caller
from raftfs.server.service.public_shares import PublicRead, Scope
from raftfs.server.state.commands import Author, ReadHold
lazy from raftfs.config import AuthConfig

_BEARER_PREFIX: Final = "bearer "
_ROOT_AUTHOR: Final = Author("root", "root")
_DOWNLOAD_ROUTES: Final = ("files", "archive")
_PUBLIC_ROUTES: Final = ("files", "dirs", "archive")  # routes that serve publicly shared paths without a token
_REVISION: Final = re.compile(r"[0-9]{1,18}")  # fits into an integer of SQLite
_PROBE_SCOPES: Final = {"all": Scope.ACLS, "shares": Scope.ACL_SHARES}


class Authenticator:
    """Identifies the caller of a request and checks the permissions that the route requires."""

    def __init__(self, auth: AuthConfig, access: AccessControl) -> None:
        self._root_digests = {bytes.fromhex(digest) for digest in auth.root_tokens}
        self._frontends = frozenset(auth.frontends)
        self._access = access
        self._rate_limiter = AddressRateLimiter(auth.requests_per_s)

    async def run_authenticated(self, request: Request, handler: Callable[[Request], Awaitable[Response]]) -> Response:
        """Run a handler as the request's caller. Raises Unauthorized, Forbidden, TooManyRequests, Unavailable."""
        need = request.required_access
        if need in (RequiredAccess.NOTHING, RequiredAccess.ANYONE, RequiredAccess.LINK):
            if need is not RequiredAccess.NOTHING:
                self._identify_and_rate_limit_client(request)
            with self._access.acting_as(Caller("an unauthenticated client", grants=())):
                return await handler(request)
        caller = await self._authenticate(request)
        _record_for_audit(request, caller)
        request.is_probe = _is_public_access_probe(request, caller)
        request.claim_connection_share(caller.name)
        return await run_as_caller(self._access, caller, request, handler)

    def authorize_from_local_state(self, request: Request) -> Caller | None:
        """Return the caller if its token is already in this node's state and permits this file request. Otherwise
        return None, and the request must go through ``run_authenticated``."""
        caller = None
        if "Authorization" in request.headers:
            caller = self._lookup_token(_bearer_token_digest(request.headers["Authorization"]))
        if request.write:
            needed = "delete" if request.method == "DELETE" else "put"
        else:
            needed = "get,get-versions" if "revision=" in request.target else "get"
        return caller if caller is not None and caller.has_role(needed, request.path) else None

    def rate_limit_and_record_caller(self, request: Request, caller: Caller) -> None:
        """Apply the rate limit, and record the caller and path for the audit log. Raises TooManyRequests."""
        self._identify_and_rate_limit_client(request)
        _record_for_audit(request, caller)
        caller.record_path_for_audit(request.path)

    async def _authenticate(self, request: Request) -> Caller:
        """Return the caller, with read permission added if the path is publicly shared. Raises Unauthorized."""
        if (anonymous := parse_anonymous_write(request)) is not None:
            gateway = await self._identify_caller(request, anonymous.gateway_authorization)
            if gateway is None or not gateway.has_role("admin", ROOT):
                raise Unauthorized("only an S3 gateway with admin:/ can write for an anonymous client")
            return await identify_anonymous_writer(self._access, request, anonymous.bucket)
        is_public = request.route in _PUBLIC_ROUTES and not request.write
        rejection = Unauthorized(
            "authentication required: send an access token (Authorization: Bearer ...) or a client certificate"
        )
        try:
            caller = await self._identify_caller(request, request.headers.get("Authorization"))
        except Unauthorized as error:
            # An invalid token is an error even on a public path. It never makes its sender anonymous.
            if not is_public or "Authorization" in request.headers:
                raise
            caller, rejection = None, error  # an unknown certificate may still read public paths
        if is_public:
            caller = await self._access.caller_with_public_access(
                describe_public_read(request),
                caller,
                request.remaining_s(),
                needs_quorum=request.has_flag("public"),
            )
        if caller is None:
            raise rejection
        return caller

    def _identify_and_rate_limit_client(self, request: Request) -> tuple[Set[str], bool]:
        """Set the client's address on the request and apply its rate limit. Return the member ids in the connection's
        certificate, and whether to trust the forwarded headers that describe the client. Raises TooManyRequests."""
        client, peer_names = request.client, dns_names(request.peer.certificate)
        members = peer_names & self._access.member_ids if peer_names else peer_names
        trusted = bool(request.hop_count() and (members or peer_names & self._frontends))
        if trusted:
            client.address = request.headers.get(header_names.CLIENT, client.address)
        # A member has already counted the requests that it forwards.
        if not members and not (trusted and _is_upload_poll(request)):
            self._rate_limiter.count(client.address, request.allowance)
        return members, trusted

    async def _identify_caller(self, request: Request, header: str | None) -> Caller | None:
        """Return the caller that the token or certificate identifies, or None if the request has neither."""
        header = redact(header)
        # The rate limit first, because rejecting an unknown token costs a read barrier.
        members, trusted = self._identify_and_rate_limit_client(request)
        if header is None:
            header = _auth_from_download_cookie(request)
        if header is not None:
            return await self._identify_by_token(header, request)
        member = self._identify_member_by_certificate(request, members, trusted=trusted)
        if member is not None:
            return Caller(f"member {member}", ALL_PERMISSIONS, member=member, author=Author("member", member))
        if request.client.certificate is None:
            return None
        return await self._access.authenticate(name=request.client.certificate, timeout_s=request.remaining_s())

    def _identify_member_by_certificate(self, request: Request, members: Set[str], *, trusted: bool) -> str | None:
        """Set ``request.client.certificate`` to the client's certificate name, and return that name if it is a
        member's. Members have all permissions, because the peer port gives them full access anyway."""
        if request.hop_count() == 0:
            if members:
                # The next node knows members by this name, whatever the certificate's common name is.
                request.client.certificate = min(members)
            return request.client.certificate if members else None
        name = request.headers.get(header_names.CERTIFICATE)
        if name is None:
            return None
        if not trusted:
            raise Unauthorized(
                "the request has no access token, and the server that forwarded it is not trusted to verify client "
                "certificates on this node's behalf: "
                "that server's own certificate names neither a member nor a frontend listed in [auth] frontends"
            )
        request.client.certificate = name
        # Only a member can vouch for a member, so a frontend's key does not give a member's permissions.
        return name if members and name in self._access.member_ids else None

    async def _identify_by_token(self, header: str, request: Request) -> Caller:
        digest = _bearer_token_digest(header)
        if digest is None:
            raise Unauthorized(
                "the Authorization header does not contain a raftfs access token: expected `Bearer raftfs_` followed "
                "by exactly 43 letters, digits, - or _ (32 random bytes in base64url, without padding)"
            )
        return self._lookup_token(digest) or await self._access.authenticate(
            digest=digest, timeout_s=request.remaining_s()
        )

    def _lookup_token(self, digest: bytes | None) -> Caller | None:
        """Return the caller whose token has this digest, or None if this node does not know the token."""
        if digest is None or digest in self._root_digests:
            return None if digest is None else Caller("root token", ALL_PERMISSIONS, author=_ROOT_AUTHOR)
        return self._access.find_caller(digest)


async def run_as_caller(
    access: AccessControl, caller: Caller, request: Request, handler: Callable[[Request], Awaitable[Response]]
) -> Response:
    """Run a handler with the caller's permissions and rate limit."""
    caller.assumed_digest = request.headers.get(GRANTS_DIGEST)
    # Forwarders often poll the progress of an upload; polls do not count toward the client's rate limit.
    is_free = _is_upload_poll(request) or _is_due_hold_renewal(access, caller, request)
    with access.acting_as(caller, counted=not is_free, allowance=request.allowance):
        try:
            await _require_route_access(access, caller, request)
            response = await handler(request)
        except Forbidden:
            if caller.record is not None and caller.record.has_changing_grants:
                await access.require_valid_caller(request.remaining_s())  # this node may lack a new grant
            raise
        finally:
            if caller.is_confirmed and not request.relayed:
                request.grants_digest = caller.grants_digest()
    # Every check records its path. A success without one means that the handler has checked nothing.
    needs_paths = request.required_access is RequiredAccess.PATHS
    if needs_paths and not caller.touched and not request.relayed and response.status < 400:
        raise RaftfsError(f"internal server error: {request.method} {request.route} did not check permissions")
    return response


async def _require_route_access(access: AccessControl, caller: Caller, request: Request) -> None:
    if request.required_access is RequiredAccess.ADMIN:
        caller.require_role("admin", ROOT)
        await access.require_valid_caller(request.remaining_s())
    if request.required_access is RequiredAccess.RIGHTS and not caller.grants:
        raise Forbidden(
            f"permission denied: this request requires a permission on at least one path, and {caller.name} "
            "has none (its token or certificate grants no role, such as reader, on any path)"
        )


def _is_upload_poll(request: Request) -> bool:
    return request.route == "upload" and request.has_flag("peek")


def _is_due_hold_renewal(access: AccessControl, caller: Caller, request: Request) -> bool:
    if not request.is_hold or not caller.rate_limits():
        return False
    revision = request.text_parameter("revision")
    if not _REVISION.fullmatch(revision):
        return False
    return access.take_free_renewal(caller, ReadHold(request.path, int(revision)))


def _record_for_audit(request: Request, caller: Caller) -> None:
    request.client.name, request.client.touched = caller.name, caller.touched
    if (token := caller.record) is not None and (token.person is not None or token.is_temporary):
        request.client.token = token.name


def _is_public_access_probe(request: Request, caller: Caller) -> bool:
    """Only a caller who may read everything anyway can keep a request out of the audit log in this way."""
    if PROBE not in request.headers or request.write or request.route not in _PUBLIC_ROUTES:
        return False
    return caller.has_role("admin", ROOT)


def describe_public_read(request: Request) -> PublicRead:
    prefix = None if request.route == "files" else request.text_parameter("prefix")
    read = PublicRead(request.path, prefix, is_archive=request.route == "archive")
    probe = request.headers.get(header_names.ACL_ONLY)
    if probe is None:
        return read
    if probe not in _PROBE_SCOPES:
        raise InvalidRequest(f"the header {header_names.ACL_ONLY} must be 'all' or 'shares'")
    return read._replace(scope=_PROBE_SCOPES[probe])


@lru_cache(256)
def _bearer_token_digest(header: str) -> bytes | None:
    if header[: len(_BEARER_PREFIX)].lower() == _BEARER_PREFIX:
        return digest_of(header[len(_BEARER_PREFIX) :].strip())
    return None


def _auth_from_download_cookie(request: Request) -> str | None:
    """Return the dashboard's download cookie as an Authorization value. Only downloads accept the cookie: browsers send
    cookies with every request, so another site could otherwise forge writes (CSRF)."""
    if request.route not in _DOWNLOAD_ROUTES or request.write:
        return None
    # SameSite admits other ports and sibling host names.
    if request.headers.get("Sec-Fetch-Site") in ("same-site", "cross-site"):
        return None
    for cookie in map(Secret, request.headers.get("Cookie", "").split(";")):
        name, _, token = map(Secret, cookie.strip().partition("="))
        if name == header_names.DOWNLOAD_COOKIE:
            return Secret(f"Bearer {token}")
    return None
