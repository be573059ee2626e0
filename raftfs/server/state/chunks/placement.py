"""The placement table, which assigns chunks to members, and the command that changes it.

The first byte of a chunk's digest is its *slot*. The table lists the replica owners of each of the 256 slots. It states
only the goal: members fetch the chunks that they lack, and evict those not assigned to them (``eviction_rule``).
Without a table, every member holds every chunk.
"""

import sqlite3
from typing import Final

from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Code, Placement, Result, SetPlacement, decode_placement, encode_placement
from raftfs.server.state.context import CommandContext
from raftfs.server.state.rejections import Rejected, check_range
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.schema import StateMeta

FULL_REPLICATION: Final = Placement()
"""The placement in effect while there is no table."""


def load_placement(db: sqlite3.Connection, cached: Placement = FULL_REPLICATION) -> Placement:
    """Return the current table. ``cached``: an earlier result, which is reused if it is still current."""
    row = db.execute("SELECT number FROM placement").fetchone()
    if row is None:
        return FULL_REPLICATION
    if row[0] == cached.number:
        return cached
    return decode_placement(db.execute("SELECT data FROM placement").fetchone()[0])


class PlacementCommandHandler:
    """Applies ``SetPlacement``, which does not change the tree's revision, and checks that chunks are replicated."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta) -> None:
        self._db, self._meta = db, meta

    def set(self, _context: CommandContext, command: SetPlacement) -> Result:
        current = load_placement(self._db).number
        if command.expected_number != current:
            raise Rejected(
                Code.PRECONDITION_FAILED,
                f"cannot apply the new placement, because "
                f"the placement table has changed: its number is now {current}, not {command.expected_number}",
            )
        if command.replicas or command.slots or command.draining or command.witness:
            _validate_placement_table(command, self._meta.rules)
        new = Placement(current + 1, command.replicas, command.slots, command.draining, command.witness)
        self._db.execute("REPLACE INTO placement VALUES (1, ?, ?)", (new.number, encode_placement(new)))
        return Result(Code.OK, self._meta.revision)

    def require_enough_replicas(self, held_by: list[str]) -> None:
        """Reject a new chunk unless a write quorum of non-draining members is among those that store it."""
        if self._meta.format < Since.PLACEMENT:
            return
        table = load_placement(self._db)
        staying = {*held_by} - {*table.draining}
        if len(staying) < table.write_quorum:
            raise Rejected(
                Code.PRECONDITION_FAILED,
                f"the chunk must be stored on {table.write_quorum} members that are not draining, but it is only on "
                f"{sorted(staying)}",
            )


def _validate_placement_table(command: SetPlacement, rules: Rules) -> None:
    """Reject a table that could lose chunks: each slot needs ``copies`` distinct owners that are neither draining
    nor the witness."""
    check_range("copies", command.replicas, rules.copies_min, rules.members_max)
    check_range("number of slots", len(command.slots), rules.slots, rules.slots)
    witnesses = [command.witness] if command.witness else []
    for member in {*command.draining, *witnesses, *(member for owners in command.slots for member in owners)}:
        if rules.member_id.fullmatch(member) is None:
            raise Rejected(Code.INVALID, f"{member!r} is not a valid member id")
    for number, owners in enumerate(command.slots):
        if len({*owners}) != len(owners) or len(owners) < command.replicas:
            raise Rejected(
                Code.INVALID,
                f"slot {number} must be assigned to {command.replicas} different members, but is assigned to "
                f"{', '.join(owners) or 'none'}",
            )
        if command.witness in owners:
            raise Rejected(Code.INVALID, f"{command.witness} is the witness and cannot be assigned slot {number}")
        if draining := {*owners} & {*command.draining}:
            raise Rejected(
                Code.INVALID, f"{', '.join(sorted(draining))} is draining and cannot be assigned slot {number}"
            )
