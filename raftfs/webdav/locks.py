"""WebDAV locks, stored as leases so that they apply on every gateway and expire automatically.

The lease of a lock on ``/a/b`` is named ``/a/b/webdav-lock-UUID``, so write permission on a path is enough to lock it,
and the name never collides with other leases. Two requests can get leases for one path concurrently; both then agree
that the smaller fencing token wins. Until that is decided, a new lease has only a short TTL.
"""

from __future__ import annotations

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

from raftfs import paths
from raftfs.client import AsyncClient, HeldLease
from raftfs.errors import RaftfsError, Unauthorized
from raftfs.limits import LEASE_HOLDER_BYTES_MAX
from raftfs.models import LeaseEntry
from raftfs.webdav import xml
from raftfs.webdav.errors import DavError

_SCHEME: Final = "opaquelocktoken:"
_NAME: Final = re.compile("webdav-lock-([0-9a-f-]{36})")
_HOLDER: Final = re.compile(r"(exclusive|shared) (0|infinity) ([0-9a-f]*|-) (.*)")
_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f]+")
_UNDECIDED_S: Final = 10.0  # limits the life of a lease whose lock was rejected but could not be released


class Lock(NamedTuple):
    """A lock on the path ``root`` and, if ``deep``, on everything below it. ``caller`` is the holder's ID from
    ``CallerAuth``, and ``owner`` the holder's self-description as XML. ``is_hidden`` is True if the current caller may
    not see the lock; callers see all locks below a path where they may write."""

    root: str
    exclusive: bool
    deep: bool
    caller: str
    owner: str
    id: str
    fencing: int = 0
    expires_ms: int = 0
    is_hidden: bool = False

    @property
    def token(self) -> str:
        return _SCHEME + self.id

    @property
    def lease(self) -> str:
        return paths.join(self.root, f"webdav-lock-{self.id}")

    @property
    def holder(self) -> str:
        """The lease's holder field, which encodes everything about the lock that the lease name does not."""
        kind, depth = "exclusive" if self.exclusive else "shared", "infinity" if self.deep else "0"
        return f"{kind} {depth} {self.caller or '-'} {self.owner}"

    def covers(self, path: str) -> bool:
        return path == self.root or (self.deep and paths.is_inside(path, self.root))

    def excludes(self, other: Lock) -> bool:
        return (self.exclusive or other.exclusive) and (self.covers(other.root) or other.covers(self.root))


def _lock_of(lease: LeaseEntry) -> Lock | None:
    """Decode a lease into a lock. Return None for a lease that is not a WebDAV lock."""
    root, name = paths.split(lease.name)
    named, held = _NAME.fullmatch(name), _HOLDER.fullmatch(lease.holder)
    if named is None or held is None:
        return None
    caller = "" if held[3] == "-" else held[3]
    return Lock(
        root, held[1] == "exclusive", held[2] == "infinity", caller, held[4], named[1], lease.token, lease.expires_ms
    )


def owner_of(asked: Element | None) -> str:
    """Return the content of a LOCK request's owner element, truncated to fit into the lease's holder field."""
    if asked is None:
        return ""
    most = LEASE_HOLDER_BYTES_MAX - len(Lock("", True, True, "f" * 16, "", "").holder)
    found = _CONTROL.sub(" ", xml.unbroken(xml.inside(asked)))
    if len(found.encode()) > most:
        text = _CONTROL.sub(" ", "".join(asked.itertext())).strip()[:most]
        while len((found := xml.escape(text)).encode()) > most:
            text = text[:-1]
    return found


class Claim(HeldLease):
    """A lock as a lease that can be passed to the client's write methods. The store checks that it is still held."""

    def __init__(self, lock: Lock) -> None:
        super().__init__(lock.lease)
        self.token = lock.fencing

    @property
    def claim(self) -> str:
        return f"{quote(self.name)}={self.token}"


