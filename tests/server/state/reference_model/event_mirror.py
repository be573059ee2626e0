"""A mirror of a subtree that is built from events alone, so that it exposes any missing or duplicate event."""

from raftfs.errors import Pruned
from raftfs.server.state import Change, Event, Reader, changes_seen_under_prefix
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.history import list_events
from raftfs.server.state.reads.listings import list_entries
from tests.server.state.reference_model.entries import ModelEntry, Names, split

Shape = tuple[bool, int]
_KINDS_NEEDING_RESCAN = ("copied", "restored", "reset")


class Mirror:
    """Tracks (is a directory, size) for ``prefix`` and every path below it."""

    def __init__(self, prefix: str = "/") -> None:
        self.prefix, self.top = prefix, split(prefix)
        self.tree: dict[Names, Shape] = {}
        self.revision = 0

    def follow(self, reader: Reader) -> None:
        """Apply the events that have occurred since the last call."""
        while events := reader.run_query(list_events, self.revision):
            for event in events:
                assert event.since == self.revision < event.revision, "an event is missing, or comes twice"
                try:
                    self._apply_event(event, reader)
                except Pruned:  # the directory's entries at that revision are pruned: rescan the current tree
                    self._rescan(self.top, reader)
                    self.revision = reader.applied_position().revision
                    return
                self.revision = event.revision

    def compare(self, tree: dict[Names, ModelEntry]) -> None:
        expected = {
            names: (node.is_directory, node.size) for names, node in tree.items() if names and self._covers(names)
        }
        assert self.tree == expected, f"{self.prefix} at revision {self.revision}"

    def _covers(self, names: Names) -> bool:
        return names[: len(self.top)] == self.top

    def _apply_event(self, event: Event, reader: Reader) -> None:
        changes = changes_seen_under_prefix(event.changes, self.prefix)
        if len(changes) > 1 and any(change.kind in _KINDS_NEEDING_RESCAN and not change.source for change in changes):
            # A rescan at the event's revision also reflects the event's later changes.
            self._rescan(self.top, reader, event.revision)
            return
        for change in changes:
            names = split(change.path)
            assert self._covers(names), f"{change} tells {self.prefix} what it must not see"
            if change.source is not None or change.kind == "removed":
                self._move(change, names)
            elif change.kind in _KINDS_NEEDING_RESCAN:
                self._rescan(names, reader, event.revision)
            else:
                assert (names in self.tree or not names) == (change.kind != "created"), change
                self._put(names, (change.is_directory, change.size))

    def _put(self, names: Names, shape: Shape) -> None:
        for depth in range(max(1, len(self.top)), len(names)):
            self.tree.setdefault(names[:depth], (True, 0))
        if names:
            self.tree[names] = shape

    def _drop(self, names: Names) -> dict[Names, Shape]:
        """Remove a subtree, and return its entries by relative path."""
        gone = {path: self.tree.pop(path) for path in list(self.tree) if path[: len(names)] == names}
        return {path[len(names) :]: shape for path, shape in gone.items()}

    def _move(self, change: Change, names: Names) -> None:
        source = names if change.source is None else split(change.source)
        assert self._covers(source), f"{change} tells {self.prefix} what it must not see"
        moved = self._drop(source)
        assert moved, f"{change}, and nothing was there"
        if change.kind == "removed":
            return
        if change.kind == "copied":
            self.tree |= {source + below: shape for below, shape in moved.items()}
        assert (names in self.tree) == change.replaced, change
        self._drop(names)
        for below, shape in moved.items():
            self._put(names + below, shape)

    def _rescan(self, names: Names, reader: Reader, revision: int | None = None) -> None:
        """List a subtree, as a watcher must when an event does not include a directory's entries."""
        self._drop(names)
        path = "/" + "/".join(names)
        stat = reader.run_query(stat_path, path, revision)
        found = [] if stat is None else [stat]
        if stat is not None and stat.is_directory:
            found += reader.run_query(list_entries, path, limit=1_000, recursive=True, revision=revision).entries
        for each in found:
            self._put(split(each.path), (each.is_directory, each.size))
