"""A gateway's copies of bucket settings. A copy is used only if a node has confirmed its stamp during the request."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from cachetools import FIFOCache

from raftfs.client.gateway_client import GatewayClient
from raftfs.client.http import stamps
from raftfs.common.buckets import NULL_ID, MalformedSetting, Versioning, decode_setting, decode_versioning
from raftfs.common.protocol.bucket_stamp import confirms_origins, declares_encrypted_storage
from raftfs.errors import Forbidden, NotADirectory, NotFound, RaftfsError, Unauthorized
from raftfs.interfaces.s3.protocol.attributes import StoredObject
from raftfs.interfaces.s3.protocol.errors import S3Error, to_s3_error
from raftfs.interfaces.s3.protocol.expiration import NO_LIFECYCLE, BucketLifecycle
from raftfs.models import Settings

VERSION_ID_HEADER: Final = "x-amz-version-id"
ENCRYPTION_HEADER: Final = "x-amz-server-side-encryption"
AES256: Final = "AES256"
_CACHED_BUCKETS_MAX: Final = 10_000


class BucketSettings(NamedTuple):
    """The settings of a bucket. ``metadata`` is that of its directory, for ``read_setting``."""

    versioning: Versioning = Versioning()
    metadata: Mapping[str, str] = {}
    lifecycle: BucketLifecycle = NO_LIFECYCLE
    stamp: str = ""
    created_ms: int = 0

    @property
    def is_versioned(self) -> bool:
        """Whether versioning is enabled or suspended."""
        return self.versioning.status is not None

    @property
    def exists(self) -> bool:
        """False for the defaults that stand for a missing bucket."""
        return bool(self.stamp)

    @property
    def encryption_header(self) -> dict[str, str]:
        """The header that every object has if the cluster's storage is declared as encrypted."""
        return {ENCRYPTION_HEADER: AES256} if declares_encrypted_storage(self.stamp) else {}

    def version_id_of(self, entry: StoredObject) -> str:
        """Return the object's version ID, even if it was written before IDs were stored; "" without versioning."""
        if entry.type == "directory":  # it has no versions
            return NULL_ID if self.is_versioned else ""
        return self.versioning.version_id(entry.version_id or "", entry.contents_revision)

    def version_header(self, entry: StoredObject) -> dict[str, str]:
        """Return the object's ``x-amz-version-id`` header, or no header if versioning was never configured."""
        return {VERSION_ID_HEADER: self.version_id_of(entry)} if self.is_versioned else {}


def new_version_header(version_id: str | None) -> dict[str, str]:
    """Return the header for the response to a write. As in S3, a null version has none."""
    return {VERSION_ID_HEADER: version_id} if version_id and version_id != NULL_ID else {}


def settings_from_metadata(metadata: Mapping[str, str]) -> BucketSettings:
    """Parse the metadata of a bucket's directory. Raise S3Error if its versioning is malformed."""
    try:
        return BucketSettings(decode_versioning(metadata), metadata)
    except MalformedSetting as error:
        raise S3Error("InternalError", str(error)) from None


def read_setting(metadata: Mapping[str, str], name: str) -> Any:
    """Return one field of a bucket's ``BucketConfiguration``. Raise S3Error if it is malformed."""
    try:
        return decode_setting(metadata, name)
    except MalformedSetting as error:
        raise S3Error("InternalError", str(error)) from None


class BucketSettingsCache:
    """``store`` is a client with the gateway's own token."""

    def __init__(self, store: GatewayClient, lifecycle_day_s: int) -> None:
        self._store, self._lifecycle_day_s = store, lifecycle_day_s
        self._cache = FIFOCache[str, BucketSettings](_CACHED_BUCKETS_MAX)  # by path
        self._default_origins: list[str] = []

    def get_if_current(self, path: str, stamp: str) -> BucketSettings | None:
        """Return the settings of the bucket at ``path``, if the cached ones have the stamp that a node has sent."""
        cached = self._cache.get(path)
        return cached if cached is not None and stamp and cached.stamp == stamp else None

    async def read(self, path: str) -> BucketSettings:
        """Return the settings as of some moment during the current request. Call it after the request's own read or
        write, whose response has the stamp that makes another request unnecessary."""
        cached = self._cache.get(path)
        if cached is not None and stamps.was_received(cached.stamp):
            return cached
        return await self.read_current(path)

    async def read_current(self, path: str) -> BucketSettings:
        """Return the settings of the bucket at ``path`` from a linearizable read, or the defaults if there is no such
        bucket. Raise S3Error if they cannot be read."""
        try:
            return await self._read_and_cache(path)
        except NotFound, NotADirectory:
            self._cache.pop(path, None)
            return BucketSettings()
        except (Unauthorized, Forbidden) as error:  # the client's own key is not at fault
            message = f"The gateway cannot read the bucket's settings; check its token: {error.detail}"
            raise S3Error("ServiceUnavailable", message) from None
        except RaftfsError as error:
            raise to_s3_error(error) from None

    async def _read_and_cache(self, path: str) -> BucketSettings:
        entry, lifecycle_version, stamp = await self._store.stat_directory(path)
        found = settings_from_metadata(entry.metadata)._replace(stamp=stamp, created_ms=entry.created_ms)
        if lifecycle_version:
            found = found._replace(lifecycle=await self._read_lifecycle(path, lifecycle_version, stamp))
        self._cache[path] = found
        return found

    async def _read_lifecycle(self, path: str, version: int, stamp: str) -> BucketLifecycle:
        """Return the bucket's lifecycle rules, with a request only if the cached ones may differ."""
        cached = self._cache.get(path)
        if cached is not None and (cached.lifecycle.version, cached.stamp) == (version, stamp):
            return cached.lifecycle
        found = await self._store.admin.lifecycle.show(path)
        return BucketLifecycle(found.version, found.rules, self._lifecycle_day_s)

    async def cluster_settings(self) -> Settings:
        """Return the cluster's settings from a linearizable read. Raise S3Error if they cannot be read."""
        try:
            return await self._store.admin.cluster.settings()
        except (Unauthorized, Forbidden) as error:  # the client's own key is not at fault
            message = f"The gateway cannot read the cluster's settings; check its token: {error.detail}"
            raise S3Error("ServiceUnavailable", message) from None
        except RaftfsError as error:
            raise to_s3_error(error) from None

    async def default_cors_origins(self, stamp: str) -> list[str]:
        """Return the cluster's origins for buckets without CORS rules. ``stamp`` is that of the settings that were read
        for the current request, or ""."""
        if not confirms_origins(stamp, self._default_origins):
            try:
                self._default_origins = await self._store.admin.cluster.cors()
            except Forbidden:
                return []
            except RaftfsError as error:
                raise to_s3_error(error) from None
        return self._default_origins
