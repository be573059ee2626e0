"""The context of an authenticated S3 request, and the mapping of buckets and keys to paths."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from copy import copy
from functools import cached_property, lru_cache
from typing import Final, NamedTuple
from urllib.parse import quote

from raftfs import errors, limits
from raftfs.client.gateway_client import GatewayClient
from raftfs.common import paths, permissions
from raftfs.common.http import Response
from raftfs.common.http.proxies import is_forwarded_from_https
from raftfs.common.protocol.misses import Miss
from raftfs.common.thread_pool import to_thread
from raftfs.errors import InvalidPath, RaftfsError
from raftfs.interfaces.s3.auth.signature_v4 import ANONYMOUS_SIGNER, Signer
from raftfs.interfaces.s3.body import VerifiedBody
from raftfs.interfaces.s3.bucket_settings import BucketSettings, BucketSettingsCache, new_version_header
from raftfs.interfaces.s3.notify.position import DeliveryPositionFile
from raftfs.interfaces.s3.protocol import checksums, lock_headers, xml
from raftfs.interfaces.s3.protocol.attributes import OWNER_ID
from raftfs.interfaces.s3.protocol.documents import SCHEMAS
from raftfs.interfaces.s3.protocol.errors import S3Error, directory_lock_error, to_s3_error
from raftfs.interfaces.s3.protocol.lifecycle import DAY_S
from raftfs.interfaces.s3.protocol.request import S3Request, is_bucket_name
from raftfs.limits import COMPONENT_BYTES_MAX
from raftfs.models import Entry, Grant, ObjectLockRequest, Whoami

S3_XML_BYTES_MAX: Final = 2 * 1024 * 1024
S3_FORCED_DELETE_S_MAX: Final = 20.0  # a forced delete that takes longer asks its client to repeat the request

OWNER_ELEMENT: Final[xml.Value] = {"ID": OWNER_ID, "DisplayName": OWNER_ID}
PARTS_MAX: Final = limits.S3_PARTS_MAX
KEY_BYTES_MAX: Final = 1024
_PATH_CONFLICT_HINT: Final = "raftfs stores keys as paths, and a path cannot be both a file and a directory"
PUBLIC_READ: Final = "public-read"
"""The canned ACL that allows anonymous reads."""
_ACCEPTED_ACLS: Final = ("", "private", "bucket-owner-full-control", "bucket-owner-read", PUBLIC_READ)
_OWNER_GRANTS: Final = ("", f"id={OWNER_ID}", f'id="{OWNER_ID}"')
_STORAGE_CLASSES: Final = ("", "STANDARD", "REDUCED_REDUNDANCY", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING")
"""The accepted storage classes. None of them guarantees more than the store does."""


class S3GatewaySettings(NamedTuple):
    """The settings of an S3 gateway. ``domains`` are the host names for virtual-hosted requests (``BUCKET.DOMAIN``)."""

    region: str = "us-east-1"
    domains: tuple[str, ...] = ("localhost",)
    lifecycle_day_s: int = DAY_S  # this and the next two are lower in tests
    listeners_max: int = limits.S3_LISTENERS_MAX
    forced_delete_s_max: float = S3_FORCED_DELETE_S_MAX
    uses_tls: bool = False  # set by the server
    local_read_concurrency: int = limits.LOCAL_READ_BUSY_READS_DEFAULT  # see ``S3FastPath._is_busy``


class S3Call:
    """An authenticated request with everything that its handler needs.

    ``store`` uses the token of the request's access key, or is ``anonymous_store`` for an unsigned request. ``payload``
    is the signed ``x-amz-content-sha256``. ``receivers`` maps the name of each notification receiver to the file that
    stores its delivery position. ``gateway_store`` uses the gateway's own token.
    """

    def __init__(
        self,
        request: S3Request,
        store: GatewayClient,
        anonymous_store: GatewayClient,
        signer: Signer,
        payload: str,
        buckets: BucketSettingsCache,
        settings: S3GatewaySettings,
        receivers: Mapping[str, DeliveryPositionFile],
        gateway_store: GatewayClient,
        probe: GatewayClient,
    ) -> None:
        self.request, self.store, self.bucket_cache, self.settings = request, store, buckets, settings
        self.anonymous_store, self.receivers, self.gateway_store = anonymous_store, receivers, gateway_store
        self.probe = probe
        self._signer = signer
        self._payload = payload
        self.bucket, self.key = request.bucket, request.key
        self.writes_public = False  # whether the version that this request creates gets the public flag
        self.grants: list[Grant] | None = None
        """Those of a restricted key, which may be outdated: only ``current_grants`` may decide what is revealed."""
        self.is_authorized = False  # whether the gateway has found the operation's actions among them
        self.confirm_grants: Callable[[], Awaitable[list[Grant]]] | None = None  # set while ``grants`` are only assumed
        self.key_store = store  # ``store`` may be replaced by another view

    def __repr__(self) -> str:
        return f"<S3Call {self.request.method} {self.bucket}/{self.key}>"

    def for_request(self, request: S3Request) -> S3Call:
        """Return a call with the same credentials for another request in the same bucket."""
        other = copy(self)
        other.request = request
        other.key = request.key
        other.writes_public = False
        other.is_authorized = False
        vars(other).pop("requested_lock", None)  # a cached property
        return other

    def for_lookups(self) -> S3Call:
        """Return a call for the lookups that the operation needs, such as that of the object whose tags it changes.
        A restricted key may be unable to make them, so this uses the gateway's token once the operation is authorized.
        Never write with it, and reveal only what the operation is meant to return."""
        if not self.is_authorized:
            return self
        other = copy(self)
        other.store = self.gateway_store
        return other

    async def fetch_grants(self) -> list[Grant]:
        """Return the key's current grants. This counts as a use of the key and against its rate limit, and fails if the
        key is revoked."""
        store = self.key_store
        try:
            known = await store.fetch_grants()
        except RaftfsError:
            store.last_grants = None
            raise
        store.last_grants = known
        self.record_owner(known.identity)
        return known.identity.grants

    def record_owner(self, identity: Whoami) -> None:
        """Name both the key and its owner in audit records, as the nodes do."""
        owner = identity.person or identity.name
        if owner and owner != self._signer.access_key:
            self.request.client.name = owner
            self.request.client.token = self._signer.access_key

    async def current_grants(self) -> list[Grant] | None:
        """Return a restricted key's grants as of this request, and None for any other key. Raises the operation's
        denial."""
        if self.confirm_grants is not None:
            return await self.confirm_grants()
        return self.grants

    def reject_unsupported_headers(self) -> None:
        """Raise S3Error if the ACL, storage class or expected owner in the headers is not supported."""
        if (
            self.request.header("x-amz-acl") not in _ACCEPTED_ACLS
            or self.request.header("x-amz-grant-full-control") not in _OWNER_GRANTS
        ):
            raise S3Error("AccessControlListNotSupported")
        if self.request.header("x-amz-storage-class") not in _STORAGE_CLASSES:
            raise S3Error("InvalidStorageClass")
        for name in ("x-amz-expected-bucket-owner", "x-amz-source-expected-bucket-owner"):
            if self.request.header(name) not in ("", OWNER_ID):
                raise S3Error("AccessDenied")

    @property
    def bucket_path(self) -> str:
        return bucket_path(self.bucket)

    @property
    def path(self) -> str:
        """The path of the object's file, or of its directory if the key ends with a slash."""
        return object_path(self.bucket, self.key)

    @property
    def is_directory_key(self) -> bool:
        return self.key.endswith("/")

    @property
    def object_url(self) -> str:
        bucket_prefix = f"/{self.bucket}" if self.request.is_path_style else ""
        is_https = self.settings.uses_tls or is_forwarded_from_https(self.request.headers)
        scheme = "https" if is_https else "http"
        return f"{scheme}://{self.request.host}{quote(f'{bucket_prefix}/{self.key}')}"

    @property
    def part_number(self) -> int:
        number = self.request.query.get_int("partNumber", 0, PARTS_MAX + 1)
        if not 1 <= number <= PARTS_MAX:
            raise S3Error("InvalidArgument", f"Part number must be an integer between 1 and {PARTS_MAX}, inclusive")
        return number

    @cached_property
    def requested_lock(self) -> ObjectLockRequest | None:
        """The retention and legal hold that the headers request for the new object, if any."""
        lock = lock_headers.requested_lock(self.request)
        if lock is not None and self.is_directory_key:
            raise directory_lock_error()
        return lock

    def open_body(self, algorithm: str | None = None, source: AsyncIterator[bytes] | None = None) -> VerifiedBody:
        """Return the body for reading and verification. See ``VerifiedBody`` for the parameters."""
        header = self.request.header("x-amz-checksum-algorithm")
        requested = checksums.parse_algorithm(header) if header else None
        content = VerifiedBody(self.request, self._signer, self._payload, algorithm or requested, source)
        if requested not in (None, content.algorithm):
            raise S3Error(
                "InvalidRequest",
                f"The checksum provided does not use the algorithm given in x-amz-checksum-algorithm ({header})",
            )
        return content

    async def read_xml_body(self, root: str, *, verify_checksum: bool = True) -> xml.Element:
        """Parse the XML body, whose root is ``root``. Unset ``verify_checksum`` if the checksum is not the body's."""
        request = self.request if verify_checksum else self.request.without_headers(checksums.HEADER_PREFIX)
        content = VerifiedBody(request, self._signer, self._payload)
        if content.size is None:
            raise S3Error("MissingContentLength")
        if content.size > S3_XML_BYTES_MAX:
            raise S3Error("MalformedXML", f"The request body exceeds the limit of {S3_XML_BYTES_MAX} bytes")
        if not content.size:
            raise S3Error("MissingRequestBodyError")
        # Parse in a thread, because a large document would block all other requests.
        return await to_thread(xml.parse, await content.read(), root, SCHEMAS[root])

    async def not_found_error(
        self, code: str = "NoSuchKey", bucket: str | None = None, miss: Miss | None = None
    ) -> S3Error:
        """Return NoSuchBucket if ``bucket`` (default: the request's) does not exist, otherwise the error ``code``.
        Without the ``miss`` of a read in that bucket, this takes a request."""
        bucket = self.bucket if bucket is None else bucket
        if miss is not None:
            return S3Error(code, Key=self.key) if miss.bucket_stamp else S3Error("NoSuchBucket", BucketName=bucket)
        if self._has_no_grant_in(bucket_path(bucket)):  # the node would log the lookup as another denial
            return S3Error(code, Key=self.key)
        try:
            exists = (await self.store.stat(bucket_path(bucket))).type == "directory"
        except errors.NotFound:
            exists = False
        except errors.Forbidden:  # a client with access to only a part of a bucket cannot stat the bucket itself
            exists = True
        except RaftfsError as error:
            is_private = isinstance(error, errors.Unauthorized) and self.store is self.anonymous_store
            if not is_private:
                raise to_s3_error(error) from None
            exists = True
        if not exists:
            return S3Error("NoSuchBucket", BucketName=bucket)
        return S3Error(code, Key=self.key)

    def _has_no_grant_in(self, path: str) -> bool:
        """Return True if the call uses a restricted key that has no permission at, above or below the path."""
        if self.grants is None or self.store in (self.gateway_store, self.anonymous_store, self.probe):
            return False
        return not any(permissions.reaches(grant, path) for grant in self.grants)

    async def require_bucket(self, miss: Miss | None = None) -> None:
        """Raise NoSuchBucket if the bucket does not exist."""
        if (found := await self.not_found_error(miss=miss)).code == "NoSuchBucket":
            raise found

    async def require_object_lock(self) -> None:
        """Raise S3Error unless object lock is enabled for the requested object."""
        if await self.for_lookups().store.admin.retention.show(self.path) is None:
            await self.require_bucket()
            raise S3Error("InvalidRequest", "Object lock is not enabled for this bucket", BucketName=self.bucket)

    async def stat(self) -> Entry:
        """Return the entry of the requested object, or raise NoSuchKey or NoSuchBucket."""
        try:
            entry = await self.store.stat(self.path)
        except errors.NotFound, errors.NotADirectory:
            raise await self.not_found_error() from None
        if (entry.type == "directory") != self.is_directory_key:
            raise await self.not_found_error()
        return entry

    async def bucket_settings_for(self, path: str) -> BucketSettings:
        """Return the settings of the bucket that contains ``path``; see ``BucketSettingsCache.read``."""
        return await self.bucket_cache.read(_bucket_path_of(path))

    async def version_header(self, entry: Entry) -> dict[str, str]:
        """Return the object's version id header, or no header if the bucket is unversioned."""
        settings = await self.bucket_settings_for(self.bucket_path)
        return settings.version_header(entry)

    async def headers_after_write(
        self, revision: int, version_id: str | None, size: int, metadata: Mapping[str, str]
    ) -> dict[str, str]:
        """Return the headers with the version ID, encryption and expiration of an object just written, if it has them.
        ``version_id`` is what the node has reported for the data written at ``revision``."""
        try:
            settings = await self.bucket_settings_for(self.bucket_path)
        except S3Error:  # the write has succeeded, and an error would make the client repeat it
            return new_version_header(version_id)
        if not self.is_directory_key:
            version_id = settings.versioning.version_id(version_id or "", revision)
        headers = new_version_header(version_id) | settings.encryption_header
        if self._signer is ANONYMOUS_SIGNER:  # the expiration names a lifecycle rule, which may select by tags
            return headers
        return headers | settings.lifecycle.expiration_header(self.key, size, metadata)


