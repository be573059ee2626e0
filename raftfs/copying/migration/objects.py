"""Reads the attributes and the data of the source's versions, as portable records."""

import asyncio
import functools
import re
import time
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import aclosing, contextmanager
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftfs import errors, limits
from raftfs.client.checksums import UPLOAD_KEY
from raftfs.client.http.body import SeekableBody
from raftfs.common.disk.file_attributes import S3_SUMS
from raftfs.common.http.proxies import Headers
from raftfs.common.protocol.attribute_checks import check_content_type, check_metadata
from raftfs.copying.migration import acls
from raftfs.copying.migration.listing import ListedVersion, malformed_response, parse_time_ms
from raftfs.copying.migration.report import IMPORTER, ImportRun
from raftfs.copying.migration.settings import NOT_ENCRYPTED, SourceBucket
from raftfs.copying.migration.source import SourceError, SourceResponse
from raftfs.copying.portable.version_writer import Content
from raftfs.copying.portable.versions import VersionObjectLock, VersionRecord
from raftfs.interfaces.s3.operations.objects import parse_tagging
from raftfs.interfaces.s3.protocol import attributes, checksums, lock_headers, xml
from raftfs.interfaces.s3.protocol.attributes import Checksums
from raftfs.interfaces.s3.protocol.documents import SCHEMAS
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.lifecycle import DAY_S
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
# A release that does not know this request returns the data instead, so the range limits that.
_PART_ATTRIBUTES: Final = {"x-amz-object-attributes": "ObjectParts", "x-amz-max-parts": "10000", "range": "bytes=0-0"}