class Locks:
    """All locks at one moment, for one request. ``submitted`` are the lock tokens that ``caller`` sent in it."""

    def __init__(self, found: Iterable[Lock], caller: str, named: Collection[str]) -> None:
        self._found = sorted(found, key=lambda lock: lock.fencing)
        self._caller, self._named = caller, named

    def covering(self, path: str) -> list[Lock]:
        """Return the effective locks that apply to a path."""
        return self._in_force([lock for lock in self._found if lock.covers(path)])

    def at_or_below(self, path: str) -> list[Lock]:
        """Return the visible locks whose root is at or below a path."""
        return [lock for lock in self._found if not lock.is_hidden and paths.is_inside(lock.root, path)]

    def named(self, token: str, path: str) -> Lock | None:
        """Return the lock with this token if it applies to the path, otherwise None."""
        return next((lock for lock in self.covering(path) if lock.token == token), None)

    def against(self, wanted: Lock) -> Lock | None:
        """Return an earlier lock that conflicts with ``new``, or None."""
        seen = (lock for lock in self._found if not lock.is_hidden or lock.covers(wanted.root))
        earlier = (lock for lock in seen if lock.fencing < wanted.fencing or not wanted.fencing)
        return next((lock for lock in earlier if lock.excludes(wanted)), None)

    def require(self, path: str, *, name: bool = False, below: bool = False) -> Claim | None:
        """Return the lease under which to change the entry at ``path``, if any. Raises DavError if a lock applies that
        belongs to another caller or that the request did not submit. Pass ``name`` if the entry is created or removed,
        which also changes its parent directory, and ``below`` if everything inside it changes too."""
        covering = self.covering(path)
        wanted = [*covering]
        if name and path != paths.ROOT:
            above = paths.split(path)[0]
            wanted += [lock for lock in self.covering(above) if lock not in covering]
        if below:
            wanted += [lock for lock in self._in_force(self.at_or_below(path)) if lock not in wanted]
        held = [lock for lock in wanted if self._is_held(lock)]
        missing = []
        for root, locks in groupby(
            sorted(wanted), key=lambda lock: lock.root
        ):  # holding one of several shared locks is enough
            if not any(lock in held for lock in locks):
                missing.append(root)
        if missing:
            raise locked("lock-token-submitted", missing)
        return Claim(held[0]) if held else None

    def _is_held(self, lock: Lock) -> bool:
        """Return True if the caller owns the lock and submitted its token. The token alone is not a secret."""
        return lock.token in self._named and lock.caller == self._caller

    @staticmethod
    def _in_force(found: Sequence[Lock]) -> list[Lock]:
        """Drop the locks that conflict with an earlier one. They lost a race and will soon be released."""
        at, below = defaultdict[str, set[Lock]](set), defaultdict[str, set[Lock]](set)
        force = []
        for lock in found:
            kind = lock._replace(
                root="", caller="", owner="", id="", fencing=0, expires_ms=0
            )  # only scope and depth matter here, which keeps the sets small
            way = [lock.root, *paths.above(lock.root)]
            earlier = {one for path in way for one in at[path] if one.deep or path == lock.root}
            if lock.deep:
                earlier |= below[lock.root]
            if not any(lock.exclusive or one.exclusive for one in earlier):
                force.append(lock)
            at[lock.root].add(kind)
            for path in way[1:]:
                below[path].add(kind)
        return force


def locked(condition: str, roots: Iterable[str]) -> DavError:
    roots = list(roots)
    return DavError(423, f"locked: {', '.join(roots)}", condition, roots)


class LockKeeper:
    """Acquires, renews and releases locks on behalf of the current caller. ``own`` is a client with the gateway's own
    token, if it has one. It reveals locks that the caller must respect but may not see."""

    def __init__(self, store: AsyncClient, own: AsyncClient | None) -> None:
        self._store, self._own = store, own

    async def list_locks(self) -> list[Lock]:
        """Return all locks that are visible to the caller or to the gateway."""
        leases, more = await asyncio.gather(self._store.lease_list(), self._list_hidden())
        known = {lease.name: lease for lease in (*more, *leases)}
        seen = {lease.name for lease in leases}
        locks = [lock for lease in known.values() if (lock := _lock_of(lease)) is not None]
        return [lock if lock.lease in seen else lock._replace(is_hidden=True, owner="") for lock in locks]

    async def _list_hidden(self) -> list[LeaseEntry]:
        try:
            return [] if self._own is None else await self._own.lease_list()
        except Unauthorized:  # the gateway's token was revoked or has expired, which must not fail the request
            return []

    async def take(self, wanted: Lock, lasts_s: float) -> Lock:
        """Acquire a lock and return it. Raises DavError if it conflicts with an earlier lock."""
        wanted = wanted._replace(id=str(uuid.uuid4()))
        taken = await self._store.lease_acquire(wanted.lease, ttl_s=_UNDECIDED_S, holder=wanted.holder)
        wanted = wanted._replace(fencing=taken.token)
        try:
            earlier = Locks(await self.list_locks(), "", ()).against(wanted)
            if earlier is not None:
                raise locked("no-conflicting-lock", [earlier.root])
            return await self.renew(wanted, lasts_s)
        except BaseException:
            await self.release([wanted])
            raise

    async def renew(self, lock: Lock, lasts_s: float) -> Lock:
        """Extend a lock, and return it with its new expiry. Raises LeaseLost."""
        renewed = await self._store.lease_renew(lock.lease, lock.fencing, ttl_s=lasts_s)
        return lock._replace(expires_ms=renewed.expires_ms)

    async def release(self, locks: Iterable[Lock]) -> None:
        """Release locks, ignoring errors: a lock that cannot be released will expire."""
        for lock in locks:
            with suppress(RaftfsError):
                await self._store.lease_release(lock.lease, lock.fencing)
