"""Checks read holds, whatever commands are applied.

- What was readable when its hold was added reads the same until the hold is released.
- Any other read at that revision is right or raises Pruned: a partly pruned tree never looks like a smaller one.
- The state has no hold that was released.
"""

from contextlib import suppress
from typing import Final

from raftfs import limits
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.errors import Pruned
from raftfs.server.state import Reader
from raftfs.server.state import commands as c
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.listings import list_entries
from raftfs.server.state.version_tables.locked_versions import rows_of_data, rows_of_revision
from raftfs.server.state.version_tables.read_holds import load_read_holds
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.checks.retention import RetentionChecker

_RULE: Final = "read holds"


class ReadHoldChecker:
    """Follows a state machine, given each command right after ``files`` has observed it."""

    def __init__(self, files: RetentionChecker) -> None:
        self._files = files
        self._added: set[c.ReadHold] = set()
        self._promised: set[c.ReadHold] = set()  # those of them that did not come too late
        self._imported: set[int] = set()  # these revisions also address a version that was never in the tree

    def observe(self, command: c.Command, result: c.Result) -> None:
        self._imported.update(one.revision for one in self._files.inserted)
        if not isinstance(command, c.SetReadHolds) or result.code >= c.Code.NOT_FOUND or result.replayed:
            return
        self._added = self._added.union(command.added).difference(command.released)
        self._promised &= self._added
        for hold in command.added:
            if hold in self._added and self._expected_files(hold):
                with suppress(Pruned):
                    self._check_read(self._files.reader, hold)
                    self._promised.add(hold)

    def check(self, reader: Reader) -> None:
        """Raise ``Violation`` unless a state that has applied the same commands has all these properties."""
        with reader.transaction():
            if leaked := reader.run_query(load_read_holds) - self._added:
                raise Violation(_RULE, f"{sorted(leaked)} were released, but are still recorded")
            for hold in sorted(self._promised):
                try:
                    self._check_read(reader, hold)
                except Pruned as error:
                    raise Violation(_RULE, f"{hold} cannot be read: {error}") from None
            for revision in sorted({hold.revision for hold in self._promised}):
                self._check_all_paths(reader, revision)

    def _check_all_paths(self, reader: Reader, revision: int) -> None:
        files = self._expected_files(c.ReadHold(paths.ROOT, revision))
        for path in sorted({path for file in files for path in (file, *paths.ancestors(file))}):
            try:
                self._check_read(reader, c.ReadHold(path, revision))
            except Pruned:
                self._files.counts["read beside a hold pruned"] += 1

    def _expected_files(self, address: c.ReadHold) -> dict[str, c.Stat]:
        if address.revision in self._imported:
            return {}
        tree = self._files.files_at(address.revision)
        return {path: stat for path, stat in tree.items() if paths.is_inside(path, address.path)}

    def _check_read(self, reader: Reader, address: c.ReadHold) -> None:
        """Read a file, or all files of a directory. Raises Pruned."""
        expected = self._expected_files(address)
        found = _list_revisions(reader, address)
        if found != {path: stat.revision for path, stat in expected.items()}:
            if _is_locked_version_written_then(reader, address, found):
                raise Pruned(f"only a locked version that came to the path later remains of {address}")
            raise Violation(_RULE, f"{address} has the versions {found}, but had {[*expected.values()]}")
        for path, stat in expected.items():
            data = self._files.read(reader, path, address.revision)
            if data != self._files.data_of(stat):
                raise Violation(_RULE, f"{path} of {address} reads as {data!r}, not as {self._files.data_of(stat)!r}")


def _is_locked_version_written_then(reader: Reader, address: c.ReadHold, found: dict[str, int]) -> bool:
    """A locked version is also found at the revisions that wrote its bytes and its metadata, even if it was at another
    path then. ``RetentionChecker`` compares those."""
    rows = reader.run_query(rows_of_data, address.path, address.revision)
    rows += reader.run_query(rows_of_revision, address.path, address.revision)
    return any(found == {address.path: row.version.rev_from} for row in rows)


def _list_revisions(reader: Reader, address: c.ReadHold) -> dict[str, int]:
    revision = StoreRevision(address.revision)
    stat = reader.run_query(stat_path, address.path, revision)
    if stat is None:
        return {}
    entries = [stat]
    if stat.is_directory:
        entries = reader.run_query(
            list_entries, stat.path, limit=limits.PAGE_ENTRIES_MAX, recursive=True, revision=revision
        ).entries
    return {one.path: one.revision for one in entries if not one.is_directory}
