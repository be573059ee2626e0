"""The events that watches report. The ``event`` table has one row per command that changed the tree.

A row holds all changes of its command, so a client never sees a partial command and can resume a watch after any
revision, on any node. Old rows are pruned by count and by age, at the same log entries on every node. Each step of a
``DeleteKeys`` counts as a command here.
"""

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import astuple

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.errors import InvalidRequest, Pruned
from raftfs.server.state.commands import (
    Append,
    Author,
    Code,
    Command,
    CommitChunk,
    CommitFile,
    CompleteMultipart,
    ConfigureBucket,
    ConfigureObjectLock,
    Copy,
    CopyVersion,
    Forget,
    ImportDirectory,
    ImportRemoval,
    MakeDirectory,
    PatchFile,
    Remove,
    Rename,
    Result,
    SetMetadata,
    SetPublic,
    Undelete,
)
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE, StateMeta
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.authorship import load_authors
from raftfs.server.state.tables.batch_insert import InsertBuffer
from raftfs.server.state.tables.time_index import record_minute_start_revision

EVENTS_PAGE_MAX: Final = 256  # events that are read at once for one watch
EVENTS_PAGE_BYTES: Final = 64 * 1024  # the same in bytes, approximately


class Change(msgspec.Struct, frozen=True, array_like=True):
    """A change to the file at ``path``, or to the directory at ``path`` and its whole subtree. ``kind`` is one of:

    - "created": a file or an empty directory
    - "modified": the content of a file
    - "metadata"
    - "removed"
    - "renamed" or "copied": from ``source``, which is None if it is outside the watched directory
    - "restored": from the history
    - "reset": an ancestor of the watched directory was removed, renamed, copied or restored; the client must list again

    ``replaced``: the change overwrote another entry at ``path``. The other fields describe the entry as in Stat; for a
    removal, its last state. ``author`` is stored only if a transaction gave it; see ``read_events``.
    From format 6 on, ``version_id`` is the stored ID of the delete marker that the change has left or, except for a
    removal or a rename, of the file. ``is_public`` is set only for a copy.
    """

    kind: str
    path: str
    is_directory: bool
    size: int
    revision: int
    source: str | None = None
    replaced: bool = False
    author: Author | None = None
    version_id: str = ""
    is_public: bool = False


class MovedOutOfWatchedTree(Change, frozen=True):
    """A "removed" or "reset" change whose entries still exist outside the watched directory. It is never stored."""


class Event(NamedTuple):
    """All changes of one command, which advanced the tree from revision ``since`` to ``revision`` at ``time_ms``."""

    revision: int
    since: int
    time_ms: int
    changes: Sequence[Change]


_RECURSIVE_KINDS: Final = frozenset({"removed", "renamed", "copied", "restored"})  # these affect whole subtrees
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(list[Change]).decode


def describe_change(command: Command, result: Result) -> Change:
    """Return the change of a command that advanced the revision, omitting implicitly created parent directories."""
    source, code = None, result.code
    match command:
        case CommitFile() | CommitChunk() | PatchFile() | CopyVersion() | CompleteMultipart() | Append():
            kind, code = ("created" if code is Code.CREATED else "modified"), Code.OK
        case MakeDirectory():
            kind = "created"
        case SetMetadata() | ConfigureObjectLock() | ConfigureBucket() | SetPublic():
            kind = "metadata"
        case ImportDirectory():
            kind = "created" if code is Code.CREATED else "metadata"
        case Remove() | ImportRemoval():
            kind = "removed"
        case Rename():
            kind, source = "renamed", command.source
        case Copy() if code is Code.OK:  # the file kept its own mode or owner, so a standby cannot replay the copy
            kind = "modified"
        case Copy():
            kind, source = "copied", command.source
        case Undelete():
            kind = "restored"
        case Forget():
            kind = "removed" if code is Code.OK else "restored"
        case _:
            raise TypeError(f"{type(command).__name__} moved the revision, and nothing says what watchers are told")
    stat = result.stat
    assert stat is not None, "whatever changes the namespace answers with what it changed"
    return Change(kind, stat.path, stat.is_directory, stat.size, stat.revision, source, replaced=code is Code.REPLACED)


