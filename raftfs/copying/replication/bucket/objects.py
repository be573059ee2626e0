"""Writes files as objects. Each object stores a digest of its file's chunks. If the digest shows that the bucket
already has the bytes, at the same key or at the old key of a rename or copy, the provider copies them."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from raftfs import limits
from raftfs.client.api.chunk_lists import chunks_with_offsets
from raftfs.client.api.leases import HeldLease
from raftfs.client.export_pages import TreeEntry
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.common.revisions import StoreRevision
from raftfs.copying.replication.bucket import object_headers
from raftfs.copying.replication.bucket.marker import MARKER_NAME, StoredStandbyMarker
from raftfs.copying.replication.bucket.multipart import (
    PART_BYTES,
    PART_BYTES_MIN,
    CopySource,
    MultipartUploads,
    ObjectToWrite,
)
from raftfs.copying.replication.bucket.object_headers import (
    Headers,
    content_digest,
    headers_match,
    may_have_tags,
    stored_digest,
    unverified_digest,
)
from raftfs.copying.replication.bucket.requests import Bucket, ProviderError, provider_error
from raftfs.copying.replication.bucket.verification import contents_match
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.errors import InvalidRequest, PreconditionFailed, Pruned, Unavailable

_KEY_BYTES_MAX: Final = 1024
_COPY_BYTES_MAX: Final = 1024**3  # per request
_PUT_BYTES_MAX: Final = 128 * 1024**2  # buffered in memory, for a provider that rejects multipart uploads

_WriteMethod = Callable[[Headers], Awaitable[object]]


def object_key_for_path(bucket: Bucket, path: str) -> str:
    return bucket.prefix + path[1:]


def path_for_object_key(bucket: Bucket, key: str) -> str:
    return "/" + key.removeprefix(bucket.prefix).removesuffix("/")


def is_key_length_valid(key: str) -> bool:
    return len(key.encode()) <= _KEY_BYTES_MAX


class ObjectWriter:
    """Writes the source's files to a bucket as objects, for as long as the replicator's ``lease`` is held."""

    def __init__(self, reader: SourceReader, bucket: Bucket, stored: StoredStandbyMarker, lease: HeldLease) -> None:
        self.reader, self.bucket, self.stored, self._lease = reader, bucket, stored, lease
        self._in_memory, self._large_put_lock = asyncio.Semaphore(reader.jobs), asyncio.Semaphore(1)
        self.uploads = MultipartUploads(reader, bucket, stored, lease, self._in_memory)

    async def send_write_under_lease(self, operation: str, **arguments: Any) -> Any:
        """Send a request whose effect is visible to readers of the bucket. Raises LeaseLost."""
        self._lease.check()
        return await self.bucket.call(operation, **arguments)

    async def reason_key_is_unusable(self, key: str) -> str | None:
        if key == self.bucket.prefix + MARKER_NAME:
            return "this name is reserved for the replication marker: rename the file"
        if not is_key_length_valid(key):
            return (
                f"an S3 key can have at most {_KEY_BYTES_MAX} bytes, but this one has {len(key.encode())}: use a "
                "shorter path"
            )
        if await self.bucket.would_alter_key(key.removeprefix(self.bucket.prefix), MARKER_NAME):
            return "the provider treats a backslash as a slash, so it would overwrite another object: rename the file"
        return None

    async def write(
        self,
        new: TreeEntry,
        revision: StoreRevision,
        old_path: str,
        *,
        is_new: bool,
        verify: bool,
        after: ProviderError | None,
    ) -> None:
        """Write a file's object unless it is up to date. Raises ProviderError if that fails or its metadata is lost.
        ``old_path``: the file's path at the marker's revision. ``is_new``: the object probably does not exist.
        ``verify``: check the bytes of an existing object. ``after``: the error of the previous attempt."""
        key = object_key_for_path(self.bucket, new.path)
        forms = object_headers.build_metadata_encodings(new, content_digest(new))
        if unusable := await self.reason_key_is_unusable(key):
            raise provider_error(InvalidRequest, unusable)
        if is_new and old_path == new.path and new.size <= limits.INLINE_BYTES_MAX and forms.complete and not after:
            with suppress(ProviderError):
                return await self._put_object(
                    ObjectToWrite(new, revision, {"Key": key, "IfNoneMatch": "*"}), forms.complete[0]
                )
        head = await self.bucket.head(key)
        condition = {"IfNoneMatch": "*"} if head is None else {"IfMatch": head["ETag"]}
        # The marker was still unchanged after a failed precondition, so the cause was not another replicator.
        version = ObjectToWrite(
            new, revision, {"Key": key} | ({} if isinstance(after, PreconditionFailed) else condition)
        )
        if head is not None and not await self._is_existing_object_intact(version, head, verify=verify):
            head = None
        earlier = object_headers.build_metadata_encodings(new, unverified_digest(new))
        if head and any(headers_match(head, form) for form in (*forms.complete, *earlier.complete)):
            return None
        origin = await self._find_copy_source(new, old_path, head) if new.size > limits.INLINE_BYTES_MAX else None
        missing = set(chunks_with_offsets(new.chunks)).difference(origin.chunks if origin else ())
        await self.reader.recheck_unreadable_chunks(new.path, revision, missing)
        write = partial(self._write_with_fallbacks, version, origin, is_last_attempt=after is not None)
        reason = object_headers.TOO_LARGE_REASON
        candidates = forms.complete + forms.partial
        for form in candidates:
            try:
                if head is None or not headers_match(head, form):
                    await write(form)
            except ProviderError as error:
                if not error.may_be_caused_by_headers or form is candidates[-1]:
                    raise
                reason = error.detail
                continue
            if form in forms.complete:
                return None
            break
        raise provider_error(InvalidRequest, f"the file's contents were replicated, but not all its metadata: {reason}")

    async def _is_existing_object_intact(self, version: ObjectToWrite, head: Headers, *, verify: bool) -> bool:
        """Return False if an object contradicts its stored digest or, with ``verify``, lacks the file's bytes."""
        new = version.entry
        if stored_digest(head) not in (content_digest(new), unverified_digest(new)):
            return not verify
        if head.get("ContentLength", new.size) != new.size:
            return False
        if not verify:
            return True
        async with self._in_memory:
            return await contents_match(self.reader, self.bucket, version, head["ETag"])

    async def _find_copy_source(self, new: TreeEntry, old_path: str, head: Headers | None) -> CopySource | None:
        """Return an existing object from which the provider can copy bytes to save an upload, or None. It holds either
        the bytes of ``new`` or the last replicated version of the file."""
        key, since = object_key_for_path(self.bucket, old_path), self.stored.record.marker.revision
        if old_path != new.path:
            head = None
            with suppress(ProviderError):
                head = await self.bucket.head(key) if is_key_length_valid(key) else None
        if head is None:
            return None
        same: TreeEntry | None = new
        if stored_digest(head) not in (content_digest(new), unverified_digest(new)) and since is not None:
            with suppress(Pruned):
                same = await RemoteTree(self.reader.source, since).entry(old_path)
        if same is None:
            return None
        is_unverified = stored_digest(head) == unverified_digest(same)
        is_usable = (
            await self.bucket.enforces_copy_precondition(MARKER_NAME)
            if is_unverified
            else stored_digest(head) == content_digest(same)
        )
        return CopySource(key, head, chunks_with_offsets(same.chunks)) if is_usable else None

    async def _write_with_fallbacks(
        self, version: ObjectToWrite, origin: CopySource | None, headers: Headers, *, is_last_attempt: bool
    ) -> None:
        """Try each write method until one succeeds, starting with the cheapest."""
        size = version.entry.size
        for method in await self._server_side_copy_methods(version, origin):
            if await _try_write_method(method, headers, is_last_attempt=is_last_attempt) is None:
                return
        put, in_parts = partial(self._put_object, version), partial(self.uploads.write, version, None)
        first = put if size <= PART_BYTES else partial(in_parts, PART_BYTES)
        if (error := await _try_write_method(first, headers, is_last_attempt=is_last_attempt)) is None:
            return
        others: list[_WriteMethod] = [put] * (PART_BYTES < size <= _PUT_BYTES_MAX and not error.is_too_large)
        is_request_too_large = error.is_too_large and error.operation != "complete_multipart_upload"
        if (size and is_request_too_large) or PART_BYTES_MIN < size <= PART_BYTES:
            others.append(partial(in_parts, PART_BYTES_MIN))
        for method in others:
            if await _try_write_method(method, headers, is_last_attempt=is_last_attempt) is None:
                return
        raise error

    async def _server_side_copy_methods(self, version: ObjectToWrite, origin: CopySource | None) -> list[_WriteMethod]:
        """Return the usable server-side copy methods. A single-request copy is visible immediately, so it is safe only
        if the provider enforces its condition. A multipart copy is verified before it is completed."""
        if origin is None:
            return []
        new, chunks = version.entry, chunks_with_offsets(version.entry.chunks)
        methods: list[_WriteMethod] = []
        if (
            origin.chunks == chunks
            and new.size <= _COPY_BYTES_MAX
            and await self.bucket.enforces_copy_precondition(MARKER_NAME)
        ):
            copy_arguments = origin.copy_request_arguments(self.bucket)
            copy = {"Key": version.put_args["Key"], "MetadataDirective": "REPLACE", **copy_arguments}

            async def copy_whole(headers: Headers) -> None:
                tags = {"TaggingDirective": "REPLACE"} if "Tagging" in headers or may_have_tags(origin.head) else {}
                await self.send_write_under_lease("copy_object", **copy, **tags, **headers)

            methods.append(copy_whole)
        is_worthwhile = new.size > PART_BYTES or (origin.chunks == chunks and new.size > limits.CHUNK_BYTES)
        if is_worthwhile and not set(origin.chunks).isdisjoint(chunks):
            methods.append(partial(self.uploads.write, version, origin, PART_BYTES))
        return methods

    async def _put_object(self, version: ObjectToWrite, headers: Headers) -> None:
        async with self._in_memory if version.entry.size <= PART_BYTES else self._large_put_lock:
            data = await self.reader.read_file(version.entry, version.revision)
            await self.send_write_under_lease("put_object", Body=data, **version.put_args, **headers)


async def _try_write_method(method: _WriteMethod, headers: Headers, *, is_last_attempt: bool) -> ProviderError | None:
    """Write an object with ``method``. Return None on success, or an error that justifies trying another method. Unless
    this is the last attempt, raise a possibly transient error instead, because the other methods cost more."""
    try:
        await method(headers)
    except ProviderError as error:
        is_transient = isinstance(error, Unavailable) or (
            isinstance(error, PreconditionFailed) and not error.is_from_copy_request
        )
        if is_transient and not is_last_attempt:
            raise
        return error
    return None
