"""The cluster's data format, which is chosen at formation and upgraded once the members run a newer release."""

import asyncio
import logging
import secrets
from collections.abc import Collection
from typing import Final

from raftfs import limits
from raftfs.compatibility.version_numbers import FORMAT_VERSION, SERVED_FORMAT_MIN, UNDECIDED
from raftfs.errors import RaftfsError
from raftfs.server.service.cluster.status import ClusterView, NodeStatus
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.proposals import Proposer
from raftfs.server.state.commands import SwitchFormat

log = logging.getLogger(__name__)

UPGRADE_POLL_S: Final = 1.0


def choose_next_format(present: int, members: Collection[NodeStatus | None], *, wait_for_all: bool) -> int | None:
    """Return the newest format that all members support, or None to keep the format ``present``.

    ``members`` has None for each member that did not respond. Such a member might run an older release, so the cluster
    waits for it. A cluster without a format cannot wait forever: unless ``wait_for_all``, it ignores such members.
    A format in which no requests are served ends without them too: the handshake admits no release that lacks the next.
    """
    if UNDECIDED < present < SERVED_FORMAT_MIN and None in members:
        return SERVED_FORMAT_MIN
    known = [member for member in members if member is not None]
    if not known or (None in members and (wait_for_all or present != UNDECIDED)):
        return None
    newest = min(member.format_max for member in known)
    return newest if newest > present and all(member.format_min <= newest for member in known) else None


class FormatUpgrader:
    """Runs on the leader and proposes format upgrades. ``newest``: the newest format that this release supports."""

    def __init__(
        self, context: ServiceContext, cluster: ClusterView, proposer: Proposer, *, newest: int = FORMAT_VERSION
    ) -> None:
        self._reader, self._consensus, self._cluster = context.reader, context.consensus, cluster
        self._proposer, self._clock, self._newest_format = proposer, context.clock, newest
        self._is_manual_upgrade = not context.config.auto_switch
        self._polling_since_s: float | None = None  # monotonic time of this leader's first status query
        self._logged_reason: str | None = None

    async def run(self) -> None:
        present = UNDECIDED
        while present < self._newest_format:
            try:
                present = self._reader.applied_position().format
                self._log_reason_for_waiting(present)
                await self.run_round(present)
            except RaftfsError as error:
                log.info("data format check: %s", error.detail)
            except Exception:
                log.exception("the data format check failed and will be retried")
            await asyncio.sleep(limits.FORMING_POLL_S if present < SERVED_FORMAT_MIN else UPGRADE_POLL_S)

    def _log_reason_for_waiting(self, present: int) -> None:
        if not UNDECIDED < present < SERVED_FORMAT_MIN:
            return
        reason = self._cluster.format_gate.explain_wait(present)
        if reason != self._logged_reason:
            log.warning("%s", reason)
            self._logged_reason = reason

    async def run_round(self, present: int) -> None:
        if present == self._newest_format or not self._consensus.is_leader:
            self._polling_since_s = None
            return
        if self._is_manual_upgrade and present != UNDECIDED:
            return
        now_s = self._clock.monotonic()
        if self._polling_since_s is None:
            self._polling_since_s = now_s
        # Query all members again: responses to an earlier leader, or from before a restart, may be outdated.
        statuses = await self._cluster.query_statuses()
        wait_for_all = now_s - self._polling_since_s < limits.FORMING_S_MAX
        version = choose_next_format(present, statuses.values(), wait_for_all=wait_for_all)
        if version is not None:
            log.info("switching from data format %d to %d", present, version)
            await self._proposer.propose(SwitchFormat(present, version, secrets.token_bytes(16)))
