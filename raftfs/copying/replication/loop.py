"""The replication loop, which is the same for every kind of target."""

import logging
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from raftfs.client.api.leases import HeldLease
from raftfs.client.format_check import require_served_format
from raftfs.common.revisions import StoreRevision
from raftfs.copying.replication import advice
from raftfs.copying.replication.enrollment import Enrollment
from raftfs.copying.replication.failures import SkippedFileRetrySchedule
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.copying.replication.lag import LagMeter, LagReporter
from raftfs.copying.replication.retry_loop import retry, run_with_lease
from raftfs.errors import Conflict, Diverged, Forbidden, LeaseHeld, Unavailable

log = logging.getLogger(__name__)


class Replicator[E: Enrollment](ABC):
    """Keeps one target up to date. With ``accepts_loss``, it first compares the trees, even if the source has lost
    replicated changes."""

    def __init__(self, reader: SourceReader, enrollment: E, *, accepts_loss: bool) -> None:
        self._reader = reader
        self.enrollment = enrollment
        self._accepts_loss = accepts_loss
        self._reporter = LagReporter(reader.source, enrollment)
        self._retries = SkippedFileRetrySchedule(reader.unreadable)
        self._takes_over = False  # from any replicator that holds the lease
        self._until: StoreRevision | None = None  # the source revision at which a limited run ends

    @abstractmethod
    async def _replicate(self, lease: HeldLease, until: StoreRevision | None) -> None:
        """Apply the source's changes to an enrolled target, until its promotion or the source revision ``until``."""

    @abstractmethod
    def _progress(self) -> object:
        """Return a value that changes when the target gets closer to the source."""

    async def _choose_final_revision(self) -> StoreRevision:
        return await self._reader.source.revision()

    async def follow(self, *, once: bool, reseed: bool, first: Callable[[], Awaitable[None]] | None) -> None:
        """See the function ``follow``. ``first`` is a change of the target that precedes the replication."""
        enrollment = self.enrollment
        options: dict[str, Any] = {
            "is_limited": once,
            "progress": self._progress,
            "on_persistent_error": self._reporter.report_interruption,
        }
        try:
            await retry(lambda: require_served_format(self._reader.source), **options)
            await retry(enrollment.reload, **options)
            if reseed or (enrollment.is_promoted and await retry(enrollment.may_start_again, **options)):
                first = enrollment.reseed
            elif enrollment.is_promoted and first is not None:
                raise advice.target_promoted_error(enrollment.request)
            if first is not None:
                await retry(lambda: enrollment.run_exclusively(first), **options)
            try:
                await retry(lambda: self._attempt(once=once), **options)
            except LeaseHeld:
                log.warning("taking over, because the other replicator shows no progress")
                self._takes_over = True
                await retry(lambda: self._attempt(once=once), **options)
        except Diverged:
            await self._reporter.report_divergence()
            raise
        except Forbidden as error:
            if enrollment.marker is not None:
                await self._reporter.report_interruption(error)
            raise

    async def finish(self) -> None:
        """Take over from any other replicator, and catch up with a source that has become read-only."""

        async def attempt() -> None:
            self._until = await self._reader.source.revision()
            await self._run_with_lease(seize=True)

        await retry(attempt)

    async def _attempt(self, *, once: bool) -> None:
        enrollment = self.enrollment
        await enrollment.reload()
        if once and self._until is None:
            self._until = await self._choose_final_revision()
        if not enrollment.is_promoted:
            try:
                # A comparison would otherwise wait forever for a replicator that does not compare.
                await self._run_with_lease(seize=self._accepts_loss or self._takes_over)
            except LeaseHeld:
                if not await self._has_reached_final_revision():
                    raise
                # The marker does not show whether the other replicator has finished everything apart from files.
                await self._run_with_lease(seize=True)
        if not enrollment.is_promoted:
            return
        error = advice.target_promoted_error(enrollment.request)
        if not once:
            log.info("%s", error.detail)
            return
        with suppress(Conflict):
            if not enrollment.has_changed_since_promotion and await self._has_reached_final_revision():
                return
        raise error

    async def _has_reached_final_revision(self) -> bool:
        if self._until is None or self.enrollment.marker is None:
            return False
        marker = await self.enrollment.verify()
        if marker.revision is None:
            return False
        return marker.revision >= self._until or not (await LagMeter(self._reader.source).measure(marker)).revisions

    async def _run_with_lease(self, *, seize: bool) -> None:
        enrollment = self.enrollment
        if enrollment.needs_identity:
            is_shared = enrollment.identity is not None  # perhaps with another target, whose replicator never ends
            await run_with_lease(*enrollment.lease, lambda _: self._enroll(), seize=seize or is_shared)
        await run_with_lease(*enrollment.lease, self._run, seize=seize)

    async def _enroll(self) -> None:
        await self.enrollment.reload()
        if not self.enrollment.is_promoted:
            await self.enrollment.create_or_verify_marker(accepts_loss=self._accepts_loss)

    async def _run(self, lease: HeldLease) -> None:
        await self._enroll()
        if self.enrollment.is_promoted:
            return
        try:
            await self._replicate(lease, self._until)
        except Diverged:
            await self.enrollment.verify()
            raise Unavailable(
                "the source was rolled back, but the target had not replicated any of the lost changes"
            ) from None
