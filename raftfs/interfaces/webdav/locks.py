"""WebDAV locks, stored as leases so that they apply on every gateway and expire automatically.

The lease of a lock on ``/a/b`` is named ``/a/b/webdav-lock-UUID``, so write permission on a path is enough to lock it,
and the name never collides with other leases. Two requests can get leases for one path concurrently; both then agree
that the smaller fencing token wins. Until that is decided, a new lease has only a short TTL.
"""

import asyncio
import re
import uuid
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from itertools import groupby
from typing import Final, NamedTuple
from urllib.parse import quote
from xml.etree.ElementTree import Element

from raftfs.client import AsyncClient, HeldLease
from raftfs.common import paths, permissions
from raftfs.errors import LeaseLost, NotFound, RaftfsError, Unauthorized
from raftfs.interfaces.webdav import xml
from raftfs.interfaces.webdav.errors import DavError
from raftfs.limits import LEASE_HOLDER_BYTES_MAX
from raftfs.models import LeaseEntry

_LOCK_TOKEN_SCHEME: Final = "opaquelocktoken:"
_LEASE_NAME: Final = re.compile("webdav-lock-([0-9a-f-]{36})")
_LEASE_HOLDER: Final = re.compile(r"(exclusive|shared) (0|infinity) ([0-9a-f]*|-) (.*)")
_CONTROL_CHARACTERS: Final = re.compile(r"[\x00-\x1f\x7f]+")
_PROVISIONAL_TTL_S: Final = 10.0  # limits the life of a lease whose lock was rejected but could not be released


class DavLock(NamedTuple):
    """A lock on the path ``root`` and, if ``deep``, on everything below it. ``caller`` is the holder's ID from
    ``CallerAuthenticator``, and ``owner`` the holder's self-description as XML. ``is_hidden`` is True if the current
    caller may not see the lock; callers see all locks below a path where they may write."""

    root: str
    exclusive: bool
    deep: bool
    caller: str
    owner: str
    id: str
    fencing_token: int = 0
    expires_ms: int = 0
    is_hidden: bool = False

    @property
    def token(self) -> str:
        return _LOCK_TOKEN_SCHEME + self.id

    @property
    def lease_name(self) -> str:
        return paths.join(self.root, f"webdav-lock-{self.id}")

    @property
    def encoded_lease_holder(self) -> str:
        """The lock's remaining fields, which are not in its lease's name, encoded for the lease's holder field."""
        kind, depth = "exclusive" if self.exclusive else "shared", "infinity" if self.deep else "0"
        return f"{kind} {depth} {self.caller or '-'} {self.owner}"

    def covers(self, path: str) -> bool:
        return path == self.root or (self.deep and paths.is_inside(path, self.root))

    def conflicts_with(self, other: DavLock) -> bool:
        return (self.exclusive or other.exclusive) and (self.covers(other.root) or other.covers(self.root))


def _lock_from_lease(lease: LeaseEntry) -> DavLock | None:
    """Decode a lease into a lock. Return None for a lease that is not a WebDAV lock."""
    root, name = paths.split(lease.name)
    named, held = _LEASE_NAME.fullmatch(name), _LEASE_HOLDER.fullmatch(lease.holder)
    if named is None or held is None:
        return None
    caller = "" if held[3] == "-" else held[3]
    return DavLock(
        root, held[1] == "exclusive", held[2] == "infinity", caller, held[4], named[1], lease.token, lease.expires_ms
    )


def encode_lock_owner(element: Element | None) -> str:
    """Return the content of a LOCK request's owner element, truncated to fit into the lease's holder field."""
    if element is None:
        return ""
    bytes_max = LEASE_HOLDER_BYTES_MAX - len(DavLock("", True, True, "f" * 16, "", "").encoded_lease_holder)
    found = _CONTROL_CHARACTERS.sub(" ", xml.escape_newlines_and_tabs(xml.serialize_content(element)))
    if len(found.encode()) > bytes_max:
        text = _CONTROL_CHARACTERS.sub(" ", "".join(element.itertext())).strip()[:bytes_max]
        while len((found := xml.escape(text)).encode()) > bytes_max:
            text = text[:-1]
    return found


class DavLockLease(HeldLease):
    """The lease behind a WebDAV lock. A write that is given this lease fails unless the lock is still held."""

    def __init__(self, lock: DavLock) -> None:
        super().__init__(lock.lease_name)
        self.token = lock.fencing_token

    @property
    def claim(self) -> str:
        return f"{quote(self.name)}={self.token}"


