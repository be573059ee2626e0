"""``AsyncClient``, the asyncio client. It adds file and tree transfers and the namespaces to ``api``."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from inspect import iscoroutinefunction
from os import PathLike
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, cast

from raftfs import limits
from raftfs.client import api
from raftfs.client.api.leases import HeldLease
from raftfs.client.api.omissions import Omissions, OnUnreadable, deferring_local_errors
from raftfs.client.api.transfer import DiffSummary, OnError, TreeSummary
from raftfs.client.api.transfers import tree_upload
from raftfs.client.api.transfers.file_transfers import FileTransferMixin
from raftfs.client.api.transfers.tree_download import LocalTarget, download_tree
from raftfs.client.argument_types import (
    AsyncSender,
    AsyncSource,
    BinaryReader,
    BinaryWriter,
    blame_argument,
    check_local_path,
    wrong_type,
)
from raftfs.client.callbacks import run_callers_code
from raftfs.client.http.body import Body, open_body, open_local_body
from raftfs.client.http.download import enforce_call_timeout
from raftfs.client.http.encoding import Ack
from raftfs.client.http.responses import adding_hints_to_errors
from raftfs.client.http.sources import find_file_name, measure_rest
from raftfs.client.local import durability, stored_links
from raftfs.client.namespaces import Namespaces
from raftfs.client.options import StrPath
from raftfs.client.progress import ProgressCallback, Tally, progress_reporter
from raftfs.client.signatures import needing_with
from raftfs.client.threads import to_thread
from raftfs.client.time_parsing import Moment
from raftfs.common import paths
from raftfs.common.disk import remote_spellings
from raftfs.common.paths import StorePath
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import InvalidRequest
from raftfs.models import Consistency, Entry, ObjectLockRequest
lazy from raftfs.client.local import names as local_names
lazy from raftfs.client.synchronization.directory_diff import diff_directories
lazy from raftfs.common import name_hints


class AsyncClient(FileTransferMixin, Namespaces):
    """A client for a raftfs cluster. It can connect through any node or frontend.

    - ``endpoints``: one or more URLs, or the name of a connection that ``raftfs connection create`` has saved. The
      default is the first of these: the environment variable RAFTFS_CONNECTION, the comma-separated URLs in
      RAFTFS_ENDPOINTS, the connection chosen with ``raftfs connection use``, and ``http://127.0.0.1:7400``.
    - ``connection``: the name of a saved connection, instead of ``endpoints``. A connection supplies the defaults of
      ``ca``, ``cert``, ``key``, ``token`` and ``jwt``, and their environment variables are then ignored.
    - ``deadline_s``: the default timeout of a call in seconds, including all retries. A call's ``timeout`` argument
      overrides it. For large or streamed files it is an inactivity timeout: the transfer fails when it has made no
      progress for this long. It does not run while the call waits for replication between members or, on Linux,
      while a slow link carries its data. If you set neither timeout, and no endpoint has ever responded to this
      process, a call raises Unavailable after about 3 seconds.
    - ``attempt_s``: the inactivity timeout of a single attempt in seconds, after which the client retries. A read waits
      for up to two thirds of its remaining time as long as its server responds to health probes. A call with a
      short timeout leaves a stalled server sooner, if there is another one.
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

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any:
            return name_hints.reject_or_delegate(AsyncClient, self, name, name_hints.CLIENT)

    async def transact[T](
        self,
        function: Callable[[api.transact.AsyncReadingTransaction], Awaitable[T]],
        *,
        lease: HeldLease | None = None,
        timeout: float | None = None,
    ) -> T:
        """Read and change several files atomically: call ``function(tx)``, commit its operations, and return its
        result. ``tx`` is a ``ReadingTransaction``. With ``AsyncClient``, pass a coroutine function and await the reads.

        If another client has changed a file that the function has read, it is called again, even if it has raised an
        exception. It should therefore have no effects except through ``tx``. A function that only reads needs no
        commit, and its result is that of one revision. Any other function can read at most 1,000 paths.

        - ``lease``: the same as for ``write``.
        - ``timeout``: limits each request, and the time for which the call retries conflicts.

        Raises DeadlineExceeded if that time has passed, and the errors of ``function`` and of ``transaction``. A failed
        ``tx.require``, ``if_match`` or ``if_absent`` is raised, not retried. After UnknownOutcome, the function is
        never called again.
        """
        api.transact.check_function(function)
        run_function = partial(api.transact.run_async_function, function)
        attempt: api.transact.Attempt[T] = await api.transact.run_until_unchanged(self, run_function, lease, timeout)
        return attempt.result()

    @needing_with("async with fs.replacing(path) as staged")
    @asynccontextmanager
    async def replacing(
        self, path: StorePath, *, keep_as: StorePath | None = None, copy: bool = False, timeout: float | None = None
    ) -> AsyncIterator[str]:
        """Replace a directory atomically: ``with fs.replacing("/sales") as staged``. ``staged`` is the path of a
        temporary directory, which any library, thread or process can write to. It takes the place of ``path`` when the
        block ends, and is deleted if the block raises an exception.

        - ``keep_as``: also store a copy of the new edition at this path, in the same commit.
        - ``copy``: start with a copy of the present edition, instead of an empty directory. Both kinds of copies
          share their data with the original, and can have up to 100,000 entries.
        - ``timeout``: limits each request.

        The directory keeps its quotas, lifecycle rules, shares, mode and owner. The stage is in its parent, which is
        created if necessary, and for which you need the role ``writer``.

        Raises PreconditionFailed if anything at or below ``path`` has changed during the block, AlreadyExists for
        ``keep_as``, NotADirectory, QuotaExceeded, and the errors of ``transaction``.
        """
        replacement = api.replacement.Replacement(self, path, keep_as, copy, timeout)
        try:
            await replacement.begin()
            yield replacement.staged
            await replacement.commit()
        finally:
            await replacement.close()

    async def diff(
        self,
        old: StorePath,
        new: StorePath | None = None,
        *,
        at: Moment | None = None,
        until: Moment | None = None,
        on_error: OnUnreadable | None = None,
    ) -> DiffSummary:
        """Compare two directories, or one directory at two points in time, with everything below them. The comparison
        uses the stored hashes, so it rarely transfers file contents.

        - ``new``: the directory to compare with. The default is ``old``, which then needs to exist at only one of the
          two points in time.
        - ``at``: the point in time for ``old``, as for ``read``. It is required without ``new``.
        - ``until``: the point in time for ``new``. The default is now.
        - ``on_error``: called with the path and the error of each file that cannot be compared, for example because
          its version was pruned. Without it, such an error is raised.

        Raises NotFound, NotADirectory, Pruned, InvalidRequest.
        """
        if new is None and at is None:
            raise InvalidRequest(
                'pass a second directory, or a past state such as at="yesterday"', outcome="not_applied"
            )
        omissions = Omissions(on_error)
        found = await diff_directories(
            self,
            paths.normalize(old, argument="old"),
            await self._resolve_revision(None, at),
            paths.normalize(old if new is None else new, argument="new"),
            await self._resolve_revision(None, until),
            omissions,
        )
        omissions.raise_unless_reported()
        return found

    async def put(
        self,
        local: StrPath | IO[bytes] | BinaryReader | AsyncSource,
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

        If ``remote`` ends with a slash, a local path goes into that directory and keeps its name, and a file object
        raises IsADirectory.

        ``AsyncClient`` also takes the asynchronous files that ``write`` accepts.

        A pipe or device is read until end of file. If a file grows during the upload, only its original length is
        uploaded. The mode of an executable or private file is stored as metadata, and ``get`` restores it.

        An upload larger than 1 MiB resumes from the last durable byte after a connection failure. If ``local`` is a
        path and the process is killed, the next ``put`` of the unchanged file to the same ``remote`` also resumes.

        - ``progress``: True shows a progress bar if standard error is a terminal. A function is called with
          ``Progress``.
        - ``content_type``: by default it is guessed from the name in ``remote``, so that browsers display pages and
          images.

        The other arguments and errors are the same as for ``write``. Also raises OSError if the local file cannot be
        read, and InvalidRequest if it is modified during the upload.
        """
        if paths.has_trailing_slash(remote) and (local_name := find_file_name(local)) is not None:
            remote = paths.into_directory(remote, local_name)
        name = paths.normalize_file_target(remote, argument="remote")
        expected_size = None
        if isinstance(local, (str, PathLike)):
            body = await to_thread(_open_upload_source, local, name)
        else:
            file = cast("IO[bytes]", local)
            if progress:
                expected_size = await run_callers_code(measure_rest, file)
            try:
                body = await open_body(file)
            except TypeError as error:
                blame_argument(error, AsyncClient.put, [local], {})
                raise
        with progress_reporter(progress, name) as report:
            tally = Tally(report, expected_size if body.size is None else body.size, 1)
            return await self._upload_file(
                name,
                body,
                tally,
                timeout,
                if_absent=if_absent,
                if_match=if_match,
                content_type=content_type,
                metadata=metadata,
                parents=parents,
                ack=ack,
                checksum=checksum,
                object_lock=object_lock,
                lease=lease,
            )

    async def get(
        self,
        remote: StorePath,
        local: StrPath | IO[bytes] | BinaryWriter | AsyncSender,
        *,
        progress: bool | ProgressCallback | None = None,
        consistency: Consistency = "linearizable",
        max_staleness: float | None = None,
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        timeout: float | None = None,
    ) -> int:
        """Download a file and return its size in bytes. ``local`` is a file path, a directory (the file keeps its
        name), or a binary file object, which stays open. ``AsyncClient`` also takes an asynchronous file, a prepared
        response of aiohttp, an ``asyncio.StreamWriter`` or a byte stream of anyio.

        All bytes come from the same version, even if the download resumes after a connection failure. An existing local
        file is replaced only when the download is complete and on disk; a failed download leaves it unchanged. Its mode
        is never widened. Your own symbolic links are followed, and a link in the store raises OSError. A pipe or device
        receives the data as it arrives.

        Here and in the other methods that write local files, a ``local`` that looks remote, such as ``s3://bucket/a``
        or ``host:a``, raises InvalidPath. Start it with ``./`` or make it absolute to use it literally.

        ``progress`` is the same as for ``put``. Raises the same errors as ``read``, OSError for the local file, and
        Conflict or Pruned if the version becomes unavailable during the download.
        """
        name = paths.normalize(remote, argument="remote")
        query = await self._file_query(consistency, max_staleness, revision, at, timeout)
        target: Path | IO[bytes]
        if isinstance(local, (str, PathLike)):
            target = await to_thread(_download_destination, local, name)
        elif hasattr(local, "write") or iscoroutinefunction(getattr(local, "send", None)):
            target = cast("IO[bytes]", local)
        else:
            raise wrong_type("local", "a local path or a binary file object", local)
        with progress_reporter(progress, name) as report:
            tally = Tally(report, None, 1)
            with adding_hints_to_errors(is_a_directory="use get_tree to download a directory"):
                async with enforce_call_timeout(timeout):
                    size = await self._download_file(name, target, query, tally, timeout)
        if isinstance(target, Path):
            await to_thread(durability.flush_names, [target])
        return size

    async def put_tree(
        self,
        local: StrPath,
        remote: StorePath,
        *,
        progress: bool | ProgressCallback | None = None,
        concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
        ack: Ack = "quorum",
        follow_links: bool = False,
        on_error: OnError | None = None,
    ) -> TreeSummary:
        """Upload a local directory recursively to the directory ``remote``, which is created if necessary.

        Existing files with the same names are replaced; other files are kept. Symbolic links are followed, except those
        that came from the store. A local file that cannot be read is left out, and its error is raised once all other
        files are uploaded. An error from the cluster stops the transfer; files that were already uploaded remain.

        - ``concurrency``: the number of files uploaded in parallel.
        - ``follow_links``: also follow links that leave ``local``. By default, they are treated as unreadable files.
        - ``on_error``: a function called with the path and the error for each local file or directory that cannot be
          read or cannot be stored in raftfs. Such errors are then not raised, unless the function raises them.

        Raises the same errors as ``put``; NotADirectoryError; InvalidPath for a local name that is not valid in the
        store; and InvalidRequest, before anything is uploaded, for devices, sockets and symbolic link loops.
        """
        check_local_path("local", local)
        top = paths.normalize_target(remote, argument="remote")
        tree = await tree_upload.scan_for_upload(self, Path(local), top, follow_links=follow_links)
        with deferring_local_errors(on_error) as report_error:
            for path, error in tree.rejected:
                report_error(path, error)
            with progress_reporter(progress, top) as report:
                await tree_upload.create_directories(self, tree.restricted_directories)
                if top != paths.ROOT:
                    await self.mkdir(top, parents=True, exist_ok=True)
                sent = await self._send_files(
                    tree.files, tree.empty_directories, report, concurrency, ack, report_error
                )
                sent |= await tree_upload.upload_links(self, tree.links, ack, report_error, {})
            tree_upload.warn_about_followed_links(tree.followed_links, sent)
        return TreeSummary(len(sent), tree.directory_count, sum(sent.values()))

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

        Local files with the same names are replaced; other files are kept. A file is left out if it was pruned from the
        history, has no intact replica, cannot be written or replaced locally, or has a name that is invalid or collides
        on the local file system, as ``a`` and ``A`` do on macOS and Windows. ``on_error`` is then called with its path
        in the store and the error; without that, the first error is raised once all other files are downloaded. Any
        other error, including a full local disk, stops the transfer. A stored symbolic link is recreated if it stays
        inside the directory, and is otherwise left out.

        Raises NotFound, NotADirectory, OSError, and InvalidPath for such a name.
        """
        check_local_path("local", local)
        local = remote_spellings.require_local_destination(local)
        top = paths.normalize(remote, argument="remote")
        target = LocalTarget(local, top, Omissions(on_error))
        revision = await self._resolve_revision(revision, at)
        with self._new_holds() as holds:
            return await download_tree(self, target, progress, concurrency, consistency, revision, holds)


def _open_upload_source(local: StrPath, remote: str) -> Body:
    body = open_local_body(local)
    if stored_links.is_created_link(Path(local)):
        tree_upload.warn_about_followed_links([remote], [remote])
    return body


def _download_destination(local: StrPath, remote: str) -> Path:
    path = remote_spellings.require_local_destination(local)
    if path.is_dir():
        path = local_names.safe_local_path(path, paths.split(remote)[1])
    stored_links.reject_created_links(path.parent)
    return path
