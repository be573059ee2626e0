"""The context of an authenticated S3 request, and the mapping of buckets and keys to paths."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping
from contextlib import contextmanager
from functools import lru_cache
from typing import Final, NamedTuple
from urllib.parse import quote

from raftfs import errors, limits, paths
from raftfs.client.gateway_client import DoorClient
from raftfs.errors import InvalidPath, RaftfsError
from raftfs.http import Response
from raftfs.limits import COMPONENT_BYTES_MAX
from raftfs.models import Entry
from raftfs.s3.auth.signature_v4 import Signer
from raftfs.s3.body import Content
from raftfs.s3.bucket_settings import Buckets, BucketSettings
from raftfs.s3.notify.position import PositionFile
from raftfs.s3.protocol import checksums, xml
from raftfs.s3.protocol.documents import DOCUMENTS
from raftfs.s3.protocol.errors import S3Error, from_store
from raftfs.s3.protocol.request import Request

OWNER: Final = "raftfs"
"""The nominal owner of all buckets and objects; S3 responses require one."""
OWNER_ELEMENT: Final[xml.Value] = {"ID": OWNER, "DisplayName": OWNER}
PARTS_MAX: Final = limits.S3_PARTS_MAX
KEY_BYTES_MAX: Final = 1024
XML_BYTES_MAX: Final = limits.S3_XML_BYTES_MAX
_PATHS: Final = "raftfs stores keys as paths, and a path cannot be both a file and a directory"
_BUCKET: Final = re.compile(r"[A-Za-z0-9._-]{1,255}")
PUBLIC: Final = "public-read"
"""The canned ACL that allows anonymous reads."""
_ACLS: Final = ("", "private", "bucket-owner-full-control", "bucket-owner-read", PUBLIC)
_OWN: Final = ("", f"id={OWNER}", f'id="{OWNER}"')
_CLASSES: Final = ("", "STANDARD", "REDUCED_REDUNDANCY", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING")
"""The accepted storage classes. None of them guarantees more than the store does."""


class Settings(NamedTuple):
    """The settings of an S3 gateway. ``domains`` are the host names for virtual-hosted requests (``BUCKET.DOMAIN``)."""

    region: str = "us-east-1"
    domains: tuple[str, ...] = ("localhost",)


class Call:
    """An authenticated request with everything that its handler needs.

    ``store`` uses the token of the request's access key, or is ``anonymous_store`` for an unsigned request. ``payload``
    is the signed ``x-amz-content-sha256``. ``defer`` runs a coroutine in the background. ``receivers`` maps the name of
    each notification receiver to the file that stores its delivery position.
    """

    def __init__(
        self, request: Request, store: DoorClient, everybody: DoorClient, signer: Signer, payload: str,
        buckets: Buckets, settings: Settings, later: Callable[[Coroutine[None, None, None]], None],
        receivers: Mapping[str, PositionFile],
    ) -> None:  # fmt: skip
        self.request, self.store, self.buckets, self.settings = request, store, buckets, settings
        self.everybody, self.receivers = everybody, receivers
        self._signer, self._payload, self.later = signer, payload, later
        self.bucket, self.key = request.bucket, request.key

    def __repr__(self) -> str:
        return f"<Call {self.request.method} {self.bucket}/{self.key}>"

    def check(self) -> None:
        """Raise S3Error if the ACL, storage class or expected owner in the headers is not supported."""
        if self.request.header("x-amz-acl") not in _ACLS or self.request.header("x-amz-grant-full-control") not in _OWN:
            raise S3Error("AccessControlListNotSupported")
        if self.request.header("x-amz-storage-class") not in _CLASSES:
            raise S3Error("InvalidStorageClass")
        for name in ("x-amz-expected-bucket-owner", "x-amz-source-expected-bucket-owner"):
            if self.request.header(name) not in ("", OWNER):
                raise S3Error("AccessDenied")

    @property
    def bucket_path(self) -> str:
        return bucket_path(self.bucket)

    @property
    def path(self) -> str:
        """The path of the object's file, or of its directory if the key ends with a slash."""
        return object_path(self.bucket, self.key)

    @property
    def is_folder(self) -> bool:
        return self.key.endswith("/")

    @property
    def location(self) -> str:
        above = f"/{self.bucket}" if self.request.in_path else ""
        return f"http://{self.request.host}{quote(f'{above}/{self.key}')}"

    @property
    def part_number(self) -> int:
        number = self.request.query.number("partNumber", 0, PARTS_MAX + 1)
        if not 1 <= number <= PARTS_MAX:
            raise S3Error("InvalidArgument", f"Part number must be an integer between 1 and {PARTS_MAX}, inclusive")
        return number

    def content(self, algorithm: str | None = None, source: AsyncIterator[bytes] | None = None) -> Content:
        """Return the body for reading and verification. See ``VerifiedBody`` for the parameters."""
        said = self.request.header("x-amz-checksum-algorithm")
        asked = checksums.known(said) if said else None
        content = Content(self.request, self._signer, self._payload, algorithm or asked, source)
        if asked not in (None, content.algorithm):
            raise S3Error(
                "InvalidRequest",
                f"The checksum provided does not use the algorithm given in x-amz-checksum-algorithm ({said})",
            )
        return content

    async def document(self, root: str, *, is_summed: bool = True) -> xml.Element:
        """Parse the body as XML with this root. Disable ``verify_checksum`` if checksum headers describe the object."""
        request = self.request if is_summed else self.request.without(checksums.HEADER)
        content = Content(request, self._signer, self._payload)
        if content.size is None:
            raise S3Error("MissingContentLength")
        if content.size > XML_BYTES_MAX:
            raise S3Error("MalformedXML", f"The request body exceeds the limit of {XML_BYTES_MAX} bytes")
        if not content.size:
            raise S3Error("MissingRequestBodyError")
        # Parse in a thread, because a large document would block all other requests.
        return await asyncio.to_thread(xml.parse, await content.read(), root, DOCUMENTS[root])

    async def missing(self, code: str = "NoSuchKey", bucket: str | None = None) -> S3Error:
        """Return NoSuchBucket if ``bucket`` (default: the request's) does not exist, otherwise the error ``code``."""
        bucket = self.bucket if bucket is None else bucket
        try:
            is_there = (await self.store.stat(bucket_path(bucket))).type == "directory"
        except errors.NotFound:
            is_there = False
        except RaftfsError as error:  # a client with access to only a part of a bucket cannot stat the bucket itself
            if isinstance(error, errors.Unauthorized) and self.store is not self.everybody:
                raise from_store(error) from None
            is_there = True
        if not is_there:
            return S3Error("NoSuchBucket", BucketName=bucket)
        return S3Error(code, Key=self.key)

    async def require_bucket(self) -> None:
        """Raise NoSuchBucket if the bucket does not exist."""
        if (found := await self.missing()).code == "NoSuchBucket":
            raise found

    async def stat(self) -> Entry:
        """Return the entry of the requested object, or raise NoSuchKey or NoSuchBucket."""
        try:
            entry = await self.store.stat(self.path)
        except (errors.NotFound, errors.NotADirectory):
            raise await self.missing() from None
        if (entry.type == "directory") != self.is_folder:
            raise await self.missing()
        return entry

    async def settings_of(self, path: str) -> BucketSettings:
        """Return the settings of the bucket that contains ``path``."""
        return await self.buckets.read(f"/{path.split('/')[1]}")

    async def version_header(self, entry: Entry, bucket: str | None = None) -> dict[str, str]:
        """Return the object's version id header, or no header if ``bucket`` (default: the request's) is unversioned."""
        settings = await self.settings_of(self.bucket_path if bucket is None else bucket_path(bucket))
        return settings.version_header(entry)

    async def written_header(self, revision: int) -> dict[str, str]:
        """Return the version id header for an object just written, or no header unless versioning is enabled."""
        settings = await self.settings_of(self.bucket_path)
        return {"x-amz-version-id": str(revision)} if settings.keeps_versions else {}


