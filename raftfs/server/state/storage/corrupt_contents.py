"""Applying entries while a content is corrupt on this member, and restoring the content afterwards.

An entry must produce the same result and rows on every member, and cannot wait for a repair that may never come. So a
command that would copy corrupt bytes into ``content_appended`` copies zeros instead, and adds a *placeholder*: a
``content`` row with an unreadable location. Reads of these bytes then fail as corrupt until they are restored.
"""

import sqlite3
from collections.abc import Mapping
from contextlib import AbstractContextManager
from typing import Protocol

from raftfs.server.state.storage.pack_writer import PackWriter
from raftfs.server.state.storage.packs import CorruptContent, StateConnection, is_placeholder, placeholder_location


class LocalTransactionProvider(Protocol):
    """The part of ``StateMachine`` that ``repair_corrupt_contents`` uses."""

    def node_local_transaction(self) -> AbstractContextManager[tuple[sqlite3.Connection, PackWriter]]: ...


def mark_content_prefix_unknown(db: StateConnection, content: int, length: int) -> None:
    """Add a placeholder that makes reads of the content's first ``length`` bytes fail until they are repaired."""
    stored = placeholder_location(length)
    db.execute("INSERT INTO content VALUES (?, ?)", (content, stored))
    db.packs.on_corruption(db.packs.missing_content_error(content, stored))


def repair_corrupt_contents(machine: LocalTransactionProvider, contents: Mapping[int, bytes]) -> set[int]:
    """Store the correct bytes of those ``contents`` that still exist and are corrupt, and return their ids. Call this
    between entries. A crash may undo the repair; the corruption is then detected again. Raises StorageFull."""
    restored = set[int]()
    with machine.node_local_transaction() as (db, packs):
        packs.start_new_pack_if_incomplete()
        for content, data in contents.items():
            row = db.execute("SELECT data FROM content WHERE id = ? AND typeof(data) = 'integer'", (content,))
            if (found := row.fetchone()) is None:
                continue
            try:
                packs.read_record(content, stored := found[0])
                continue
            except CorruptContent as corruption:
                if corruption.length != len(data):
                    continue
            if is_placeholder(stored):
                _overwrite_appended_bytes(db, content, data)
                db.execute("DELETE FROM content WHERE id = ?", (content,))
            else:
                # Do not overwrite in place: the sector may be bad, or the file missing.
                db.execute("UPDATE content SET data = ? WHERE id = ?", (packs.add(content, data), content))
                packs.mark_record_dead(stored)
            restored.add(content)
    return restored


def _overwrite_appended_bytes(db: sqlite3.Connection, content: int, data: bytes) -> None:
    query = "SELECT offset, data FROM content_appended WHERE content = ? AND offset < ?"
    for offset, old in db.execute(query, (content, len(data))).fetchall():
        part = data[offset : offset + len(old)]
        db.execute("REPLACE INTO content_appended VALUES (?, ?, ?)", (content, offset, part + old[len(part) :]))
