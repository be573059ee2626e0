"""Applies the store's changes to the local directory."""

import os
from collections.abc import Collection, Mapping

from raftfs.client.local.names import casefold_name
from raftfs.client.synchronization.two_way import moves
from raftfs.client.synchronization.two_way.context import RunContext, is_disk_full
from raftfs.client.synchronization.two_way.downloads import download_files
from raftfs.client.synchronization.two_way.local_changes import LocalChangeApplier
from raftfs.client.synchronization.two_way.side import Side
from raftfs.client.threads import run_in_thread, to_thread


class LocalSide(Side):
    def __init__(self, context: RunContext, applier: LocalChangeApplier, *, has_trash: bool) -> None:
        plan = context.plan
        super().__init__(context, plan.here, plan.local.sizes, plan.local.directories, plan.remote_dirs)
        self._applier = applier
        self._has_trash = has_trash

    def _occupants(self, names: set[str]) -> dict[str, str]:
        """On macOS, ``README`` also occupies the name ``Readme``."""
        removals = {casefold_name(name): name for name in self._changes.removals}
        found = super()._occupants(names)
        for name in names - self._files.keys() - self._directories:
            occupant = removals.get(casefold_name(name))
            if occupant is not None and os.path.lexists(self._plan.local.path / name):
                found[name] = occupant
        return found

    async def _find_moves(self) -> dict[str, str]:
        return await to_thread(moves.find_local_moves, self._plan)

    async def _make_directories(self, names: set[str]) -> None:
        await run_in_thread(self._applier.make_directories, names)

    async def _rename_directory(self, old: str, entries: Mapping[str, str]) -> bool:
        return await run_in_thread(self._applier.move_directory, old, entries)

    async def _rename_files(self, pairs: Mapping[str, str], rewritten: set[str]) -> Collection[str]:
        def move_all() -> list[str]:
            return [name for name in pairs if name not in rewritten and self._applier.move_file(name, pairs[name])]

        await self._context.check_history()  # a rename can replace a file
        return await run_in_thread(move_all)

    async def _rename_aside(self, source: str, temporary: str) -> bool:
        return await run_in_thread(self._applier.rename_to_unused, source, temporary)

    async def _transfer(self, names: set[str]) -> None:
        await download_files(self._context, self._applier, names)

    async def _fitting_after_deletions(self, deletions: set[str]) -> set[str]:
        if self._has_trash or not deletions:  # the trash is on the same disk
            return set()
        return {name for name, error in self._changes.missed.items() if is_disk_full(error)}

    async def _remove(self, names: set[str]) -> None:
        await run_in_thread(self._applier.remove, names)
