"""Multipart uploads. The marker record lists unfinished uploads, so that the next replicator can resume them."""

import asyncio
import logging
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec
from blake3 import blake3

from raftfs import limits
from raftfs.client.api.chunk_lists import ChunkWithOffset, chunks_with_offsets
from raftfs.client.api.leases import HeldLease
from raftfs.client.api.transfer import for_each
from raftfs.client.export_pages import TreeEntry
from raftfs.common.revisions import StoreRevision
from raftfs.copying.replication.bucket.marker import StoredStandbyMarker
from raftfs.copying.replication.bucket.object_headers import Headers, stored_digest
from raftfs.copying.replication.bucket.requests import Bucket, ProviderError, provider_error
from raftfs.copying.replication.files.contents import SourceReader
from raftfs.errors import InvalidRequest, NotFound

log = logging.getLogger(__name__)

PART_BYTES: Final = 2 * limits.CHUNK_BYTES
PART_BYTES_MIN: Final = 5 * 1024**2  # the smallest part that S3 accepts


class CopySource(NamedTuple):
    """An existing object from which the provider can copy bytes, with its headers and chunks at lookup time."""

    key: str
    head: Headers
    chunks: list[ChunkWithOffset]

    def copy_request_arguments(self, bucket: Bucket) -> Headers:
        return {"CopySource": {"Bucket": bucket.name, "Key": self.key}, "CopySourceIfMatch": self.head["ETag"]}


class ObjectToWrite(NamedTuple):
    """A version of a source file to be written. ``put_args`` holds the object's key and the write conditions."""

    entry: TreeEntry
    revision: StoreRevision
    put_args: Headers


def choose_part_bytes(size: int, least: int = PART_BYTES) -> int:
    while least * limits.S3_PARTS_MAX < size:  # doubling keeps the part size stable while a file grows
        least *= 2
    return least


async def read_source_file_range(
    reader: SourceReader, version: ObjectToWrite, chunks: Sequence[ChunkWithOffset], start: int, stop: int
) -> bytes:
    inside = _overlapping_chunks(chunks, start, stop)
    data = b"".join([await reader.read_chunk(version.entry.path, version.revision, chunk) for chunk in inside])
    return data[start - inside[0].start : stop - inside[0].start]


def _overlapping_chunks(chunks: Sequence[ChunkWithOffset], start: int, stop: int) -> Sequence[ChunkWithOffset]:
    first = bisect_right(chunks, start, key=lambda chunk: chunk.start) - 1
    return chunks[first : bisect_left(chunks, stop, key=lambda chunk: chunk.start)]


class MultipartUploads:
    """Writes, resumes and aborts multipart uploads. The semaphore ``in_memory`` limits the parts buffered at once."""

    def __init__(
        self,
        reader: SourceReader,
        bucket: Bucket,
        stored: StoredStandbyMarker,
        lease: HeldLease,
        in_memory: asyncio.Semaphore,
    ) -> None:
        self._reader, self._bucket, self._stored = reader, bucket, stored
        self._lease, self._in_memory = lease, in_memory

    async def write(
        self, version: ObjectToWrite, origin: CopySource | None, least_bytes: int, headers: Headers
    ) -> None:
        """Upload an object in parts of ``least_bytes`` or more; parts that ``origin`` has are copied server-side."""
        new, key, bucket = version.entry, version.put_args["Key"], self._bucket
        chunks, held = chunks_with_offsets(new.chunks), set(origin.chunks if origin else ())
        size = choose_part_bytes(new.size, least_bytes)
        identity = (key, headers, new.chunks, size, origin and (origin.key, origin.chunks))
        name = blake3(msgspec.msgpack.encode(identity)).hexdigest(16)
        upload, etags = await self._start_or_resume_upload(name, key, headers)

        async def send_part(number: int) -> None:
            start, stop = (number - 1) * size, min(number * size, new.size)
            # Copy even a part that an earlier attempt copied: that attempt may not have verified the copy source.
            if origin is not None and held.issuperset(_overlapping_chunks(chunks, start, stop)):
                how = {"CopySourceRange": f"bytes={start}-{stop - 1}", **origin.copy_request_arguments(bucket)}
                response = await bucket.call("upload_part_copy", PartNumber=number, **upload, **how)
                etags[number] = response["CopyPartResult"]["ETag"]
            elif number not in etags:
                async with self._in_memory:
                    data = await read_source_file_range(self._reader, version, chunks, start, stop)
                    etags[number] = (await bucket.call("upload_part", PartNumber=number, Body=data, **upload))["ETag"]

        numbers = range(1, -(-new.size // size) + 1)
        await for_each(numbers, send_part, self._reader.jobs)
        if origin is not None:
            await self._require_copy_source_unchanged(origin)
        parts = [{"PartNumber": number, "ETag": etags[number]} for number in numbers]
        self._lease.check()
        try:
            await bucket.call(
                "complete_multipart_upload", MultipartUpload={"Parts": parts}, **version.put_args | upload
            )
        except ProviderError as error:
            if isinstance(error, InvalidRequest) and not error.is_too_large:  # resuming it would fail again
                await self._abort_upload(name)
            raise
        self._stored.record.uploads.pop(name, None)

    async def _require_copy_source_unchanged(self, origin: CopySource) -> None:
        """Raise NotFound if the copied object has changed, because some providers ignore the copy precondition."""
        head = await self._bucket.head(origin.key)
        if head is None or (head["ETag"], stored_digest(head)) != (origin.head["ETag"], stored_digest(origin.head)):
            raise provider_error(NotFound, f"{origin.key} was replaced while it was being copied", "upload_part_copy")

    async def _start_or_resume_upload(self, name: str, key: str, headers: Headers) -> tuple[Headers, dict[int, str]]:
        """Return the key and ID of the upload ``name``, and the ETags of the parts that it already has."""
        uploads, etags = self._stored.record.uploads, dict[int, str]()
        if name in uploads:
            upload = {"Key": key, "UploadId": uploads[name][1]}
            with suppress(ProviderError):
                while True:
                    page = await self._bucket.call("list_parts", PartNumberMarker=max(etags, default=0), **upload)
                    etags |= {part["PartNumber"]: part["ETag"] for part in page.get("Parts", ())}
                    if not page.get("IsTruncated"):
                        return upload, etags
            await self._stored.require_bucket_writable()  # an outage must not discard the parts
            await self._abort_upload(name)
        uploads[name] = key, (await self._bucket.call("create_multipart_upload", Key=key, **headers))["UploadId"]
        await self._stored.save()
        return {"Key": key, "UploadId": uploads[name][1]}, {}

    async def abort_unneeded_uploads(self, will_retry: Callable[[str], bool]) -> None:
        """Abort unfinished uploads, whose parts cost money, except the newest of each key that will be retried."""
        uploads = self._stored.record.uploads
        newest = {key: name for name, (key, _) in uploads.items() if will_retry(key)}
        for name in uploads.keys() - [*newest.values()][: limits.FAILED_PATHS_MAX]:
            await self._abort_upload(name)

    async def _abort_upload(self, name: str) -> None:
        key, upload = self._stored.record.uploads[name]
        try:
            with suppress(NotFound):
                await self._bucket.call("abort_multipart_upload", Key=key, UploadId=upload)
        except ProviderError as error:
            await self._stored.require_bucket_writable()
            log.warning("an unfinished upload of %s remains until a lifecycle rule deletes it: %s", key, error)
        del self._stored.record.uploads[name]
