"""Transactions: operations that are collected on the client and then committed atomically."""

import json
import os
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, Final, Unpack, cast

import msgspec

from raftfs import limits, models
from raftfs.client.api import transfer
from raftfs.client.api.buckets import BucketChanges
from raftfs.client.api.compose import Held, Slice, to_file_part
from raftfs.client.api.directory_targets import repeat_if_source_changed
from raftfs.client.api.leases import HeldLease
from raftfs.client.api.listing import ListingMixin
from raftfs.client.argument_types import AsyncSource, BinaryReader, check_local_path
from raftfs.client.http import encoding
from raftfs.client.http.body import Bytes, BytesBody, SeekableBody, open_local_body, spool_to_seekable
from raftfs.client.http.download import enforce_call_timeout
from raftfs.client.http.request import json_request
from raftfs.client.http.sources import can_rewind, find_file_name, iter_blocks
from raftfs.client.options import StrPath
from raftfs.client.signatures import needing_with
from raftfs.client.threads import to_thread
from raftfs.common import paths
from raftfs.common.paths import StorePath
from raftfs.common.protocol.headers import SPARES_SETTINGS
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import DeadlineExceeded
from raftfs.models import Author, EntryType, ObjectLockRequest, RetentionMode
from raftfs.models.validation import build_model
lazy from raftfs.client import async_files
lazy from raftfs.client.api.optional_removals import send_with_optional_removals
lazy from raftfs.client.api.staging import ContentStager
lazy from raftfs.client.api.transaction_errors import like_single_calls
lazy from raftfs.client.export_pages import TreeAuthor
lazy from raftfs.client.http.async_copies import AsyncCopy
lazy from raftfs.client.http.spool import Spool, StreamCopies
lazy from raftfs.client.http.uploading.buffered_upload import StagedBody
lazy from raftfs.common import name_hints

_UPLOAD_REF_BYTES: Final = 100  # length of the JSON with which an operation refers to its upload


