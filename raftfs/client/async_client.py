"""``AsyncClient``, the asyncio client. It adds file transfers, tree transfers and synchronization to ``api``."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from os import PathLike
from pathlib import Path
from typing import IO

from raftfs import limits, paths
from raftfs.client.api import transfer
from raftfs.client.api.file_transfers import FileTransferMixin
from raftfs.client.api.leases import HeldLease
from raftfs.client.api.listing import iter_pages
from raftfs.client.api.omissions import Omissions, OnUnreadable
from raftfs.client.api.transfer import BothSummary, OnError, RestoreSummary, SyncSummary, TreeSummary
from raftfs.client.http import encoding
from raftfs.client.http.body import open_body, open_local_body
from raftfs.client.http.download import enforce_call_timeout
from raftfs.client.http.encoding import Ack
from raftfs.client.http.responses import adding_hints_to_errors
from raftfs.client.local import names as local_names
from raftfs.client.local import temporary_files
from raftfs.client.options import Configured, StrPath
from raftfs.client.progress import ProgressCallback, Tally, progress_reporter
from raftfs.client.time_parsing import Moment
from raftfs.disk import remote_spellings
from raftfs.errors import InvalidRequest
from raftfs.models import Consistency, Entry, ObjectLockRequest
from raftfs.paths import StorePath
from raftfs.revisions import FileRevision, StoreRevision


class AsyncClient(FileTransferMixin):
    """A client for a raftfs cluster. It can connect through any node or frontend.

    - ``endpoints``: one or more URLs, or the name of a connection that ``raftfs connection create`` has saved. The
      default is the first of these: the environment variable RAFTFS_CONNECTION, the comma-separated URLs in
      RAFTFS_ENDPOINTS, the connection chosen with ``raftfs connection use``, and ``http://127.0.0.1:7400``.
    - ``connection``: the name of a saved connection, instead of ``endpoints``. A connection supplies the defaults of
      ``ca``, ``cert``, ``key``, ``token`` and ``jwt``, and their environment variables are then ignored.
    - ``deadline_s``: the default timeout of a call in seconds, including all retries. A call's ``timeout`` argument
      overrides it. For large or streamed files it is an inactivity timeout: the transfer fails when it has made no
      progress for this long. Replication between members counts as progress while the call waits for it. If you
      set neither, and no endpoint has ever responded to this process, a call raises Unavailable after about 3 seconds.
    - ``attempt_s``: the inactivity timeout of a single attempt in seconds, after which the client retries. A read waits
      for up to two thirds of its remaining time as long as its server responds to health probes.
    - ``connect_s``: the timeout for opening a connection, in seconds.
    - ``ca``, ``cert``, ``key``: PEM files for ``https`` endpoints. ``ca`` is the certificate authority used to verify
      the server; None uses the system's trust store. ``cert`` is a client certificate, for servers that require one,
      and ``key`` is its private key if ``cert`` does not include it. The defaults come from RAFTFS_CA, RAFTFS_CERT and
      RAFTFS_KEY.
    - ``token``: the access token, or ``"@file"`` to read it from a file on each request. The default comes from
      RAFTFS_TOKEN. Without a token or ``jwt``, the client uses the session that ``raftfs login`` stored for these
      endpoints, if there is one.
    - ``jwt``: a workload's JWT, or ``"@file"`` to read it from a file that may be rotated. The client exchanges it for
      a session, and renews that before it expires. The default comes from RAFTFS_JWT. A token takes precedence.
    - ``direct``: if False, all requests go to the endpoints. Otherwise the client discovers the cluster's nodes after
      16 requests, or when it uploads a large file. It then sends writes directly to the leader, and reads to the member
      with the lowest latency, if those are reachable. A node that is the only endpoint serves reads itself. If an
      endpoint is a member's URL, the client also tracks the other members, and uses them while all endpoints fail.

    Calls may run concurrently. Up to 100 small calls, 100 large uploads and 100 large downloads run at the same time;
    further calls are queued.

    The client retries a failed request until the call times out. A retried write carries the same idempotency key, so
    it is applied at most once. After UnknownOutcome or BadAnswer, a write may or may not have been applied; after any
    other error it has not. NotTrusted means that the client or the server rejected the other's certificate. All
    exceptions are in ``raftfs.errors``.

    A client can be pickled; the pickle contains its configuration, including the token. It can also be used after a
    fork: the child process opens its own connections.
    """

    async def put(
        self,
        local: StrPath | IO[bytes],
        remote: StorePath,
        *,
        progress: bool | ProgressCallback | None = None,
        if_absent: bool = False,
        if_match: FileRevision | None = None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        parents: bool = False,
        ack: Ack = "quorum",
        checksum: bool = False,
        object_lock: ObjectLockRequest | None = None,
        lease: HeldLease | None = None,
        timeout: float | None = None,
    ) -> Entry:
        """Upload a local file (a path or a binary file object) to the path ``remote``, and return the new entry.

        A pipe or device is read until end of file. If a file grows during the upload, only its original length is
        uploaded. The executable bit is stored as metadata, and ``get`` restores it.

        An upload larger than 1 MiB resumes from the last durable byte after a connection failure. If ``local`` is a
        path and the process is killed, the next ``put`` of the unchanged file to the same ``remote`` also resumes.

        - ``progress``: True shows a progress bar if standard error is a terminal. A function is called with
          ``Progress``.
        - ``content_type``: by default it is guessed from the name in ``remote``, so that browsers display pages and
          images.

        The other arguments and errors are the same as for ``write``. Also raises OSError if the local file cannot be
        read, and InvalidRequest if it is modified during the upload.
        """
        name = paths.normalize(remote)
        if isinstance(local, (str, PathLike)):
            body = await asyncio.to_thread(open_local_body, local)
        else:
            body = await open_body(local)
        with progress_reporter(progress, name) as report:
            tally = Tally(report, body.size, 1)
            return await self._upload_file(
                name, body, tally, timeout,
                if_absent=if_absent, if_match=if_match, content_type=content_type, metadata=metadata,
                parents=parents, ack=ack, checksum=checksum, object_lock=object_lock, lease=lease,
            )  # fmt: skip

    async def get(
        self,
        remote: StorePath,
        local: StrPath | IO[bytes],
        *,
        progress: bool | ProgressCallback | None = None,
        consistency: Consistency = "linearizable",
        max_staleness: float | None = None,
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        timeout: float | None = None,
    ) -> int:
        """Download a file and return its size in bytes. ``local`` is a file path, a directory (the file keeps its
        name), or a binary file object.

        All bytes come from the same version, even if the download resumes after a connection failure. An existing local
        file is replaced only when the download is complete, and keeps its mode; a failed download leaves it unchanged.
        Symbolic links are followed. A pipe or device receives the data as it arrives.

        Here and in the other methods that write local files, a ``local`` that looks remote, such as ``s3://bucket/a``
        or ``host:a``, raises InvalidPath. Start it with ``./`` or make it absolute to use it literally.

        ``progress`` is the same as for ``put``. Raises the same errors as ``read``, OSError for the local file, and
        Conflict or Pruned if the version becomes unavailable during the download.
        """
        name, revision = paths.normalize(remote), await self._resolve_revision(revision, at, timeout)
        query = encoding.read_query_params(consistency, max_staleness, revision)
        target: Path | IO[bytes]
        if isinstance(local, (str, PathLike)):
            target = await asyncio.to_thread(_download_destination, local, name)
        else:
            target = local
        with progress_reporter(progress, name) as report:
            tally = Tally(report, None, 1)
            with adding_hints_to_errors(is_a_directory="use get_tree to download a directory"):
                async with enforce_call_timeout(timeout):
                    return await self._download_file(name, target, query, tally, timeout)

    async def put_tree(
        self,
        local: StrPath,
        remote: StorePath,
        *,
        progress: bool | ProgressCallback | None = None,
        concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
        ack: Ack = "quorum",
        on_error: OnError | None = None,
    ) -> TreeSummary:
        """Upload a local directory recursively to the directory ``remote``, which is created if necessary.

        Existing files with the same names are replaced; other files are kept. Symbolic links are followed. The first
        error stops the transfer and is raised; files that were already uploaded remain in the store.

        - ``concurrency``: the number of files uploaded in parallel.
        - ``on_error``: a function called with the path and the error for each local file or directory that cannot be
          read or cannot be stored in raftfs. The upload continues unless the function raises. Errors from the cluster
          are always raised.

        Raises the same errors as ``put``; NotADirectoryError; InvalidPath for a local name that is not valid in the
        store; and InvalidRequest, before anything is uploaded, for devices, sockets and symbolic link loops.
        """
        top = paths.normalize(remote)
        tree = await asyncio.to_thread(transfer.scan_local_tree, Path(local), top)
        for path, error in tree.rejected:
            if on_error is None:
                raise error
            on_error(path, error)
        with progress_reporter(progress, top) as report:
            if top != paths.ROOT:
                await self.mkdir(top, parents=True, exist_ok=True)
            sent = await self.send_files(tree.files, tree.empty_directories, report, concurrency, ack, on_error)
        return TreeSummary(len(sent), tree.directory_count, sum(sent.values()))

    async def sync_put(
        self,
        local: StrPath,
        remote: StorePath,
        *,
        delete: bool = False,
        update: bool = False,
        exclude: Iterable[str] = (),
        max_delete: float | None = None,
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

        ``on_error``, the supported file types and the errors are the same as for ``put_tree``. Also raises Conflict,
        before anything is uploaded, if a file would replace a directory or vice versa without ``delete``; and
        InvalidRequest if ``delete`` would exceed ``max_delete`` or ``local`` looks like an unmounted disk.
        """
        from raftfs.client.local.filters import ExcludeRules
        from raftfs.client.synchronization import local_sync  # few programs need to hash files

        options = local_sync.SyncOptions(
            delete, update, dry_run, progress, concurrency, ExcludeRules(exclude), None, max_delete
        )
        return await local_sync.sync_to_store(self, Path(local), paths.normalize(remote), options, on_error)

    async def sync_get(
        self,
        remote: StorePath,
        local: StrPath,
        *,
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
        """Synchronize the local directory ``local`` with the directory ``remote`` (one-way). Only differences are
        downloaded.

        ``revision`` or ``at`` selects a past state of ``remote``, as for ``read``. The other arguments are the same as
        for ``sync_put``, and local files are written as by ``get_tree``. ``delete`` never deletes what the store cannot
        represent: sockets, devices, broken symbolic links and names that are not UTF-8. It deletes a symbolic link
        rather than its target, and replaces a link with a real directory if anything below it differs.

        Files that the store cannot provide are reported as by ``get_tree``, and ``delete`` is then skipped.
        """
        from raftfs.client.local.filters import ExcludeRules
        from raftfs.client.synchronization import local_sync

        local = remote_spellings.require_local_destination(local)
        resolved = await self._resolve_revision(revision, at)
        options = local_sync.SyncOptions(
            delete, update, dry_run, progress, concurrency, ExcludeRules(exclude), resolved, max_delete
        )
        omissions = Omissions(on_error)
        summary = await local_sync.sync_from_store(self, paths.normalize(remote), local, options, omissions)
        omissions.raise_unless_reported()
        return summary

    async def sync_copy(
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
        arguments and errors are the same as for ``sync_put``. Also raises Conflict if the two directories are the same
        or one contains the other. Files that the store cannot provide are treated as by ``sync_get``.
        """
        if not isinstance(to, Configured | None):
            raise TypeError(f"`to` must be a client, such as raftfs.connect(url), not {to!r}")
        from raftfs.client.local.filters import ExcludeRules
        from raftfs.client.synchronization import local_sync, remote_sync

        resolved = await self._resolve_revision(revision, at)
        options = local_sync.SyncOptions(
            delete, update, dry_run, progress, concurrency, ExcludeRules(exclude), resolved, max_delete
        )
        omissions = Omissions(on_error)
        summary = await remote_sync.sync_remote(
            self, paths.normalize(source), to, paths.normalize(target), options, omissions
        )
        omissions.raise_unless_reported()
        return summary

    async def sync_both(
        self,
        local: StrPath,
        remote: StorePath,
        *,
        exclude: Iterable[str] = (),
        max_delete: float | None = None,
        resync: bool = False,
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
        nor does the first sync after the store was rolled back. Symbolic links are followed for reading, but nothing is
        written or deleted through them.

        - ``max_delete``: abort if more than this percentage of the files on one side would be deleted. None means 50,
          with an allowance of a few files for small directories. 100 also disables the check for unmounted disks.
        - ``resync``: discard the saved state, and merge both sides as in a first sync.
        - ``trash_days``: how long the local trash keeps replaced and deleted files. 0 empties and disables the trash.

        The other arguments are the same as for ``sync_put``. Raises InvalidRequest, before anything is changed, if too
        many files would be deleted or a disk appears to be unmounted; Diverged if the store is rolled back during the
        call; Conflict if another process on this machine is running the same sync; and ConfigError on Windows.
        """
        from raftfs.client.local.filters import ExcludeRules
        from raftfs.client.synchronization.two_way import sync_two_way

        local = remote_spellings.require_local_destination(local)
        internal_patterns = [
            *temporary_files.internal_exclude_patterns(local),
            *temporary_files.PARTIAL_FILE_PATTERNS,
        ]
        return await sync_two_way(
            self, local, paths.normalize(remote), ExcludeRules(exclude).with_priority_patterns(internal_patterns),
            dry_run=dry_run, progress=progress, concurrency=concurrency, on_error=on_error, max_delete=max_delete,
            resync=resync, trash_days=trash_days,
        )  # fmt: skip

    async def restore(
        self, path: StorePath, *, revision: StoreRevision | None = None, at: Moment | None = None, dry_run: bool = False
    ) -> RestoreSummary:
        """Roll a directory back to ``revision`` (such as that of a snapshot) or to the time ``at``: restore the files
        that were changed or deleted since, and remove those that were added. No file contents are transferred.

        The restore is not atomic. After an error, call it again to resume. With ``admin:/``, it first creates a
        snapshot from which it can be undone. ``dry_run``: change nothing, and return a summary of what would be done.

        Check ``failed`` in the result: a path that cannot be rolled back does not stop the restore. That includes a
        file whose old version was pruned from the history, which is left as it is. Raises NotFound if ``path`` did not
        exist then, Pruned if the whole revision has expired, QuotaExceeded and UpgradeUnfinished.
        """
        from raftfs.client.synchronization.restore import restore

        if (resolved := await self._resolve_revision(revision, at)) is None:
            raise InvalidRequest("pass revision or at to select the state to restore", outcome="not_applied")
        return await restore(self, paths.normalize(path), resolved, dry_run=dry_run)

    async def get_tree(
        self,
        remote: StorePath,
        local: StrPath,
        *,
        progress: bool | ProgressCallback | None = None,
        concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
        consistency: Consistency = "linearizable",
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        on_error: OnUnreadable | None = None,
    ) -> TreeSummary:
        """Download a directory recursively, at a single revision, into the local directory ``local``.

        Local files with the same names are replaced; other files are kept. A file that was pruned from the history, or
        has no intact replica, is left out. ``on_error`` is then called with its path and the error; without that, the
        error is raised once all other files are downloaded. Any other error stops the transfer.

        Raises NotFound, NotADirectory, OSError; and InvalidPath, before anything is written, for names that are
        invalid or collide on the local file system, as ``a`` and ``A`` do on macOS and Windows.
        """
        local = remote_spellings.require_local_destination(local)
        top, revision = paths.normalize(remote), await self._resolve_revision(revision, at)
        entries: list[Entry] = []
        omissions = Omissions(on_error)
        with adding_hints_to_errors(not_a_directory="use get to download a file"):
            async for listed in iter_pages(
                self, top, recursive=True, consistency=consistency, revision=revision, skip_pruned=True
            ):
                for pruned in listed.pruned:
                    if pruned.type == "file":
                        omissions.add_pruned(pruned.path, listed.revision)
                entries += listed.entries
                revision = listed.revision
        directories = [entry.path for entry in entries if entry.type == "directory"]
        files = [entry for entry in entries if entry.type == "file"]

        def to_local(path: str) -> Path:
            return local_names.safe_local_path(local, paths.relative_to(path, top))

        names = dict.fromkeys(paths.relative_to(entry.path, top) for entry in entries)
        await asyncio.to_thread(local_names.check_name_collisions, local, names)
        await asyncio.to_thread(transfer.create_directories, map(to_local, [top, *directories]))
        abandoned = await asyncio.to_thread(temporary_files.find_abandoned, map(to_local, [top, *directories]))
        with progress_reporter(progress, top) as report:
            sizes = {entry.path: entry.size for entry in files}
            tally = Tally(report, sum(sizes.values()), len(sizes))
            await self.fetch_files(
                top,
                sizes,
                to_local,
                tally,
                concurrency,
                revision=revision,
                consistency=consistency,
                omissions=omissions,
            )
        abandoned = [path for path in abandoned if path.relative_to(local).as_posix() not in names]
        await asyncio.to_thread(temporary_files.remove_abandoned_downloads, abandoned)
        omissions.raise_unless_reported()
        fetched = [size for path, size in sizes.items() if path not in omissions.errors]
        return TreeSummary(len(fetched), len(directories) + 1, sum(fetched))


def _download_destination(local: StrPath, remote: str) -> Path:
    path = remote_spellings.require_local_destination(local)
    return local_names.safe_local_path(path, paths.split(remote)[1]) if path.is_dir() else path
