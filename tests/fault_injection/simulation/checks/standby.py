"""Checks that no client command changes the replicated paths of a standby.

It compares the state before and after each command. So it also covers a command that the state machine wrongly takes
for harmless.
"""

from typing import NamedTuple

from msgspec.structs import replace

from raftfs import limits
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.server.state import Reader
from raftfs.server.state import commands as c
from raftfs.server.state.reads.listings import list_entries
from raftfs.server.state.reads.standby import is_standby_read_only, read_standby_marker
from raftfs.server.state.version_tables.kept_versions import select_kept_rows, supports_kept_versions
from tests.fault_injection.checkers.invariants import Violation

_RETENTION_COMMANDS = (c.Prune, c.SetHistoryPolicy, c.ImportHistoryPolicy)
"""A standby applies history policies to its old versions itself."""


class _ReplicatedPaths(NamedTuple):
    """The current ``entries`` by path, and the path, origin and record of each ``kept`` version or delete marker."""

    entries: dict[str, c.Stat]
    kept: set[tuple[str, int, bytes | None]]


class StandbyChecker:
    """Follows a state machine, given each command right after it was applied."""

    def __init__(self) -> None:
        self._tops: list[str] = []  # the paths that are read-only
        self._before = _ReplicatedPaths({}, set())

    def observe(self, reader: Reader, command: c.Command) -> None:
        is_replicator_step = isinstance(command, c.Transaction) and command.marker is not None
        if is_replicator_step:
            stored = reader.run_query(read_standby_marker)
            self._tops = stored.marker.paths if stored and reader.run_query(is_standby_read_only) else []
        if not self._tops:
            return
        before = self._before
        after = self._before = _read_replicated_paths(reader, self._tops)
        if is_replicator_step:
            return
        if after.entries != before.entries:
            raise Violation("standby", f"{command} changed the replicated paths {self._tops}")
        if not (before.kept <= after.kept or _may_delete_old_versions(command)):
            raise Violation("standby", f"{command} deleted or changed the old versions {before.kept - after.kept}")


def _may_delete_old_versions(command: c.Command) -> bool:
    if isinstance(command, c.Forget):
        return command.as_replicator
    return isinstance(command, (c.WithholdVersions, *_RETENTION_COMMANDS))


def _read_replicated_paths(reader: Reader, tops: list[str]) -> _ReplicatedPaths:
    def is_replicated(path: str) -> bool:
        return any(paths.is_inside(path, top) for top in tops)

    newest = StoreRevision(reader.newest_revision())  # includes a change that the standby still hides
    page = reader.run_query(list_entries, paths.ROOT, limit=limits.PAGE_ENTRIES_MAX, recursive=True, revision=newest)
    assert page.next is None, "random commands use few paths"
    # Without the times, which ``SetClock`` corrects on every cluster.
    entries = {one.path: replace(one, created_ms=0, modified_ms=0) for one in page.entries if is_replicated(one.path)}
    rows = reader.run_query(lambda db: select_kept_rows(db, "TRUE") if supports_kept_versions(db) else [])
    kept = {(row.path, row.origin, row.version.metadata) for row in rows if is_replicated(row.path)}
    return _ReplicatedPaths(entries, kept)
