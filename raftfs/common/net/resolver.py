"""A caching DNS resolver, so that a slow or failing name server delays only the first connection to a host.

Each lookup runs in its own thread, at most one per name, and blocks neither the event loop nor a shared thread pool. It
continues if its caller gives up, and serves the next caller. Cached addresses are used while the name server is slow or
failing.
"""

import asyncio
import logging
import socket
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

from raftfs.common.fork_hooks import after_fork, notice_fork
from raftfs.common.native_threads import CannotStartThread, NativeThread, native_reentrant_lock, unpatched
from raftfs.common.net.addresses import is_ip_address

log = logging.getLogger(__name__)

_CACHE_TTL_S: Final = 1.0
_REFRESH_WAIT_S: Final = 0.1  # wait for a refresh before using cached addresses, unless the last one was slow
_CACHED_NAMES_MAX: Final = 256
_LISTEN_RETRY_S: Final = 1.0
_LISTEN_S_MAX: Final = 60.0  # how long a starting server waits for the name server
_ALL_INTERFACES: Final = ("0.0.0.0", "::")


def _system_lookup(host: str) -> list[str]:
    found = unpatched(socket, "getaddrinfo")(host, None, type=socket.SOCK_STREAM)
    # getnameinfo preserves the scope of a link-local address.
    getnameinfo = unpatched(socket, "getnameinfo")
    return list(dict.fromkeys(getnameinfo(entry[4][:4], socket.NI_NUMERICHOST)[0] for entry in found))


class _CachedHostLookup:
    def __init__(self) -> None:
        self.addresses: list[str] = []
        self.error: tuple[int, str] | None = None  # errno and message, if the last lookup failed
        self.resolved_s = float("-inf")  # when the last lookup ended
        self.is_slow = self.is_running = False
        self.waiters: set[asyncio.Future[None]] = set()


class Resolver:
    """A thread-safe DNS cache that any number of event loops can share. ``lookup`` returns a name's IP addresses and
    may block. A result is reused for ``fresh_s`` seconds without another lookup."""

    def __init__(self, lookup: Callable[[str], list[str]] = _system_lookup, fresh_s: float = _CACHE_TTL_S) -> None:
        self._lookup, self._fresh_s = lookup, fresh_s
        self.reset()

    def __repr__(self) -> str:
        return f"<Resolver of {sorted(self._entries)}>"

    def reset(self) -> None:
        """Clear the cache. This is required after a fork, because the parent's threads do not exist in the child."""
        self._entries: dict[str, _CachedHostLookup] = {}
        self._lock = native_reentrant_lock()

    def prefetch(self, host: str) -> None:
        """Start resolving a name in the background."""
        if not is_ip_address(host):
            notice_fork()
            with self._lock:
                self._start_lookup_if_stale(host)

    async def resolve(self, host: str) -> list[str]:
        """Return the IP addresses of a host, at least one. Raises socket.gaierror."""
        if is_ip_address(host):
            return [host]
        notice_fork()
        done = asyncio.get_running_loop().create_future()
        with self._lock:
            entry = self._start_lookup_if_stale(host)
            if entry.addresses and (entry.is_slow or not entry.is_running):
                return entry.addresses
            if entry.is_running:
                entry.waiters.add(done)
            else:
                done.set_result(None)
        try:
            await asyncio.wait([done], timeout=_REFRESH_WAIT_S if entry.addresses else None)
        finally:
            with self._lock:
                entry.waiters.discard(done)
        with self._lock:
            entry.is_slow |= not done.done()
            if entry.addresses:
                return entry.addresses
            raise socket.gaierror(*entry.error or ())

    def _start_lookup_if_stale(self, host: str) -> _CachedHostLookup:
        """Start a lookup unless one is running or the cached result is fresh. The caller must hold the lock."""
        entry = self._entries[host] = self._entries.pop(host) if host in self._entries else _CachedHostLookup()
        if len(self._entries) > _CACHED_NAMES_MAX:
            del self._entries[next(iter(self._entries))]
        if not entry.is_running and time.monotonic() - entry.resolved_s >= self._fresh_s:
            try:
                NativeThread(partial(self._run_lookup, host, entry), "resolver")
                entry.is_running = True
            except CannotStartThread:
                self._run_lookup(host, entry)
        return entry

    def _run_lookup(self, host: str, entry: _CachedHostLookup) -> None:
        started_s, addresses, error = time.monotonic(), [], None
        try:
            addresses = self._lookup(host)
        except OSError as failure:
            error = failure.errno or socket.EAI_AGAIN, failure.strerror or str(failure)
        except ValueError as failure:  # a name that IDNA cannot encode
            error = socket.EAI_NONAME, str(failure)
        with self._lock:
            if error is None or error[0] == socket.EAI_NONAME:  # the address of a deleted name may be reassigned
                entry.addresses = addresses
            entry.error, entry.resolved_s, entry.is_running = error, time.monotonic(), False
            entry.is_slow = entry.resolved_s - started_s > _REFRESH_WAIT_S
            waiters, entry.waiters = entry.waiters, set()
        for waiter in waiters:
            with suppress(RuntimeError):  # its loop is closed
                waiter.get_loop().call_soon_threadsafe(waiter.set_result, None)

    async def connect[T](self, host: str, attempt: Callable[[str], Awaitable[T]], timeout_s: float) -> T:
        """Call ``attempt`` with each address of a host until one succeeds, and return its result. ``timeout_s`` applies
        to each attempt, not to the lookup. Raises the last OSError, preferring any other to "connection refused"."""
        failure: OSError | None = None
        for address in await self.resolve(host):
            try:
                async with asyncio.timeout(timeout_s):
                    return await attempt(address)
            except OSError as error:
                if failure is None or not isinstance(error, ConnectionRefusedError):
                    failure = error
        assert failure is not None, "a host has at least one address"
        raise failure

    async def resolve_listen_address(self, host: str | None) -> list[str]:
        """Like ``resolve``, but retry temporary DNS failures, so that they do not prevent a server from starting.
        None stands for all interfaces."""
        if host is None:
            return list(_ALL_INTERFACES)
        deadline_s = time.monotonic() + _LISTEN_S_MAX
        while True:
            try:
                return await self.resolve(host)
            except socket.gaierror as error:
                _raise_unless_temporary(error, host, deadline_s)
            await asyncio.sleep(_LISTEN_RETRY_S)


def resolve_listen_address_blocking(host: str | None) -> list[str]:
    """Like ``Resolver.resolve_listen_address``, for a process that is going to fork and must start no thread."""
    if host is None:
        return list(_ALL_INTERFACES)
    deadline_s = time.monotonic() + _LISTEN_S_MAX
    while True:
        try:
            return _system_lookup(host)
        except socket.gaierror as error:
            _raise_unless_temporary(error, host, deadline_s)
        except ValueError as error:  # a name that IDNA cannot encode
            raise socket.gaierror(socket.EAI_NONAME, str(error)) from None
        time.sleep(_LISTEN_RETRY_S)


def _raise_unless_temporary(error: socket.gaierror, host: str, deadline_s: float) -> None:
    if error.errno != socket.EAI_AGAIN or time.monotonic() >= deadline_s:
        raise error
    log.warning("cannot resolve %s to listen on it, retrying: %s", host, error.strerror)


RESOLVER: Final = Resolver()
after_fork(RESOLVER.reset)
