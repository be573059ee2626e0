"""Checks that no revision ever has a wrong author, and that nothing that clients can still see has lost its author."""

import sqlite3
from collections.abc import Iterator

from raftfs import limits
from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state import Reader
from raftfs.server.state import commands as c
from raftfs.server.state.access.tokens import load_token
from raftfs.server.state.lifecycle_records import LifecycleRule
from raftfs.server.state.reads.history import list_key_history
from raftfs.server.state.reads.listings import list_entries
from raftfs.server.state.tables.authorship import load_authors
from raftfs.server.state.version_tables.kept_versions import supports_kept_versions
from raftfs.server.state.version_tables.withheld_versions import select_withheld_rows
from tests.fault_injection.checkers.invariants import Violation

_RULE = "authorship"
_LIFECYCLE = c.Author("system", "lifecycle")


class AuthorshipChecker:
    """Follows a state machine, given each command right after it was applied."""

    def __init__(self) -> None:
        self._authors: dict[int, c.Author | None] = {}  # by revision
        self._revision = 0
        self._rules: dict[str, list[tuple[LifecycleRule, c.Author]]] = {}  # by path, with their possible authors
        self._withheld_ends: set[int] = set()  # pruning does not see these references; see docs/design/undo.md

    def observe(self, reader: Reader, envelope: c.Envelope, result: c.Result) -> None:
        command = envelope.command
        if result.code is c.Code.OK and not result.replayed:
            if isinstance(command, c.SetLifecycle):
                self._observe_rules(reader, command, _expected_author(reader, envelope))
            elif isinstance(command, c.ImportLifecycle):
                self._rules[command.path] = [(one, command.authors.get(one.id, _LIFECYCLE)) for one in command.rules]
        self._withheld_ends.update(reader.run_query(_load_withheld_ends))
        if result.replayed or result.revision <= self._revision:
            return
        revisions = range(self._revision + 1, result.revision + 1)
        self._revision = result.revision
        if len(revisions) >= limits.RECOVERY_GAP_REVISIONS:  # skipped by a promotion or a restore, without changes
            return
        if isinstance(command, c.Transaction) and command.authors:
            self._observe_given_authors(reader, command, result, revisions)
        elif isinstance(command, c.Expire):
            self._observe_expiry(reader, command, revisions)
        else:
            self._authors |= dict.fromkeys(revisions, _expected_author(reader, envelope))

    def _observe_rules(self, reader: Reader, command: c.SetLifecycle, author: c.Author | None) -> None:
        """An unchanged rule keeps its author, unless its directory was replaced in between."""
        if author is None or reader.applied_position().format < Since.RULE_AUTHORS:
            author = _LIFECYCLE
        unchanged = [(rule, earlier) for rule, earlier in self._rules.get(command.path, []) if rule in command.rules]
        self._rules[command.path] = unchanged + [(rule, author) for rule in command.rules]

    def _observe_expiry(self, reader: Reader, command: c.Expire, new: range) -> None:
        """Each deletion must have the author of a rule. The first revision may have no deletion."""
        stored = reader.run_query(load_authors, new)
        allowed = [author for _, author in self._rules[command.path]]
        for revision in new:
            author = self._authors[revision] = stored.get(revision)
            if author not in allowed and (revision, author) != (new.start, _LIFECYCLE):
                raise Violation(_RULE, f"{command} recorded the author {author}, but its rules are by {allowed}")

    def _observe_given_authors(self, reader: Reader, command: c.Transaction, result: c.Result, new: range) -> None:
        """Only the result of a write says which revision it used. The other revisions must have some given author."""
        stored = reader.run_query(load_authors, new)
        self._authors |= {revision: stored.get(revision) for revision in new}
        skips_revisions = command.marker is not None or command.revision_floor >= new.start
        if not skips_revisions and not {*stored.values()} <= {*command.authors}:
            raise Violation(_RULE, f"{command} recorded the authors {stored}")
        for operation, author, done in zip(command.operations, command.authors, result.operations, strict=True):
            if isinstance(operation, c.CommitFile | c.PatchFile):
                self._authors[done.revision] = author

    def check(self, reader: Reader) -> None:
        stored = reader.run_query(load_authors, self._authors)
        horizon = _load_horizon(reader)
        listed = {*_listed_revisions(reader)} - self._withheld_ends
        for revision, expected in self._authors.items():
            found = stored.get(revision)
            if found != expected and (found is not None or revision > horizon or revision in listed):
                raise Violation(_RULE, f"revision {revision} has the author {found}, not {expected}")


def _expected_author(reader: Reader, envelope: c.Envelope) -> c.Author | None:
    if reader.applied_position().format < Since.AUTHORS:
        return None
    if (token := reader.run_query(load_token, envelope.token)) is None:
        return envelope.author
    if token.is_temporary:
        token = reader.run_query(load_token, token.parent)
        assert token is not None
    if token.person is None:
        return c.Author("token", token.name)
    return c.Author("person", token.person.name, token.person.provider, token.person.subject)


def _load_horizon(reader: Reader) -> int:
    """Return the revision after which clients can ask for every author."""
    oldest, events = reader.run_query(
        lambda db: db.execute("SELECT oldest, (SELECT min(since) FROM event) FROM pruning").fetchone()
    )
    return int(oldest if events is None else min(oldest, events))


def _load_withheld_ends(db: sqlite3.Connection) -> list[int]:
    """Return the revisions that deleted the withheld versions. A delete marker's own revision is a reference."""
    rows = select_withheld_rows(db, "true") if supports_kept_versions(db) else []
    return [row.kept.until for row in rows if row.kept.removed and not row.kept.is_delete_marker]


def _listed_revisions(reader: Reader) -> Iterator[int | None]:
    """Yield the revisions whose authors a listing or a history shows."""
    yield from (
        one.revision
        for one in reader.run_query(list_entries, paths.ROOT, limit=limits.PAGE_ENTRIES_MAX, recursive=True).entries
    )
    history = reader.run_query(list_key_history, paths.ROOT, limit=limits.PAGE_ENTRIES_MAX)
    yield from (one.revision for one in history.removals)
    for one in history.entries:
        yield from (one.stat.revision, one.until if one.removed else None)
