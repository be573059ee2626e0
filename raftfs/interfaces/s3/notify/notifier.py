"""The notifier of one receiver: acquires the receiver's lease, then watches the tree and posts notifications."""

import asyncio
import logging
import math
import time
from contextlib import aclosing, suppress
from typing import Final

from msgspec.structs import replace

from raftfs import errors, limits
from raftfs.client import AsyncClient
from raftfs.client.api.leases import AsyncLease, run_while_held
from raftfs.common import paths
from raftfs.common.outgoing.webhook import Webhook
from raftfs.errors import RaftfsError
from raftfs.interfaces.s3.notify.events import RecordFormat
from raftfs.interfaces.s3.notify.position import STATE_DIRECTORY, DeliveryPosition, DeliveryPositionFile
from raftfs.interfaces.s3.notify.records import WebhookMessageBuilder
from raftfs.models import WatchEvent

log = logging.getLogger(__name__)

S3_NOTIFY_SAVE_S: Final = 1.0  # how often a receiver's position is saved while it receives notifications
S3_NOTIFY_UNTOLD_SAVE_S: Final = 60.0  # the same interval while no change matches the receiver's rules
S3_NOTIFY_RETRY_S: Final = 1.0  # backoff before notifications resume after an error of the store
S3_NOTIFY_STOP_S_MAX: Final = 2.0  # time for a stopping gateway to save a position


class Notifier:
    """Posts bucket notifications to the receiver ``name``. ``store`` is a client with the gateway's own token."""

    def __init__(self, store: AsyncClient, name: str, hook: Webhook, region: str, record_format: RecordFormat) -> None:
        self.store, self.name, self.hook, self.region = store, name, hook, region
        self.record_format = record_format
        self.position_file = DeliveryPositionFile(store, name)

    async def run(self) -> None:
        """Deliver notifications until cancelled."""
        last_warning = ""
        async with self.hook:
            while True:
                try:
                    name = f"{STATE_DIRECTORY}/{self.name}"
                    lease = AsyncLease(self.store, name, limits.LEASE_S_DEFAULT, None, None, waits_in_outage=False)
                    async with lease:
                        await run_while_held(lease, self._deliver_pausing_if_forbidden(lease))
                except errors.Diverged as error:
                    message = "webhook %s was notified of changes that the cluster has since lost: %s"
                    log.error(message, self.name, error.detail)
                except RaftfsError as error:
                    if error.detail != last_warning:
                        log.warning("notifications to webhook %s are delayed: %s", self.name, error.detail)
                    last_warning = error.detail
                except Exception:
                    log.exception("internal error while notifying webhook %s", self.name)
                    await asyncio.sleep(limits.WEBHOOK_PAUSE_S_MAX)
                await asyncio.sleep(S3_NOTIFY_RETRY_S)

    async def _deliver_pausing_if_forbidden(self, lease: AsyncLease) -> None:
        is_waiting = False
        while True:
            try:
                position = await self.position_file.load_or_create()
                message = "this gateway is now notifying webhook %s of changes after revision %d"
                log.info(message, self.name, position.revision)
                is_waiting = False
                await _DeliverySession(self, lease, position).run()
            except errors.Forbidden as error:  # for example on a standby cluster, whose changes the primary reports
                if not is_waiting:
                    message = "notifications to webhook %s are paused until its delivery position can be saved: %s"
                    log.info(message, self.name, error.detail)
                is_waiting = True
                await asyncio.sleep(S3_NOTIFY_RETRY_S)


class _DeliverySession:
    """The delivery of notifications from a given position onward, while one lease is held."""

    def __init__(self, notifier: Notifier, lease: AsyncLease, position: DeliveryPosition) -> None:
        self._notifier, self._lease, self._position = notifier, lease, position
        self._last_saved_s = -math.inf
        self._save_due_s = math.inf  # infinite while the stored position is current enough

    async def run(self) -> None:
        """Deliver notifications indefinitely. Store errors propagate."""
        try:
            while True:
                try:
                    await self._watch_and_deliver()
                except errors.Pruned:
                    await self._skip_to_current_revision()
        except asyncio.CancelledError:
            if self._save_due_s < math.inf:  # save the position, so that the next gateway sends no duplicates
                with suppress(RaftfsError, TimeoutError):
                    await asyncio.wait_for(self._save_position(), S3_NOTIFY_STOP_S_MAX)
            raise

    async def _watch_and_deliver(self) -> None:
        notifier = self._notifier
        records = WebhookMessageBuilder(notifier.store, notifier.name, notifier.region, notifier.record_format)
        # The watch yields an empty step every few seconds, so the position is also saved after the last change.
        async with aclosing(notifier.store._watch_with_bookmarks(paths.ROOT, self._position.bookmark)) as steps:
            async for _, events in steps:
                for event in events:
                    await self._deliver_event(records, event)
                if time.monotonic() >= self._save_due_s:
                    await self._save_position()

    async def _deliver_event(self, records: WebhookMessageBuilder, event: WatchEvent) -> None:
        name, hook = self._notifier.name, self._notifier.hook
        async for path, messages in records.messages_for_event(self._position, event):
            # Save before posting: only a successful write proves that this cluster has not become a standby.
            if time.monotonic() >= self._last_saved_s + S3_NOTIFY_SAVE_S:
                await self._save_position()
            for message in messages:
                self._lease.check()
                await hook.post(message.id, message.body, f"revision {event.revision} for {name}", log.warning)
            self._position = replace(self._position, after=path)
            self._schedule_position_save(S3_NOTIFY_SAVE_S)
        self._position = DeliveryPosition(self._position.cluster, event.revision, timeline=event.timeline)
        # Also advance past changes that match no rule, or the position would become too old to resume from.
        if not all(paths.is_inside(change.path, STATE_DIRECTORY) for change in event.changes):
            self._schedule_position_save(S3_NOTIFY_UNTOLD_SAVE_S)

    async def _skip_to_current_revision(self) -> None:
        """Resume at the current revision, because the pending changes have been pruned from the history."""
        old, now = self._position, await self._notifier.store.history.bookmark()
        self._position = DeliveryPosition(old.cluster, now.revision, timeline=now.timeline)
        await self._save_position()
        log.error(
            "NOTIFICATIONS ARE LOST: webhook %s will not be notified of the changes from revision %d to revision %d, "
            "because the oldest of them are no longer in the history. List the buckets to get their current contents",
            self._notifier.name,
            old.revision + 1,
            now.revision,
        )

    def _schedule_position_save(self, wait_s: float) -> None:
        self._save_due_s = min(self._save_due_s, time.monotonic() + wait_s)

    async def _save_position(self) -> None:
        started_s = time.monotonic()
        await self._notifier.position_file.save(self._position, self._lease)
        self._last_saved_s, self._save_due_s = started_s, math.inf