def xml_response(
    root: str, content: xml.Value, *, status: int = 200, headers: dict[str, str] | None = None
) -> Response:
    return Response(xml.render_document(root, content), status=status, headers=headers, content_type="application/xml")


@lru_cache(1024)
def bucket_path(bucket: str) -> str:
    if not is_bucket_name(bucket):
        raise S3Error("InvalidBucketName", BucketName=bucket)
    return f"/{bucket}"


def _bucket_path_of(path: str) -> str:
    return f"/{path.split('/')[1]}"


def object_path(bucket: str, key: str) -> str:
    """Return an object's path, or raise S3Error if the key cannot be one. Like MinIO, drop one leading slash."""
    root, relative = bucket_path(bucket), key.removeprefix("/")
    if paths.is_simple(path := f"{root}/{relative}"):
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


def directory_for_key_prefix(bucket: str, prefix: str) -> str | None:
    """Return the deepest directory that contains all keys with this prefix, or None if no key can have the prefix.
    Prefixes are compared byte for byte, without normalization: no key starts with ``users//`` or ``/``."""
    root = bucket_path(bucket)
    directory, slash, _ = prefix.rpartition("/")
    path = root + slash + directory
    try:
        return path if paths.normalize(path) == path else None
    except InvalidPath:
        return None


@contextmanager
def translate_write_errors(key: str) -> Iterator[None]:
    """Translate the store errors raised by a write to ``key`` into S3Error."""
    try:
        yield
    except errors.IsADirectory:
        raise S3Error(
            "InvalidRequest", f"Other keys use this key as a directory: {_PATH_CONFLICT_HINT}", Key=key
        ) from None
    except errors.NotADirectory:
        raise S3Error(
            "InvalidRequest",
            f"A parent directory of this key already exists as an object: {_PATH_CONFLICT_HINT}",
            Key=key,
        ) from None
    except (errors.PreconditionFailed, errors.AlreadyExists) as error:
        condition = "If-None-Match" if isinstance(error, errors.AlreadyExists) else "If-Match"
        raise S3Error("PreconditionFailed", error.detail, Condition=condition) from None
    except RaftfsError as error:
        raise to_s3_error(error) from None