class ObjectReader:
    """Reads the versions of one bucket, with at most ``run.jobs`` requests at a time besides large downloads."""

    def __init__(self, run: ImportRun, bucket: SourceBucket) -> None:
        self._run = run
        self._bucket = bucket
        self._requests = asyncio.Semaphore(run.jobs)
        self._has_tags = True
        self._has_checked_permissions = False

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
        version = next((one for one in versions if not one.is_marker), None)
        if version is None or self._has_checked_permissions:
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
        try:
            metadata = attributes.metadata_from_headers(headers) | _tags_as_metadata(version.tags)
            lock = self._parse_lock(headers)
        except S3Error, SourceError:
            return False
        return (
            attributes.user_metadata_and_tags(metadata) == attributes.user_metadata_and_tags(stored.metadata)
            and _content_type(headers) == stored.content_type
            and ((lock or VersionObjectLock()) == stored.active_lock or not self._bucket.has_locks)
        )

    async def exists(self, key: str, version_id: str | None) -> bool:
        """Return False only if the source confirms that it has no such version or marker. Raises VERSION_ERRORS."""
        with _translating_errors():
            try:
                await self._request("HEAD", key, version_id)
            except SourceError as error:
                if error.status not in (404, 405):
                    raise
                return error.status == 405  # a delete marker
        return True

    async def describe(
        self, version: ListedVersion, partial: VersionRecord, copy: VersionRecord | None = None
    ) -> VersionRecord:
        """Return the complete record of a version, with the checksums and parts of its copy. Raises VERSION_ERRORS."""
        with _translating_errors():
            record, _ = await self._fetch("HEAD", version, partial)
            if copy is not None and copy.stored_etag == version.etag:
                record.metadata.update({key: copy.metadata[key] for key in S3_SUMS if key in copy.metadata})
            self._check_limits(record)
        return record

    async def read(self, version: ListedVersion, partial: VersionRecord) -> Content:
        """Return the complete record and the data of a version. This and the body raise VERSION_ERRORS.
        In a dry run, the data is always a stream, so that nothing is downloaded unless it is read."""
        is_streamed = version.size > (0 if self._run.mode == "dry-run" else limits.CLIENT_BLOCK_BYTES)
        with _translating_errors():
            record, response = await self._fetch("HEAD" if is_streamed else "GET", version, partial)
            if _ENCRYPTION_HEADER in response.headers and not self._run.skips(self._bucket.name, "encryption"):
                raise errors.Forbidden(f"it is left out, because {NOT_ENCRYPTED}")
            if is_streamed:  # HEAD succeeds even if the data is archived, or its encryption key is unavailable
                await self._request("GET", version.key, version.id, headers={"range": "bytes=0-0"})
            sums = self._checksums(version, response.headers)
            parts = await self._read_parts(version, with_checksums=bool(sums.algorithm))
            if parts:
                record.metadata.update(attributes.parts_to_metadata(parts, ""))
                del record.metadata[UPLOAD_KEY]
            digest = self._expected_digest(sums, [size for size, _ in parts], response.headers)
            self._check_limits(record)
        body = _ObjectBody(self._run, record.path, version, digest)
        if is_streamed:
            return Content(body, record)
        if len(response.body) != version.size:
            raise errors.CorruptData("the data that the source returns does not have the listed size")
        body.check_next(response.body)
        return Content(response.body, record)

    async def _fetch(
        self, method: str, version: ListedVersion, partial: VersionRecord
    ) -> tuple[VersionRecord, SourceResponse]:
        """Return the record without the sizes and checksums of the parts, which cost one request each."""
        if version.headers is not None and _CUSTOMER_KEY_HEADER in version.headers:
            raise errors.Forbidden("it is encrypted with a key that only its client has (SSE-C)")
        response = await self._request(method, version.key, version.id, headers=_WITH_CHECKSUMS)
        headers = response.headers
        if headers.get("ETag", "").strip('"') != version.etag:
            raise errors.NotFound(_CHANGED)
        metadata = attributes.metadata_from_headers(headers)
        metadata |= _tags_as_metadata(await self._read_tags(version, headers, method))
        if not version.key.endswith("/") and version.etag:
            metadata |= attributes.checksums_to_metadata(self._checksums(version, headers), version.size)
        record = replace(
            partial,
            content_type=_content_type(headers),
            metadata=metadata,
            public=partial.is_current and await self._is_public(version),
            lock=self._parse_lock(headers),
            is_partial=False,
        )
        return record, response

    def _check_limits(self, record: VersionRecord) -> None:
        """Make the cluster's checks in advance, because a dry run sends it nothing."""
        check_content_type(record.content_type)
        check_metadata(record.metadata)
        remaining_s = ((record.lock and record.lock.retain_until_ms) or 0) / 1000 - time.time()
        if reason := self._run.why_not_retained(remaining_s / DAY_S):
            raise errors.Forbidden(reason)

    async def _read_tags(self, version: ListedVersion, headers: Headers, method: str) -> dict[str, str]:
        count = headers.get("x-amz-tagging-count", "0")
        if version.headers is not None and count == str(len(version.tags)):
            return version.tags
        is_counted = method == "GET" or self._run.source.is_minio  # some stores do not count tags for HEAD
        if not self._has_tags or (is_counted and count == "0"):
            return {}
        response = await self._request("GET", version.key, version.id, {"tagging": ""})
        return parse_tagging(xml.parse(response.body, "Tagging", SCHEMAS["Tagging"]))

    def _checksums(self, version: ListedVersion, headers: Headers) -> Checksums:
        sums = _parse_checksums(version.etag, headers)
        # Garage returns a checksum of the parts' checksums, even for one part, in the form of a checksum of the data.
        # Clients that compare it with the data would reject the object.
        kind = headers.get("x-amz-checksum-type", "FULL_OBJECT" if self._run.source.is_minio else "")
        is_ambiguous = sums.checksum_type == "FULL_OBJECT" != kind and _MULTIPART_PATTERN.fullmatch(version.etag)
        return Checksums(version.etag) if is_ambiguous else sums

    def _expected_digest(self, sums: Checksums, part_sizes: list[int], headers: Headers) -> _Digest | None:
        """Return the checksum, or else the MD5 in the ETag, if it can be computed from the data."""
        if sums.checksum_type == "FULL_OBJECT" or (sums.algorithm and part_sizes):
            value = checksums.decode(sums.algorithm, sums.checksum.partition("-")[0])
            return _Digest("checksum", sums.algorithm, value, part_sizes if "-" in sums.checksum else [])
        # On AWS, which encrypts every object, AES256 leaves the ETag as it is. Other encryption, and MinIO's, does not.
        encryption = headers.get(_ENCRYPTION_HEADER)
        has_md5 = encryption is None or (encryption == "AES256" and not self._run.source.is_minio)
        if has_md5 and (part_sizes or _MD5_PATTERN.fullmatch(sums.etag)):
            return _Digest("ETag", "md5", bytes.fromhex(sums.etag.partition("-")[0]), part_sizes)
        return None

    async def _read_parts(self, version: ListedVersion, *, with_checksums: bool) -> list[tuple[int, Checksums]]:
        """Return the size and the checksum of each part of a multipart object, if the source reveals them."""
        match = _MULTIPART_PATTERN.fullmatch(version.etag)
        if match is None:
            return []
        request = functools.partial(self._request, key=version.key, version_id=version.id)
        parts = []
        try:
            if self._run.source.is_seaweedfs:  # its HEAD ignores partNumber
                response = await request("GET", query={"attributes": ""}, headers=_PART_ATTRIBUTES)
                parts = [(int(size), Checksums("")) for size in re.findall(rb"<Size>(\d+)<", response.body)]
            for number in range(len(parts), int(match[1])):
                response = await request("HEAD", query={"partNumber": str(number + 1)}, headers=_WITH_CHECKSUMS)
                size = int(response.headers.get("Content-Length", "0"))
                parts.append((size, _parse_checksums("", response.headers) if with_checksums else Checksums("")))
        except SourceError as error:
            if error.status not in (400, 416) and not error.is_not_implemented:
                raise
            return []
        return parts if sum(size for size, _ in parts) == version.size else []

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
        return replace(record, public=is_copy_public) if self._run.skips(self._bucket.name, "acl") else record

    def _parse_lock(self, headers: Headers) -> VersionObjectLock | None:
        if not self._bucket.has_locks:
            return None
        mode, date, hold = (headers.get(name, "") for name in lock_headers.NAMES)
        lock = VersionObjectLock(legal_hold=hold.upper() == "ON")
        if mode:
            if mode.upper() not in lock_headers.MODES:
                raise malformed_response(f"{mode!r} is not a retention mode")
            lock = replace(lock, mode=lock_headers.MODES[mode.upper()], retain_until_ms=parse_time_ms(date))
        return lock.active_part()  # a retention that has ended is not imported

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