def with_stored_ids(change: Change, result: Result) -> Change:
    """Complete a change with what a replicator needs to repeat it."""
    assert result.stat is not None
    version_id = result.marker_id
    if not version_id and change.kind not in ("removed", "renamed"):
        version_id = result.stat.version_id
    is_public = change.kind == "copied" and result.stat.is_public
    if not (version_id or is_public):
        return change
    return msgspec.structs.replace(change, version_id=version_id, is_public=is_public)


def changes_seen_under_prefix(changes: Sequence[Change], prefix: str) -> list[Change]:
    """Return the changes as they appear to a client that watches only the subtree at the normalized path ``prefix``."""
    if prefix == paths.ROOT:
        return list(changes)
    return [seen for change in changes if (seen := _change_seen_under_prefix(change, prefix)) is not None]


def _change_seen_under_prefix(change: Change, prefix: str) -> Change | None:
    source = change.source
    from_inside = source is not None and paths.is_inside(source, prefix)
    if paths.is_inside(change.path, prefix):
        if source is None or from_inside:
            return change
        version_id = "" if change.kind == "renamed" else change.version_id  # that marker is at the old path
        return msgspec.structs.replace(change, kind="copied", source=None, version_id=version_id)
    moved = change.kind == "renamed"
    if moved and from_inside:
        assert source is not None
        return MovedOutOfWatchedTree(
            "removed", source, change.is_directory, change.size, change.revision, author=change.author
        )
    if moved and change.is_directory and source is not None and paths.is_inside(prefix, source):
        return MovedOutOfWatchedTree("reset", prefix, is_directory=True, size=0, revision=0, author=change.author)
    if paths.is_inside(prefix, change.path) and change.is_directory and change.kind in _RECURSIVE_KINDS:
        return Change("reset", prefix, is_directory=True, size=0, revision=0, author=change.author)
    return None


def read_events(db: sqlite3.Connection, since: int, current: int) -> list[Event]:
    """Return the events after revision ``since``, oldest first, up to EVENTS_PAGE_MAX or about EVENTS_PAGE_BYTES.
    Raises Pruned if some are no longer retained, and InvalidRequest if ``since`` is above the ``current`` revision."""
    if since > current:
        raise InvalidRequest(f"revision {since} does not exist yet: this node has revisions 0 to {current}")
    events: list[Event] = []
    size = 0
    query = "SELECT revision, since, time_ms, changes FROM event WHERE revision > ? ORDER BY revision LIMIT ?"
    with closing(db.execute(query, (since, EVENTS_PAGE_MAX))) as rows:
        for revision, before, time_ms, changes in rows:
            events.append(Event(revision, before, time_ms, _decode(changes)))
            size += len(changes)
            if size >= EVENTS_PAGE_BYTES:
                break
    if events[0].since > since if events else current > since:
        raise Pruned(
            f"the events after revision {since} are no longer retained: list the current files, then watch from the "
            "current revision"
        )
    authors = load_authors(db, [event.revision for event in events])
    return [_with_author(event, authors.get(event.revision)) for event in events]


def _with_author(event: Event, author: Author | None) -> Event:
    if author is None or any(change.author for change in event.changes):
        return event
    return event._replace(changes=[msgspec.structs.replace(change, author=author) for change in event.changes])


def find_stored_event(db: sqlite3.Connection, revision: int) -> Event | None:
    """Return the event of the command that used ``revision``, if it is retained."""
    query = "SELECT revision, since, time_ms, changes FROM event WHERE revision >= ? ORDER BY revision LIMIT 1"
    row = db.execute(query, (revision,)).fetchone()
    if row is None:
        return None
    last, since, time_ms, changes = row
    return Event(last, since, time_ms, _decode(changes)) if since < revision else None


