"""Writes files as objects. An object names the digest of its chunks, so a replicator can tell whether the bucket has
the bytes, at this key or at the one from which the file was renamed or copied; the provider copies these."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import json
import re
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

import msgspec
from blake3 import blake3

from raftfs import limits
from raftfs.client.chunks import Chunk, locate_chunks
from raftfs.client.leases import HeldLease
from raftfs.client.transfer import each
from raftfs.client.tree import TreeEntry
from raftfs.disk.fileattributes import MTIME, time_text
from raftfs.errors import NotFound, PreconditionFailed, Pruned, TooLarge
from raftfs.follow.bucket.marker import NAME, StoredRecord
from raftfs.follow.bucket.requests import Bucket
from raftfs.follow.comparing import Side
from raftfs.follow.contents import Link

_DIGEST: Final = "raftfs-digest"
_OTHERS: Final = "raftfs-metadata"  # JSON with the metadata that no header can carry
_HEADER_NAME: Final = re.compile(r"(?!raftfs-)[a-z0-9][a-z0-9.-]*")
_HEADER_VALUE: Final = re.compile(r"[!-~]+(?: [!-~]+)*")
_KEY_BYTES_MAX: Final = 1024
_METADATA_BYTES_MAX: Final = 2048
_PART_BYTES_MIN: Final = 2 * limits.CHUNK_BYTES  # S3 takes no part under 5 MiB
_COPY_BYTES_MAX: Final = 1024**3  # in one request

Headers = dict[str, Any]


def key_of(bucket: Bucket, path: str) -> str:
    return bucket.prefix + path[1:]


def has_room(key: str) -> bool:
    """Return True if S3 takes a key of this length."""
    return len(key.encode()) <= _KEY_BYTES_MAX


def _digest(entry: TreeEntry) -> str:
    return blake3(msgspec.msgpack.encode(entry.chunks)).hexdigest(16)


def _headers(entry: TreeEntry) -> Headers:
    """Return the arguments for an object's content type and metadata. Raises TooLarge."""
    given = {MTIME: time_text(entry.modified_ms * 10**6)} | entry.metadata
    plain = {
        name: text for name, text in given.items() if _HEADER_NAME.fullmatch(name) and _HEADER_VALUE.fullmatch(text)
    }
    others, kind = {name: text for name, text in given.items() if name not in plain}, entry.content_type or ""
    if not _HEADER_VALUE.fullmatch(kind):
        others["content-type"], kind = kind, "application/octet-stream"
    if others:  # without two spaces in a row, which a provider may make one
        plain[_OTHERS] = json.dumps(others, separators=(",", ":"), sort_keys=True).replace(" ", "\\u0020")
    plain[_DIGEST] = _digest(entry)
    if sum(len(name) + len(text) for name, text in plain.items()) > _METADATA_BYTES_MAX:
        raise TooLarge(f"its metadata take more than the {_METADATA_BYTES_MAX} bytes that an object has for them")
    return {"ContentType": kind, "Metadata": plain}


def _metadata(head: Headers | None) -> dict[str, str]:
    return {name.lower(): text for name, text in (head or {}).get("Metadata", {}).items()}


class _Origin(NamedTuple):
    """An object from which bytes can be copied. ``chunks``: of which it consists."""

    copy: Headers
    chunks: list[Chunk]


