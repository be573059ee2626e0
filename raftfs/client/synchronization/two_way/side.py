"""The order in which a run changes either side: directories, renames, transfers, and deletions last.

Must never happen: a side loses a file under its old name before it has the file under its new one.
"""

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from collections.abc import Set as AbstractSet

from raftfs.client.local.names import ancestor_paths
from raftfs.client.synchronization.two_way import moves
from raftfs.client.synchronization.two_way.context import RunContext
from raftfs.client.synchronization.two_way.plan import SideChanges
from raftfs.client.threads import run_in_thread


class Side(ABC):
    """Applies the changes of one side. ``files`` and ``directories`` are the plan's own, and follow each change."""

    def __init__(
        self,
        context: RunContext,
        changes: SideChanges,
        files: Mapping[str, object],
        directories: set[str],
        other_directories: AbstractSet[str],
    ) -> None:
        self._context = context
        self._plan = context.plan
        self._changes = changes
        self._files = files
        self._directories = directories
        self._other_directories = other_directories
        self._first_names: dict[str, str] = {}  # of the files that were renamed out of the way
        self._was_obstructed = False

    async def update_moves(self) -> None:
        """Pair the remaining changes anew, because conflicts change names."""
        changes = self._changes
        stranded = {source: target for source, target in changes.moves.items() if target in changes.missed}
        changes.moves = await self._find_moves() | stranded

    async def add(self) -> None:
        """Apply all changes that do not have to wait for a deletion."""
        changes = self._changes
        obstructed = self._find_obstacles().keys()
        self._was_obstructed = bool(obstructed)
        await self._move_directories(self._new_directories() - obstructed)
        await self._make_directories(self._new_directories() - obstructed)
        for source in moves.one_source_per_cycle(changes.moves):
            if not await self._move_aside(source, beside=source):
                del changes.moves[source]  # or each member would wait for the next one forever
        await self._move_files(changes.transfers - obstructed)
        while ready := changes.transfers - obstructed - changes.needed_sources():
            changes.transfers -= ready
            await self._transfer(ready)

    async def make_way(self) -> bool:
        """Delete what has the name or the space that another change needs. Return True if ``add`` may now do more."""
        changes = self._changes
        retried = await self._fitting_after_deletions(changes.removals - changes.needed_sources())
        if self._may_have_missed_a_move(changes.missed.keys() - retried):
            return self._was_obstructed  # a rename may have freed the name
        obstacles = set(self._find_obstacles().values())
        doomed = set(changes.removals) if retried else set()
        needed = changes.needed_sources()
        for name in sorted(changes.removals):
            for obstacle in obstacles.intersection((name, *ancestor_paths(name))):
                doomed.add(name)
                if name in needed and name in self._files:
                    await self._move_aside(name, beside=obstacle)
        await self._delete(doomed & changes.removals)
        for name in retried:
            del changes.missed[name]
        changes.transfers |= retried
        return self._was_obstructed or bool(retried)

    async def delete_rest(self) -> None:
        if not self._may_have_missed_a_move(self._changes.missed):
            await self._delete(self._changes.removals)

    def _may_have_missed_a_move(self, missed: Iterable[str]) -> bool:
        """A new file may be a deleted one that was renamed and then edited, which no comparison can reveal."""
        return any(name not in self._files for name in missed)

    async def _delete(self, names: set[str]) -> None:
        names = names - self._changes.needed_sources() - self._changes.spared
        if names:
            await self._context.check_history()
            self._changes.removals -= names
            await self._remove(names)

    def _new_directories(self) -> set[str]:
        plan = self._plan
        names = self._other_directories - self._directories - plan.deleted_dirs - plan.blocked_by_links
        return set(filter(plan.local.is_readable, names))

    def _find_obstacles(self) -> dict[str, str]:
        """Map each new name to the entry that must be deleted first, such as a file that a directory replaces."""
        if not self._changes.removals:
            return {}
        names = self._changes.transfers | self._new_directories()
        occupants = self._occupants(names)
        return {name: occupants[path] for name in names for path in (name, *ancestor_paths(name)) if path in occupants}

    def _occupants(self, names: set[str]) -> dict[str, str]:
        """Return the entries among the planned deletions that have these names."""
        return {name: name for name in names & self._changes.removals}

    async def _move_directories(self, new_directories: set[str]) -> None:
        """Rename the directories whose whole content has moved, so that they keep their own attributes too."""
        changes = self._changes
        candidates = moves.common_directory_moves(changes.moves)
        below = defaultdict(list)
        for name in (*self._files, *self._directories) if candidates else ():
            for directory in changes.removals.intersection(ancestor_paths(name)):
                below[directory].append(name)

        def has_moved(name: str, new_name: str) -> bool:
            if name in self._directories:
                return name in changes.removals and new_name in new_directories and new_name not in self._directories
            return name in changes.removals and changes.moves.get(name) == new_name and new_name in changes.transfers

        for old, new in candidates:
            if not all(has_moved(name, new + name.removeprefix(old)) for name in (old, *below[old])):
                continue
            entries = {name: new + name.removeprefix(old) for name in (old, *below[old])}
            await self._make_directories(new_directories.intersection(ancestor_paths(new)) - self._directories)
            if await self._rename_directory(old, entries):
                for name, new_name in entries.items():
                    self._note_move(name, new_name)

    async def _move_files(self, targets: set[str]) -> None:
        """Rename files. In a chain such as that of rotated logs, each waits until its new name is free."""
        changes = self._changes
        source_of = {target: source for source, target in changes.moves.items() if target in targets}
        free = source_of.keys() - changes.needed_sources()
        while free:
            pairs = {source_of[target]: target for target in sorted(free)}
            rewritten = {source for source in pairs if source not in changes.removals and source not in source_of}
            done = await self._rename_files(pairs, rewritten)
            for source in done:
                self._note_move(source, pairs[source])
            free = {source for source in done if source in source_of}

    def _note_move(self, source: str, target: str) -> None:
        changes = self._changes
        if source in self._directories:
            self._directories.remove(source)
            self._directories.add(target)
        else:
            del changes.moves[source]
            changes.transfers.remove(target)
            changes.arrived.add(target)
            changes.moved[self._first_names.get(source, source)] = target
        self._note_departure(source)

    def _note_departure(self, name: str) -> None:
        if name in self._changes.removals:
            self._changes.removals.remove(name)
            if name not in self._first_names:
                self._changes.removed.add(name)

    async def _move_aside(self, source: str, *, beside: str) -> bool:
        """Give a file a temporary name, because it is in the way of its own move."""
        changes = self._changes
        record = self._plan.record
        temporary = self._plan.unused_name(beside, "moving")
        record.files[temporary] = record.files[source]  # lets the next run finish the move
        await run_in_thread(self._context.save_intent)
        if not await self._rename_aside(source, temporary):
            return False
        self._first_names[temporary] = source
        changes.moves[temporary] = changes.moves.pop(source)
        changes.removals.add(temporary)
        self._note_departure(source)
        return True

    @abstractmethod
    async def _find_moves(self) -> dict[str, str]: ...

    @abstractmethod
    async def _make_directories(self, names: set[str]) -> None: ...

    @abstractmethod
    async def _rename_directory(self, old: str, entries: Mapping[str, str]) -> bool:
        """Rename a directory, if possible. ``entries``: the new names of it and of everything in it."""

    @abstractmethod
    async def _rename_files(self, pairs: Mapping[str, str], rewritten: set[str]) -> Collection[str]:
        """Return the sources whose targets now have their content. The other targets will be transferred.

        ``rewritten``: the sources that are about to get new content, and should not be missing in the meantime.
        """

    @abstractmethod
    async def _rename_aside(self, source: str, temporary: str) -> bool: ...

    @abstractmethod
    async def _transfer(self, names: set[str]) -> None:
        """Bring files to this side, and note which have arrived and which were missed."""

    @abstractmethod
    async def _fitting_after_deletions(self, deletions: set[str]) -> set[str]:
        """Return the files that were missed for lack of space, if these deletions would make enough."""

    @abstractmethod
    async def _remove(self, names: set[str]) -> None: ...
