"""Proposes scheduled snapshots. The state machine decides whether one is due, so two leaders create only one."""

from raftfs.server.service.context import ServiceContext
from raftfs.server.service.proposals import Proposer
from raftfs.server.state.commands import CreateScheduledSnapshot
from raftfs.server.state.reads.housekeeping import read_snapshot_overdue_ms


async def create_snapshot_if_due(context: ServiceContext, proposer: Proposer) -> None:
    if context.consensus.is_leader and context.reader.run_query(
        read_snapshot_overdue_ms, context.consensus.clocks.time_ms()
    ):
        await proposer.propose(CreateScheduledSnapshot())
