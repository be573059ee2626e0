"""S3 keys on a node without access control.

An S3 gateway names the key of each request in the Authorization header, which authenticates nobody. The node rejects a
revoked key exactly as it would a revoked token, and so saves the gateway a separate read of the key for each request.
A key with roles has full access and no rate limit. Actions and policies are enforced.
"""

import re
from collections.abc import Awaitable, Callable
from functools import lru_cache
from typing import Final

from raftfs.common import permissions
from raftfs.common.http import Request, Response
from raftfs.common.protocol.headers import S3_KEY_SCHEME
from raftfs.errors import Unauthorized
from raftfs.models import KeyRestriction
from raftfs.server.api.access.anonymous_writers import identify_anonymous_writer, parse_anonymous_write
from raftfs.server.api.access.authentication import run_as_caller
from raftfs.server.service.authorization import AccessControl
from raftfs.server.service.caller import ALL_PERMISSIONS, TRUSTED_CLIENT, Caller
from raftfs.server.state.commands import Token

_KEY_HEADER: Final = re.compile(rf"{S3_KEY_SCHEME} ([0-9a-f]{{64}})")
_SHARE_ROUTES: Final = ("shares", "share", "policy")


def find_key_caller(access: AccessControl, request: Request) -> Caller:
    """Return the caller for the request's S3 key, or TRUSTED_CLIENT. Raises Unauthorized if the key is not in
    this node's state, which may be outdated, or if the request needs ``run_with_key`` for another reason."""
    if parse_anonymous_write(request) is not None:
        raise Unauthorized("an anonymous write needs the bucket's current policy")
    if (digest := _key_digest(request.headers.get("Authorization"))) is None:
        return TRUSTED_CLIENT
    if (found := access.find_caller(digest)) is None:
        raise Unauthorized("the S3 key is unknown to this node")
    if _is_restricted(found):
        raise Unauthorized("the permissions of the S3 key must be checked")
    return _unrestricted(found)


async def run_with_key(
    access: AccessControl, request: Request, handler: Callable[[Request], Awaitable[Response]]
) -> Response:
    """Run a handler, provided that the request's S3 key, if any, is valid. Raises Unauthorized, Unavailable.
    The permissions of an anonymous writer do apply, since more clients may reach the gateway than the node."""
    if (anonymous := parse_anonymous_write(request)) is not None:
        with access.acting_as(await identify_anonymous_writer(access, request, anonymous.bucket)):
            return await handler(request)
    if (digest := _key_digest(request.headers.get("Authorization"))) is None:
        with access.acting_as(TRUSTED_CLIENT):
            return await handler(request)
    caller = await access.authenticate(digest=digest, timeout_s=request.remaining_s())
    if _is_restricted(caller):
        return await run_as_caller(access, caller, request, handler)
    with access.acting_as(_unrestricted(caller), counted=False):
        if request.route not in _SHARE_ROUTES:
            return await handler(request)
        await access.require_valid_caller(request.remaining_s())
    with access.acting_as(TRUSTED_CLIENT):  # a share that belonged to the key would expire with it
        return await handler(request)


def restriction_of(token: Token) -> KeyRestriction | None:
    """Return None for a key that has only fixed roles."""
    if token.has_changing_grants:
        return "policy"
    if any(map(permissions.is_restricted, token.grants)):
        return "actions"
    return None


def as_key_caller(caller: Caller) -> Caller:
    """Return the caller with the permissions and limits that ``run_with_key`` applies."""
    return caller if _is_restricted(caller) else _unrestricted(caller)


def _is_restricted(caller: Caller) -> bool:
    return caller.record is not None and restriction_of(caller.record) is not None


def _unrestricted(caller: Caller) -> Caller:
    return Caller(caller.name, ALL_PERMISSIONS, caller.token)


@lru_cache(256)
def _key_digest(header: str | None) -> bytes | None:
    found = None if header is None else _KEY_HEADER.fullmatch(header)
    return None if found is None else bytes.fromhex(found[1])