class Objects:
    """Writes to a bucket as long as ``lease`` is held."""

    def __init__(self, link: Link, bucket: Bucket, stored: StoredRecord, lease: HeldLease) -> None:
        self._link, self._bucket, self._stored, self._lease = link, bucket, stored, lease
        self._in_memory = asyncio.Semaphore(link.jobs)  # parts, of all files together

    async def change(self, operation: str, **arguments: Any) -> Any:
        """Make a request that changes what readers of the bucket see. Raises LeaseLost."""
        self._lease.check()
        return await self._bucket.call(operation, **arguments)

    async def write(self, new: TreeEntry, revision: int, came_from: str, *, is_new: bool) -> None:
        """Make the object of a file, unless it is there. ``came_from``: the path that the file had at the marker's
        revision. ``is_new``: probably there is no object. Raises TooLarge if S3 cannot hold the file."""
        key, headers = key_of(self._bucket, new.path), _headers(new)
        if not has_room(key) or new.path == f"/{NAME}":
            raise TooLarge(f"a key has at most {_KEY_BYTES_MAX} bytes, and cannot be that of the marker")
        if is_new and came_from == new.path and new.size <= limits.INLINE_BYTES_MAX:
            with suppress(PreconditionFailed):
                return await self._put(new, revision, Key=key, IfNoneMatch="*", **headers)
        head = await self._bucket.head(key)
        if head is not None and (head.get("ContentType"), _metadata(head)) == tuple(headers.values()):
            return None
        place = {"Key": key, **({"IfNoneMatch": "*"} if head is None else {"IfMatch": head["ETag"]})}
        origin = await self._find_origin(new, came_from, head) if new.size > limits.INLINE_BYTES_MAX else None
        with suppress(NotFound, PreconditionFailed):  # another file has taken the origin's place meanwhile
            if origin is not None:
                return await self._write_from(new, revision, origin, place, headers)
        return await self._write_from(new, revision, _Origin({}, []), place, headers)

    async def _find_origin(self, new: TreeEntry, came_from: str, head: Headers | None) -> _Origin | None:
        """Return an object with the same bytes, or with the file's version at the marker's revision."""
        key, since = key_of(self._bucket, came_from), self._stored.record.marker.revision
        if came_from != new.path:
            head = await self._bucket.head(key) if has_room(key) else None
        if head is None:
            return None
        same: TreeEntry | None = new
        if _metadata(head).get(_DIGEST) != _digest(new) and since is not None:
            with suppress(Pruned):
                same = await Side(self._link.source, since).entry(came_from)
        if same is None or _metadata(head).get(_DIGEST) != _digest(same):
            return None
        copy = {"CopySource": {"Bucket": self._bucket.name, "Key": key}, "CopySourceIfMatch": head["ETag"]}
        return _Origin(copy, locate_chunks(same.chunks))

    async def _write_from(
        self, new: TreeEntry, revision: int, origin: _Origin, place: Headers, headers: Headers
    ) -> None:
        if origin.copy and origin.chunks == locate_chunks(new.chunks) and new.size <= _COPY_BYTES_MAX:
            await self.change("copy_object", Key=place["Key"], MetadataDirective="REPLACE", **origin.copy, **headers)
        elif new.size <= _PART_BYTES_MIN:
            await self._put(new, revision, **place, **headers)
        else:
            await self._put_in_parts(new, revision, origin, place, headers)

    async def _put(self, new: TreeEntry, revision: int, **arguments: Any) -> None:
        async with self._in_memory:
            await self.change("put_object", **await _body(await self._link.read_whole(new, revision)), **arguments)

    async def _put_in_parts(
        self, new: TreeEntry, revision: int, origin: _Origin, place: Headers, headers: Headers
    ) -> None:
        """Parts that the origin has are copied, and those of an earlier attempt stay."""
        chunks, held = locate_chunks(new.chunks), set(origin.chunks)
        size = _PART_BYTES_MIN
        while size * limits.S3_PARTS_MAX < new.size:  # doubled, so that it seldom changes while a file grows
            size *= 2
        name = blake3(msgspec.msgpack.encode((place["Key"], headers))).hexdigest(16)
        upload, etags = await self._begin(name, place["Key"], headers)

        async def send(number: int) -> None:
            start, stop = (number - 1) * size, min(number * size, new.size)
            inside = _overlapping(chunks, start, stop)
            if held.issuperset(inside):
                how = {"CopySourceRange": f"bytes={start}-{stop - 1}", **origin.copy}
                answer = await self._bucket.call("upload_part_copy", PartNumber=number, **upload, **how)
                etags[number] = answer["CopyPartResult"]["ETag"]
                return
            async with self._in_memory:
                data = b"".join([await self._link.read(new.path, revision, chunk) for chunk in inside])
                body = await _body(data[start - inside[0].start : stop - inside[0].start])
                etags[number] = (await self._bucket.call("upload_part", PartNumber=number, **upload, **body))["ETag"]

        numbers = range(1, -(-new.size // size) + 1)
        await each([number for number in numbers if number not in etags], send, self._link.jobs)
        parts = [{"PartNumber": number, "ETag": etags[number]} for number in numbers]
        await self.change("complete_multipart_upload", MultipartUpload={"Parts": parts}, **place | upload)
        self._stored.record.uploads.pop(name, None)

    async def _begin(self, name: str, key: str, headers: Headers) -> tuple[Headers, dict[int, str]]:
        """Return the upload of a version, and the ETags of the parts that it has."""
        uploads, etags = self._stored.record.uploads, dict[int, str]()
        if name in uploads:
            upload = {"Key": key, "UploadId": uploads[name][1]}
            with suppress(NotFound):
                while True:
                    page = await self._bucket.call("list_parts", PartNumberMarker=max(etags, default=0), **upload)
                    etags |= {part["PartNumber"]: part["ETag"] for part in page.get("Parts", ())}
                    if not page.get("IsTruncated"):
                        return upload, etags
        uploads[name] = key, (await self._bucket.call("create_multipart_upload", Key=key, **headers))["UploadId"]
        await self._stored.save()
        return {"Key": key, "UploadId": uploads[name][1]}, {}

    async def drop_uploads(self) -> None:
        """Delete the unfinished uploads of versions that are not needed any more, as their parts cost money."""
        for name, (key, upload) in [*self._stored.record.uploads.items()]:
            with suppress(NotFound):
                await self._bucket.call("abort_multipart_upload", Key=key, UploadId=upload)
            del self._stored.record.uploads[name]


def _overlapping(chunks: Sequence[Chunk], start: int, stop: int) -> Sequence[Chunk]:
    """Return the chunks that have bytes from ``start`` up to ``stop``."""
    first = bisect_right(chunks, start, key=lambda chunk: chunk.start) - 1
    return chunks[first : bisect_left(chunks, stop, key=lambda chunk: chunk.start)]


async def _body(data: bytes) -> Headers:
    digest = (await asyncio.to_thread(hashlib.md5, data, usedforsecurity=False)).digest()
    return {"Body": data, "ContentMD5": base64.b64encode(digest).decode()}
