"""Bucket settings, which are the metadata and lifecycle rules of the bucket's directory, cached for a few seconds."""

from __future__ import annotations

import math
import time
from bisect import bisect_left
from typing import Final, NamedTuple

from raftfs.buckets import TOGGLES_KEY, VERSIONING_KEY
from raftfs.client.gateway_client import GatewayClient
from raftfs.errors import Forbidden, NoSuchRoute, NotADirectory, NotFound, RaftfsError, Unauthorized
from raftfs.http.request import is_digits
from raftfs.s3.protocol.attributes import StoredObject
from raftfs.s3.protocol.errors import S3Error, to_s3_error
from raftfs.s3.protocol.expiration import NO_LIFECYCLE, BucketLifecycle

CORS_KEY: Final = "s3:cors"
NOTIFICATION_KEY: Final = "s3:notification"
TAGS_KEY: Final = "s3:tags"
OWNERSHIP_KEY: Final = "s3:ownership"
ACCESS_BLOCK_KEY: Final = "s3:public-access-block"
NULL_ID: Final = "null"
"""The version id of objects written while versioning was not enabled. Only a key's newest such version is visible."""
_CACHE_TTL_S: Final = 2.0
_REFRESH_GRACE_S: Final = 0.5  # how long stale settings are used while one request refreshes them
_CACHED_BUCKETS_MAX: Final = 10_000


class BucketSettings(NamedTuple):
    """The settings of a bucket. ``versioning`` is "Enabled", "Suspended", or empty if never configured.
    ``versioning_toggles`` lists the revisions after which versioning was alternately enabled and suspended. ``cors``
    holds the CORS rules as JSON. ``ownership`` is the object ownership setting, or empty if never set."""

    versioning: str = ""
    versioning_toggles: tuple[int, ...] = ()
    cors: str = ""
    ownership: str = ""
    lifecycle: BucketLifecycle = NO_LIFECYCLE

    @property
    def is_versioning_enabled(self) -> bool:
        return self.versioning == "Enabled"

    def versioning_changes(self, status: str, revision: int) -> dict[str, str]:
        """Return the metadata that gives versioning a different ``status`` for all revisions after ``revision``."""
        added = [revision, revision] if (status, self.versioning) == ("Suspended", "") else [revision]
        return {VERSIONING_KEY: status, TOGGLES_KEY: " ".join(map(str, [*self.versioning_toggles, *added]))}

    def version_id_at(self, revision: int) -> str:
        """Return the id of the version or delete marker that was created at this revision."""
        return str(revision) if bisect_left(self.versioning_toggles, revision) % 2 else NULL_ID

    def predates_versioning(self, revision: int) -> bool:
        """Return True if versioning had not yet been configured at this revision."""
        return bisect_left(self.versioning_toggles, revision) == 0

    def version_id_of(self, entry: StoredObject) -> str:
        return NULL_ID if entry.type == "directory" else self.version_id_at(entry.contents_revision)

    def version_header(self, entry: StoredObject) -> dict[str, str]:
        """Return the object's ``x-amz-version-id`` header, or no header if versioning was never configured."""
        if not self.versioning:
            return {}
        return {"x-amz-version-id": self.version_id_of(entry)}


def settings_from_metadata(metadata: dict[str, str]) -> BucketSettings:
    """Parse the metadata of a bucket's directory. Raise S3Error if it is malformed: any client can write there."""
    versioning = metadata.get(VERSIONING_KEY, "")
    if versioning not in ("", "Enabled", "Suspended"):
        raise malformed_setting_error(VERSIONING_KEY, "Enabled or Suspended")
    toggles = metadata.get(TOGGLES_KEY, "0" if versioning else "").split()
    if not all(map(is_digits, toggles)) or (versioning and not toggles):
        raise malformed_setting_error(TOGGLES_KEY, "a list of revisions")
    return BucketSettings(
        versioning, tuple(map(int, toggles)), metadata.get(CORS_KEY, ""), metadata.get(OWNERSHIP_KEY, "")
    )


