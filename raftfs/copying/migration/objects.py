"""Reads the attributes and the data of the source's versions, as portable records."""

import asyncio
import hashlib
import re
import time
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import aclosing, contextmanager
from typing import Final

from msgspec.structs import replace

from raftfs import errors, limits
from raftfs.client.checksums import UPLOAD_KEY
from raftfs.client.http.body import SeekableBody
from raftfs.common.http.proxies import Headers
from raftfs.copying.migration import acls
from raftfs.copying.migration.listing import ListedVersion, malformed_response, parse_time_ms
from raftfs.copying.migration.report import IMPORTER, ImportRun
from raftfs.copying.migration.settings import SourceBucket
from raftfs.copying.migration.source import SourceError, SourceResponse
from raftfs.copying.portable.version_writer import Content
from raftfs.copying.portable.versions import VersionObjectLock, VersionRecord
from raftfs.interfaces.s3.operations.objects import parse_tagging
from raftfs.interfaces.s3.protocol import attributes, checksums, lock_headers, xml
from raftfs.interfaces.s3.protocol.attributes import Checksums
from raftfs.interfaces.s3.protocol.documents import SCHEMAS
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.request import decode_text

VERSION_ERRORS: Final = (errors.NotFound, errors.Forbidden, errors.CorruptData)
"""What ``ObjectReader`` raises if it cannot read or represent one version. The writer skips only that version."""

_MD5_PATTERN: Final = re.compile(r"[0-9a-f]{32}")
_MULTIPART_PATTERN: Final = re.compile(r"[0-9a-f]{32}-([1-9][0-9]{0,4})")
_ENCRYPTION_HEADER: Final = "x-amz-server-side-encryption"
_CUSTOMER_KEY_HEADER: Final = "x-amz-server-side-encryption-customer-algorithm"
_WITH_CHECKSUMS: Final = {"x-amz-checksum-mode": "ENABLED"}
_PERMISSIONS: Final = {
    "tagging": "s3:GetObjectTagging and s3:GetObjectVersionTagging",
    "retention": "s3:GetObjectRetention",
    "legal-hold": "s3:GetObjectLegalHold",
}
_CHANGED: Final = "it was changed or deleted at the source during this run; run the import again"
_WRONG_MD5: Final = "the data that the source returns does not match its ETag"