def answer(root: str, content: xml.Value, *, status: int = 200, headers: dict[str, str] | None = None) -> Response:
    return Response(xml.render(root, content), status=status, headers=headers, content_type="application/xml")


def is_bucket(name: str) -> bool:
    """Return True if a top-level directory with this name counts as a bucket."""
    return _BUCKET.fullmatch(name) is not None and name not in (".", "..")


@lru_cache(1024)
def bucket_path(bucket: str) -> str:
    if not is_bucket(bucket):
        raise S3Error("InvalidBucketName", BucketName=bucket)
    return f"/{bucket}"


def object_path(bucket: str, key: str) -> str:
    """Return an object's path, or raise S3Error if the key cannot be one. Like MinIO, drop one leading slash."""
    above, relative = bucket_path(bucket), key.removeprefix("/")
    if paths.is_usual(path := f"{above}/{relative}"):
        return path
    if len(key.encode()) > KEY_BYTES_MAX:
        raise S3Error("KeyTooLongError", Size=str(len(key.encode())), MaxSizeAllowed=str(KEY_BYTES_MAX))
    names = relative.removesuffix("/").split("/")
    if any(len(name.encode()) > COMPONENT_BYTES_MAX for name in names):
        raise S3Error(
            "KeyTooLongError", f"Each slash-separated component of a key is limited to {COMPONENT_BYTES_MAX} bytes"
        )
    if any(name in ("", ".", "..") for name in names):
        raise S3Error(
            "InvalidArgument",
            "raftfs stores keys as paths, so a key cannot have an empty component (as in a//b), or . or .. as a "
            "component",
            Key=key,
        )
    try:
        return paths.normalize(path)
    except InvalidPath as error:
        raise S3Error("InvalidArgument", error.detail, Key=key) from None


def directory_of(bucket: str, prefix: str) -> str | None:
    """Return the deepest directory that contains all keys with this prefix, or None if no key can have the prefix.
    Prefixes are compared byte for byte, without normalization: no key starts with ``users//`` or ``/``."""
    above = bucket_path(bucket)
    folder, slash, _ = prefix.rpartition("/")
    path = above + slash + folder
    try:
        return path if paths.normalize(path) == path else None
    except InvalidPath:
        return None


@contextmanager
def translated(key: str) -> Iterator[None]:
    """Translate the store errors raised by a write to ``key`` into S3Error."""
    try:
        yield
    except errors.IsADirectory:
        raise S3Error("InvalidRequest", f"Other keys use this key as a directory: {_PATHS}", Key=key) from None
    except errors.NotADirectory:
        raise S3Error(
            "InvalidRequest", f"A parent directory of this key already exists as an object: {_PATHS}", Key=key
        ) from None
    except (errors.PreconditionFailed, errors.AlreadyExists) as error:
        condition = "If-None-Match" if isinstance(error, errors.AlreadyExists) else "If-Match"
        raise S3Error("PreconditionFailed", error.detail, Condition=condition) from None
    except RaftfsError as error:
        raise from_store(error) from None
