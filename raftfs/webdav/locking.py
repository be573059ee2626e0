"""The LOCK and UNLOCK methods."""

from __future__ import annotations

import re
from typing import Final
from xml.etree.ElementTree import Element

from raftfs.client.http import encoding
from raftfs.errors import AlreadyExists, LeaseLost, NotADirectory, NotFound
from raftfs.http import Response
from raftfs.webdav import xml
from raftfs.webdav.call import Call
from raftfs.webdav.errors import DavError
from raftfs.webdav.locks import Claim, Lock, Locks, locked, owner_of
from raftfs.webdav.properties import active
from raftfs.webdav.reading import XML_TYPE
from raftfs.webdav.xml import DAV, dav

_LASTS_S_DEFAULT: Final = 600.0
_LASTS_S_MAX: Final = 3600.0  # clients refresh their locks, so a crashed client's lock can expire soon
_SECONDS: Final = re.compile(r"second-([0-9]{1,10})", re.I)


async def lock(call: Call) -> Response:
    """Acquire a lock, or refresh one if there is no body. Locking a nonexistent path creates an empty file."""
    document, lasts_s = await call.document(), _parse_timeout(call.header("Timeout"))
    depth = call.depth("infinity", "0")
    entry, locks = await call.find_with_locks()
    await call.check(entry, locks)
    if document is None:
        return _answer(await _refresh(call, locks, lasts_s), 200)
    wanted = _parse_lock(call, document, deep=depth == "infinity")
    if (earlier := locks.against(wanted)) is not None:
        raise locked("no-conflicting-lock", [earlier.root])
    if entry is None:
        locks.require(call.path, name=True)
    try:
        taken = await call.keeper.take(wanted, lasts_s)
    except LeaseLost as error:  # the store was so slow that the lock has already expired
        raise DavError(503, error.detail) from None
    if entry is not None:
        return _answer(taken, 200, is_new=True)
    try:
        await call.store.write(
            call.path, b"", if_absent=True, content_type=encoding.guess_type(call.path), lease=Claim(taken)
        )
    except AlreadyExists:
        return _answer(taken, 200, is_new=True)
    except BaseException as error:
        await call.keeper.release([taken])
        if isinstance(error, NotFound | NotADirectory):
            raise DavError(409, f"the parent directory of {call.path} does not exist") from None
        raise
    return _answer(taken, 201, is_new=True)


def _parse_lock(call: Call, document: Element, *, deep: bool) -> Lock:
    scope, kind = document.find(DAV + "lockscope"), document.find(DAV + "locktype")
    scopes = [] if scope is None else [child.tag for child in scope]
    if document.tag != DAV + "lockinfo" or kind is None or [child.tag for child in kind] != [DAV + "write"]:
        raise DavError(400, "the request body must be a lockinfo element that requests a write lock")
    if scopes not in ([DAV + "exclusive"], [DAV + "shared"]):
        raise DavError(400, "the lock scope must be exclusive or shared")
    owner = owner_of(document.find(DAV + "owner"))
    return Lock(call.path, scopes == [DAV + "exclusive"], deep, call.caller, owner, "")


async def _refresh(call: Call, locks: Locks, lasts_s: float) -> Lock:
    """Refresh the lock named in the If header. Raises DavError."""
    held = [found for token in call.if_header.tokens if (found := locks.named(token, call.path)) is not None]
    if len(held) != 1 or held[0].caller != call.caller:
        raise DavError(
            412, "to refresh a lock, the If header must name exactly one lock", "lock-token-matches-request-uri"
        )
    return await call.keeper.renew(held[0], lasts_s)


def _parse_timeout(text: str) -> float:
    """Return a lock's TTL: the first valid value in the Timeout header, clamped to the server's limits."""
    for wish in text.split(","):
        if (seconds := _SECONDS.fullmatch(wish.strip())) is not None:
            return min(max(1.0, float(seconds[1])), _LASTS_S_MAX)
        if wish.strip().lower() == "infinite":
            return _LASTS_S_MAX
    return _LASTS_S_DEFAULT


def _answer(lock: Lock, status: int, *, is_new: bool = False) -> Response:
    headers = {"Lock-Token": f"<{lock.token}>"} if is_new else {}
    body = xml.document("prop", dav("lockdiscovery", active(lock)))
    return Response(body, status=status, headers=headers, content_type=XML_TYPE)


async def unlock(call: Call) -> Response:
    token, locks = call.header("Lock-Token").strip(), await call.find_locks()
    if not (token.startswith("<") and token.endswith(">")):
        raise DavError(400, "the Lock-Token header must contain the lock token in angle brackets")
    found = locks.named(token[1:-1], call.path)
    if found is None:
        raise DavError(409, f"{call.path} has no such lock", "lock-token-matches-request-uri")
    if found.caller != call.caller:
        raise DavError(403, "the lock belongs to another user")
    await call.keeper.release([found])
    return Response(status=204)
