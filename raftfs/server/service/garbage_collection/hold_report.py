"""Finds the readers on this node that delay pruning or erasure, so that the status can name them without a query."""

import sqlite3
from collections.abc import Mapping
from typing import Final

from raftfs.server.service.caller import NODE
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.read_holds import Claim, DelayingReader
from raftfs.server.service.workers import paced
from raftfs.server.state.history.hold_effects import HoldEffects
from raftfs.server.state.version_tables.read_holds import supports_holds_of_paths

HOLD_REPORT_READERS_MAX: Final = 20  # that one node names in the status


async def update_hold_report(context: ServiceContext) -> None:
    # The node's own reads are parts of a ZIP download, which is reported as a whole.
    ages_s = {claim: age_s for claim, age_s in context.holds.ages_s().items() if claim.token != NODE.name}
    if not ages_s:
        context.holds.delaying = ()
        return
    search = context.housekeeping.call(lambda reader: reader.run_query(_find_delaying_readers, ages_s))
    context.holds.delaying = await paced(context.clock.monotonic, search)


def _find_delaying_readers(db: sqlite3.Connection, ages_s: Mapping[Claim, float]) -> tuple[DelayingReader, ...]:
    if not supports_holds_of_paths(db):
        return ()
    effects = HoldEffects(db)
    found = []
    for claim, age_s in ages_s.items():
        delay = effects.find_delay(claim.hold)
        if delay is not None:
            found.append(DelayingReader(claim.token, claim.hold.path, int(age_s), delay))
    found.sort(key=lambda reader: reader.delays != "erasure")
    return tuple(found[:HOLD_REPORT_READERS_MAX])
