"""The LOCK and UNLOCK methods."""

import re
from typing import Final
from xml.etree.ElementTree import Element

from raftfs.client.http import encoding
from raftfs.common.http import Response
from raftfs.errors import AlreadyExists, LeaseLost, NotADirectory, NotFound
from raftfs.interfaces.webdav import xml
from raftfs.interfaces.webdav.call import DavRequest
from raftfs.interfaces.webdav.errors import DavError
from raftfs.interfaces.webdav.locks import ActiveDavLocks, DavLock, DavLockLease, encode_lock_owner, locked_error
from raftfs.interfaces.webdav.properties import activelock_xml
from raftfs.interfaces.webdav.reading import XML_TYPE
from raftfs.interfaces.webdav.xml import DAV, dav_element

_LOCK_TTL_S_DEFAULT: Final = 600.0
_LOCK_TTL_S_MAX: Final = 3600.0  # clients refresh their locks, so a crashed client's lock can expire soon
_TIMEOUT_SECONDS: Final = re.compile(r"second-([0-9]+)", re.I)


async def lock(call: DavRequest) -> Response:
    """Acquire a lock, or refresh one if there is no body. Locking a nonexistent path creates an empty file."""
    document, ttl_s = await call.read_xml_body(), _parse_lock_timeout_s(call.header("Timeout"))
    depth = call.depth("infinity", "0")
    entry, locks = await call.fetch_entry_and_locks()
    await call.check_preconditions(entry, locks)
    if document is None:
        return _lock_response(await _refresh_lock(call, locks, ttl_s), 200)
    requested = _parse_lockinfo(call, document, deep=depth == "infinity")
    if (earlier := locks.find_conflict(requested)) is not None:
        raise locked_error("no-conflicting-lock", [earlier.root])
    if entry is None:
        if call.has_trailing_slash:
            raise DavError(409, f"the directory {call.path} does not exist: create it with MKCOL before locking it")
        locks.authorize_write(call.path, name=True)
    try:
        taken = await call.locker.acquire(requested, ttl_s)
    except LeaseLost as error:  # the store was so slow that the lock has already expired
        raise DavError(503, error.detail) from None
    if entry is not None:
        return _lock_response(taken, 200, is_new=True)
    try:
        await call.store.write(
            call.path,
            b"",
            if_absent=True,
            content_type=encoding.guess_content_type(call.path),
            lease=DavLockLease(taken),
        )
    except AlreadyExists:
        return _lock_response(taken, 200, is_new=True)
    except BaseException as error:
        await call.locker.try_release([taken])
        if isinstance(error, NotFound | NotADirectory):
            raise DavError(409, f"the parent directory of {call.path} does not exist") from None
        raise
    return _lock_response(taken, 201, is_new=True)


def _parse_lockinfo(call: DavRequest, document: Element, *, deep: bool) -> DavLock:
    scope, kind = document.find(DAV + "lockscope"), document.find(DAV + "locktype")
    scopes = [] if scope is None else [child.tag for child in scope]
    if document.tag != DAV + "lockinfo" or kind is None or [child.tag for child in kind] != [DAV + "write"]:
        raise DavError(400, "the request body must be a lockinfo element that requests a write lock")
    if scopes not in ([DAV + "exclusive"], [DAV + "shared"]):
        raise DavError(400, "the lock scope must be exclusive or shared")
    owner = encode_lock_owner(document.find(DAV + "owner"))
    return DavLock(call.path, scopes == [DAV + "exclusive"], deep, call.caller, owner, "")


async def _refresh_lock(call: DavRequest, locks: ActiveDavLocks, ttl_s: float) -> DavLock:
    """Refresh the lock named in the If header. Raises DavError."""
    held = [
        found for token in call.if_header.lock_tokens if (found := locks.find_by_token(token, call.path)) is not None
    ]
    if len(held) != 1 or held[0].caller != call.caller:
        raise DavError(
            412, "to refresh a lock, the If header must name exactly one lock", "lock-token-matches-request-uri"
        )
    return await call.locker.renew(held[0], ttl_s)


def _parse_lock_timeout_s(text: str) -> float:
    """Return a lock's TTL: the first valid value in the Timeout header, clamped to the server's limits."""
    for item in text.split(","):
        if (seconds := _TIMEOUT_SECONDS.fullmatch(item.strip())) is not None:
            return min(max(1.0, float(seconds[1])), _LOCK_TTL_S_MAX)
        if item.strip().lower() == "infinite":
            return _LOCK_TTL_S_MAX
    return _LOCK_TTL_S_DEFAULT


def _lock_response(lock: DavLock, status: int, *, is_new: bool = False) -> Response:
    headers = {"Lock-Token": f"<{lock.token}>"} if is_new else {}
    body = xml.document("prop", dav_element("lockdiscovery", activelock_xml(lock)))
    return Response(body, status=status, headers=headers, content_type=XML_TYPE)


async def handle_unlock(call: DavRequest) -> Response:
    token, locks = call.header("Lock-Token").strip(), await call.fetch_active_locks()
    if not (token.startswith("<") and token.endswith(">")):
        raise DavError(400, "the Lock-Token header must contain the lock token in angle brackets")
    found = locks.find_by_token(token[1:-1], call.path)
    if found is None:
        raise DavError(409, f"{call.path} has no such lock", "lock-token-matches-request-uri")
    if found.caller != call.caller:
        raise DavError(403, "the lock belongs to another user")
    await call.locker.release(found)
    return Response(status=204)
