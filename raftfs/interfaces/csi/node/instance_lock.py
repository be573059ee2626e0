"""Keeps a replacement pod from starting its work while its predecessor is still running."""

import asyncio
import fcntl
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from raftfs import limits

log = logging.getLogger("raftfs.csi")


@asynccontextmanager
async def only_instance(state_directory: Path, program: str) -> AsyncIterator[None]:
    state_directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    with (state_directory / f"{program}.lock").open("w") as file:
        has_warned = False
        while True:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                if not has_warned:
                    log.warning("waiting for another %s that uses %s to exit", program, state_directory)
                has_warned = True
                await asyncio.sleep(limits.CSI_POLL_S)
        yield
