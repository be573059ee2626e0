"""The placement table, which assigns chunks to members, and the command that changes it.

The first byte of a chunk's digest is its *slot*. The table lists the replica owners of each of the 256 slots. It states
only the goal: members fetch the chunks that they lack, and evict those not assigned to them (``eviction_rule``).
Without a table, every member holds every chunk.
"""

from __future__ import annotations

import sqlite3
from typing import Final

from raftfs.server.state.commands import Code, Place, Placement, Result, decode_placement, encode
from raftfs.server.state.formats import COMMANDS_SINCE
from raftfs.server.state.rejections import Refused, check_range
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.schema import Meta

PLACEMENT_SINCE: Final = COMMANDS_SINCE[Place]
"""The data format in which the table was added."""

EVERYWHERE: Final = Placement()
"""The placement in effect while there is no table."""


def load_placement(db: sqlite3.Connection, known: Placement = EVERYWHERE) -> Placement:
    """Return the current table. ``cached``: an earlier result, which is reused if it is still current."""
    row = db.execute("SELECT number FROM placement").fetchone()
    if row is None:
        return EVERYWHERE
    if row[0] == known.number:
        return known
    return decode_placement(db.execute("SELECT data FROM placement").fetchone()[0])


class Places:
    """Applies placement changes, which leave the tree's revision alone, and checks the replica count of new chunks."""

    def __init__(self, db: sqlite3.Connection, meta: Meta) -> None:
        self._db, self._meta = db, meta

    def set(self, command: Place) -> Result:
        present = load_placement(self._db).number
        if command.present != present:
            raise Refused(
                Code.PRECONDITION_FAILED,
                f"cannot apply the new placement, because "
                f"the placement table has changed: its number is now {present}, not {command.present}",
            )
        if command.copies or command.slots or command.leaving:
            _check(command, self._meta.rules)
        new = Placement(present + 1, command.copies, command.slots, command.leaving)
        self._db.execute("REPLACE INTO placement VALUES (1, ?, ?)", (new.number, encode(new)))
        return Result(Code.OK, self._meta.revision)

    def check_copies(self, held_by: list[str]) -> None:
        """Reject a reference to a chunk that has too few replicas on members that are not draining."""
        if self._meta.version < PLACEMENT_SINCE:
            return
        table = load_placement(self._db)
        staying = {*held_by} - {*table.leaving}
        if len(staying) < table.copies_min:
            raise Refused(
                Code.PRECONDITION_FAILED,
                f"the chunk must be stored on {table.copies_min} members that are not draining, but it is only on "
                f"{sorted(staying)}",
            )


def _check(command: Place, rules: Rules) -> None:
    """Reject a table that could lose chunks: each slot needs ``copies`` distinct owners that are not draining."""
    check_range("copies", command.copies, rules.copies_min, rules.members_max)
    check_range("number of slots", len(command.slots), rules.slots, rules.slots)
    for member in {*command.leaving, *(member for holders in command.slots for member in holders)}:
        if rules.member_id.fullmatch(member) is None:
            raise Refused(Code.INVALID, f"{member!r} is not a valid member id")
    for number, holders in enumerate(command.slots):
        if len({*holders}) != len(holders) or len(holders) < command.copies:
            raise Refused(
                Code.INVALID,
                f"slot {number} must be assigned to {command.copies} different members, but is assigned to "
                f"{', '.join(holders) or 'none'}",
            )
        if leaving := {*holders} & {*command.leaving}:
            raise Refused(
                Code.INVALID, f"{', '.join(sorted(leaving))} is draining and cannot be assigned slot {number}"
            )