def malformed_setting_error(key: str, expected: str) -> S3Error:
    return S3Error(
        "InternalError",
        f"The metadata key {key} of the bucket's directory must be {expected}. Correct it with `raftfs meta`",
    )


class BucketSettingsCache:
    """A short-lived cache of bucket settings. ``store`` is a client with the gateway's own token."""

    def __init__(self, store: GatewayClient, lifecycle_day_s: int) -> None:
        self._store, self._lifecycle_day_s = store, lifecycle_day_s
        self._cache: dict[str, tuple[float, BucketSettings]] = {}  # path → (time of the read, settings)
        self._default_origins: tuple[float, list[str]] = (-math.inf, [])  # time of the read, origins
        self._stale_paths: set[str] = set()  # for which the next ``read`` bypasses the cache

    async def read(self, path: str) -> BucketSettings:
        """Like ``read_current``, but the settings may be a few seconds old. Never base a permanent deletion on them."""
        if path not in self._stale_paths and (cached := self.get_cached(path)) is not None:
            return cached
        return await self.read_current(path)

    async def read_current(self, path: str) -> BucketSettings:
        """Return the settings of the bucket at ``path`` from a linearizable read, or the defaults if there is no such
        bucket. Raise S3Error if they cannot be read."""
        self._stale_paths.discard(path)
        try:
            return await self._read_and_cache(path)
        except (NotFound, NotADirectory):
            self.invalidate(path)
            return BucketSettings()
        except (Unauthorized, Forbidden) as error:  # the client's own key is not at fault
            self.invalidate(path)
            message = f"The gateway cannot read the bucket's settings; check its token: {error.detail}"
            raise S3Error("ServiceUnavailable", message) from None
        except RaftfsError as error:
            self.invalidate(path)
            raise to_s3_error(error) from None
        except S3Error:
            self.invalidate(path)
            raise

    async def _read_and_cache(self, path: str) -> BucketSettings:
        now_s = time.monotonic()
        entry, lifecycle_version = await self._store.stat_directory(path)
        found = settings_from_metadata(entry.metadata)
        if lifecycle_version:
            found = found._replace(lifecycle=await self._read_lifecycle(path, lifecycle_version))
        if len(self._cache) >= _CACHED_BUCKETS_MAX:
            self._cache.clear()
        self._cache[path] = now_s, found
        return found

    async def _read_lifecycle(self, path: str, version: int) -> BucketLifecycle:
        """Return the bucket's lifecycle rules, with a request only if the cached ones have another version."""
        if (cached := self._cache.get(path)) is not None and cached[1].lifecycle.version == version:
            return cached[1].lifecycle
        found = await self._store.lifecycle(path)
        return BucketLifecycle(found.version, found.rules, self._lifecycle_day_s)

    def get_cached(self, path: str) -> BucketSettings | None:
        """Return the cached settings of the bucket at ``path``, if any. When they expire, one caller gets None and must
        call ``read``; meanwhile, other callers get the stale settings."""
        if (cached := self._cache.get(path)) is None:
            return None
        now_s, (read_s, found) = time.monotonic(), cached
        if now_s - read_s < _CACHE_TTL_S:
            return found
        self._cache[path] = now_s - _CACHE_TTL_S + _REFRESH_GRACE_S, found
        self._stale_paths.add(path)
        return None

    async def default_cors_origins(self) -> list[str]:
        """Return the cluster's origins for buckets without CORS rules, which may be a few seconds old."""
        (read_s, origins), now_s = self._default_origins, time.monotonic()
        if now_s - read_s >= _CACHE_TTL_S:
            try:
                origins = await self._store.cluster_cors()
            except (Forbidden, NoSuchRoute):  # NoSuchRoute: from a node of an older release
                origins = []
            except RaftfsError as error:
                raise to_s3_error(error) from None
            self._default_origins = now_s, origins
        return origins

    def invalidate(self, path: str) -> None:
        self._cache.pop(path, None)
