"""Searches a directory for what its lifecycle rules delete, one bounded page per read transaction. There is no index by
age, because every write would pay for it."""

import sqlite3
from dataclasses import dataclass, field
from typing import Final

from raftfs.common import paths
from raftfs.errors import InvalidRequest
from raftfs.server.state.commands import SourceFile
from raftfs.server.state.lifecycle.ages import last_undated_revision
from raftfs.server.state.lifecycle.candidates import iter_steps
from raftfs.server.state.lifecycle.selection import Selection
from raftfs.server.state.lifecycle.table import check_rules, load_lifecycle
from raftfs.server.state.lifecycle_records import Lifecycle, LifecycleRule
from raftfs.server.state.queries.path_history import EntryFilter, PathHistory
from raftfs.server.state.rejections import Rejected
from raftfs.server.state.storage.schema import load_meta
from raftfs.server.state.tables.steady_time import load_steady_ms

LIFECYCLE_PAGE_FILES_MAX: Final = 1000  # examined in one read transaction
LIFECYCLE_PAGE_ROWS_MAX: Final = 10_000  # of their histories, and of the names that are skipped


@dataclass
class DuePage:
    """The ``files`` that have expired, and the paths whose ``histories`` have something to delete; those
    consist of ``history_rows``. ``next``: the position (see ``candidates``) after which the next page starts; None at
    the end."""

    files: list[SourceFile] = field(default_factory=list)
    file_bytes: int = 0
    histories: list[str] = field(default_factory=list)
    history_rows: int = 0
    versions: int = 0
    version_bytes: int = 0
    locked: int = 0
    next: str | None = None


def scan_stored_rules(db: sqlite3.Connection, path: str, after: str, now_ms: int) -> DuePage:
    lifecycle = load_lifecycle(db, path)
    return DuePage() if lifecycle is None or lifecycle.is_paused else _scan(db, lifecycle, after, now_ms)


def scan_proposed_rules(
    db: sqlite3.Connection,
    path: str,
    rules: list[LifecycleRule],
    after: str,
    now_ms: int,
    shows: EntryFilter | None = None,
) -> DuePage:
    """Scan as the first pass would if ``rules`` were set now. Raises InvalidRequest."""
    meta, present = load_meta(db), load_lifecycle(db, path)
    try:
        check_rules(rules, meta.rules)
    except Rejected as rejection:
        raise InvalidRequest(rejection.detail) from None
    dated_after = last_undated_revision(db, meta) if present is None else present.dated_after
    return _scan(db, Lifecycle(path, 0, rules, dated_after, now_ms), after, now_ms, shows)


def _scan(
    db: sqlite3.Connection, lifecycle: Lifecycle, after: str, now_ms: int, shows: EntryFilter | None = None
) -> DuePage:
    meta, page, examined, scanned = load_meta(db), DuePage(), 0, 0
    meta.clock_ms, meta.steady_ms = now_ms, load_steady_ms(db, now_ms, meta.rules)
    selection = Selection(db, lifecycle, meta)
    visible = None if shows is None else PathHistory(db, meta.revision, shows)
    for step in iter_steps(db, lifecycle, selection, after):
        if visible is not None and not visible.has_entries(paths.join(lifecycle.path, step.key)):
            continue
        if examined >= LIFECYCLE_PAGE_FILES_MAX or scanned >= LIFECYCLE_PAGE_ROWS_MAX:
            page.next = after
            break
        after, path = step.position, paths.join(lifecycle.path, step.key)
        scanned += step.rows
        if step.current is None and not step.has_history:
            continue
        examined += 1
        if len(path.encode()) > meta.rules.path_bytes_max:  # no command can name such a file
            continue
        if step.current is not None and selection.find_expiring_rule(path, step.current, step.arrived):
            page.files.append(SourceFile(path, step.current.rev_from))
            page.file_bytes += step.current.size
        if step.has_history:
            due = selection.examine_history(path)
            scanned += due.scanned
            page.locked += due.locked
            if due.versions or due.markers:
                page.histories.append(path)
                page.history_rows += due.scanned
                page.versions += len(due.versions)
                page.version_bytes += sum(span.version.size for span in due.versions)
    return page
