"""Finds the changes of one author by scanning the events, newest first. No index exists that would slow each write."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from raftfs import limits
from raftfs.errors import InvalidRequest, Pruned
from raftfs.server.state.commands import Author
from raftfs.server.state.queries.events import Change, Event
from raftfs.server.state.storage.authorship import load_authors

_decode_changes = msgspec.msgpack.Decoder(list[Change]).decode


def author_id(author: Author) -> str:
    """Return the ``id`` of ``raftfs.models.Author``."""
    if author.type == "person":
        return f"person:{author.provider}:{author.subject}"
    return author.name if author.type == "token" else f"{author.type}:{author.name}"


class Selection(NamedTuple):
    """The changes by ``author`` after the revision ``since``, up to ``until``. A person's id needs no "person:"."""

    author: str
    since: int
    until: int

    def includes(self, revision: int, author: Author | None) -> bool:
        if author is None or not self.since < revision <= self.until:
            return False
        kind, colon, _ = self.author.partition(":")
        is_short = colon and kind not in ("person", "root", "member", "system")
        return author_id(author) == (f"person:{self.author}" if is_short else self.author)


def require_events_retained(db: sqlite3.Connection, selection: Selection, current: int) -> None:
    """Raise Pruned if the events do not reach back to ``selection.since``, and InvalidRequest for an invalid range."""
    if not selection.since <= selection.until <= current:
        raise InvalidRequest(
            f"revisions {selection.since} to {selection.until} are not a range within the history, which ends at "
            f"revision {current}"
        )
    row = db.execute(
        "SELECT since, datetime(time_ms / 1000, 'unixepoch') FROM event ORDER BY revision LIMIT 1"
    ).fetchone()
    if selection.since < (first := current if row is None else row[0]):
        time = "" if row is None else f" ({row[1]} UTC)"
        raise Pruned(
            f"the record of changes reaches back only to revision {first}{time}: start there, or restore a snapshot",
            outcome="not_applied",
        )


def scan_events(db: sqlite3.Connection, selection: Selection, last: int) -> Iterator[Event]:
    """Yield up to CHANGES_SCAN_EVENTS_MAX events from revision ``last`` backward, each with only the selected changes.
    A scan is complete when an event's ``since`` is not above that of the selection."""
    rows = db.execute(
        "SELECT revision, since, time_ms FROM event WHERE revision > ? AND revision <= ?"
        " ORDER BY revision DESC LIMIT ?",
        (selection.since, last, limits.CHANGES_SCAN_EVENTS_MAX),
    ).fetchall()
    authors = load_authors(db, (row[0] for row in rows))
    for revision, since, time_ms in rows:
        author, changes = authors.get(revision), list[Change]()
        if revision > since + 1 or selection.includes(revision, author):  # a transaction can have several authors
            changes = _decode_changes(
                db.execute("SELECT changes FROM event WHERE revision = ?", (revision,)).fetchone()[0]
            )
            if not any(change.author for change in changes):
                changes = [msgspec.structs.replace(change, author=author) for change in changes]
        yield Event(revision, since, time_ms, [one for one in changes if selection.includes(revision, one.author)])


def read_changes(
    db: sqlite3.Connection, selection: Selection, current: int, limit: int
) -> tuple[list[Event], int | None]:
    """Return whole events with about ``limit`` changes, and the ``until`` of the next page (None after the last)."""
    require_events_retained(db, selection, current)
    events, reached, scanned = list[Event](), selection.since, 0
    for event in scan_events(db, selection, selection.until):
        reached, scanned = event.since, scanned + event.revision - event.since
        if event.changes:
            events.append(event)
            limit -= len(event.changes)
        if limit <= 0 or scanned >= limits.CHANGES_SCAN_EVENTS_MAX:
            break
    return events, reached if reached > selection.since else None
