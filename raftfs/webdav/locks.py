"""WebDAV locks, which are stored as leases. So they hold at every server, and expire by themselves.

The lease of a lock on ``/a/b`` is named ``/a/b/webdav-lock-UUID``. A client that may write at a path may therefore lock
it, and the name never conflicts with leases for other purposes. As each lock has its own lease, two requests can get
leases for the same path at the same time. Then the lease with the smaller fencing token counts, so that both requests
come to the same result. Until that is decided, a new lease has only a short lifetime.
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
_UNDECIDED_S: Final = 10.0  # a lease expires after this time if its lock was refused and it could not be released


class Lock(NamedTuple):
    """A lock on the path ``root``, and if ``deep``, on all paths below it.

    ``caller`` is the client that has it, as ``raftfs.webdav.callers`` names it. ``owner`` is the client's description
    of itself, as XML. ``is_hidden`` is True if the present client may not see the lock. Below a path where a client may
    write, it sees all locks.
    """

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
        """The lock's name for clients."""
        return _SCHEME + self.id

    @property
    def lease(self) -> str:
        """The name of its lease."""
        return paths.join(self.root, f"webdav-lock-{self.id}")

    @property
    def holder(self) -> str:
        """The text that is stored as the holder of its lease. It contains all else that must be known of the lock."""
        kind, depth = "exclusive" if self.exclusive else "shared", "infinity" if self.deep else "0"
        return f"{kind} {depth} {self.caller or '-'} {self.owner}"

    def covers(self, path: str) -> bool:
        """Return True if the lock applies to ``path``."""
        return path == self.root or (self.deep and paths.is_inside(path, self.root))

    def excludes(self, other: Lock) -> bool:
        """Return True if both locks cannot exist together."""
        return (self.exclusive or other.exclusive) and (self.covers(other.root) or other.covers(self.root))


def _lock_of(lease: LeaseEntry) -> Lock | None:
    """Return the lock that a lease stands for; None for a lease with another purpose."""
    root, name = paths.split(lease.name)
    named, held = _NAME.fullmatch(name), _HOLDER.fullmatch(lease.holder)
    if named is None or held is None:
        return None
    caller = "" if held[3] == "-" else held[3]
    return Lock(
        root, held[1] == "exclusive", held[2] == "infinity", caller, held[4], named[1], lease.token, lease.expires_ms
    )


def owner_of(asked: Element | None) -> str:
    """Return a client's description of itself, shortened to the space that there is."""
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
    """A lock in the form that the client library's writes accept. The store checks whether it still holds."""

    def __init__(self, lock: Lock) -> None:
        super().__init__(lock.lease)
        self.token = lock.fencing

    @property
    def claim(self) -> str:
        return f"{quote(self.name)}={self.token}"


class Locks:
    """All locks at one moment. ``caller`` is the client that sent the request, and ``named`` are the tokens in it."""

    def __init__(self, found: Iterable[Lock], caller: str, named: Collection[str]) -> None:
        self._found = sorted(found, key=lambda lock: lock.fencing)
        self._caller, self._named = caller, named

    def covering(self, path: str) -> list[Lock]:
        """Return the locks that apply to a path."""
        return self._in_force([lock for lock in self._found if lock.covers(path)])

    def at_or_below(self, path: str) -> list[Lock]:
        """Return the locks on a path and on paths below it."""
        return [lock for lock in self._found if not lock.is_hidden and paths.is_inside(lock.root, path)]

    def named(self, token: str, path: str) -> Lock | None:
        """Return the lock with this token if it applies to the path, else None."""
        return next((lock for lock in self.covering(path) if lock.token == token), None)

    def against(self, wanted: Lock) -> Lock | None:
        """Return an earlier lock that excludes ``wanted``; None if there is none."""
        seen = (lock for lock in self._found if not lock.is_hidden or lock.covers(wanted.root))
        earlier = (lock for lock in seen if lock.fencing < wanted.fencing or not wanted.fencing)
        return next((lock for lock in earlier if lock.excludes(wanted)), None)

    def require(self, path: str, *, name: bool = False, below: bool = False) -> Claim | None:
        """Check that no lock prevents the client from changing the entry at ``path``, and return the lease under which
        to write.

        With ``name``, the entry is created or removed, which also changes the directory above it. With ``below``, all
        entries inside of it change, too. Raises DavError if a lock of another client applies, or one that the request
        does not name.
        """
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
        ):  # of several shared locks, one is enough
            if not any(lock in held for lock in locks):
                missing.append(root)
        if missing:
            raise locked("lock-token-submitted", missing)
        return Claim(held[0]) if held else None

    def _is_held(self, lock: Lock) -> bool:
        """Return True if the client has this lock and named it. Tokens of locks are no secret, so both count."""
        return lock.token in self._named and lock.caller == self._caller

    @staticmethod
    def _in_force(found: Sequence[Lock]) -> list[Lock]:
        """Return the locks without those that an earlier one excludes. These were taken too late, and will soon be
        released."""
        at, below = defaultdict[str, set[Lock]](set), defaultdict[str, set[Lock]](set)
        force = []
        for lock in found:
            kind = lock._replace(
                root="", caller="", owner="", id="", fencing=0, expires_ms=0
            )  # all that matters here, so that there are few different ones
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
    """Return the error for locked paths."""
    roots = list(roots)
    return DavError(423, f"locked: {', '.join(roots)}", condition, roots)


class LockKeeper:
    """Takes, renews and releases locks for the client of the present request. ``own`` is a client library with the
    server's own token, if it has one. With it, the server sees locks that the client must respect but may not see."""

    def __init__(self, store: AsyncClient, own: AsyncClient | None) -> None:
        self._store, self._own = store, own

    async def list_locks(self) -> list[Lock]:
        """Return all locks that the client or the server may see."""
        leases, more = await asyncio.gather(self._store.lease_list(), self._list_hidden())
        known = {lease.name: lease for lease in (*more, *leases)}
        seen = {lease.name for lease in leases}
        locks = [lock for lease in known.values() if (lock := _lock_of(lease)) is not None]
        return [lock if lock.lease in seen else lock._replace(is_hidden=True, owner="") for lock in locks]

    async def _list_hidden(self) -> list[LeaseEntry]:
        try:
            return [] if self._own is None else await self._own.lease_list()
        except Unauthorized:  # the server's token was revoked or has expired, which must not fail the request
            return []

    async def take(self, wanted: Lock, lasts_s: float) -> Lock:
        """Take a lock and return it. Raises DavError if another lock excludes it."""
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
        """Renew a lock and return it. Raises LeaseLost."""
        renewed = await self._store.lease_renew(lock.lease, lock.fencing, ttl_s=lasts_s)
        return lock._replace(expires_ms=renewed.expires_ms)

    async def release(self, locks: Iterable[Lock]) -> None:
        """Release locks. Those for which this fails expire by themselves."""
        for lock in locks:
            with suppress(RaftfsError):
                await self._store.lease_release(lock.lease, lock.fencing)
