"""Applies the local changes to the store. Each request fails if its files have changed there since the listing."""

import stat
from collections.abc import Collection, Mapping

import msgspec

from raftfs import limits
from raftfs.client.api import transfer
from raftfs.client.api.admin.quotas import Quotas
from raftfs.client.api.transactions import Transaction
from raftfs.client.api.transfers.tree_upload import create_directories
from raftfs.client.http.encoding import guess_content_type
from raftfs.client.local import modes
from raftfs.client.local.stored_links import is_stored_link
from raftfs.client.synchronization.local_sync import remove_remote_entries
from raftfs.client.synchronization.two_way import moves
from raftfs.client.synchronization.two_way.context import RunContext
from raftfs.client.synchronization.two_way.folder import fingerprint_unless_recent
from raftfs.client.synchronization.two_way.record import EXECUTABLE_MARK, SyncedFile
from raftfs.client.synchronization.two_way.side import Side
from raftfs.client.synchronization.two_way.uploads import ENTRY_CHANGED_ERRORS, PATH_REJECTIONS, Uploads
from raftfs.common import paths
from raftfs.common.disk.file_attributes import MODE, execution_changes, mode_text
from raftfs.common.revisions import FileRevision
from raftfs.errors import QuotaExceeded, RaftfsError
from raftfs.models.transactions import OperationResult