def iter_stored_events(db: sqlite3.Connection) -> Iterator[Event]:
    with closing(db.execute("SELECT revision, since, time_ms, changes FROM event ORDER BY revision")) as rows:
        for revision, since, time_ms, changes in rows:
            yield Event(revision, since, time_ms, _decode(changes))


class EventLog:
    def __init__(self, db: sqlite3.Connection, meta: StateMeta, rows: InsertBuffer) -> None:
        self._db, self._meta, self._rows = db, meta, rows
        self.reset_cache()

    def reset_cache(self) -> None:
        """Drop the cached current minute and oldest event, after a rollback or after the clock was set back."""
        self._minute_end_ms = 0
        self._oldest: tuple[int, int] | None = None  # (revision, time)

    def add(self, since: int, changes: Sequence[Change]) -> None:
        """Store the changes of a command that advanced the tree from revision ``since`` to the current one."""
        if not changes and self._meta.format >= Since.VERSION_IDS and self._meta.revision > since + 1:
            # The command has only raised the revision. Watches omit empty events, but a replicator must reach it.
            root = namespace.current_version(self._db, ROOT_INODE)
            changes = [Change("metadata", paths.ROOT, is_directory=True, size=0, revision=root.rev_from)]
        stored: Sequence[object] = changes
        if self._meta.format < Since.VERSION_IDS:
            first_unknown = "version_id" if self._meta.format >= Since.AUTHORS else "author"
            stored = [astuple(one)[: Change.__struct_fields__.index(first_unknown)] for one in changes]
        row = (self._meta.revision, since, self._meta.clock_ms, _encode(stored))
        self._rows.add("event", row)
        if self._meta.format >= Since.MINUTES and self._meta.clock_ms >= self._minute_end_ms:
            self._minute_end_ms = record_minute_start_revision(self._db, self._meta.clock_ms, since)

    def _revision_before(self, count: int) -> int:
        """Return the revision that lies ``count`` back. The gap that a promotion or a restore leaves does not count."""
        revision = self._meta.revision - count
        while gap := self._meta.rules.recovery_revision_gap:
            query = "SELECT revision, since FROM event WHERE revision > ? ORDER BY revision LIMIT 1"
            last, since = self._db.execute(query, (revision,)).fetchone() or (0, 0)
            if last - since < gap // 2 or since >= revision:
                break
            revision = since - (last - revision)
        return revision

    def prune(self, commands: int) -> None:
        """Delete the events beyond the maximum count, and a bounded number of expired ones. Called once per entry, with
        its number of ``commands``."""
        rules, last = self._meta.rules, self._meta.revision
        if self._oldest is None or self._oldest[0] <= last - rules.events_max:
            # One command can use a million revisions, and so put all events beyond the maximum.
            limit = rules.events_pruned_max + commands if self._meta.format >= Since.BOUNDED_STEPS else INTEGER_MAX
            self._db.execute(
                "DELETE FROM event WHERE revision <= (SELECT max(revision) FROM"
                " (SELECT revision FROM event WHERE revision <= ? ORDER BY revision LIMIT ?))",
                (self._revision_before(rules.events_max), limit),
            )
            self._oldest = self._db.execute("SELECT revision, time_ms FROM event ORDER BY revision LIMIT 1").fetchone()
        cutoff_ms, retained_from = self._meta.clock_ms - rules.event_age_ms_max, last - rules.events_min + 1
        if self._oldest is not None and self._oldest[1] < cutoff_ms and self._oldest[0] < retained_from:
            retained_from = self._revision_before(rules.events_min) + 1
            self._db.execute(
                "DELETE FROM event WHERE revision < ? AND time_ms < ?",
                (min(self._oldest[0] + rules.events_pruned_max, retained_from), cutoff_ms),
            )
            self._oldest = None