class ObjectReader:
    """Reads the versions of one bucket, with at most ``run.jobs`` requests at a time besides large downloads."""

    def __init__(self, run: ImportRun, bucket: SourceBucket) -> None:
        self._run = run
        self._bucket = bucket
        self._requests = asyncio.Semaphore(run.jobs)
        self._has_tags = True
        self._has_checked_permissions = False
        self.has_seen_encryption = False

    def partial_record(self, version: ListedVersion, *, is_last: bool) -> VersionRecord:
        return VersionRecord(
            path=f"{self._bucket.path}/{version.key}",
            modified_ms=version.modified_ms,
            version_id=version.id,
            is_marker=version.is_marker,
            is_current=is_last and not version.is_marker,
            size=version.size,
            etag="" if version.is_marker else version.etag,
            author=IMPORTER,
            is_partial=not version.is_marker,
        )

    async def check_permissions_once(self, versions: Sequence[ListedVersion]) -> None:
        """Raise SourceError if the access key may not read tags or locks, which S3 would then omit from its responses
        without an error. Only the first version with data is checked."""
        if self._has_checked_permissions:
            return
        version = next((one for one in versions if not one.is_marker), None)
        if version is None:
            return
        self._has_checked_permissions = True
        for subresource in _PERMISSIONS if self._bucket.has_locks else ["tagging"]:
            try:
                await self._request("GET", version.key, version.id, {subresource: ""})
            except SourceError as error:
                if error.is_denied:
                    advice = f"its access key needs {_PERMISSIONS[subresource]}"
                    raise SourceError(error.status, error.code, advice) from None
                if error.is_not_implemented and subresource == "tagging":
                    self._has_tags = False

    def is_listed_as_unchanged(self, version: ListedVersion, stored: VersionRecord) -> bool:
        """Return True if the listing alone shows that a copy has the version's tags, lock and user metadata."""
        headers = version.headers
        if headers is None:
            return False
        self.has_seen_encryption |= _ENCRYPTION_HEADER in headers
        try:
            metadata = attributes.metadata_from_headers(headers) | _tags_as_metadata(version.tags)
            lock = self._parse_lock(headers)
        except S3Error, SourceError:
            return False
        return (
            attributes.user_metadata_and_tags(metadata) == attributes.user_metadata_and_tags(stored.metadata)
            and _content_type(headers) == stored.content_type
            and (lock == active_lock(stored.lock) or not self._bucket.has_locks)
        )

    async def exists(self, key: str, version_id: str | None) -> bool:
        """Return False only if the source confirms that it has no such version or marker. Raises VERSION_ERRORS."""
        with _translating_errors():
            try:
                await self._request("HEAD", key, version_id)
            except SourceError as error:
                if error.status == 404:
                    return False
                if error.status != 405:  # a delete marker
                    raise
        return True

    async def describe(self, version: ListedVersion, partial: VersionRecord) -> VersionRecord:
        """Return the complete record of a version. Raises VERSION_ERRORS."""
        record, _ = await self._fetch("HEAD", version, partial)
        return record

    async def read(self, version: ListedVersion, partial: VersionRecord) -> Content:
        """Return the complete record and the data of a version. This and the body raise VERSION_ERRORS."""
        is_small = version.size <= limits.CLIENT_BLOCK_BYTES
        record, response = await self._fetch("GET" if is_small else "HEAD", version, partial)
        # The ETag of an encrypted object need not be the MD5 of its data.
        has_md5 = _MD5_PATTERN.fullmatch(version.etag) is not None and _ENCRYPTION_HEADER not in response.headers
        if not is_small:
            return Content(_ObjectBody(self._run, record.path, version, has_md5=has_md5), record)
        self._run.report.read_bytes += len(response.body)
        if len(response.body) != version.size:
            raise errors.CorruptData("the data that the source returns does not have the listed size")
        if has_md5 and hashlib.md5(response.body, usedforsecurity=False).hexdigest() != version.etag:
            raise errors.CorruptData(_WRONG_MD5)
        return Content(response.body, record)

    async def _fetch(
        self, method: str, version: ListedVersion, partial: VersionRecord
    ) -> tuple[VersionRecord, SourceResponse]:
        if version.headers is not None and _CUSTOMER_KEY_HEADER in version.headers:
            raise errors.Forbidden("it is encrypted with a key that only its client has (SSE-C)")
        with _translating_errors():
            response = await self._request(method, version.key, version.id, headers=_WITH_CHECKSUMS)
            headers = response.headers
            if headers.get("ETag", "").strip('"') != version.etag:
                raise errors.NotFound(_CHANGED)
            self.has_seen_encryption |= _ENCRYPTION_HEADER in headers
            metadata = attributes.metadata_from_headers(headers)
            metadata |= _tags_as_metadata(await self._read_tags(version, headers, method))
            if not version.key.endswith("/") and version.etag:
                metadata |= await self._read_checksums_and_parts(version, headers)
            record = replace(
                partial,
                content_type=_content_type(headers),
                metadata=metadata,
                public=partial.is_current and await self._is_public(version),
                lock=self._parse_lock(headers),
                is_partial=False,
            )
        _check_limits(record)
        return record, response

    async def _read_tags(self, version: ListedVersion, headers: Headers, method: str) -> dict[str, str]:
        count = headers.get("x-amz-tagging-count", "0")
        if version.headers is not None and count == str(len(version.tags)):
            return version.tags
        is_counted = method == "GET" or self._run.source.is_minio  # some stores do not count tags for HEAD
        if not self._has_tags or (is_counted and count == "0"):
            return {}
        response = await self._request("GET", version.key, version.id, {"tagging": ""})
        return parse_tagging(xml.parse(response.body, "Tagging", SCHEMAS["Tagging"]))

    async def _read_checksums_and_parts(self, version: ListedVersion, headers: Headers) -> dict[str, str]:
        sums = _parse_checksums(version.etag, headers)
        # Garage returns a checksum of the parts' checksums, even for one part, in the form of a checksum of the data.
        # Clients that compare it with the data would reject the object.
        is_ambiguous = (
            _MULTIPART_PATTERN.fullmatch(version.etag) is not None
            and sums.checksum_type == "FULL_OBJECT"
            and "x-amz-checksum-type" not in headers
            and not self._run.source.is_minio
        )
        if is_ambiguous:
            sums = Checksums(version.etag)
        parts = await self._read_parts(version, with_checksums=not is_ambiguous)
        return attributes.checksums_to_metadata(sums, version.size) | parts

    async def _read_parts(self, version: ListedVersion, *, with_checksums: bool) -> dict[str, str]:
        """Return the metadata that lets clients request single parts, if the source reveals their sizes."""
        match = _MULTIPART_PATTERN.fullmatch(version.etag)
        if match is None:
            return {}
        parts = []
        for number in range(1, int(match[1]) + 1):
            try:
                query = {"partNumber": str(number)}
                response = await self._request("HEAD", version.key, version.id, query, _WITH_CHECKSUMS)
            except SourceError as error:
                if error.status in (400, 416) or error.is_not_implemented:
                    return {}
                raise
            size = int(response.headers.get("Content-Length", "0"))
            parts.append((size, _parse_checksums("", response.headers) if with_checksums else Checksums("")))
        if sum(size for size, _ in parts) != version.size:
            return {}
        metadata = attributes.parts_to_metadata(parts, "")
        del metadata[UPLOAD_KEY]
        return metadata

    async def _is_public(self, version: ListedVersion) -> bool:
        if not self._bucket.honors_acls:
            return False
        acl = acls.parse_acl((await self._request("GET", version.key, version.id, {"acl": ""})).body)
        if acl.has_other_grants:
            self._run.add_difference("ACL", f"{self._bucket.name}/{version.key}", acls.OTHER_GRANTS)
        if acl.is_public and self._bucket.may_deny_reads:
            self._run.add_difference("ACL", f"{self._bucket.name}/{version.key}", acls.MAY_BE_DENIED)
            return False
        return acl.is_public

    def with_skipped_acl(self, record: VersionRecord, *, is_copy_public: bool) -> VersionRecord:
        """Return the record for a version that has a copy. Like any skipped setting, its ACL stays as it is."""
        if self._run.skips(self._bucket.name, "acl"):
            return replace(record, public=is_copy_public)
        return record

    def _parse_lock(self, headers: Headers) -> VersionObjectLock | None:
        if not self._bucket.has_locks:
            return None
        mode, date, hold = (headers.get(name, "") for name in lock_headers.NAMES)
        lock = VersionObjectLock(legal_hold=hold.upper() == "ON")
        if mode:
            if mode.upper() not in lock_headers.MODES:
                raise malformed_response(f"{mode!r} is not a retention mode")
            lock = replace(lock, mode=lock_headers.MODES[mode.upper()], retain_until_ms=parse_time_ms(date))
        return active_lock(lock)

    async def _request(
        self,
        method: str,
        key: str,
        version_id: str | None,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> SourceResponse:
        parameters = {**(query or {}), **version_query(version_id)}
        async with self._requests:
            return await self._run.source.request(method, f"{self._bucket.path}/{key}", parameters, headers)


class _ObjectBody(SeekableBody):
    """The data of a large version. If its ETag is an MD5, the last piece is withheld unless the data matches."""

    def __init__(self, run: ImportRun, path: str, version: ListedVersion, *, has_md5: bool) -> None:
        self.size = version.size
        self._run = run
        self._path = path
        self._version = version
        self._md5 = hashlib.md5(usedforsecurity=False) if has_md5 else None
        self._read_until = 0  # a retried upload reads some bytes again

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        if start > self._read_until:  # the cluster already has the beginning
            self._md5 = None
            self._read_until = start
        version = self._version
        pieces = self._run.source.stream(self._path, version_query(version.id), version.etag, self.size, start)
        with _translating_errors():
            async with aclosing(pieces):
                async for piece in pieces:
                    self._record_new_bytes(piece[self._read_until - start :])
                    start += len(piece)
                    if start == self.size and self._md5 is not None and self._md5.hexdigest() != version.etag:
                        raise errors.CorruptData(_WRONG_MD5)
                    yield piece

    def _record_new_bytes(self, data: bytes) -> None:
        self._read_until += len(data)
        self._run.report.read_bytes += len(data)
        if self._md5 is not None:
            self._md5.update(data)


def active_lock(lock: VersionObjectLock | None) -> VersionObjectLock | None:
    """Return what still protects a version. A retention that has ended is not imported."""
    if lock is None or (lock.retain_until_ms or 0) > time.time() * 1000:
        return lock
    return VersionObjectLock(legal_hold=True) if lock.legal_hold else None


def version_query(version_id: str | None) -> dict[str, str]:
    return {} if version_id is None else {"versionId": version_id}


def _tags_as_metadata(tags: Mapping[str, str]) -> dict[str, str]:
    return attributes.tags_to_metadata(dict(sorted(tags.items())))  # MinIO's order varies


def _content_type(headers: Headers) -> str:
    return decode_text(headers.get("Content-Type", "")) or attributes.DEFAULT_CONTENT_TYPE


def _parse_checksums(etag: str, headers: Headers) -> Checksums:
    for algorithm in checksums.ALGORITHMS:
        if value := headers.get(checksums.HEADER_PREFIX + algorithm):
            return Checksums(etag, algorithm, value, "COMPOSITE" if "-" in value else "FULL_OBJECT")
    return Checksums(etag)


def _check_limits(record: VersionRecord) -> None:
    """The cluster would reject these too, but a dry run must find them."""
    content_type = record.content_type or ""
    if len(content_type) > limits.CONTENT_TYPE_BYTES_MAX or not (content_type.isascii() and content_type.isprintable()):
        raise errors.Forbidden(
            f"raftfs limits a content type to {limits.CONTENT_TYPE_BYTES_MAX} printable ASCII characters"
        )
    size = sum(len(key.encode()) + len(value.encode()) for key, value in record.metadata.items())
    if len(record.metadata) > limits.METADATA_KEYS_MAX or size > limits.METADATA_BYTES_MAX:
        raise errors.Forbidden(
            f"raftfs limits metadata to {limits.METADATA_KEYS_MAX} keys and {limits.METADATA_BYTES_MAX} bytes"
        )


@contextmanager
def _translating_errors() -> Iterator[None]:
    try:
        yield
    except S3Error as error:
        raise errors.Forbidden(f"raftfs cannot store its attributes: {error.message}") from None
    except SourceError as error:
        if error.status in (404, 412):
            raise errors.NotFound(_CHANGED) from None
        if error.is_denied:
            raise errors.Forbidden(f"the source denies access to it ({error})") from None
        raise errors.CorruptData(f"the source cannot return it ({error})") from None
