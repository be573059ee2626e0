"""The connection that a ``Reader`` passes to its queries."""

from collections.abc import Mapping

from raftfs.common.revisions import StoreRevision
from raftfs.compatibility.formats import Since
from raftfs.compatibility.version_numbers import FORMAT_VERSION, UNDECIDED
from raftfs.errors import InvalidRequest, Pruned
from raftfs.server.state.chunks.placement import FULL_REPLICATION, load_placement
from raftfs.server.state.commands import (
    Placement,
)
from raftfs.server.state.files.snapshots import SHOWN_SNAPSHOT, require_revision_not_pruned
from raftfs.server.state.rules import RULES, Rules
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.packs import (
    StateConnection,
)
from raftfs.server.state.tables.revision_spans import effective_read_revision
from raftfs.server.state.version_tables.read_holds import find_revision_shown_to_hold


class ReadConnection(StateConnection):
    """A read-only connection that remembers the facts which most queries need. Use it only inside a transaction."""

    rules_by_format: Mapping[int, Rules] = RULES
    _format = UNDECIDED  # as last read
    _placement = FULL_REPLICATION  # as last read
    _revisions: tuple[StoreRevision, StoreRevision] | None = None  # visible and newest, in this transaction

    def begin(self) -> None:
        self._revisions = None
        self.fixed_format = None
        self.execute("BEGIN")

    def read_format(self) -> int:
        self.fixed_format = super().read_format()
        return self.fixed_format

    def visible_revision(self) -> StoreRevision:
        """Return the revision that reads show. It is not the newest while a standby hides a replicator's changes."""
        visible, _ = self._revisions or self._load_revisions()
        return visible

    def newest_revision(self) -> StoreRevision:
        _, newest = self._revisions or self._load_revisions()
        return newest

    def _load_revisions(self) -> tuple[StoreRevision, StoreRevision]:
        query = "SELECT coalesce((SELECT revision FROM snapshot WHERE name = ?), revision), revision FROM meta"
        revisions: tuple[StoreRevision, StoreRevision] = self.execute(query, (SHOWN_SNAPSHOT,)).fetchone()
        self._revisions = revisions
        return revisions

    def resolve_revision(self, revision: StoreRevision | None) -> int | None:
        """Validate a requested revision, and return the one to read: the last revision of the command that used it (see
        ``revision_spans``). Return None for the newest revision, which needs no history rows."""
        visible, newest = self._revisions or self._load_revisions()
        if revision is None:
            revision = visible
        if not 0 <= revision <= newest:
            raise InvalidRequest(f"revision {revision} does not exist: this node has revisions 0 to {newest}")
        if revision == newest:
            return None
        try:
            require_revision_not_pruned(self, revision)
            shown = effective_read_revision(self, revision)
        except Pruned:
            held = find_revision_shown_to_hold(self, revision)
            if held is None:
                raise
            shown = held
        return None if shown == newest else shown

    def data_format(self) -> int:
        """Return the active data format. It never decreases, so the newest one is read only once."""
        if self._format < FORMAT_VERSION:
            self._format = active_format(self)
        return self._format

    def rules(self) -> Rules:
        return self.rules_by_format[active_format(self)]

    def placement(self) -> Placement:
        if self.data_format() >= Since.PLACEMENT:
            self._placement = load_placement(self, self._placement)
        return self._placement

    def has_row(self, query: str, value: int | bytes) -> bool:
        return self.execute(query, (value,)).fetchone() is not None

    def select_integer(self, query: str) -> int:
        return int(self.execute(query).fetchone()[0])