class Transaction:
    """The operations of a ``with fs.transaction()`` block. They are applied in order, and each sees the effects of the
    previous ones. They are committed when the block ends, or discarded if it raises an exception. After that,
    every method raises ValueError."""

    _spool: Spool | None = None
    _streams: StreamCopies | None = None
    _is_blocking = False  # it belongs to a ``Client``, whose event loop is not the caller's
    _optional_removals: frozenset[int] = frozenset()  # the indexes of the operations with ``missing_ok``

    def __init__(self, asked: models.transactions.TransactionRequest | None = None) -> None:
        """Start with the preconditions and operations of the request ``asked``, if one is given."""
        # ``Any`` instead of ``None``, as in typeshed, so that type checkers accept both ``tx.result.results`` after the
        # block and a test for None.
        self.result: models.transactions.TransactionResult | Any = None
        """None until the transaction is committed. After that, ``result.revision`` is the resulting revision of the
        store, and ``result.results`` holds the result of each operation."""
        self.conditions: list[models.transactions.Precondition] = [] if asked is None else asked.conditions
        self.operations: list[models.transactions.Operation] = [] if asked is None else asked.operations
        self.marker: models.replication.MarkerChange | None = (
            None if asked is None else asked.marker
        )  # set by replicators
        # Authors to record instead of the caller, by operation index; the other operations then have none.
        self.authors: dict[int, Author | None] = {} if asked is None else dict(enumerate(asked.authors or ()))
        # For an import by an administrator: the revision to which the store's revision is raised first.
        self._spares_settings = False
        self.revision_floor: StoreRevision | None = None if asked is None else asked.revision_floor
        # File contents (a body or a local file) by operation index; attached to the operations on commit.
        self.bodies: dict[int, SeekableBody | Path] = {}
        self._has_ended = False  # its block has ended, or its commit is running or has succeeded

    def __repr__(self) -> str:
        state = "not done" if self.result is None else f"done at revision {self.result.revision}"
        return f"<Transaction of {len(self.operations)} changes, {state}>"

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any:
            return name_hints.reject_or_delegate(Transaction, self, name, name_hints.TRANSACTION)

    def _end(self) -> None:
        self._has_ended = True

    def _require_open(self) -> None:
        if self._has_ended:
            raise ValueError(
                "this transaction has ended, so the call would have no effect: make it inside the `with` block (or "
                "before `commit`), or start a new transaction"
            )

    def require(
        self,
        path: StorePath,
        *,
        revision: FileRevision | None = None,
        exists: bool = True,
        type: EntryType | None = None,
        unchanged_since: StoreRevision | None = None,
    ) -> None:
        """Add a precondition: ``path`` must exist before the transaction, with the given ``revision`` and ``type`` if
        specified. With ``exists=False``, it must not exist. With ``unchanged_since``, nothing at or below it may have
        changed after that revision of the store. If a precondition fails, nothing is changed and the block raises
        PreconditionFailed."""
        self._require_open()
        path = paths.normalize(path)
        self.conditions.append(
            build_model(
                models.transactions.Precondition,
                path=path,
                exists=exists,
                revision=revision,
                type=type,
                unchanged_since=unchanged_since,
            )
        )

    def write(
        self,
        path: StorePath,
        data: Bytes | IO[bytes] | Iterable[bytes] | AsyncSource | SeekableBody,
        *,
        if_absent: bool = False,
        if_match: FileRevision | None = None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        parents: bool = False,
        object_lock: ObjectLockRequest | None = None,
        public: bool = False,
    ) -> Any:
        """Create or replace a file. The arguments are the same as for the client's ``write``.

        ``data`` is copied during this call, so you can reuse or close it afterwards. A seekable file keeps its
        position. Beyond 16 MiB per transaction, copies of files and iterables are kept in TMPDIR; ``put`` needs none.

        With ``AsyncClient``, an asynchronous file or iterable is copied when the block ends. To copy it at once, as you
        must before you close it or request the next part of a multipart upload, await this call.
        """
        body = self._copy_contents(data)
        self._add_write(
            body,
            path=path,
            if_absent=if_absent,
            if_match=if_match,
            content_type=content_type,
            metadata=metadata,
            parents=parents,
            object_lock=object_lock,
            public=public or None,
        )
        return body if isinstance(body, Awaitable) else None

    def write_text(
        self,
        path: StorePath,
        text: str,
        *,
        encoding: str = "utf-8",
        errors: str = "strict",
        if_absent: bool = False,
        if_match: FileRevision | None = None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        parents: bool = False,
    ) -> None:
        """Create or replace a text file, with the arguments of the client's ``write_text``."""
        if not isinstance(text, str):
            raise TypeError(f"text must be a str, not {type(text).__name__}; use write for bytes")
        self.write(
            path,
            text.encode(encoding, errors),
            if_absent=if_absent,
            if_match=if_match,
            content_type=content_type,
            metadata=metadata,
            parents=parents,
        )

    def put(
        self,
        local: StrPath | IO[bytes] | BinaryReader | AsyncSource,
        remote: StorePath,
        *,
        if_absent: bool = False,
        if_match: FileRevision | None = None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        parents: bool = False,
        object_lock: ObjectLockRequest | None = None,
        public: bool = False,
    ) -> Any:
        """Create or replace a file with the contents of the local file ``local``, which is read when the block ends. A
        pipe or device is read until end of file. A file object is copied as in ``write``, whose other
        arguments this method has too. Raises OSError."""
        body: SeekableBody | Path
        if isinstance(local, BinaryReader | AsyncIterable) and not isinstance(local, os.PathLike):
            body = self._copy_contents(local)
        else:
            check_local_path("local", local)
            local = cast("StrPath", local)
            os.stat(local)
            body = Path(local)
        if (local_name := find_file_name(local)) is not None:
            remote = paths.into_directory(remote, local_name)
        self._add_write(
            body,
            path=remote,
            if_absent=if_absent,
            if_match=if_match,
            content_type=content_type,
            metadata=metadata,
            parents=parents,
            object_lock=object_lock,
            public=public or None,
        )
        return body if isinstance(body, Awaitable) else None

    def _copy_contents(self, data: Any) -> SeekableBody:
        self._require_open()
        if isinstance(data, (bytes, bytearray, memoryview)):
            return BytesBody(data)
        if isinstance(data, SeekableBody):
            return data
        if isinstance(data, str):
            raise TypeError("data must be bytes, not str; convert the text with text.encode()")
        if self._spool is None:
            self._spool = Spool()
        if (unread := self._defer_async_copy(data, self._spool)) is not None:
            return unread
        return self._copy_now(data, self._spool)

    def _copy_now(self, data: Any, spool: Spool) -> SeekableBody:
        blocks = iter_blocks(data)
        start = data.tell() if can_rewind(data) else None
        body = spool.store(blocks)
        if start is not None:
            data.seek(start)  # one file object may be written to several paths
        return body

    def _defer_async_copy(self, data: object, spool: Spool) -> SeekableBody | None:
        """Return a body that must be awaited if ``data`` is asynchronous, and otherwise None."""
        if isinstance(data, Iterable) or hasattr(data, "read"):  # if it supports both kinds of loops, copy it at once
            blocks = async_files.iter_async_file(data)
        else:
            blocks = async_files.iter_async_blocks(data)
        if blocks is None:
            return None
        if self._is_blocking:
            raise async_files.async_source_error("data", data)
        if self._streams is None:
            self._streams = StreamCopies()
        return AsyncCopy(data, blocks, spool, self._streams)

    def _add_write(self, body: SeekableBody | Path, *, metadata: Mapping[str, str] | None, **options: Any) -> None:
        self._add_operation(
            models.transactions.WriteOperation, data=b"", metadata=encoding.check_metadata(metadata), **options
        )
        self.bodies[len(self.operations) - 1] = body

    def _add_operation(self, kind: Callable[..., models.transactions.Operation], **fields: Any) -> None:
        self._require_open()
        for name in fields.keys() & {"path", "source", "target"}:
            if name == "target":
                fields[name] = paths.normalize_move_target(fields[name])
            elif kind in (
                models.transactions.WriteOperation,
                models.transactions.AppendOperation,
                models.transactions.ComposeOperation,
            ):
                fields[name] = paths.normalize_file_target(fields[name])
            elif kind is models.transactions.MkdirOperation:
                fields[name] = paths.normalize_target(fields[name])
            else:
                fields[name] = paths.normalize(fields[name])
        self.operations.append(build_model(kind, **fields))

    def append(
        self,
        path: StorePath,
        data: Bytes | IO[bytes] | Iterable[bytes] | AsyncSource | SeekableBody,
        *,
        offset: int | None = None,
        if_match: FileRevision | None = None,
        content_type: str | None = None,
        create: bool = True,
        parents: bool = False,
    ) -> Any:
        """Append ``data``, which is copied as in ``write``. ``create`` creates the file if it does not exist.
        ``offset`` and ``content_type`` are the same as for the client's ``append``."""
        body = self._copy_contents(data)
        self._add_operation(
            models.transactions.AppendOperation,
            path=path,
            data=b"",
            offset=offset,
            if_match=if_match,
            content_type=content_type,
            create=create,
            parents=parents,
        )
        self.bodies[len(self.operations) - 1] = body
        return body if isinstance(body, Awaitable) else None

    def mkdir(self, path: StorePath, *, parents: bool = False, exist_ok: bool = False) -> None:
        """Create a directory."""
        self._add_operation(models.transactions.MkdirOperation, path=path, parents=parents, exist_ok=exist_ok)

    def rmdir(self, path: StorePath) -> None:
        """Remove an empty directory."""
        self._add_operation(models.transactions.RemoveOperation, path=path, type="directory")

    def _rmdir_unless_configured(self, path: StorePath, if_match: FileRevision | None) -> None:
        """Like ``rmdir``, but the commit raises Conflict if that would drop a quota, lifecycle rules or object lock."""
        self._add_operation(models.transactions.RemoveOperation, path=path, type="directory", if_match=if_match)
        self._spares_settings = True

    def _attribute_to(self, author: Author | TreeAuthor | None) -> int:
        """Record ``author`` for the operations added since the last call, and return the bytes that this adds."""
        if isinstance(author, TreeAuthor):
            author = Author(**msgspec.structs.asdict(author))
        added = range(len(self.authors), len(self.operations))
        self.authors |= dict.fromkeys(added, author)
        return 0 if author is None else len(added) * len(author.model_dump_json().encode())

    def set_version_id(self, version_id: str | None) -> None:
        """Give this ID to the version or delete marker that the last operation creates, in order to import it from
        another store. None lets the cluster choose the ID. Requires ``admin:/``."""
        self._require_open()
        last = self.operations[-1]
        kind: Callable[..., models.transactions.Operation] = type(last)
        self.operations[-1] = build_model(kind, **{**dict(last), "version_id": version_id})

    def set_imported(self, created_ms: int, modified_ms: int) -> None:
        """Make the version that the last ``write``, ``put`` or ``compose`` creates an exact copy of another store's. It
        gets these times, inherits no metadata, and is exempt from quotas and default retentions. Requires
        ``admin:/``."""
        self._require_open()
        last = self.operations[-1]
        kind: Callable[..., models.transactions.Operation] = type(last)
        imported = build_model(models.transactions.ImportedVersion, created_ms=created_ms, modified_ms=modified_ms)
        self.operations[-1] = build_model(kind, **{**dict(last), "imported": imported})

    def remove(
        self,
        path: StorePath,
        *,
        recursive: bool = False,
        missing_ok: bool = False,
        if_match: FileRevision | None = None,
    ) -> None:
        """Delete a file or, with ``recursive``, a directory and its contents. With ``missing_ok``, a missing path is no
        error, and its result has the revision 0. This needs the permission to look the path up."""
        self._add_operation(
            models.transactions.RemoveOperation,
            path=path,
            type=None if recursive else "file",
            recursive=recursive,
            if_match=if_match,
        )
        if missing_ok and if_match is None:  # a missing path fails ``if_match``
            self._optional_removals |= {len(self.operations) - 1}

    def rename(
        self,
        source: StorePath,
        target: StorePath,
        *,
        replace: bool = False,
        parents: bool = False,
        if_match: FileRevision | None = None,
    ) -> None:
        """Rename a file or directory, with the arguments of the client's ``rename``."""
        self._add_operation(
            models.transactions.RenameOperation,
            source=source,
            target=target,
            replace=replace,
            parents=parents,
            if_match=if_match,
        )

    def copy(
        self,
        source: StorePath,
        target: StorePath,
        *,
        replace: bool = False,
        parents: bool = False,
        if_match: FileRevision | None = None,
        object_lock: ObjectLockRequest | None = None,
        public: bool = False,
    ) -> None:
        """Copy a file or directory, with the arguments of the client's ``copy``. No file contents are transferred."""
        self._add_operation(
            models.transactions.CopyOperation,
            source=source,
            target=target,
            replace=replace,
            parents=parents,
            if_match=if_match,
            object_lock=object_lock,
            public=public or None,
        )

    def compose(
        self,
        path: StorePath,
        parts: Iterable[StorePath | Slice | Held | Bytes],
        *,
        if_absent: bool = False,
        if_match: FileRevision | None = None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        parents: bool = False,
        object_lock: ObjectLockRequest | None = None,
        public: bool = False,
    ) -> None:
        """Create or replace a file by concatenating ``parts``, like the client's ``compose``. Source files are read as
        they were before the transaction. New bytes are sent inline in the request and must total less than 1 MiB."""
        self._add_operation(
            models.transactions.ComposeOperation,
            path=path,
            parts=[to_file_part(part) for part in parts],
            content_type=content_type,
            metadata=encoding.check_metadata(metadata),
            if_match=if_match,
            if_absent=if_absent,
            parents=parents,
            object_lock=object_lock,
            public=public or None,
        )

    def set_metadata(
        self,
        path: StorePath,
        metadata: Mapping[str, str | None] | None = None,
        *,
        content_type: str | None = None,
        if_match: FileRevision | None = None,
    ) -> None:
        """Update metadata. A key with the value None is removed; keys that are not in ``metadata`` are left
        unchanged."""
        changes = encoding.check_metadata(metadata, allow_none=True)
        self._add_operation(
            models.transactions.MetadataOperation,
            path=path,
            metadata=changes,
            content_type=content_type,
            if_match=if_match,
        )

    def set_public(
        self,
        path: StorePath,
        public: bool = True,
        *,
        if_match: FileRevision | None = None,
        version_id: str | None = None,
    ) -> None:
        """Make a version public or private, like the client's ``shares.set_public``. If a share or a policy would keep
        it readable, the transaction fails with Conflict."""
        self._add_operation(
            models.transactions.PublicOperation, path=path, public=public, if_match=if_match, version_id=version_id
        )

    def configure_bucket(
        self, name: str, *, if_match: FileRevision | None = None, **settings: Unpack[BucketChanges]
    ) -> None:
        """Change settings of a bucket, given by its name or path, with the arguments of ``buckets.set``."""
        path = "/" + name.removeprefix("/")
        self._add_operation(models.transactions.BucketOperation, path=path, if_match=if_match, **settings)

    def set_object_lock_config(
        self, path: StorePath, mode: RetentionMode | None = None, *, days: int | None = None, years: int | None = None
    ) -> None:
        """Enable object lock for a directory, with the arguments of the client's ``admin.retention.enable``."""
        self._add_operation(models.transactions.ObjectLockOperation, path=path, mode=mode, days=days, years=years)


