"""Finds the changes of one author by scanning the events, newest first. No index exists that would slow each write."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from typing import Final, NamedTuple

import msgspec

from raftfs.errors import InvalidRequest, NotFound, Pruned
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.commands import Author
from raftfs.server.state.queries.events import Change, Event
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables.authorship import author_id, is_delayed, iter_runs, load_authors
from raftfs.server.state.tables.lasting_changes import iter_lasting_changes

CHANGES_SCAN_EVENTS_MAX: Final = 10_000  # events that one request searches for the changes of an author

_decode_changes = msgspec.msgpack.Decoder(list[Change]).decode
_decode_author = msgspec.msgpack.Decoder(Author | None).decode


class Selection(NamedTuple):
    """The changes by ``author`` after the revision ``since``, up to ``until``. A person's id needs no "person:"."""

    author: str
    since: int
    until: int

    def includes(self, revision: int, author: Author | None) -> bool:
        return self.since < revision <= self.until and self.is_author(author)

    def is_author(self, author: Author | None) -> bool:
        return author is not None and author_id(author) == self.id

    @property
    def id(self) -> str:
        kind, colon, _ = self.author.partition(":")
        is_short = colon and kind not in ("person", "root", "member", "system")
        return f"person:{self.author}" if is_short else self.author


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


def require_known_author(db: sqlite3.Connection, selection: Selection) -> None:
    """Raise NotFound for a name that may be a typo, which must not look like an author who has changed nothing."""
    if selection.author == "root:root" or find_token(db, name=selection.author) is not None:
        return
    with closing(iter_lasting_changes(db, selection.id, 0, INTEGER_MAX)) as changes:
        if next(changes, None) is not None:
            return
    with closing(db.execute("SELECT DISTINCT author FROM authorship ORDER BY revision DESC")) as rows:
        if not any(selection.is_author(_decode_author(data)) for (data,) in rows):
            raise NotFound(
                f"unknown author {selection.author!r}: no token has this name, and no change on record has this "
                "author. Check the spelling; a person is given as PROVIDER:SUB",
                outcome="not_applied",
            )


def require_one_token(db: sqlite3.Connection, selection: Selection) -> None:
    """Raise InvalidRequest if the selection has changes by both a revoked token and the successor to its name."""
    if (token := find_token(db, name=selection.author)) is None:
        return
    row = db.execute(
        "SELECT since FROM event WHERE revision > ? AND revision <= ? AND time_ms >= ? ORDER BY revision LIMIT 1",
        (selection.since, selection.until, token.created_ms),
    ).fetchone()
    if row is None:
        return
    before, after = selection._replace(until=row[0]), selection._replace(since=row[0])
    if has_changes(db, before) and has_changes(db, after):
        raise InvalidRequest(
            f"two tokens called {token.name} have made changes in this range: undo until revision {row[0]} for the "
            f"revoked one, or since revision {row[0]} for the current one",
            outcome="not_applied",
        )


def has_changes(db: sqlite3.Connection, selection: Selection) -> bool:
    with closing(iter_runs(db, selection.since)) as runs:
        for first, _, author in runs:
            raise_if_read_cancelled()
            if first > selection.until:
                break
            if selection.is_author(author) and not is_delayed(db, first):
                return True
    return False


def load_event(db: sqlite3.Connection, revision: int) -> Event:
    """Return the event of the command that used a revision. It must be retained."""
    query = "SELECT revision, since, time_ms, changes FROM event WHERE revision >= ? ORDER BY revision LIMIT 1"
    last, since, time_ms, changes = db.execute(query, (revision,)).fetchone()
    return Event(last, since, time_ms, _decode_changes(changes))


def scan_events(db: sqlite3.Connection, selection: Selection, last: int) -> Iterator[Event]:
    """Yield up to CHANGES_SCAN_EVENTS_MAX events from revision ``last`` backward, each with only the selected changes.
    A scan is complete when an event's ``since`` is not above that of the selection."""
    rows = db.execute(
        "SELECT revision, since, time_ms FROM event WHERE revision > ? AND revision <= ?"
        " ORDER BY revision DESC LIMIT ?",
        (selection.since, last, CHANGES_SCAN_EVENTS_MAX),
    ).fetchall()
    authors = load_authors(db, (row[0] for row in rows))
    for revision, since, time_ms in rows:
        author, changes = authors.get(revision), list[Change]()
        if revision > since + 1 or selection.includes(revision, author):  # a transaction can have several authors
            changes = [*load_event(db, revision).changes]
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
        if limit <= 0 or scanned >= CHANGES_SCAN_EVENTS_MAX:
            break
    if not events and reached <= selection.since:
        require_known_author(db, selection)
    return events, reached if reached > selection.since else None