class ActiveDavLocks:
    """A snapshot of all locks, taken for one request. ``submitted`` are the lock tokens that ``caller`` sent."""

    def __init__(self, locks: Iterable[DavLock], caller: str, submitted: Collection[str]) -> None:
        self._locks = sorted(locks, key=lambda lock: lock.fencing_token)
        self._caller, self._submitted = caller, submitted

    def locks_covering(self, path: str) -> list[DavLock]:
        """Return the locks on a path and the deep locks above it, except any that conflict with an older lock."""
        return self._drop_conflicting_later_locks([lock for lock in self._locks if lock.covers(path)])

    def locks_at_or_below(self, path: str) -> list[DavLock]:
        """Return the visible locks whose root is at or below a path."""
        return [lock for lock in self._locks if not lock.is_hidden and paths.is_inside(lock.root, path)]

    def find_by_token(self, token: str, path: str) -> DavLock | None:
        return next((lock for lock in self.locks_covering(path) if lock.token == token), None)

    def find_conflict(self, new: DavLock) -> DavLock | None:
        """Return an earlier lock that conflicts with ``new``, or None."""
        seen = (lock for lock in self._locks if not lock.is_hidden or lock.covers(new.root))
        earlier = (lock for lock in seen if lock.fencing_token < new.fencing_token or not new.fencing_token)
        return next((lock for lock in earlier if lock.conflicts_with(new)), None)

    def authorize_write(self, path: str, *, name: bool = False, below: bool = False) -> DavLockLease | None:
        """Return the lease under which to change the entry at ``path``, if any. Raises DavError if a lock applies that
        belongs to another caller or that the request did not submit. Pass ``name`` if the entry is created or removed,
        which also changes its parent directory, and ``below`` if everything inside it changes too."""
        covering = self.locks_covering(path)
        applicable = [*covering]
        if name and path != paths.ROOT:
            above = paths.split(path)[0]
            applicable += [lock for lock in self.locks_covering(above) if lock not in covering]
        if below:
            effective = self._drop_conflicting_later_locks(self.locks_at_or_below(path))
            applicable += [lock for lock in effective if lock not in applicable]
        held = [lock for lock in applicable if self._is_held_by_caller(lock)]
        missing = []
        for root, locks in groupby(
            sorted(applicable), key=lambda lock: lock.root
        ):  # holding one of several shared locks is enough
            if not any(lock in held for lock in locks):
                missing.append(root)
        if missing:
            raise locked_error("lock-token-submitted", missing)
        return DavLockLease(held[0]) if held else None

    def _is_held_by_caller(self, lock: DavLock) -> bool:
        """Return True if the caller owns the lock and submitted its token. The token alone is not a secret."""
        return lock.token in self._submitted and lock.caller == self._caller

    @staticmethod
    def _drop_conflicting_later_locks(found: Sequence[DavLock]) -> list[DavLock]:
        """Drop the locks that conflict with an earlier one. They lost a race and will soon be released."""
        at, below = defaultdict[str, set[DavLock]](set), defaultdict[str, set[DavLock]](set)
        effective = []
        for lock in found:
            # Only scope and depth matter here, which keeps the sets small.
            kind = lock._replace(root="", caller="", owner="", id="", fencing_token=0, expires_ms=0)
            lineage = [lock.root, *paths.ancestors(lock.root)]
            earlier = {one for path in lineage for one in at[path] if one.deep or path == lock.root}
            if lock.deep:
                earlier |= below[lock.root]
            if not any(lock.exclusive or one.exclusive for one in earlier):
                effective.append(lock)
            at[lock.root].add(kind)
            for path in lineage[1:]:
                below[path].add(kind)
        return effective


def locked_error(condition: str, roots: Iterable[str]) -> DavError:
    roots = list(roots)
    return DavError(423, f"locked: {', '.join(roots)}", condition, roots)


class DavLockManager:
    """Acquires, renews and releases locks for the caller of ``store``. ``own`` is a client with the gateway's own
    token, if it has one. It reveals locks that the caller must respect but may not see."""

    def __init__(self, store: AsyncClient, own: AsyncClient | None) -> None:
        self._store, self._own_client = store, own

    async def list_locks(self) -> list[DavLock]:
        """Return all locks that are visible to the caller or to the gateway. Raises DavError if some may be missing."""
        leases, more = await asyncio.gather(self._store.leases.list(), self._list_leases_with_gateway_token())
        known = {lease.name: lease for lease in (*more, *leases)}
        seen = {lease.name for lease in leases}
        locks = [lock for lease in known.values() if (lock := _lock_from_lease(lease)) is not None]
        return [lock if lock.lease_name in seen else lock._replace(is_hidden=True, owner="") for lock in locks]

    async def _list_leases_with_gateway_token(self) -> list[LeaseEntry]:
        try:
            return [] if self._own_client is None else await self._own_client.leases.list()
        except Unauthorized as error:  # the gateway's token was revoked or has expired
            if await self._caller_sees_all_locks():
                return []
            raise DavError(503, f"the gateway cannot read the locks; check its token: {error.detail}") from None

    async def _caller_sees_all_locks(self) -> bool:
        identity = await self._store.auth.whoami()
        return permissions.allows(identity.grants, "list", paths.ROOT)

    async def acquire(self, lock: DavLock, ttl_s: float) -> DavLock:
        """Acquire a lock and return it. Raises DavError if it conflicts with an earlier lock."""
        lock = lock._replace(id=str(uuid.uuid4()))
        taken = await self._store.leases.acquire(
            lock.lease_name, ttl_s=_PROVISIONAL_TTL_S, holder=lock.encoded_lease_holder
        )
        lock = lock._replace(fencing_token=taken.token)
        try:
            earlier = ActiveDavLocks(await self.list_locks(), "", ()).find_conflict(lock)
            if earlier is not None:
                raise locked_error("no-conflicting-lock", [earlier.root])
            return await self.renew(lock, ttl_s)
        except BaseException:
            await self.try_release([lock])
            raise

    async def renew(self, lock: DavLock, ttl_s: float) -> DavLock:
        """Extend a lock, and return it with its new expiry. Raises LeaseLost."""
        renewed = await self._store.leases.renew(lock.lease_name, lock.fencing_token, ttl_s=ttl_s)
        return lock._replace(expires_ms=renewed.expires_ms)

    async def release(self, lock: DavLock) -> None:
        """Release a lock. It is no error if it has expired meanwhile."""
        with suppress(LeaseLost, NotFound):
            await self._store.leases.release(lock.lease_name, lock.fencing_token)

    async def try_release(self, locks: Iterable[DavLock]) -> None:
        """Release locks, ignoring errors: a lock that cannot be released will expire."""
        for lock in locks:
            with suppress(RaftfsError):
                await self.release(lock)
