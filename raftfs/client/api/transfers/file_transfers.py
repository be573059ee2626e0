"""The ``AsyncClient`` methods that move local files, on which ``put``, ``get`` and the tree transfers are built."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping
from contextlib import nullcontext
from pathlib import Path
from typing import IO, Any

from raftfs import limits
from raftfs.client.api import transfer
from raftfs.client.api.omissions import Omissions
from raftfs.client.api.store import StoreCalls
from raftfs.client.api.transactions import Transaction
from raftfs.client.api.transfer import LocalFile, OnError
from raftfs.client.argument_types import wrong_type
from raftfs.client.callbacks import run_callers_code
from raftfs.client.http import encoding
from raftfs.client.http.body import Body, PathBody, open_local_body
from raftfs.client.http.download import open_download
from raftfs.client.http.encoding import Ack
from raftfs.client.local import durability, modes
from raftfs.client.progress import ProgressCallback, Tally
from raftfs.client.threads import open_in_thread, run_in_thread, to_thread
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import AlreadyExists, PreconditionFailed, RaftfsError, StorageFull
from raftfs.models import Consistency, Entry
lazy from raftfs.client.api import batched_reads
lazy from raftfs.client.async_files import is_async_target
lazy from raftfs.client.http.uploading.private_uploads import discard_uploads
lazy from raftfs.client.http.uploading.upload_records import find_or_create_upload
lazy from raftfs.client.local.files import MayReplace
lazy from raftfs.models.transactions import OperationResult


def _is_caused_by_full_disk(error: Exception) -> bool:
    return isinstance(error, StorageFull) or isinstance(error.__cause__, StorageFull)


class FileTransferMixin(StoreCalls):
    async def _upload_file(
        self,
        name: str,
        body: Body,
        tally: Tally,
        timeout: float | None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        **options: Any,
    ) -> Entry:
        """Upload one local file. For a large file, send only the chunks that differ from the stored version, or resume
        an upload that an earlier process left unfinished."""
        options |= {"content_type": content_type or encoding.guess_content_type(name), "timeout": timeout}
        body.on_progress = tally.progress_callback_for_file(name)
        try:
            if metadata and not hasattr(metadata, "__iter__"):
                raise wrong_type("metadata", "a dict", metadata)
            is_new = options.get("if_absent", False)
            options["metadata"] = await self._mode_metadata(name, body.mode, is_new, timeout) | dict(metadata or {})
            entry = None
            if isinstance(body, PathBody) and body.size >= limits.CLIENT_COMPARED_BYTES_MIN:
                from raftfs.client.api.transfers.delta_upload import upload_delta  # few programs need to hash chunks

                entry = await upload_delta(self, name, body, tally.add_resumed_bytes, **options)
            if entry is None:
                entry = await self._write_resumably(name, body, tally, options)
        finally:
            body.close()
        tally.add(name, 0, 1)
        return entry

    async def _write_resumably(self, name: str, body: Body, tally: Tally, options: Mapping[str, Any]) -> Entry:
        """Write a local file. After a failure its upload stays for the next attempt, unless it has filled the disks, or
        the file has changed."""
        upload = await open_in_thread(find_or_create_upload, body, name)
        if upload is None:
            return await self.write(name, body, **options)
        assert isinstance(body, PathBody), "only local files have records"
        upload.on_resume = tally.add_resumed_bytes
        body.upload = upload
        with upload:
            try:
                return await self.write(name, body, **options)
            except Exception as error:
                if _is_caused_by_full_disk(error) or body.stat_identity() != body.initial_identity:
                    deletion = discard_uploads(self._transport, [upload.name])
                    await asyncio.wait([deletion], timeout=limits.UPLOAD_DISCARD_WAIT_S)
                raise

    async def _download_file(
        self,
        name: str,
        local: Path | IO[bytes],
        query: Mapping[str, str],
        tally: Tally,
        timeout: float | None,
        changed_ns: int | None = None,
        may_replace: MayReplace | None = None,
    ) -> int:
        """Download one file and return its size. ``changed_ns``: the modification time to set, or None for now."""
        download = await open_download(self._transport, name, query, timeout)
        tally.set_total_if_unknown(download.stop)
        try:
            if isinstance(local, Path):
                await transfer.save_download_to_path(
                    download, local, tally.progress_callback_for_file(name), changed_ns, may_replace
                )
            elif await run_callers_code(is_async_target, local):
                await transfer.save_download_to_async_file(download, local, tally.progress_callback_for_file(name))
            else:
                await transfer.save_download_to_file(
                    download, local, tally.progress_callback_for_file(name), run_callers_code
                )
        finally:
            await download.aclose()
        tally.add(name, 0, 1)
        return download.stop

    async def _send_files(
        self,
        files: list[LocalFile],
        empty: list[str],
        report: ProgressCallback | None,
        concurrency: int,
        ack: Ack,
        on_error: OnError | None,
        keep: transfer.MetadataFromStat = lambda found: {},
        *,
        conditions: Mapping[str, Mapping[str, Any]] | None = None,
        on_sent: Callable[[str, FileRevision], object] | None = None,
    ) -> dict[str, int]:
        """Upload files of a local tree and create its empty directories. Returns the size of each uploaded file, keyed
        by its path in the store.

        - ``on_error``: the same as for ``put_tree``. It is also called for failed ``conditions``.
        - ``keep``: returns the metadata to store with a file, besides its mode.
        - ``conditions``: ``if_match`` or ``if_absent`` for each file, keyed by its path in the store.
        - ``on_sent``: called with the path and the new revision of each file.
        """
        conditions = conditions or {}
        sent: dict[str, int] = {}
        tally = Tally(report, sum(size for _, _, size in files), len(files))

        def record_sent(name: str, result: Entry | OperationResult) -> None:
            sent[name] = result.size
            if on_sent is not None:
                on_sent(name, result.revision)

        async def send(item: LocalFile) -> None:
            path, name, _ = item
            try:
                metadata = keep(await to_thread(os.stat, path))
                body = await to_thread(open_local_body, path)
                options = conditions.get(name, {})
                entry = await self._upload_file(
                    name, body, tally, None, metadata=metadata, parents=True, ack=ack, **options
                )
            except Exception as error:
                is_expected = transfer.is_local_file_error(error) or (
                    conditions and isinstance(error, transfer.CONDITION_ERRORS)
                )
                if on_error is None or not is_expected:
                    raise
                on_error(path, error)
            else:
                record_sent(name, entry)

        async def record_batched(name: str, result: OperationResult) -> None:
            record_sent(name, result)

        async def create_directory(name: str) -> None:
            await self.mkdir(name, parents=True, exist_ok=True)

        await transfer.for_each(empty, create_directory, concurrency)
        small, large = transfer.split_by_size(files)
        await transfer.for_each(large, send, concurrency)
        if ack == "quorum":
            await self._send_small_files(small, tally, concurrency, record_batched, keep, conditions)
        await transfer.for_each([file for file in small if file[1] not in sent], send, concurrency)
        return sent

    async def _send_small_files(
        self,
        files: list[LocalFile],
        tally: Tally,
        concurrency: int,
        on_sent: Callable[[str, OperationResult], Awaitable[object]],
        keep: transfer.MetadataFromStat = lambda found: {},
        conditions: Mapping[str, Mapping[str, Any]] | None = None,
    ) -> None:
        """Upload those files that batches can carry, and call ``on_sent`` for each. This is only a shortcut: the
        caller uploads the others one by one, which reports their errors. For the arguments, see ``_send_files``."""

        async def send(batch: list[LocalFile]) -> None:
            if len(batch) > 1:
                for name, result in (await self._upload_batch(batch, tally, keep, conditions or {})).items():
                    await on_sent(name, result)

        await transfer.for_each(transfer.plan_writes(files), send, transfer.write_batches_at_once(concurrency))

    async def _upload_batch(
        self,
        files: list[LocalFile],
        tally: Tally,
        get_metadata: transfer.MetadataFromStat,
        conditions: Mapping[str, Mapping[str, Any]],
    ) -> dict[str, OperationResult]:
        """Upload small files and create their parents in one transaction. Return the results by store path.

        If the transaction is rejected, return no results, so that the caller retries the files individually and only
        the offending file fails. Raise if no server is reachable or the outcome is unknown, because retrying would not
        help.
        """
        contents = await to_thread(transfer.read_small_files, files)
        if not contents:
            return {}

        async def commit(*, expects_new: bool) -> list[OperationResult]:
            options = {name: conditions.get(name, {}) for name in contents}
            metadata: dict[str, dict[str, str]] = {}
            restricted = [name for name, (_, status) in contents.items() if modes.is_restricted(status.st_mode)]
            if expects_new:  # saves looking up the modes of the files that they would replace
                options |= {name: {"if_absent": True} for name in restricted if not options[name]}
            replacing = [name for name in restricted if not options[name].get("if_absent")]
            replaced = await batched_reads.read_entries(self, replacing) if replacing else {}

            async def prepare(name: str) -> None:
                _, status = contents[name]
                if name in replaced:
                    mode = modes.metadata_for_upload(status.st_mode, replaced[name].metadata)
                else:
                    mode = await self._mode_metadata(name, status.st_mode, options[name].get("if_absent", False))
                metadata[name] = mode | get_metadata(status)

            await transfer.for_each(contents, prepare, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
            tx = Transaction()
            for name, (data, _) in contents.items():
                content_type = encoding.guess_content_type(name)
                tx.write(name, data, content_type=content_type, metadata=metadata[name], parents=True, **options[name])
            return (await self._commit(tx)).results

        try:
            try:
                results = await commit(expects_new=True)
            except AlreadyExists, PreconditionFailed:
                if conditions:
                    raise
                results = await commit(expects_new=False)
        except RaftfsError as error:
            if transfer.is_batch_rejection(error):
                return {}
            transfer.add_batch_to_error(error, [*contents])
            raise
        for name, (data, _) in contents.items():
            tally.add(name, len(data), 1)
        return dict(zip(contents, results, strict=True))

    async def _fetch_files(
        self,
        sizes: dict[str, int],
        place: Callable[[str], Path],
        tally: Tally,
        concurrency: int,
        *,
        revision: StoreRevision | None,
        consistency: Consistency = "linearizable",
        changed_ns: Mapping[str, int] | None = None,
        omissions: Omissions | None = None,
        may_replace: MayReplace | None = None,
    ) -> None:
        """Download files at a single revision. When this returns, they are durable. Stored symbolic links fail with an
        OSError.

        - ``sizes``: the size of each file to download, keyed by path.
        - ``place``: returns the local path for a file.
        - ``changed_ns``: the modification times to set on the local files, keyed by path in the store.
        - ``omissions``: receives the files that cannot be read or written. Without it, the first one raises its error.
        """
        times = changed_ns or {}
        query = encoding.read_query_params(consistency, None, revision)

        async def fetch(path: str) -> None:
            with nullcontext() if omissions is None else omissions.if_download_fails(path):
                await self._download_file(path, place(path), query, tally, None, times.get(path), may_replace)

        saved = await self._fetch_small_files(sizes, place, tally, concurrency, query, times, may_replace)
        remaining = [path for path in sizes if path not in saved]
        await transfer.for_each(remaining, fetch, concurrency)
        await run_in_thread(durability.flush_names, map(place, remaining))

    async def _fetch_small_files(
        self,
        sizes: Mapping[str, int],
        place: Callable[[str], Path],
        tally: Tally,
        concurrency: int,
        query: Mapping[str, str],
        changed_ns: Mapping[str, int] | None = None,
        may_replace: MayReplace | None = None,
    ) -> dict[str, int]:
        """Durably download those files that batches can carry, and return their sizes. This is only a shortcut: the
        caller downloads the others one by one, which reports their errors. For the arguments, see ``_fetch_files``."""
        saved: dict[str, int] = {}
        permits = asyncio.Semaphore(transfer.batches_at_once(concurrency))

        async def fetch(batch: list[str]) -> None:
            async with permits:
                found = await batched_reads.read_small_files(self, batch, query)
            if not found:
                return
            written = await run_in_thread(
                transfer.write_small_files, [*found.values()], place, changed_ns or {}, may_replace
            )
            for path, length in written:
                saved[path] = length
                tally.add(path, length, 1)

        await transfer.for_each(batched_reads.plan_reads(sizes), fetch, concurrency)
        await run_in_thread(durability.flush_names, map(place, saved))
        return saved
