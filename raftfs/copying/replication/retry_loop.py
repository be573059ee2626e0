"""Retries after transient errors, and runs work under a replicator's lease."""

import asyncio
import logging
import math
import time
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
GIVE_UP_S: Final = 30.0  # a limited run ends if its attempts have failed without progress for this long
_GIVE_UP_FAILURES_MIN: Final = 3
_RETRY_DELAY_S: Final = 1.0  # after a transient error, and between attempts to acquire the lease
_REPEAT_LOG_S: Final = 60.0  # a persistent error is logged again after this interval
_TRANSIENT_ERRORS: Final = (LeaseHeld, LeaseLost, PreconditionFailed, Pruned, Unavailable, UploadNotFound)


async def retry[T](
    attempt: Callable[[], Awaitable[T]],
    *,
    is_limited: bool = False,
    progress: Callable[[], object] = lambda: None,
    on_persistent_error: Callable[[RaftfsError], Awaitable[None]] | None = None,
) -> T:
    """Call ``attempt`` until it succeeds, and log why it does not. Errors that are not transient are raised. If
    ``is_limited``, so are those that persist while the result of ``progress`` stays the same."""
    failures = 0  # since ``first_failure_s``, at which ``progress`` returned ``position``
    first_failure_s = 0.0
    position = None
    logged_code = ""
    logged_s = -math.inf
    while True:
        try:
            return await attempt()
        except RaftfsError as error:
            if isinstance(error, ConfigError) or not (error.status >= 500 or isinstance(error, _TRANSIENT_ERRORS)):
                raise
            now_s = time.monotonic()
            if not failures or progress() != position:
                failures = 0
                first_failure_s = now_s
                position = progress()
            failures += 1
            if isinstance(error, LeaseHeld):
                if error.code != logged_code:
                    log.warning("waiting, because another replicator is active for this target: %s", error)
            else:
                if error.code != logged_code or now_s > logged_s + _REPEAT_LOG_S:
                    logged_s = now_s
                    log.warning("replication is interrupted and will be retried: %s", error)
                if error.code == logged_code and on_persistent_error is not None:
                    await on_persistent_error(error)
            logged_code = error.code
            if is_limited and failures >= _GIVE_UP_FAILURES_MIN and now_s >= first_failure_s + GIVE_UP_S:
                raise
        await asyncio.sleep(_RETRY_DELAY_S)


async def run_with_lease(
    cluster: AsyncClient, name: str, work: Callable[[HeldLease], Coroutine[None, None, None]], *, seize: bool = False
) -> None:
    """Run ``work`` under a lease. Raises LeaseLost, and LeaseHeld unless ``seize`` takes it from its holder."""
    if seize:
        with suppress(NotFound, LeaseLost):
            await cluster.leases.release(name)
    is_done = False
    with suppress(LeaseLost):  # finished work stays valid
        async with cluster.lease(name, ttl_s=REPLICATOR_LEASE_S, timeout=0) as lease:
            is_done = await run_while_held(lease, work(lease))
    if not is_done:
        raise LeaseLost("the lease could not be renewed, or another replicator has acquired it")


async def seize_lease_and_run(cluster: AsyncClient, name: str, work: Callable[[], Coroutine[None, None, None]]) -> None:
    await retry(lambda: run_with_lease(cluster, name, lambda _: work(), seize=True))
