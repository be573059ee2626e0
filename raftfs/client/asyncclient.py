"""``AsyncClient``, the client for asyncio. The blocking ``Client`` runs the calls of this one."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable, Mapping
from contextlib import aclosing, suppress
from os import PathLike
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, Self

from raftfs import limits, paths
from raftfs.client import encoding, localnames, temporary_files, transfer
from raftfs.client.answers import helping
from raftfs.client.body import Body, PathBody, local_body, make_body
from raftfs.client.calls import Ack, FileCalls
from raftfs.client.cluster import ClusterCalls
from raftfs.client.compose import ComposeCalls
from raftfs.client.download import deadline, open_download
from raftfs.client.history import HistoryCalls
from raftfs.client.leases import HeldLease, LeaseCalls
from raftfs.client.listing import pages
from raftfs.client.moments import Moment
from raftfs.client.options import Configured, StrPath
from raftfs.client.progress import Report, Tally, reporting
from raftfs.client.resume import find
from raftfs.client.shares import ShareCalls
from raftfs.client.transactions import Transaction, TransactionCalls
from raftfs.client.transfer import BothSummary, LocalFile, OnError, SyncSummary, TreeSummary
from raftfs.client.watching import WatchCalls
from raftfs.disk.fileattributes import kept_of
from raftfs.errors import DeadlineExceeded, Forbidden, RaftfsError, Unauthorized, Unavailable
from raftfs.models import Consistency, Entry
from raftfs.paths import StorePath

if TYPE_CHECKING:
    from raftfs.client.tree import TreeEntry
    from raftfs.transactions import OperationResult


class AsyncClient(
    FileCalls, ComposeCalls, TransactionCalls, WatchCalls, LeaseCalls, HistoryCalls, ShareCalls, ClusterCalls
):  # fmt: skip
    """A client of a raftfs cluster, which it reaches through any of its nodes or frontends.

    - ``endpoints``: one URL, several, or None for those in the variable RAFTFS_ENDPOINTS (separated by commas), else
      ``http://127.0.0.1:7400``.
    - ``deadline_s``: the seconds after which a call fails, all its retries included, unless the call has its own
      ``timeout``. The transfer of a large or streamed file fails when no byte has moved for so long. Chunks that
      move between the members count, too, while the call waits for them.
    - ``attempt_s``: the seconds after which the client gives up an attempt in which no byte moves, and tries again.
      A read waits for up to two thirds of its remaining time while its server responds to health probes.
    - ``connect_s``: the seconds that opening a connection may take.
    - ``ca``, ``cert``, ``key``: PEM files for ``https`` endpoints. ``ca`` has the certificate authority that must have
      issued the server's certificate; None accepts those that this machine trusts. ``cert`` is a client certificate,
      for servers that demand one, and ``key`` its private key, if ``cert`` does not contain it. Defaults are in
      RAFTFS_CA, RAFTFS_CERT and RAFTFS_KEY.
    - ``token``: the token that identifies the client, or ``"@file"`` for a file that contains it and is read for each
      request. The default is in RAFTFS_TOKEN.
    - ``direct``: False sends all requests to the endpoints. Otherwise the client finds out which nodes the cluster has
      after 16 requests, or when it sends a large file. From then on it sends writes to the leader and, if the endpoint
      is a frontend, reads to one of the members, as long as it can reach them.

    Calls may run concurrently. Up to 100 small calls, 100 large uploads and 100 large downloads run at the same time;
    others wait in order.

    The client repeats a failed request until the time of the call is over. A write is repeated under its idempotency
    key, so it happens once. After UnknownOutcome and BadAnswer, a write may have happened or not; after other errors it
    has not. NotTrusted means that client and server do not accept each other's certificates. All errors are in
    ``raftfs.errors``.

    A client can be pickled, which saves its configuration with the token, and used after a fork, where the child
    process opens its own connections.
    """

    async def close(self) -> None:
        """Close the connections. Calls on a closed client raise RuntimeError; closing it again does nothing."""
        await self._transport.aclose()

    def let_go(self) -> None:
        """Close the connections from a finalizer, which may run on any thread. Does nothing if the event loop that has
        the connections does not run any more."""
        self._transport.abandon()

    async def __aenter__(self) -> Self:
        self._transport.session()
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.close()

    async def put(
        self,
        local: StrPath | IO[bytes],
        remote: StorePath,
        *,
        progress: bool | Report | None = None,
        if_absent: bool = False,
        if_match: int | None = None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        parents: bool = False,
        ack: Ack = "quorum",
        checksum: bool = False,
        lease: HeldLease | None = None,
        timeout: float | None = None,
    ) -> Entry:
        """Send a local file, given as a path or opened in binary mode, to the path ``remote``. Returns the new entry.

        A pipe or device is read to its end. Of a file that grows during the upload, the store gets the length that it
        had at first. The store keeps as metadata whether the file is executable, and ``get`` restores that.

        An upload over 1 MiB continues after a broken connection from the last byte that is durable. If ``local`` is a
        path and this process is killed, the next ``put`` of the unchanged file to the same ``remote`` continues the
        upload, too.

        - ``progress``: True shows a bar if standard error is a terminal; a function is called with ``Progress``.
        - ``content_type``: None guesses it from the name in ``remote``, so that browsers show pages and pictures.

        The other arguments and errors are those of ``write``. Also raises OSError if the local file cannot be read, and
        InvalidRequest if its bytes change during the upload.
        """
        name = paths.normalize(remote)
        body = await asyncio.to_thread(local_body, local) if isinstance(local, (str, PathLike)) else make_body(local)
        with reporting(progress, name) as report:
            tally = Tally(report, body.size, 1)
            return await self._send(
                name, body, tally, timeout,
                if_absent=if_absent, if_match=if_match, content_type=content_type, metadata=metadata,
                parents=parents, ack=ack, checksum=checksum, lease=lease,
            )  # fmt: skip

    async def _send(
        self,
        name: str,
        body: Body,
        tally: Tally,
        timeout: float | None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        **options: Any,
    ) -> Entry:
        """Write one local file to the store. Of a large file, send only the chunks that differ from the stored version,
        or the rest of an upload that an earlier process left unfinished."""
        options |= {"content_type": content_type or encoding.guess_type(name), "timeout": timeout}
        options["metadata"] = kept_of(body.mode) | dict(metadata or {})
        body.moved = tally.file(name)
        try:
            entry = None
            if isinstance(body, PathBody) and body.size >= limits.CLIENT_COMPARED_BYTES_MIN:
                from raftfs.client.changes import put_changes  # few programs need to hash chunks

                entry = await put_changes(self, name, body, tally.resume, **options)
            if entry is None:
                with await asyncio.to_thread(find, body, name) as upload:
                    upload.on_found, body.upload = tally.resume, upload
                    entry = await self.write(name, body, **options)
        finally:
            body.close()
        tally.add(name, 0, 1)
        return entry

    async def get(
        self,
        remote: StorePath,
        local: StrPath | IO[bytes],
        *,
        progress: bool | Report | None = None,
        consistency: Consistency = "linearizable",
        max_staleness: float | None = None,
        revision: int | None = None,
        at: Moment | None = None,
        timeout: float | None = None,
    ) -> int:
        """Fetch a file into ``local``: a path, a directory in which the file keeps its name, or an open binary file.
        Returns the size in bytes.

        All bytes are of one version, also if the connection breaks during the download. An existing local file is
        replaced when the download is complete, and keeps its mode; if the download fails, it stays as it was. A
        symbolic link is followed. A pipe or device gets the bytes as they arrive.

        ``progress`` is as in ``put``. Raises what ``read`` raises, OSError for the local file, and Conflict or Pruned
        if the rest of the version is not available any more.
        """
        name, revision = paths.normalize(remote), await self._find_revision(revision, at, timeout)
        query = encoding.read_query(consistency, max_staleness, revision)
        target = _local_target(local, name) if isinstance(local, (str, PathLike)) else local
        with reporting(progress, name) as report:
            tally = Tally(report, None, 1)
            with helping(is_a_directory="get_tree fetches it"):
                async with deadline(timeout):
                    return await self._download(name, target, query, tally, timeout)

    async def _download(
        self, name: str, local: Path | IO[bytes], query: Mapping[str, str], tally: Tally, timeout: float | None,
        changed_ns: int | None = None,
    ) -> int:  # fmt: skip
        """Download one file to a path or an open file, and return its size. ``changed_ns``: the modification time that
        a local file gets; None: the present time."""
        download = await open_download(self._transport, name, query, timeout)
        tally.announce(download.stop)
        try:
            if isinstance(local, Path):
                await transfer.save(download, local, tally.file(name), changed_ns)
            else:
                await transfer.write_download(download, local, tally.file(name))
        finally:
            await download.aclose()
        tally.add(name, 0, 1)
        return download.stop

    async def put_tree(
        self,
        local: StrPath,
        remote: StorePath,
        *,
        progress: bool | Report | None = None,
        concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
        ack: Ack = "quorum",
        on_error: OnError | None = None,
    ) -> TreeSummary:
        """Send a local directory with everything in it to the directory ``remote``, which is created if it is missing.

        Existing files of the same names are replaced, others stay. Symbolic links are followed. The first error stops
        the transfer and is raised; files that were already sent stay in the store.

        - ``concurrency``: how many files are sent at the same time.
        - ``on_error``: a function that is called with the path and the error of each local file or directory that
          cannot be read, or that the store cannot hold. The others are still sent. It may raise the error. An error of
          the store is always raised.

        Raises what ``put`` raises; NotADirectoryError; InvalidPath for a local name that the store does not allow; and
        InvalidRequest, before anything is sent, for devices, sockets and symbolic links that lead into a circle.
        """
        top = paths.normalize(remote)
        tree = await asyncio.to_thread(transfer.scan, Path(local), top)
        for path, error in tree.refused:
            if on_error is None:
                raise error
            on_error(path, error)
        with reporting(progress, top) as report:
            if top != paths.ROOT:
                await self.mkdir(top, parents=True, exist_ok=True)
            sent = await self.send_files(tree.files, tree.empty, report, concurrency, ack, on_error)
        return TreeSummary(len(sent), tree.directories, sum(sent.values()))

    async def send_files(
        self, files: list[LocalFile], empty: list[str], report: Report | None, concurrency: int, ack: Ack,
        on_error: OnError | None, keep: transfer.Keep = lambda found: kept_of(found.st_mode), *,
        conditions: Mapping[str, Mapping[str, Any]] | None = None, on_sent: Callable[[str, int], object] | None = None,
    ) -> dict[str, int]:  # fmt: skip
        """Send files of a local tree, and create its empty directories. Returns the size of each file that was sent, by
        its path in the store. ``on_error`` is as in ``put_tree``; ``keep`` returns the metadata to store with a file.

        ``conditions``: ``if_match`` or ``if_absent`` for each file, by its path in the store; ``on_error`` gets the
        errors of these, too. ``on_sent`` is called with the path and the new revision of each file.
        """
        conditions = conditions or {}
        sent: dict[str, int] = {}
        tally = Tally(report, sum(size for _, _, size in files), len(files))
        bundles, time_s = transfer.Bundles(files), asyncio.get_running_loop().time

        def note(name: str, made: Entry | OperationResult) -> None:
            sent[name] = made.size
            if on_sent is not None:
                on_sent(name, made.revision)

        async def send(item: LocalFile) -> None:
            path, name, _ = item
            try:
                kept = keep(await asyncio.to_thread(os.stat, path))
                body = await asyncio.to_thread(local_body, path)
                options = conditions.get(name, {})
                entry = await self._send(name, body, tally, None, metadata=kept, parents=True, ack=ack, **options)
            except Exception as error:
                is_expected = transfer.is_about_local(error) or (conditions and isinstance(error, transfer.UNMET))
                if on_error is None or not is_expected:
                    raise
                on_error(path, error)
            else:
                note(name, entry)

        async def send_all(files: list[LocalFile]) -> None:
            if len(files) > 1 and ack == "quorum":
                begun_s = time_s()
                for name, made in (await self._send_bundle(files, tally, keep, conditions)).items():
                    note(name, made)
                bundles.adapt(time_s() - begun_s)
            for file in files:
                if file[1] not in sent:
                    await send(file)

        async def make(name: str) -> None:
            await self.mkdir(name, parents=True, exist_ok=True)

        await transfer.each(empty, make, concurrency)
        await transfer.each(bundles, send_all, concurrency)
        return sent

    async def _send_bundle(
        self, files: list[LocalFile], tally: Tally, keep: transfer.Keep, conditions: Mapping[str, Mapping[str, Any]]
    ) -> dict[str, OperationResult]:
        """Write small files with their missing directories in one transaction. Returns the result for each file that
        was written, by path in the store.

        Returns nothing if the store refuses the transaction: sent one by one, only the file at fault is refused. Raises
        an error if the servers could not be reached or the outcome is unknown, as sending the files again would not
        help.
        """
        contents = await asyncio.to_thread(transfer.read_contents, files, keep)
        if not contents:
            return {}
        changes = Transaction()
        for name, (data, kept) in contents.items():
            options = conditions.get(name, {})
            changes.write(name, data, content_type=encoding.guess_type(name), metadata=kept, parents=True, **options)
        try:
            results = (await self.commit(changes)).results
        except RaftfsError as error:
            if isinstance(error, (Unavailable, DeadlineExceeded)) or error.outcome == "unknown":
                raise
            return {}
        for name, (data, _) in contents.items():
            tally.add(name, len(data), 1)
        return dict(zip(contents, results, strict=True))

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
        progress: bool | Report | None = None,
        concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
        on_error: OnError | None = None,
    ) -> SyncSummary:
        """Make the directory ``remote`` equal to the local directory ``local``. Only differences are sent; files are
        compared by their bytes. After an error, call it again to continue.

        - ``delete``: remove what only ``remote`` has. If a part of ``local`` could not be read, nothing is removed; the
          summary lists in ``kept`` what would have been.
        - ``update``: do not replace a file that was modified later in ``remote``. The store keeps the modification
          times of the local files for this comparison.
        - ``exclude``: patterns of rsync for what stays as it is on both sides, such as ``["*.tmp", "/cache/"]``. One
          that begins with ``+`` and a space takes in what fits it; the first that fits decides.
        - ``max_delete``: stop if ``delete`` would remove more than this percentage of the files in ``remote``. 100 also
          accepts a source that looks like an unmounted disk.
        - ``dry_run``: change nothing, and return the summary of what would be done.

        ``on_error`` and the files that can be sent are as in ``put_tree``, as are the errors. Also raises Conflict,
        before anything is sent, if a file would replace a directory or a directory a file, which only ``delete``
        allows; and InvalidRequest if ``delete`` exceeds ``max_delete``, or ``local`` has nothing but stray files.
        """
        from raftfs.client import treesync  # few programs need to hash files
        from raftfs.client.excluding import Excluded

        options = treesync.SyncOptions(
            delete, update, dry_run, progress, concurrency, Excluded(exclude), None, max_delete
        )
        return await treesync.put(self, Path(local), paths.normalize(remote), options, on_error)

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
        revision: int | None = None,
        at: Moment | None = None,
        progress: bool | Report | None = None,
        concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    ) -> SyncSummary:
        """Make the local directory ``local`` equal to the directory ``remote``. Only differences are fetched.

        With ``revision`` or ``at``, it gets what ``remote`` was then, as in ``read``. The other arguments are those of
        ``sync_put``, and local files are written as by ``get_tree``. ``delete`` does not remove what the store
        cannot hold: sockets, devices, broken symbolic links and names that are not UTF-8. It removes a symbolic link
        and not its target, and replaces a link by a real directory if something below it differs.
        """
        from raftfs.client import treesync
        from raftfs.client.excluding import Excluded

        shown = await self._find_revision(revision, at)
        options = treesync.SyncOptions(
            delete, update, dry_run, progress, concurrency, Excluded(exclude), shown, max_delete
        )
        return await treesync.get(self, paths.normalize(remote), Path(local), options)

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
        revision: int | None = None,
        at: Moment | None = None,
        progress: bool | Report | None = None,
        concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    ) -> SyncSummary:
        """Make the directory ``target`` equal to the directory ``source``, with content types and metadata.

        ``to`` is a client of the store that contains ``target``. None means the same store; then no file contents are
        transferred. With ``revision`` or ``at``, it gets what ``source`` was then, as in ``read``. The other arguments
        and errors are those of ``sync_put``. Also raises Conflict if both are the same
        directory, or one contains the other.
        """
        if not isinstance(to, Configured | None):
            raise TypeError(f"to is a client, such as raftfs.connect(url), not {to!r}")
        from raftfs.client import storesync, treesync
        from raftfs.client.excluding import Excluded

        shown = await self._find_revision(revision, at)
        options = treesync.SyncOptions(
            delete, update, dry_run, progress, concurrency, Excluded(exclude), shown, max_delete
        )
        return await storesync.copy(self, paths.normalize(source), to, paths.normalize(target), options)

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
        progress: bool | Report | None = None,
        concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
        on_error: OnError | None = None,
    ) -> BothSummary:
        """Bring the changes of the local directory ``local`` and of the directory ``remote`` together.

        This machine remembers what both had after the last call. So a file that was removed on one side since then is
        removed on the other one, too, and a changed file replaces the old one. If it has changed on both sides, the one
        of this machine gets another name, and both are kept; one that was changed here and removed there comes back.
        The first call deletes and overwrites nothing, and neither does the first after the store was rolled back.
        Symbolic links are read, but nothing is written or deleted through them.

        - ``max_delete``: stop if more than this percentage of the files would be deleted on one side. None means 50,
          with an allowance of a few files for small folders. 100 also turns off the check for unmounted disks.
        - ``resync``: forget the last call, and merge both sides as the first call does.
        - ``trash_days``: how long the local trash keeps replaced and deleted files. 0 empties and bypasses it.

        The other arguments are those of ``sync_put``. Raises InvalidRequest, before anything is changed, if too many
        files would be deleted or a disk seems not to be mounted; Diverged if the store is rolled back during the call;
        Conflict if another process of this machine runs the same sync; and ConfigError on Windows.
        """
        from raftfs.client.excluding import Excluded
        from raftfs.client.two_way_sync import both

        own = [*temporary_files.private_patterns(Path(local)), *temporary_files.PARTIAL_PATTERNS]
        return await both(
            self, Path(local), paths.normalize(remote), Excluded(exclude).after(own), dry_run=dry_run,
            progress=progress, concurrency=concurrency, on_error=on_error, max_delete=max_delete, resync=resync,
            trash_days=trash_days,
        )  # fmt: skip

    async def get_tree(
        self,
        remote: StorePath,
        local: StrPath,
        *,
        progress: bool | Report | None = None,
        concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
        consistency: Consistency = "linearizable",
        revision: int | None = None,
        at: Moment | None = None,
    ) -> TreeSummary:
        """Fetch a directory with everything in it, as it is at one revision, into the local directory ``local``.

        Local files of the same names are replaced, others stay. The first error stops the transfer and is raised.
        Raises NotFound, NotADirectory, OSError; and InvalidPath, before anything is written, for names that this
        machine cannot have, or takes for one, as macOS and Windows do with ``a`` and ``A``.
        """
        top, revision = paths.normalize(remote), await self._find_revision(revision, at)
        entries: list[Entry] = []
        with helping(not_a_directory="get fetches it"):
            async for listed in pages(self, top, recursive=True, consistency=consistency, revision=revision):
                entries += listed.entries
                revision = listed.revision
        folders = [entry.path for entry in entries if entry.type == "directory"]
        files = [entry for entry in entries if entry.type == "file"]

        def place(path: str) -> Path:
            return localnames.local_path(Path(local), paths.below(path, top))

        names = dict.fromkeys(paths.below(entry.path, top) for entry in entries)
        await asyncio.to_thread(localnames.check, Path(local), names)
        await asyncio.to_thread(transfer.make_folders, map(place, [top, *folders]))
        abandoned = await asyncio.to_thread(temporary_files.find_abandoned, map(place, [top, *folders]))
        with reporting(progress, top) as report:
            sizes = {entry.path: entry.size for entry in files}
            tally = Tally(report, sum(sizes.values()), len(sizes))
            await self.fetch_files(top, sizes, place, tally, concurrency, revision=revision, consistency=consistency)
        abandoned = [path for path in abandoned if path.relative_to(local).as_posix() not in names]
        await asyncio.to_thread(temporary_files.remove_abandoned, abandoned)
        return TreeSummary(len(files), len(folders) + 1, sum(sizes.values()))

    async def fetch_files(
        self, top: str, sizes: dict[str, int], place: Callable[[str], Path], tally: Tally, concurrency: int,
        *, revision: int | None, consistency: Consistency = "linearizable", together: bool = True,
        changed_ns: Mapping[str, int] | None = None,
    ) -> None:  # fmt: skip
        """Download files below the directory ``top``, as they are at one revision.

        - ``sizes``: the size of each wanted file, by path.
        - ``place``: returns the local path of a file.
        - ``together``: get small files from pages of everything below ``top``. That is faster than a request for each
          file if most files are wanted.
        - ``changed_ns``: the modification times that the local files get, by path in the store.
        """
        times = changed_ns or {}
        alone, query = set(sizes), encoding.read_query(consistency, None, revision)

        async def save(entries: list[TreeEntry]) -> None:
            for path, length in await asyncio.to_thread(transfer.write_contents, entries, place, times):
                tally.add(path, length, 1)
                alone.discard(path)

        async def fetch(path: str) -> None:
            await self._download(path, place(path), query, tally, None, times.get(path))

        small = [size for size in sizes.values() if size <= limits.INLINE_BYTES_MAX]
        if together and len(small) > 1:
            exported = self.export_pages(
                top, revision=revision, data_since=0, limit=transfer.page_entries(small), consistency=consistency
            )
            step = limits.CLIENT_BUNDLE_FILES_MAX
            # What everybody may read can be listed and read without a token, but not exported.
            with suppress(Unauthorized, Forbidden):
                async with aclosing(exported):
                    async for page in exported:
                        found = [entry for entry in page.entries if entry.data is not None and entry.path in sizes]
                        groups = (found[at : at + step] for at in range(0, len(found), step))
                        await transfer.each(groups, save, concurrency)
        await transfer.each([path for path in sizes if path in alone], fetch, concurrency)


def _local_target(local: StrPath, remote: str) -> Path:
    """Return the local path for a download: inside of ``local`` if that is a directory, else ``local`` itself."""
    path = Path(local)
    return localnames.local_path(path, paths.split(remote)[1]) if path.is_dir() else path
