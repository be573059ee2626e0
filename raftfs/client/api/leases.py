"""The ``AsyncClient`` methods for leases, and the context manager that acquires, renews and releases a lease."""

import asyncio
import builtins
import mmap
import os
import socket
import time
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any, Self, TypeAlias
from urllib.parse import quote

from raftfs import limits, models
from raftfs.client.api.base import BaseClientMixin
from raftfs.client.api.lease_waiter import LeaseWaiter
from raftfs.client.api.namespace import Namespace, call
from raftfs.client.http.cancellation import clean_up, create_or_undo
from raftfs.client.http.encoding import quote_path
from raftfs.client.signatures import listing_arguments
from raftfs.common import paths
from raftfs.errors import LeaseHeld, LeaseLost, RaftfsError
from raftfs.models.validation import build_model
lazy from raftfs.common import name_hints

_RENEWALS_PER_TTL = 4
_RETRIES_PER_TTL = 8  # while no renewal is confirmed
_NOTICE_FRACTION = 0.1  # a lease counts as lost this part of its TTL before it expires, so that its holder can stop


class HeldLease:
    """A lease acquired by this program with ``lease``.

    A forked process can use it like its parent. It can also be pickled for another process. Such a copy does not learn
    of renewals, so its ``lost`` becomes true within one TTL, but its writes succeed as long as the lease is held.
    Only the process that acquired a lease renews and releases it.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        """The name of the lease, which has the form of a path."""
        self.token = 0
        """The fencing token, or 0 before the lease is acquired. It increases with each new holder. Include it in
        requests to other systems, so that they can reject any token lower than the highest they have seen."""
        self._expires_s = 0.0  # on the monotonic clock; always earlier than the expiry in the cluster
        self._lost = False
        self._renewal_error = ""

    @property
    def lost(self) -> bool:
        """True if the lease has ended, or could not be renewed and has less than a tenth of its TTL left."""
        return self._lost or time.monotonic() >= self._expires_s

    @property
    def claim(self) -> str:
        """The lease and its fencing token as ``NAME=TOKEN``, for the Raftfs-Lease header and the environment variable
        RAFTFS_LEASE. Raises LeaseLost."""
        self.check()
        return f"{quote(self.name)}={self.token}"

    def check(self) -> None:
        """Raise LeaseLost if ``lost`` is true."""
        if self.lost:
            state = "is no longer held" if self.token else "has not been acquired: enter it in a `with` block"
            raise LeaseLost(f"the lease {self.name} {state}", outcome="not_applied")

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any:
            return name_hints.reject_or_delegate(HeldLease, self, name, name_hints.LEASE)

    def __repr__(self) -> str:
        return f"<lease {self.name}, token {self.token}{', lost' if self.lost else ''}>"


if TYPE_CHECKING:
    # Writes accept a LeaseEntry too, but a wider type for ``lease`` would invalidate overrides in users' subclasses.
    class _EntryForWrites(models.LeaseEntry, HeldLease):
        check: None  # type: ignore[assignment]  # an entry does not have it

    AcquiredLease: TypeAlias = _EntryForWrites | Any  # Any: an override may return a plain LeaseEntry
else:
    AcquiredLease = "models.LeaseEntry"


class _LeaseCopy(HeldLease):
    """An unpickled lease. Only the cluster knows whether it is still held, and checks that with each write."""

    def __init__(self, name: str, token: int, expires_unix_s: float) -> None:
        super().__init__(name)
        self.token = token
        self._expires_s = time.monotonic() + expires_unix_s - time.time()

    @property
    def claim(self) -> str:
        if not self.token:
            self.check()
        return f"{quote(self.name)}={self.token}"

    def check(self) -> None:
        if self.token and self.lost:
            raise LeaseLost(
                f"this pickled copy of the lease {self.name} cannot tell whether it is still held: check it in the "
                "process that acquired it, or pass it to a write",
                outcome="not_applied",
            )
        super().check()

    def __reduce__(self) -> tuple[Any, ...]:
        return _pickle_as_copy(self)


def _pickle_as_copy(lease: HeldLease) -> tuple[Any, ...]:
    """Monotonic clocks differ between machines, so the expiry is converted to wall-clock time."""
    expires_unix_s = 0.0 if lease.lost else time.time() + lease._expires_s - time.monotonic()
    return _LeaseCopy, (lease.name, lease.token, expires_unix_s)


class LeaseMixin(BaseClientMixin):
    @listing_arguments
    def lease(
        self,
        name: str,
        *,
        ttl_s: float = limits.LEASE_S_DEFAULT,
        holder: str | None = None,
        timeout: float | None = None,
    ) -> AsyncLease:
        """Hold a lease (a distributed lock that expires) for the duration of a ``with`` block, or an ``async with``
        block for ``AsyncClient``. The lease is renewed in the background and released when the block ends. Clients
        that wait for it get their turns in order of arrival.

        - ``ttl_s``: the lease expires after this many seconds if the process dies or cannot reach the cluster.
        - ``holder``: a description shown to other clients. The default is the host name and process ID.
        - ``timeout``: how many seconds to wait for the lease. After that, the call raises LeaseHeld or, during an
          outage, Unavailable, DeadlineExceeded or UnknownOutcome. 0 tries once. None waits indefinitely, also during
          an outage, unless no endpoint has ever responded to this process.

        Pass the lease to write operations, as in ``fs.write(path, data, lease=lease)``. The write is then applied only
        if this client still holds the lease; otherwise it raises LeaseLost. If the lease was lost, leaving the block
        also raises LeaseLost, unless another exception is already propagating.
        """
        return AsyncLease(self, name, ttl_s, holder, timeout)


class Leases[C](Namespace[C]):
    """Single requests for leases. ``lease`` combines them, and renews the lease in the background."""

    @call
    async def acquire(
        self,
        name: str,
        *,
        ttl_s: float = limits.LEASE_S_DEFAULT,
        holder: str | None = None,
        timeout: float | None = None,
    ) -> AcquiredLease:
        """Acquire a free lease for ``ttl_s`` seconds, and return a ``LeaseEntry`` with its fencing token.
        ``holder`` is the same as for ``lease``. This call neither waits nor takes a place among those that do. Pass the
        result to writes as ``lease``. Raises LeaseHeld, Forbidden."""
        return await self._send_acquisition(_build_request(name, holder, ttl_s), timeout)

    async def _send_acquisition(self, body: models.LeaseRequest, timeout: float | None) -> models.LeaseEntry:
        acquiring = self._write("POST", "/v1/leases", body, models.LeaseEntry, timeout)
        return await create_or_undo(
            self._client._transport, acquiring, lambda entry: self.release(body.name, entry.token)
        )

    @call
    async def renew(
        self, name: str, token: int, *, ttl_s: float = limits.LEASE_S_DEFAULT, timeout: float | None = None
    ) -> AcquiredLease:
        """Renew a lease so that it expires ``ttl_s`` seconds from now. ``token`` is the fencing token returned by
        ``acquire``. Raises LeaseLost."""
        body = build_model(models.LeaseRenewal, token=token, ttl_s=ttl_s)
        return await self._write("PATCH", f"/v1/leases{quote_path(name)}", body, models.LeaseEntry, timeout)

    @call
    async def release(self, name: str, token: int | None = None, *, timeout: float | None = None) -> None:
        """Release a lease. Without ``token``, the lease is revoked no matter which client holds it. Raises LeaseLost,
        and NotFound if the lease is not held."""
        query = {} if token is None else {"token": str(token)}
        await self._delete(f"/v1/leases{quote_path(name)}", timeout, query=query)

    @call
    async def list(self, *, timeout: float | None = None) -> builtins.list[models.LeaseEntry]:
        """Return all currently held leases, sorted by name."""
        return (await self._get("/v1/leases", models.LeaseList, timeout)).leases


def _build_request(name: str, holder: str | None, ttl_s: float) -> models.LeaseRequest:
    holder = holder or f"{socket.gethostname()}, process {os.getpid()}"
    return build_model(models.LeaseRequest, name=paths.normalize(name, argument="name"), holder=holder, ttl_s=ttl_s)


class AsyncLease(HeldLease):
    """The asynchronous context manager returned by ``AsyncClient.lease``. It can be entered only once."""

    def __init__(
        self,
        calls: LeaseMixin,
        name: str,
        ttl_s: float,
        holder: str | None,
        wait_s: float | None,
        *,
        waits_in_outage: bool = True,
    ) -> None:
        self._shared_expiry = memoryview(mmap.mmap(-1, 8)).cast("d")  # forked processes see renewals and the release
        super().__init__(paths.normalize(name, argument="name"))
        self._calls, self._ttl_s, self._holder, self._wait_s = calls, ttl_s, holder, wait_s
        self._waits_in_outage = waits_in_outage  # False for servers and mounts, which must report the outage
        self._latency_s = 0.0  # of the last confirmed request; a slow cluster gets fewer repeated ones
        self._exclusive_until_s = 0.0  # no other client gets the lease before this monotonic time, unless it is revoked
        self._renewal_task: asyncio.Task[None] | None = None
        self._owner_pid: int | None = None  # of the process that must release the lease

    @property
    def _expires_s(self) -> float:
        return self._shared_expiry[0]

    @_expires_s.setter
    def _expires_s(self, time_s: float) -> None:
        self._shared_expiry[0] = time_s

    @property
    def _is_renewed_here(self) -> bool:
        return self._owner_pid == os.getpid()

    def __reduce__(self) -> tuple[Any, ...]:
        return _pickle_as_copy(self)

    if not TYPE_CHECKING:

        def __await__(self) -> Any:
            raise TypeError("a lease cannot be awaited; use it in a `with` block: `async with fs.lease(name):`")

    async def __aenter__(self) -> Self:
        if self._renewal_task is not None:
            raise RuntimeError(f"the lease {self.name} can be entered only once: call `lease` again for a new one")
        _build_request(self.name, self._holder, self._ttl_s)  # reject invalid arguments before waiting
        async with LeaseWaiter(self._calls._transport, self.name, self._wait_s) as waiter:
            if not await self._try_acquire_uncontended(waiter):
                await self._acquire_in_turn(waiter)
        self._owner_pid = os.getpid()
        self._renewal_task = asyncio.create_task(self._renew_until_lost(), name=f"renewal of {self.name}")
        return self

    def _acquisition_timeout_s(self, waiter: LeaseWaiter) -> float | None:
        return waiter.acquisition_timeout_s(self._ttl_s) if self._waits_in_outage else None

    async def _try_acquire_uncontended(self, waiter: LeaseWaiter) -> bool:
        """Acquire the lease with one request, if nobody holds or awaits it. Return False to join its queue instead."""
        body = _build_request(self.name, self._holder, self._ttl_s).model_copy(update={"if_no_waiters": True})
        sent_s = time.monotonic()
        try:
            entry = await Leases(self._calls)._send_acquisition(body, self._acquisition_timeout_s(waiter))
        except LeaseHeld:
            if waiter.left_s <= 0:
                raise
            return False
        except RaftfsError as error:
            if not self._waits_in_outage:
                raise
            await waiter.pause_or_raise(error)
            return False
        if time.monotonic() - sent_s > self._ttl_s / 2:  # it has waited out an outage, and might not be renewed in time
            await self._give_back(entry.token)
            return False
        self._extend_from(sent_s)
        self.token = entry.token
        return True

    async def _acquire_in_turn(self, waiter: LeaseWaiter) -> None:
        while True:
            try:
                await waiter.wait_for_turn()
                await self._acquire(self._acquisition_timeout_s(waiter))
                return
            except LeaseHeld:
                if waiter.left_s <= 0:
                    raise
                await asyncio.sleep(
                    min(waiter.left_s, limits.CLIENT_RETRY_DELAY_S_MIN, self._ttl_s / _RENEWALS_PER_TTL)
                )
            except RaftfsError as error:
                if not self._waits_in_outage:
                    raise
                await waiter.pause_or_raise(error)

    async def _acquire(self, timeout_s: float | None) -> None:
        leases = Leases(self._calls)
        sent_s = time.monotonic()
        entry = await leases.acquire(self.name, ttl_s=self._ttl_s, holder=self._holder, timeout=timeout_s)
        self._extend_from(sent_s)
        if self.lost:  # after slow retries
            await self._give_back(entry.token)
            raise LeaseHeld(f"the lease {self.name} expired before the server responded")
        self.token = entry.token

    async def _give_back(self, token: int) -> None:
        """Release a lease that was granted too late, or it would block the next attempt."""
        releasing = clean_up(self._calls._transport, Leases(self._calls).release(self.name, token))
        await asyncio.wait([releasing], timeout=limits.LEASE_HOLD_S_MAX)

    def _extend_from(self, sent_s: float) -> None:
        """Count the TTL from before a confirmed request was sent, because the cluster counts it from a later time."""
        self._latency_s = time.monotonic() - sent_s
        self._exclusive_until_s = max(self._exclusive_until_s, sent_s + self._ttl_s)
        self._expires_s = self._exclusive_until_s - self._ttl_s * _NOTICE_FRACTION

    def _stop_deadline_s(self) -> float:
        """Return the monotonic time at which to stop work by force, so that it has ended when the lease expires."""
        return self._exclusive_until_s - self._ttl_s * _NOTICE_FRACTION / 3

    def _request_timeout_s(self) -> float:
        return max(0.01, self._expires_s - time.monotonic())

    async def _renew_until_lost(self) -> None:
        while not self.lost:
            renewed_s = self._exclusive_until_s - self._ttl_s
            await asyncio.sleep(renewed_s + self._ttl_s / _RENEWALS_PER_TTL - time.monotonic())
            await self._renew()
        if not self._lost:
            self._renewal_error = self._renewal_error or " (it could not be renewed in time)"
        self._mark_lost()

    async def _renew(self) -> None:
        """Return when a renewal is confirmed or the lease is lost. An overdue request continues beside the next one: it
        may only be slow, or it may hang at one of several servers or workers behind the same endpoint."""
        overdue_s = min(self._ttl_s / _RETRIES_PER_TTL + self._latency_s, self._ttl_s / _RENEWALS_PER_TTL)
        requests: list[asyncio.Task[None]] = []
        decided: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        try:
            while not self.lost and not decided.done():
                is_busy = self._calls._transport.limiter(
                    "renewal"
                ).is_exhausted  # a second request would add to the delay
                if not is_busy or all(request.done() for request in requests):
                    requests.append(asyncio.create_task(self._request_renewal(decided)))
                await asyncio.wait([decided], timeout=min(overdue_s, self._request_timeout_s()))
        finally:
            for request in requests:
                request.cancel()

    async def _request_renewal(self, decided: asyncio.Future[None]) -> None:
        sent_s = time.monotonic()
        try:
            await Leases(self._calls).renew(self.name, self.token, ttl_s=self._ttl_s, timeout=self._request_timeout_s())
        except LeaseLost:
            self._mark_lost()
        except (RaftfsError, RuntimeError) as error:  # RuntimeError: the client is closed
            self._renewal_error = self._renewal_error or f" (it could not be renewed: {error})"
            return
        if not self.lost:  # a holder that has seen the loss must not get the lease back
            self._renewal_error = ""
            self._extend_from(sent_s)
        if not decided.done():
            decided.set_result(None)

    def _mark_lost(self) -> None:
        self._lost = True
        self._expires_s = 0.0

    async def wait_lost(self) -> None:
        """Wait until the lease is lost, so that the program can stop the work that the lease protects."""
        if self._renewal_task is None:
            raise RuntimeError(f"the lease {self.name} has not been acquired: enter it with `async with`")
        if not self._renewal_task.cancelled():  # otherwise its block has ended, so it is lost already
            await asyncio.shield(self._renewal_task)

    async def _exit_in_background(self) -> None:
        clean_up(self._calls._transport, self.__aexit__(KeyboardInterrupt))

    async def __aexit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        assert self._renewal_task is not None, "it was not entered"
        if not self._is_renewed_here:  # a forked process leaves its parent's block, or it has ended before
            return
        self._owner_pid = None
        lost = self.lost
        left_s = min(self._request_timeout_s(), self._calls.options.deadline_s)
        self._renewal_task.cancel()
        self._mark_lost()
        if not lost:
            releasing = asyncio.create_task(Leases(self._calls).release(self.name, self.token, timeout=left_s))
            try:
                await asyncio.shield(releasing)
            except asyncio.CancelledError:
                clean_up(self._calls._transport, releasing)
                raise
            except LeaseLost:
                lost = True
            except RaftfsError:
                pass  # the lease will expire anyway
        await asyncio.gather(self._renewal_task, return_exceptions=True)
        if lost and kind is None:
            raise LeaseLost(
                f"the lease {self.name} was lost before it was released{self._renewal_error}: another client may have "
                "held it in the meantime"
            )


async def run_while_held(lease: AsyncLease, work: Coroutine[None, None, None]) -> bool:
    """Run ``work``, cancelling it if the lease is lost. Return True if it completed; its exceptions propagate."""
    tasks = work_task, _ = asyncio.create_task(work), asyncio.create_task(lease.wait_lost())
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    if work_task.cancelled():
        return False
    work_task.result()
    return True
