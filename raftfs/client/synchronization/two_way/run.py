"""One run of ``sync_both``: compares, checks the guards, applies the plan and saves the record."""

from __future__ import annotations

import asyncio
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from raftfs import paths
from raftfs.client.api import transfer
from raftfs.client.api.transfer import BothSummary
from raftfs.client.local import names, temporary_files
from raftfs.client.local.filters import Excluded
from raftfs.client.progress import Report, Tally, reporting
from raftfs.client.synchronization import deletion_limit
from raftfs.client.synchronization.local_sync import are_directories, changed_ns, remove_stored
from raftfs.client.synchronization.remote_sync import find_cluster_id
from raftfs.client.synchronization.two_way import guards
from raftfs.client.synchronization.two_way.folder import Folder, settled
from raftfs.client.synchronization.two_way.local_changes import DISK_FULL, LocalChanges
from raftfs.client.synchronization.two_way.plan import Plan
from raftfs.client.synchronization.two_way.record import Known, Record
from raftfs.client.synchronization.two_way.rollback import History
from raftfs.client.synchronization.two_way.trash import Trash
from raftfs.disk.file_attributes import execution_changes, is_executable, kept_of_file
from raftfs.disk.user_state import remembering
from raftfs.errors import ConfigError, Diverged, InvalidRequest, NotFound
from raftfs.limits import SYNC_TRASH_DAYS_DEFAULT

if TYPE_CHECKING:
    from raftfs.client.async_client import AsyncClient

_CHANGED_SINCE: Final = (*transfer.UNMET, NotFound)


async def both(
    client: AsyncClient, local: Path, top: str, excluded: Excluded, *,
    dry_run: bool, progress: bool | Report | None, concurrency: int, on_error: transfer.OnError | None,
    max_delete: float | None = None, resync: bool = False, trash_days: float = SYNC_TRASH_DAYS_DEFAULT,
) -> BothSummary:  # fmt: skip
    """Implement ``AsyncClient.sync_both``."""
    if sys.platform == "win32":
        raise ConfigError("`raftfs sync --both` needs Linux or macOS; on Windows, sync each direction with --update")
    deletion_limit.check_percentage(max_delete)
    if not trash_days >= 0:
        raise InvalidRequest(f"trash_days must be 0 or more, not {trash_days!r}", outcome="not_applied")
    place = str(await asyncio.to_thread(local.resolve))
    with remembering("syncs", await find_cluster_id(client), top, place) as state:
        run = _Run(client, local, top, concurrency, state, on_error, trash_days)
        try:
            await run.compare(excluded, max_delete, resync=resync)
            if not dry_run:
                with reporting(progress, top) as report:
                    await run.apply(report)
        except Diverged:
            raise Diverged(
                "the store was rolled back during this run. Run it again: it then merges both sides, and deletes and "
                "overwrites nothing"
            ) from None
        return run.summary(dry_run=dry_run)


