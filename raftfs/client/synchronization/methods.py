"""``fs.sync`` and ``fs.snapshots``. The modules that do the work are imported on first use: few programs need them."""

from collections.abc import Iterable
from pathlib import Path

from raftfs import limits
from raftfs.client.api.namespace import Namespace, call
from raftfs.client.api.omissions import Omissions, OnUnreadable
from raftfs.client.api.snapshots import SnapshotCatalog
from raftfs.client.api.transfer import BothSummary, OnError, RestoreSummary, SyncSummary
from raftfs.client.api.transfers.file_transfers import FileTransferMixin
from raftfs.client.local import temporary_files
from raftfs.client.options import Configured, StrPath
from raftfs.client.progress import ProgressCallback
from raftfs.client.time_parsing import Moment
from raftfs.common import paths
from raftfs.common.disk import remote_spellings
from raftfs.common.paths import StorePath
from raftfs.common.revisions import StoreRevision
from raftfs.errors import InvalidRequest
lazy from raftfs.client.local.filters import ExcludeRules
lazy from raftfs.client.synchronization import local_sync, remote_sync
lazy from raftfs.client.synchronization.restore import restore
lazy from raftfs.client.synchronization.two_way import TwoWayOptions, sync_two_way


class Sync[C](Namespace[C]):
    """Synchronization of directories, which transfers only their differences."""

    _client: FileTransferMixin

    @call
    async def put(
        self,
        local: StrPath,
        remote: StorePath,
        *,
        delete: bool = False,
        update: bool = False,
        exclude: Iterable[str] = (),
        max_delete: float | None = None,
        follow_links: bool = False,
        dry_run: bool = False,
        progress: bool | ProgressCallback | None = None,
        concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
        on_error: OnError | None = None,
    ) -> SyncSummary:
        """Synchronize the directory ``remote`` with the local directory ``local`` (one-way). Files are compared by
        content, and only differences are uploaded. After an error, call it again to resume.

        - ``delete``: delete files and directories that exist only in ``remote``. If part of ``local`` could not be
          read, nothing is deleted, and the summary lists the skipped deletions in ``kept``.
        - ``update``: skip files that are newer in ``remote``. The modification times of the local files are stored for
          this comparison.
        - ``exclude``: rsync-style patterns for paths to ignore on both sides, such as ``["*.tmp", "/cache/"]``. A
          pattern that starts with ``+`` and a space includes matching paths instead. The first matching pattern wins.
        - ``max_delete``: abort if ``delete`` would delete more than this percentage of the files in ``remote``. 100
          also disables the check for a source that looks like an unmounted disk.
        - ``dry_run``: change nothing, and return a summary of what would be done.

        ``follow_links``, ``on_error``, the supported file types and the errors are the same as for ``put_tree``. Also
        raises Conflict, before anything is uploaded, if a file would replace a directory or vice versa without
        ``delete``; and InvalidRequest if ``delete`` would exceed ``max_delete`` or ``local`` looks like an unmounted
        disk.
        """
        options = local_sync.SyncOptions(
            delete,
            update,
            dry_run,
            progress,
            concurrency,
            ExcludeRules(exclude),
            None,
            max_delete,
            follow_links=follow_links,
        )
        return await local_sync.sync_to_store(self._client, Path(local), paths.normalize(remote), options, on_error)

    @call
    async def get(
        self,
        remote: StorePath,
        local: StrPath,
        *,
        delete: bool = False,
        update: bool = False,
        exclude: Iterable[str] = (),
        max_delete: float | None = None,
        trash_days: float = limits.SYNC_TRASH_DAYS_DEFAULT,
        dry_run: bool = False,
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        progress: bool | ProgressCallback | None = None,
        concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
        on_error: OnUnreadable | None = None,
    ) -> SyncSummary:
        """Synchronize the local directory ``local`` with the directory ``remote`` (one-way). Only differences are
        downloaded. A newer local file is moved to the trash of ``sync.both`` before it is replaced, and stays there for
        ``trash_days``.

        ``revision`` or ``at`` selects a past state of ``remote``, as for ``read``. The other arguments are the same as
        for ``sync.put``, and local files are written as by ``get_tree``. ``delete`` never deletes what the store cannot
        represent: sockets, devices, broken symbolic links and names that are not UTF-8. It deletes a symbolic link
        rather than its target, and replaces a link with a real directory if anything below it differs.

        Files that cannot be transferred are reported as by ``get_tree``, and ``delete`` is then skipped.
        """
        local = remote_spellings.require_local_destination(local)
        resolved = await self._client._resolve_revision(revision, at)
        options = local_sync.SyncOptions(
            delete, update, dry_run, progress, concurrency, ExcludeRules(exclude), resolved, max_delete, trash_days
        )
        omissions = Omissions(on_error)
        with self._client._new_holds() as holds:
            summary = await local_sync.sync_from_store(
                self._client, paths.normalize(remote), local, options, omissions, holds
            )
        omissions.raise_unless_reported()
        return summary

    @call
    async def copy(
        self,
        source: StorePath,
        target: StorePath,
        *,
        to: Configured | None = None,
        delete: bool = False,
        update: bool = False,
        exclude: Iterable[str] = (),
        max_delete: float | None = None,
        dry_run: bool = False,
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        progress: bool | ProgressCallback | None = None,
        concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
        on_error: OnUnreadable | None = None,
    ) -> SyncSummary:
        """Synchronize the directory ``target`` with ``source`` (one-way), including content types and metadata.

        ``to`` is a client for the cluster that contains ``target``. None means the same cluster, in which case no file
        contents are transferred. ``revision`` or ``at`` selects a past state of ``source``, as for ``read``. The other
        arguments and errors are the same as for ``sync.put``. Also raises Conflict if the two directories are the same
        or one contains the other. Files that the store cannot provide are treated as by ``sync.get``.
        """
        if not isinstance(to, Configured | None):
            raise TypeError(f"`to` must be a client, such as raftfs.connect(url), not {to!r}")
        resolved = await self._client._resolve_revision(revision, at)
        options = local_sync.SyncOptions(
            delete, update, dry_run, progress, concurrency, ExcludeRules(exclude), resolved, max_delete
        )
        omissions = Omissions(on_error)
        summary = await remote_sync.sync_remote(
            self._client, paths.normalize(source), to, paths.normalize(target), options, omissions
        )
        omissions.raise_unless_reported()
        return summary

    @call
    async def both(
        self,
        local: StrPath,
        remote: StorePath,
        *,
        exclude: Iterable[str] = (),
        max_delete: float | None = None,
        resync: bool = False,
        follow_links: bool = False,
        trash_days: float = limits.SYNC_TRASH_DAYS_DEFAULT,
        dry_run: bool = False,
        progress: bool | ProgressCallback | None = None,
        concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
        on_error: OnError | None = None,
    ) -> BothSummary:
        """Synchronize the local directory ``local`` and the directory ``remote`` in both directions.

        The state after each sync is saved on this machine, so modifications and deletions propagate in both directions.
        If a file was modified on both sides, both versions are kept and the local one is renamed. A file that was
        modified on one side and deleted on the other is restored. The first sync never deletes or overwrites anything,
        nor does the first sync after the store was rolled back. Renames are repeated as renames, and deletions come
        last. Symbolic links in the store are synced as links. Other local links are read as by ``put_tree``, but
        nothing is written or deleted through them. If the store rejects a file, that error is raised after all other
        files.

        - ``max_delete``: abort if more than this percentage of the files on one side would be deleted. None means 50,
          with an allowance of a few files for small directories. 100 also disables the check for unmounted disks.
        - ``resync``: discard the saved state, and merge both sides as in a first sync.
        - ``trash_days``: how long the local trash keeps replaced and deleted files. 0 empties and disables the trash.

        The other arguments are the same as for ``sync.put``. Raises InvalidRequest, before anything is changed, if too
        many files would be deleted or a disk appears to be unmounted; Diverged if the store is rolled back during the
        call; Conflict if another process on this machine is running the same sync; and ConfigError on Windows.
        """
        local = remote_spellings.require_local_destination(local)
        internal_patterns = [
            *temporary_files.internal_exclude_patterns(local),
            *temporary_files.PARTIAL_FILE_PATTERNS,
        ]
        excluded = ExcludeRules(exclude).with_priority_patterns(internal_patterns)
        options = TwoWayOptions(
            excluded=excluded,
            dry_run=dry_run,
            progress=progress,
            concurrency=concurrency,
            max_delete=max_delete,
            resync=resync,
            follow_links=follow_links,
            trash_days=trash_days,
        )
        return await sync_two_way(self._client, local, paths.normalize(remote), options, on_error)


class Snapshots[C](SnapshotCatalog[C]):
    """Named snapshots of the whole file tree."""

    _client: FileTransferMixin

    @call
    async def restore(
        self, path: StorePath, *, revision: StoreRevision | None = None, at: Moment | None = None, dry_run: bool = False
    ) -> RestoreSummary:
        """Roll a directory back to ``revision``, or to ``at``, which is a time or a snapshot's name: restore the files
        that were changed or deleted since, and remove those that were added. No file contents are transferred.

        The restore is not atomic. After an error, call it again to resume. With ``admin:/``, it first creates a
        snapshot from which it can be undone. ``dry_run``: change nothing, and return a summary of what would be done.

        Check ``failed`` in the result: a path that cannot be rolled back does not stop the restore. That includes a
        file whose old version was pruned from the history, which is left as it is. Raises NotFound if ``path`` did not
        exist then, Pruned if the whole revision has expired, and QuotaExceeded.
        """
        if (resolved := await self._client._resolve_revision(revision, at)) is None:
            raise InvalidRequest("pass revision or at to select the state to restore", outcome="not_applied")
        with self._client._new_holds() as holds:
            holds.add(path, resolved)
            return await restore(self._client, paths.normalize(path), resolved, dry_run=dry_run)
