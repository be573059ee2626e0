"""Protects a revision from pruning while it is backed up or compared."""

import asyncio
import logging
import uuid
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from raftfs.client import AsyncClient
from raftfs.client.http.cancellation import clean_up, create_or_undo
from raftfs.client.synchronization.methods import Snapshots
from raftfs.common.net.tokens import HOLD_PREFIX
from raftfs.common.revisions import StoreRevision
from raftfs.errors import RaftfsError

log = logging.getLogger(__name__)

HOLD_S: Final = 900.0  # lifetime of a running backup's snapshot, which is renewed after a third of this time


@asynccontextmanager
async def pinned_revision(client: AsyncClient, revision: StoreRevision | None = None) -> AsyncIterator[StoreRevision]:
    """Yield a revision (by default the current one) that is protected from pruning during the ``with`` block.

    The protection is a snapshot that is renewed every third of ``HOLD_S``, and expires after ``HOLD_S`` if this process
    is killed. Raises the errors of ``snapshots.create``.
    """
    name = f"{HOLD_PREFIX}{uuid.uuid4().hex[:12]}"
    creating = Snapshots(client).create(name, revision=revision, expires_s=HOLD_S)
    revision = (await create_or_undo(client._transport, creating, lambda _: _delete(client, name))).revision
    renewing = asyncio.create_task(_keep_renewing(client, name, revision))
    try:
        yield revision
    finally:
        renewing.cancel()
        await asyncio.wait([renewing, clean_up(client._transport, _delete(client, name))])


async def _delete(client: AsyncClient, name: str) -> None:
    try:
        await Snapshots(client).delete(name)
    except RaftfsError as error:
        log.info("could not delete snapshot %s, which will expire automatically: %s", name, error.detail)


async def _keep_renewing(client: AsyncClient, name: str, revision: StoreRevision) -> None:
    while True:
        await asyncio.sleep(HOLD_S / 3)
        try:
            await Snapshots(client).create(name, revision=revision, expires_s=HOLD_S)
        except RaftfsError as error:
            # Two more attempts follow. If those also fail, reading the pruned revision raises its own error.
            log.warning("cannot protect revision %d from pruning yet: %s", revision, error.detail)
