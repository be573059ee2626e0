"""Leader election with fencing: python leader_election.py NAME

Run several candidates. One of them leads, and appends to /scheduler/log. The others wait for their turn.
"""

import asyncio
import logging
import signal
import sys
from contextlib import suppress

import raftfs
from raftfs.errors import DeadlineExceeded, LeaseLost, Unavailable, UnknownOutcome

log = logging.getLogger("election")


async def lead(fs: raftfs.AsyncClient, name: str, lease: raftfs.HeldLease) -> None:
    while True:
        # A leader can be paused at any moment, and wake up after another one was elected. Checking first cannot
        # prevent that, so the write carries the lease, and the cluster rejects it if the lease has moved on.
        # Send lease.token to other systems too, and let them reject any token lower than the highest they have seen.
        await fs.append("/scheduler/log", f"{lease.token} {name}\n".encode(), parents=True, lease=lease)
        await asyncio.sleep(0.2)


async def campaign(fs: raftfs.AsyncClient, name: str) -> None:
    while True:
        log.info("%s is waiting", name)
        try:
            # Candidates get the lease in order. It is renewed in the background, and released when the block ends.
            async with fs.lease("/scheduler/leader", holder=name, ttl_s=5) as lease:
                log.info("%s leads with token %d", name, lease.token)
                await lead(fs, name, lease)
        except LeaseLost:
            log.warning("%s has lost the lease", name)
        except (Unavailable, DeadlineExceeded, UnknownOutcome) as error:  # the client has already retried
            log.warning("%s cannot reach the cluster: %s", name, error)
            await asyncio.sleep(1)


async def main(name: str) -> None:
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    async with raftfs.AsyncClient() as fs:
        candidate = asyncio.create_task(campaign(fs, name))
        for number in (signal.SIGINT, signal.SIGTERM):
            # Cancelling releases the lease, so the next candidate does not have to wait until it expires.
            asyncio.get_running_loop().add_signal_handler(number, candidate.cancel)
        with suppress(asyncio.CancelledError):
            await candidate


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
