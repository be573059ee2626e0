"""The ``AsyncClient`` methods for leases, and the context manager that acquires, renews and releases a lease."""

from __future__ import annotations

import asyncio
import builtins
import math
import os
import socket
import time
from collections.abc import Coroutine
from contextlib import suppress
from typing import Self
from urllib.parse import quote

from raftfs import limits, paths
from raftfs.client.api.base import BaseClientMixin
from raftfs.client.api.namespace import C, Namespace, call
from raftfs.client.http.encoding import quote_path
from raftfs.errors import LeaseHeld, LeaseLost, RaftfsError
from raftfs.models import LeaseEntry, LeaseList, LeaseRenewal, LeaseRequest
from raftfs.models.validation import build_model

_RENEWALS_PER_TTL = 3  # so that two renewals may fail before the lease expires


class HeldLease:
    """A lease acquired by this program with ``lease``."""

    def __init__(self, name: str) -> None:
        self.name = name
        """The name of the lease, which has the form of a path."""
        self.token = 0
        """The fencing token, or 0 before the lease is acquired. It increases with each new holder. Include it in
        requests to other systems, so that they can reject any token lower than the highest they have seen."""
        self._expires_s = 0.0  # on the monotonic clock; never later than the expiry in the cluster
        self._lost = False
        self._renewal_error = ""

    @property
    def lost(self) -> bool:
        """True if the lease may have expired or passed to another client."""
        return self._lost or time.monotonic() >= self._expires_s

    @property
    def claim(self) -> str:
        """The lease and its fencing token as ``NAME=TOKEN``, for the Raftfs-Lease header and the environment variable
        RAFTFS_LEASE. Raises LeaseLost."""
        self.check()
        return f"{quote(self.name)}={self.token}"

    def check(self) -> None:
        """Raise LeaseLost if the lease may have expired or passed to another client."""
        if self.lost:
            state = "is no longer held" if self.token else "has not been acquired"
            raise LeaseLost(f"the lease {self.name} {state}", outcome="not_applied")

    def __repr__(self) -> str:
        return f"<lease {self.name}, token {self.token}{', lost' if self.lost else ''}>"


class LeaseMixin(BaseClientMixin):
    def lease(
        self, name: str, *, ttl_s: float = limits.LEASE_S_DEFAULT, holder: str | None = None,
        timeout: float | None = None,
    ) -> AsyncLease:  # fmt: skip
        """Hold a lease (a distributed lock that expires) for the duration of a ``with`` block, or an ``async with``
        block for ``AsyncClient``. The lease is renewed in the background and released when the block ends.

        - ``ttl_s``: the lease expires after this many seconds if the process dies or cannot reach the cluster.
        - ``holder``: a description shown to other clients. The default is the host name and process ID.
        - ``timeout``: how many seconds to wait for the current holder before raising LeaseHeld. None waits
          indefinitely.

        Pass the lease to write operations, as in ``fs.write(path, data, lease=lease)``. The write is then applied only
        if this client still holds the lease; otherwise it raises LeaseLost. If the lease was lost, leaving the block
        also raises LeaseLost, unless another exception is already propagating.
        """
        return AsyncLease(self, name, ttl_s, holder, timeout)


class Leases(Namespace[C]):
    """Single requests for leases. ``lease`` combines them, and renews the lease in the background."""

    @call(was="lease_acquire")
    async def acquire(
        self, name: str, *, ttl_s: float = limits.LEASE_S_DEFAULT, holder: str | None = None,
        timeout: float | None = None,
    ) -> LeaseEntry:  # fmt: skip
        """Acquire a free lease for ``ttl_s`` seconds, and return it with its fencing token. ``holder`` is the same as
        for ``lease``. Raises LeaseHeld, Forbidden."""
        holder = holder or f"{socket.gethostname()}, process {os.getpid()}"
        body = build_model(LeaseRequest, name=paths.normalize(name), holder=holder, ttl_s=ttl_s)
        return await self._write("POST", "/v1/leases", body, LeaseEntry, timeout)

    @call(was="lease_renew")
    async def renew(
        self, name: str, token: int, *, ttl_s: float = limits.LEASE_S_DEFAULT, timeout: float | None = None
    ) -> LeaseEntry:
        """Renew a lease so that it expires ``ttl_s`` seconds from now. ``token`` is the fencing token returned by
        ``acquire``. Raises LeaseLost."""
        body = build_model(LeaseRenewal, token=token, ttl_s=ttl_s)
        return await self._write("PATCH", f"/v1/leases{quote_path(name)}", body, LeaseEntry, timeout)

    @call(was="lease_release")
    async def release(self, name: str, token: int | None = None, *, timeout: float | None = None) -> None:
        """Release a lease. Without ``token``, the lease is revoked no matter which client holds it. Raises LeaseLost,
        and NotFound if the lease is not held."""
        query = {} if token is None else {"token": str(token)}
        await self._delete(f"/v1/leases{quote_path(name)}", timeout, query=query)

    @call(was="lease_list")
    async def list(self, *, timeout: float | None = None) -> builtins.list[LeaseEntry]:
        """Return all currently held leases, sorted by name."""
        return (await self._get("/v1/leases", LeaseList, timeout)).leases