class _Run:
    """One run of ``sync_both``. Names are relative to the sync roots."""

    def __init__(
        self, client: AsyncClient, local: Path, top: str, concurrency: int, state: Path,
        on_error: transfer.OnError | None, trash_days: float,
    ) -> None:  # fmt: skip
        self._client, self._top, self._concurrency, self._state = client, top, concurrency, state
        self._on_error = on_error
        self._record, self._folder = Record.load(state), Folder(local)
        self._history, self._trash = History(client, local, top, concurrency), Trash(self._folder, trash_days)
        self._plan = Plan(self._folder, {}, self._record)
        self._has_diverged = False

    def summary(self, *, dry_run: bool) -> BothSummary:
        plan = self._plan
        here, there = (plan.rename_here, plan.rename_there) if dry_run else ({}, {})
        size = sum(self._folder.sizes[name] for name in plan.send) + sum(plan.files[name].size for name in plan.fetch)
        return BothSummary(
            sorted(here.get(name, name) for name in plan.send), sorted(there.get(name, name) for name in plan.fetch),
            sorted(plan.remove_here), sorted(plan.remove_there), dict(sorted(plan.rename_here.items())),
            sorted(plan.late), plan.unchanged, size, dict(sorted(plan.rename_there.items())),
            sorted(plan.behind_links), self._has_diverged, sorted(map(str, self._trash.used)),
        )  # fmt: skip

    def _refuse(self, path: Path, error: Exception) -> None:
        if self._on_error is None:
            raise error
        self._on_error(path, error)

    def _path(self, name: str) -> str:
        return paths.join(self._top, name) if name else self._top

    async def compare(self, excluded: Excluded, max_delete: float | None, *, resync: bool) -> None:
        """Compare both sides and compute the plan. Raises InvalidRequest if a guard rejects it."""
        record, folder = self._record, self._folder
        before = dict(record.files)  # needed for the unmounted-disk check even after a rollback
        if resync or record.is_merging:  # an interrupted merge starts over, so that it still deletes nothing
            record.forget(has_diverged=record.is_merging)
        stored = await self._history.list_confirmed(record)
        self._has_diverged = record.is_merging
        for name in excluded.find(are_directories(stored)):
            del stored[name]
        await folder.read(self._top, excluded, before, self._concurrency, self._refuse)
        is_guarded = not resync and max_delete != deletion_limit.UNLIMITED
        if is_guarded:
            await asyncio.to_thread(guards.check_mounted, folder, stored, before, record.volumes)
        self._plan = Plan(folder, stored, record)
        await self._plan.make(self._concurrency)
        if is_guarded:
            await asyncio.to_thread(guards.check_deletions, self._plan, self._top, max_delete)

    async def apply(self, report: Report | None) -> None:
        """Apply the plan to both sides. Completed actions are recorded even if an error occurs."""
        plan, folder, record = self._plan, self._folder, self._record
        local = LocalChanges(plan, self._trash, self._state.name, self._refuse)
        await asyncio.to_thread(names.check, folder.path, [*plan.files, *plan.directories])
        directories = [folder.path / name for name in ("", *(folder.directories - folder.links.keys()))]
        abandoned = await asyncio.to_thread(temporary_files.find_abandoned, directories)
        await asyncio.to_thread(self._prepare, local)
        try:
            await self._remove(local, abandoned)
            await self._resolve_conflicts(local)
            made = await self._make_directories(local)
            await self._fetch(local, report)
            await self._send(report)
            self._forget_what_is_gone()
            await self._history.confirm_run(record, made)
            record.is_merging = False
        except Diverged:
            record.forget(has_diverged=True)
            raise
        finally:
            self._forget_what_is_gone()
            await asyncio.to_thread(self._finish, local)

    def _prepare(self, local: LocalChanges) -> None:
        """Clean up after earlier runs, and save the state that the next run needs if this one is killed."""
        plan, record = self._plan, self._record
        self._trash.expire()
        local.remove_staging()
        record.pending |= (plan.send | plan.remove_there) & record.files.keys()
        if plan.send or plan.fetch or plan.remove_here or plan.remove_there:
            try:
                self._save()
            except OSError as error:
                if error.errno not in DISK_FULL:  # deletions must be able to free a full disk
                    raise

    def _finish(self, local: LocalChanges) -> None:
        local.remove_staging()
        self._save()

    def _save(self) -> None:
        record, folder = self._record, self._folder
        record.volumes = {name: one for name, one in record.volumes.items() if not folder.is_readable(name)}
        record.volumes |= folder.volumes
        record.save(self._state)

    def _forget_what_is_gone(self) -> None:
        plan, folder, record = self._plan, self._folder, self._record
        for name in [*filter(folder.is_readable, record.files.keys() - folder.sizes.keys() - plan.files.keys())]:
            del record.files[name]
        record.pending &= record.files.keys()
        record.folders -= {*filter(folder.is_readable, record.folders - folder.directories - plan.directories)}

    async def _remove(self, local: LocalChanges, abandoned: list[Path]) -> None:
        plan = self._plan
        await asyncio.to_thread(temporary_files.remove_abandoned, abandoned)
        if plan.remove_here or plan.remove_there:
            await self._client.bookmark(self._record.bookmark)  # hashing the local files may have taken a long time
        await asyncio.to_thread(local.remove)
        entries = [plan.stored[name] for name in sorted(plan.remove_there)]
        gone = {*await remove_stored(self._client, entries, self._top)}
        plan.late |= (plan.remove_there - gone) & plan.files.keys()
        plan.remove_there = gone
        plan.directories -= gone
        for name in gone:
            plan.files.pop(name, None)

    async def _resolve_conflicts(self, local: LocalChanges) -> None:
        plan = self._plan
        plan.resolve_conflicts(self._folder.directories, plan.directories)  # directories that could not be removed
        await asyncio.to_thread(local.rename_conflicts)
        for name, new in [*plan.rename_there.items()]:
            plan.fetch.remove(name)
            try:
                moved = await self._client.rename(self._path(name), self._path(new), if_match=plan.files[name].revision)
            except _CHANGED_SINCE:
                del plan.rename_there[name]
                plan.send.discard(name)
                plan.late.add(name)
            else:  # downloaded from its old path, at the revision of the listing
                plan.files[new] = msgspec.structs.replace(plan.files.pop(name), revision=moved.revision)
                plan.fetch.add(new)

    async def _make_directories(self, local: LocalChanges) -> set[str]:
        """Create the directories that are new on either side, and return those that were created in the store."""
        plan, folder = self._plan, self._folder
        made: set[str] = set()

        async def make_there(name: str) -> None:
            with suppress(*transfer.UNMET if name else ()):  # a file has taken its path in the meantime
                await self._client.mkdir(self._path(name), parents=True, exist_ok=True)
                made.add(name)

        new_there = plan.directories - folder.directories - plan.doomed - plan.behind_links
        await asyncio.to_thread(local.make_directories, filter(folder.is_readable, new_there))
        self._record.folders |= folder.directories & plan.directories
        if self._top != paths.ROOT and not plan.stored:
            await make_there("")
        new_here = folder.directories - plan.directories - plan.doomed
        await transfer.each(sorted(filter(folder.is_readable, new_here)), make_there, self._concurrency)
        return made - {""}

    async def _fetch(self, local: LocalChanges, report: Report | None) -> None:
        """Download files into staging directories, then move each into place."""
        plan = self._plan
        entries = {name: plan.files[name] for name in sorted(plan.fetch)}
        if not entries:
            return
        places = {entry.path: local.staging_for(name) / str(n) for n, (name, entry) in enumerate(entries.items())}
        for directory in {place.parent for place in places.values()}:
            await asyncio.to_thread(directory.mkdir, mode=0o700)
        sizes = {entry.path: entry.size for entry in entries.values()}
        try:
            await self._client.fetch_files(
                self._top, sizes, places.__getitem__, Tally(report, sum(sizes.values()), len(sizes)), self._concurrency,
                revision=self._record.revision, together=2 * len(entries) > len(plan.stored),
                changed_ns={entry.path: changed_ns(entry) for entry in entries.values()},
            )  # fmt: skip
        except (NotFound, InvalidRequest):
            await self._client.bookmark(self._record.bookmark)  # a rollback is the likely cause
            raise
        await self._client.bookmark(self._record.bookmark)  # otherwise the data could be from another history
        for name, entry in entries.items():
            await asyncio.to_thread(local.install, name, entry, places[entry.path])

    async def _send(self, report: Report | None) -> None:
        """Upload files, unless their paths in the store have changed since the listing."""
        plan, folder = self._plan, self._folder
        files = [(folder.path / name, self._path(name), folder.sizes[name]) for name in sorted(plan.send)]
        conditions: dict[str, dict[str, Any]] = {
            self._path(name): {"if_match": plan.files[name].revision} if name in plan.files else {"if_absent": True}
            for name in plan.send
        }
        still_executable: dict[str, int] = {}  # a write keeps the mode of the file that it replaces

        def refuse(path: Path, error: Exception) -> None:
            name = path.relative_to(folder.path).as_posix()
            plan.send.discard(name)
            plan.late.add(name)
            if not isinstance(error, transfer.UNMET):
                self._refuse(path, error)

        def note_sent(path: str, revision: int) -> None:
            name = paths.below(path, self._top)
            if name in plan.files and is_executable(plan.files[name].metadata) > folder.contents[name].endswith("x"):
                still_executable[name] = revision
                self._record.remember(name, Known(revision, "", ()))
            else:
                self._remember_sent(name, revision)

        await self._client.send_files(
            files, [], report, self._concurrency, "quorum", refuse, kept_of_file, conditions=conditions,
            on_sent=note_sent,
        )  # fmt: skip
        for name, revision in still_executable.items():
            with suppress(*_CHANGED_SINCE):
                changes = execution_changes(plan.files[name].metadata, executable=False)
                entry = await self._client.set_metadata(self._path(name), changes, if_match=revision)
                self._remember_sent(name, entry.revision)

    def _remember_sent(self, name: str, revision: int) -> None:
        """Record an upload. If the file changed after the comparison, clear its content ID to force a new
        comparison."""
        folder = self._folder
        content = folder.contents[name] if folder.is_unchanged(name) else ""
        self._record.remember(name, Known(revision, content, settled(folder.identities[name])))