class RemoteSide(Side):
    def __init__(self, context: RunContext) -> None:
        plan = context.plan
        super().__init__(context, plan.there, plan.remote_files, plan.remote_dirs, plan.local.directories)
        self._client = context.client
        self._path = context.remote_path

    async def make_root(self) -> None:
        if self._context.top != paths.ROOT and not self._plan.stored:
            await self._make_directory("")

    async def rename_conflicting_files(self) -> None:
        plan = self._plan
        for name in sorted(plan.downloads & plan.rename_remote.keys()):
            new = plan.rename_remote[name]
            plan.downloads.remove(name)
            try:
                await self._client.rename(self._path(name), self._path(new), if_match=plan.remote_files[name].revision)
            except (*ENTRY_CHANGED_ERRORS, *PATH_REJECTIONS) as error:
                del plan.rename_remote[name]
                plan.abandon_conflict(name, error if isinstance(error, PATH_REJECTIONS) else None)
            else:  # downloaded from its old path, at the revision of the listing
                plan.remote_files[new] = plan.remote_files.pop(name)
                plan.downloads.add(new)

    async def _find_moves(self) -> dict[str, str]:
        return moves.find_moves_in_store(self._plan)

    async def _make_directories(self, names: set[str]) -> None:
        async def create(name: str) -> None:
            try:
                await self._make_directory(name)
            except transfer.CONDITION_ERRORS:
                pass  # a file has taken its path in the meantime
            except PATH_REJECTIONS as error:
                self._plan.errors[name] = error
            else:
                self._directories.add(name)

        # By level, because a child would create its parent without the parent's mode.
        for depth in sorted({name.count("/") for name in names}):
            level = sorted(name for name in names if name.count("/") == depth)
            await transfer.for_each(level, create, self._context.concurrency)

    async def _make_directory(self, name: str) -> None:
        path = self._path(name)
        if metadata := self._plan.local.restricted_directories.get(path):
            await create_directories(self._client, {path: metadata})
        await self._client.mkdir(path, parents=True, exist_ok=True)  # also fails if the path is a file

    async def _try_commit(self, transaction: Transaction) -> list[OperationResult]:
        """Return no results if the store rejects the transaction."""
        try:
            return (await self._client._commit(transaction)).results
        except RaftfsError as error:
            if not transfer.is_batch_rejection(error):
                raise
            return []

    async def _rename_directory(self, old: str, entries: Mapping[str, str]) -> bool:
        """A file that is written there at the same time moves along, as with any rename."""
        plan = self._plan
        files = [name for name in entries if name in plan.remote_files]
        if old in plan.partly_excluded_dirs or any(self._mode_changes(name, entries[name]) for name in files):
            return False
        transaction = Transaction()
        for name in files[: limits.CLIENT_BUNDLE_FILES_MAX]:  # it is still the same directory
            transaction.require(self._path(name), revision=plan.remote_files[name].revision)
        transaction.rename(self._path(old), self._path(entries[old]))
        for name in entries.keys() - files:
            if changes := self._directory_mode_changes(name, entries[name]):
                transaction.set_metadata(self._path(entries[name]), changes)
        if not await self._try_commit(transaction):
            return False
        for name in files:
            self._record_move(entries[name], plan.remote_files.pop(name).revision)
        return True

    async def _rename_files(self, pairs: Mapping[str, str], rewritten: set[str]) -> Collection[str]:
        done = []

        async def move(sources: list[str]) -> None:
            batch = {source: pairs[source] for source in sources}
            if await self._try_moves(batch, copied=rewritten):
                done.extend(sources)
            elif len(sources) > 1:
                for source in sources:
                    await move([source])
            elif sources[0] in rewritten and await self._fit_quotas({*batch, *batch.values()}, self._changes.removals):
                # The quota has no space for a second copy, but it has for the result.
                done.extend(sources if await self._try_moves(batch, copied=set()) else ())

        await transfer.for_each(_batches(sorted(pairs)), move, self._context.concurrency)
        return done

    async def _try_moves(self, pairs: Mapping[str, str], copied: set[str]) -> bool:
        stored = self._plan.remote_files
        transaction = Transaction()
        last_operation = {}
        for source, target in pairs.items():
            entry = stored[source]
            if target in stored:
                transaction.require(self._path(target), revision=stored[target].revision)
            move = transaction.copy if source in copied else transaction.rename
            move(self._path(source), self._path(target), replace=target in stored, if_match=entry.revision)
            mode = self._mode_changes(source, target)
            content_type = self._new_content_type(source, target)
            if mode or content_type:
                transaction.set_metadata(self._path(target), mode, content_type=content_type)
            last_operation[source] = len(transaction.operations) - 1
        results = await self._try_commit(transaction)
        if not results:
            return False
        for source, target in pairs.items():
            self._record_move(target, results[last_operation[source]].revision)
            if source not in copied:
                del stored[source]
        return True

    def _mode_changes(self, source: str, target: str) -> dict[str, str | None]:
        """Return the changes for a file whose local copy was also made private, executable or not executable."""
        tree = self._plan.local
        entry = self._plan.remote_files[source]
        if is_stored_link(entry):
            return {}
        changes: dict[str, str | None] = {}
        content = tree.content_ids[target]
        if content != self._plan.record.files[source].content_id:
            changes = execution_changes(entry.metadata, executable=content.endswith(EXECUTABLE_MARK))
        mode = modes.stored_mode({MODE: (entry.metadata | changes).get(MODE) or ""})
        if mode is None:
            mode = stat.S_IFREG | 0o644
        return changes | self._narrowed(mode, tree.mode(target))

    def _directory_mode_changes(self, source: str, target: str) -> dict[str, str | None]:
        local = self._plan.local.restricted_directories.get(self._path(target), {})
        mode = modes.stored_mode(self._plan.stored[source].metadata)
        return self._narrowed(stat.S_IFDIR | 0o755 if mode is None else mode, modes.stored_mode(local))

    @staticmethod
    def _narrowed(mode: int, local: int | None) -> dict[str, str | None]:
        narrowed = mode & ~0o777 | modes.for_replaced_file(mode, local)
        return {} if narrowed == mode else {MODE: mode_text(narrowed)}

    def _new_content_type(self, source: str, target: str) -> str | None:
        """A type that was guessed from the old name follows the new name."""
        stored = self._plan.remote_files[source].content_type
        guessed = guess_content_type(self._path(target))
        if stored == guess_content_type(self._path(source)) and stored != guessed:
            return guessed
        return None

    def _record_move(self, target: str, revision: FileRevision) -> None:
        tree = self._plan.local
        record = self._plan.record
        fingerprint = fingerprint_unless_recent(tree.fingerprints[target])
        record.files[target] = SyncedFile(revision, tree.content_ids[target], fingerprint)
        # A renamed file keeps its revision, which therefore cannot reveal that a rollback has undone the rename.
        record.pending.add(target)

    async def _rename_aside(self, source: str, temporary: str) -> bool:
        stored = self._plan.remote_files
        transaction = Transaction()
        transaction.rename(self._path(source), self._path(temporary), if_match=stored[source].revision)
        if not await self._try_commit(transaction):
            return False
        stored[temporary] = msgspec.structs.replace(stored.pop(source), path=self._path(temporary))
        return True

    async def _transfer(self, names: set[str]) -> None:
        await Uploads(self._context, names).run()

    async def _fitting_after_deletions(self, deletions: set[str]) -> set[str]:
        rejected = {name for name, error in self._changes.missed.items() if isinstance(error, QuotaExceeded)}
        return rejected if rejected and await self._fit_quotas(rejected, deletions) else set()

    async def _fit_quotas(self, uploads: set[str], deletions: set[str]) -> bool:
        """Return True if the quotas allow the uploads, once the files that they replace and these are deleted."""
        stored = self._plan.remote_files
        added = {self._path(name): self._plan.local.sizes[name] for name in uploads}
        freed = {self._path(name): stored[name].size for name in (uploads | deletions) & stored.keys()}
        quotas = [quota for quota in await Quotas(self._client).list() if _sizes_below(quota.path, added)]
        if not quotas:  # the token may not read the quota
            return bool(freed) and sum(added.values()) <= sum(freed.values())
        for quota in quotas:
            more = _sizes_below(quota.path, added)
            less = _sizes_below(quota.path, freed)
            files = quota.files + len(more) - len(less)
            size = quota.bytes + sum(more) - sum(less)
            if quota.counts_kept:
                files += quota.kept_files
                size += quota.kept_bytes
            if quota.files_max is not None and files > quota.files_max:
                return False
            if quota.bytes_max is not None and size > quota.bytes_max:
                return False
        return True

    async def _remove(self, names: set[str]) -> None:
        for batch in reversed(_batches(sorted(names))):  # entries before their directory
            await self._remove_batch(batch)

    async def _remove_batch(self, names: list[str]) -> None:
        plan = self._plan
        entries = [plan.remote_files.get(name) or plan.stored[name] for name in names]
        try:
            removed = set(await remove_remote_entries(self._client, entries, self._context.top))
        except PATH_REJECTIONS as error:
            if len(names) == 1:
                plan.errors[names[0]] = error
            else:
                for name in reversed(names):
                    await self._remove_batch([name])
            return
        self._changes.removed |= removed
        self._directories -= removed
        for name in removed:
            plan.remote_files.pop(name, None)
        plan.deferred.update(name for name in names if name in plan.remote_files)


def _batches(names: list[str]) -> list[list[str]]:
    step = limits.CLIENT_BUNDLE_FILES_MAX
    return [names[start : start + step] for start in range(0, len(names), step)]


def _sizes_below(directory: str, sizes: Mapping[str, int]) -> list[int]:
    prefix = directory.removesuffix("/") + "/"
    return [size for path, size in sizes.items() if path.startswith(prefix)]