class AsyncLease(HeldLease):
    """The asynchronous context manager returned by ``AsyncClient.lease``. It can be entered only once."""

    def __init__(self, calls: LeaseMixin, name: str, ttl_s: float, holder: str | None, wait_s: float | None) -> None:
        super().__init__(paths.normalize(name))
        self._calls, self._ttl_s, self._holder, self._wait_s = calls, ttl_s, holder, wait_s
        self._renewal_task: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        if self._renewal_task is not None:
            raise RuntimeError(f"the lease {self.name} can be entered only once: call `lease` again for a new one")
        deadline_s = math.inf if self._wait_s is None else time.monotonic() + self._wait_s
        while True:
            # The TTL counts from before the request, so this client sees the lease expire before the cluster does.
            sent_s = time.monotonic()
            try:
                entry = await Leases(self._calls).acquire(self.name, ttl_s=self._ttl_s, holder=self._holder)
                if time.monotonic() < sent_s + self._ttl_s:
                    break
                # After slow retries the lease may have expired. Release it, or it would block the next attempt.
                with suppress(RaftfsError):
                    await Leases(self._calls).release(self.name, entry.token)
                if time.monotonic() >= deadline_s:
                    raise LeaseHeld(f"the lease {self.name} expired before the server responded")
            except LeaseHeld:
                left_s = deadline_s - time.monotonic()
                if left_s <= 0:
                    raise
                await asyncio.sleep(min(left_s, limits.LEASE_ASK_S_MAX, self._ttl_s / _RENEWALS_PER_TTL))
        self.token, self._expires_s = entry.token, sent_s + self._ttl_s
        self._renewal_task = asyncio.create_task(self._renew_until_lost(), name=f"renewal of {self.name}")
        return self

    async def _renew_until_lost(self) -> None:
        while not self.lost:
            await asyncio.sleep(self._ttl_s / _RENEWALS_PER_TTL)
            sent_s = time.monotonic()
            try:
                await Leases(self._calls).renew(
                    self.name, self.token, ttl_s=self._ttl_s, timeout=max(0.01, self._expires_s - sent_s)
                )
            except LeaseLost:
                break
            except RaftfsError as error:
                self._renewal_error = self._renewal_error or f" (it could not be renewed: {error.detail})"
                continue  # there may be time for another attempt
            self._renewal_error = ""
            self._expires_s = sent_s + self._ttl_s
        self._lost = True

    async def wait_lost(self) -> None:
        """Wait until the lease is lost, so that the program can stop the work that the lease protects."""
        if self._renewal_task is None:
            raise RuntimeError(f"the lease {self.name} has not been acquired: enter it with `async with`")
        if not self._renewal_task.cancelled():  # otherwise its block has ended, so it is lost already
            await asyncio.shield(self._renewal_task)

    async def __aexit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        assert self._renewal_task is not None, "it was not entered"
        lost = self.lost
        self._renewal_task.cancel()
        await asyncio.gather(self._renewal_task, return_exceptions=True)
        self._lost = True
        try:
            if not lost:
                await Leases(self._calls).release(
                    self.name, self.token, timeout=max(0.01, self._expires_s - time.monotonic())
                )
        except LeaseLost:
            lost = True
        except RaftfsError:
            pass  # the lease will expire anyway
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
