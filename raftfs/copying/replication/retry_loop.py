"""Keeps a replicator running: waits for the lease, and retries after transient errors."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Final

from raftfs.client import AsyncClient
from raftfs.client.api.leases import HeldLease, run_while_held
from raftfs.errors import (
    ConfigError,
    LeaseHeld,
    LeaseLost,
    NotFound,
    PreconditionFailed,
    Pruned,
    RaftfsError,
    Unavailable,
    UploadNotFound,
)

log = logging.getLogger(__name__)

REPLICATOR_LEASE_S: Final = 10.0  # another replicator takes over when this lease expires

REPLICATOR_LEASE: Final = "/.raftfs-follow"
_RETRY_DELAY_S: Final = 1.0  # after a transient error, and between attempts to acquire the lease
_REPEAT_LOG_S: Final = 60.0  # a persistent error is logged again after this interval


async def retry_until_result[T](attempt: Callable[[], Awaitable[T | None]]) -> T:
    """Call ``attempt`` until it returns something other than None. Errors that are not transient are raised."""
    logged_code, logged_s, time_s = "", 0.0, asyncio.get_running_loop().time
    while True:
        try:
            if (result := await attempt()) is not None:
                return result
        except PreconditionFailed:  # another replicator is active
            pass
        except RaftfsError as error:
            is_transient = error.status >= 500 or isinstance(error, Unavailable | Pruned | UploadNotFound)
            if isinstance(error, ConfigError) or not is_transient:
                raise
            if error.code != logged_code or time_s() > logged_s + _REPEAT_LOG_S:
                logged_code, logged_s = error.code, time_s()
                log.warning("replication is interrupted and will be retried: %s", error)
        await asyncio.sleep(_RETRY_DELAY_S)


async def run_with_lease(
    cluster: AsyncClient, name: str, work: Callable[[HeldLease], Coroutine[None, None, None]]
) -> bool:
    """Run ``work`` under a lease. Return False if another replicator holds the lease, or if it is lost meanwhile."""
    is_done = False
    with suppress(LeaseHeld, LeaseLost):
        async with cluster.lease(name, ttl_s=REPLICATOR_LEASE_S, timeout=0) as lease:
            is_done = await run_while_held(lease, work(lease))
            if not is_done:
                log.warning("the lease could not be renewed, or another replicator has acquired it")
    return is_done


async def seize_lease_and_run(cluster: AsyncClient, name: str, work: Callable[[], Coroutine[None, None, None]]) -> None:
    """Run ``work`` under a lease, taking the lease from another replicator if necessary."""

    async def attempt() -> bool | None:
        await break_lease(cluster, name)
        return await run_with_lease(cluster, name, lambda _: work()) or None

    await retry_until_result(attempt)


async def break_lease(cluster: AsyncClient, name: str) -> None:
    with suppress(NotFound, LeaseLost):
        await cluster.leases.release(name)