class _Digest(NamedTuple):
    """The value in an ETag or a checksum. With ``part_sizes``, it is the digest of the parts' digests."""

    name: str
    algorithm: str
    value: bytes
    part_sizes: list[int]


class _ObjectBody(SeekableBody):
    """The data of a version. The last piece is withheld unless the data matches its digest."""

    def __init__(self, run: ImportRun, path: str, version: ListedVersion, digest: _Digest | None) -> None:
        self.size = version.size
        self._run = run
        self._path = path
        self._version = version
        self._digest = digest
        self._checked_bytes = 0

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        if start == 0:  # otherwise an upload resumes, and the check continues where it was
            self._checked_bytes = 0
        offset = min(start, self._checked_bytes)
        version = self._version
        pieces = self._run.source.stream(self._path, version_query(version.id), version.etag, self.size, offset)
        with _translating_errors():
            async with aclosing(pieces):
                async for piece in pieces:
                    self.check_next(piece[self._checked_bytes - offset :])
                    if needed := piece[max(0, start - offset) :]:
                        yield needed
                    offset += len(piece)

    def check_next(self, data: bytes) -> None:
        self._run.report.read_bytes += len(data)
        digest = self._digest
        if digest is not None and self._checked_bytes == 0:
            self._hasher = checksums.new_object_hasher(digest.algorithm, digest.part_sizes)
        self._checked_bytes += len(data)
        if digest is not None:
            self._hasher.update(data)
            if self._checked_bytes == self.size and self._hasher.digest() != digest.value:
                raise errors.CorruptData(f"the data that the source returns does not match its {digest.name}")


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


@contextmanager
def _translating_errors() -> Iterator[None]:
    try:
        yield
    except S3Error as error:
        raise errors.Forbidden(f"raftfs cannot store its attributes: {error.message}") from None
    except (errors.InvalidRequest, errors.TooLarge) as error:
        raise errors.Forbidden(f"raftfs cannot store its attributes: {error.detail}") from None
    except SourceError as error:
        if error.code == "InvalidObjectState":
            raise errors.Forbidden("it is archived; restore it at the source, and run the import again") from None
        if error.status in (404, 412):
            raise errors.NotFound(_CHANGED) from None
        if error.is_denied:
            raise errors.Forbidden(f"the source denies access to it ({error})") from None
        raise errors.CorruptData(f"the source cannot return it ({error})") from None