class TransactionMixin(ListingMixin):
    @needing_with("async with fs.transaction() as tx")
    @asynccontextmanager
    async def transaction(
        self, *, lease: HeldLease | None = None, timeout: float | None = None
    ) -> AsyncIterator[Transaction]:
        """Apply several operations atomically: ``with fs.transaction() as tx: tx.write(...)``. With ``AsyncClient``,
        use ``async with``; the methods of ``tx`` are not awaited.

        The operations, at most 1,000, are sent and committed when the block ends. ``lease`` is the same as for
        ``write``. To base the operations on what files contain, use ``transact``.

        Raises PreconditionFailed if a ``tx.require`` precondition fails. The first operation that fails raises the same
        error as the client's method, and its message starts with the operation's zero-based index: ``do[3]: ...``. In
        both cases nothing is changed. Otherwise raises the same errors as ``write``.
        """
        self._transport.open()  # a closed client fails before the block runs
        asked = Transaction()
        try:
            yield asked
        finally:
            asked._end()
        await self._commit_block(asked, lease, timeout)

    async def _commit_block(self, tx: Transaction, lease: HeldLease | None, timeout: float | None) -> None:
        """Unlike ``commit``, whose errors the gateways translate for their protocols, raise those of single calls."""
        with like_single_calls(tx):
            await self._commit(tx, lease=lease, timeout=timeout)

    async def _commit(
        self, asked: Transaction, *, lease: HeldLease | None = None, timeout: float | None = None
    ) -> models.transactions.TransactionResult:
        """Commit a transaction that was built without a ``with`` block. The arguments and errors are the same as for
        ``transaction``. Once that has succeeded, nothing can be added to it, but it can be committed again."""
        had_ended = asked._has_ended
        asked._end()
        try:
            return await self._send_transaction(asked, lease, timeout)
        except BaseException:
            asked._has_ended = had_ended  # the caller may amend it and try again
            raise

    async def _send_transaction(
        self, asked: Transaction, lease: HeldLease | None, timeout: float | None
    ) -> models.transactions.TransactionResult:
        # Validate first, so that a transaction with too many operations is rejected before anything is uploaded.
        request = build_model(
            models.transactions.TransactionRequest,
            conditions=asked.conditions,
            operations=asked.operations,
            marker=asked.marker,
            authors=[*map(asked.authors.get, range(len(asked.operations)))] if asked.authors else None,
            revision_floor=asked.revision_floor or None,
        )
        await _copy_async_sources(asked, timeout)
        request = request.model_copy(update={"operations": await self._add_local_modes(asked, timeout)})
        headers = encoding.condition_headers(None, lease=lease)
        if asked._spares_settings:
            headers[SPARES_SETTINGS] = "true"
        is_import = any(
            isinstance(one, models.transactions.WriteOperation) and one.imported is not None for one in asked.operations
        )
        is_exact_copy = is_import or asked.marker is not None
        async with ContentStager(self._transport, timeout_s=timeout, is_exact_copy=is_exact_copy) as stager:
            request = request.model_copy(update={"operations": await _inline_or_stage_contents(asked, request, stager)})

            async def post(body: models.transactions.TransactionRequest) -> models.transactions.TransactionResult:
                sent = json_request("POST", "/v1/transactions", body, timeout, headers=headers)
                return await self._fetch_json(sent, models.transactions.TransactionResult)

            async def send() -> models.transactions.TransactionResult:
                if asked._optional_removals:
                    return await send_with_optional_removals(self, request, asked._optional_removals, post, timeout)
                return await post(request)

            asked.result = await repeat_if_source_changed(send, own_conditions=len(request.conditions))
        return asked.result

    async def _add_local_modes(self, asked: Transaction, timeout: float | None) -> list[models.transactions.Operation]:
        """Return the operations, with the mode of its local file in the metadata of each ``put``."""
        operations = list(asked.operations)
        for number, body in asked.bodies.items():
            write = operations[number]
            if isinstance(body, Path) and isinstance(write, models.transactions.WriteOperation):
                mode = (await to_thread(os.stat, body)).st_mode
                metadata = await self._mode_metadata(write.path, mode, write.if_absent, timeout)
                operations[number] = write.model_copy(update={"metadata": metadata | write.metadata})
        return operations


async def _copy_async_sources(tx: Transaction, timeout_s: float | None) -> None:
    try:
        async with enforce_call_timeout(timeout_s):
            for body in tx.bodies.values():
                if isinstance(body, Awaitable):
                    await body
    except DeadlineExceeded as error:
        error.outcome = "not_applied"
        raise


async def _inline_or_stage_contents(
    tx: Transaction, request: models.transactions.TransactionRequest, stager: ContentStager
) -> list[models.transactions.Operation]:
    """Return the operations with their contents: inline if they are small and fit, otherwise staged as uploads."""
    operations = list(request.operations)
    json_bytes = len(request.model_dump_json(by_alias=True, exclude_none=True))
    # The space left in the request for inline contents, after reserving an upload reference for each content.
    free_bytes = limits.TRANSACTION_BODY_BYTES_MAX - json_bytes - len(tx.bodies) * _UPLOAD_REF_BYTES

    async def attach(number: int) -> None:
        nonlocal free_bytes
        body = source = tx.bodies[number]
        if isinstance(body, StagedBody):
            staged = {"data": None, "upload": body.upload.name, "size": body.size}
            operations[number] = operations[number].model_copy(update=staged)
            return
        if isinstance(body, Path):  # opened only now, because the number of open files is limited
            body = await spool_to_seekable(await to_thread(open_local_body, body))
        try:
            inline = None
            if body.size <= limits.INLINE_BYTES_MAX:
                inline = _encode_inline(b"".join([chunk async for chunk in body.chunks()]))
            if inline is not None and (inline[1] <= free_bytes + _UPLOAD_REF_BYTES or not body.size):
                changes, length = inline
                free_bytes -= length - _UPLOAD_REF_BYTES
            else:
                name = await stager.send(tx.operations[number].path, body)  # type: ignore[union-attr]
                changes = {"data": None, "upload": name, "size": body.size}
        finally:
            if body is not source:
                body.close()
        operations[number] = operations[number].model_copy(update=changes)

    smallest_first = await to_thread(sorted, tx.bodies, key=lambda n: _content_size(tx.bodies[n]))
    await transfer.for_each(smallest_first, attach, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
    await stager.flush_last_batch()
    return operations


def _content_size(body: SeekableBody | Path) -> int:
    return os.stat(body).st_size if isinstance(body, Path) else body.size


def _encode_inline(data: bytes) -> tuple[dict[str, Any], int]:
    """Encode ``data`` as text or base64, whichever is shorter in JSON. Return the fields and the encoded length."""
    encoded = len(data) // 3 * 4 + 6
    with suppress(UnicodeDecodeError):
        text = data.decode()
        if (length := len(json.dumps(text, ensure_ascii=False).encode())) < encoded:
            return {"data": None, "text": text}, length
    return {"data": data}, encoded
