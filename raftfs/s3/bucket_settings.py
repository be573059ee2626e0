"""Bucket settings, which are stored in the metadata of the bucket's directory and cached for a few seconds."""

from __future__ import annotations

import time
from bisect import bisect_left
from typing import Final, NamedTuple

from raftfs.client.gateway_client import DoorClient
from raftfs.errors import RaftfsError
from raftfs.models import Entry

VERSIONING: Final = "s3:versioning"
SWITCHES: Final = "s3:versioned"
CORS: Final = "s3:cors"
NOTIFICATION: Final = "s3:notification"
TAGS: Final = "s3:tags"
OWNERSHIP: Final = "s3:ownership"
NULL: Final = "null"
"""The version id of objects written while versioning was not enabled. Only a key's newest such version is visible."""
_KNOWN_S: Final = 2.0
_RENEWAL_S: Final = 0.5  # how long stale settings are used while one request refreshes them
_BUCKETS_MAX: Final = 10_000


class BucketSettings(NamedTuple):
    """The settings of a bucket. ``versioning`` is "Enabled", "Suspended", or empty if never configured.
    ``versioning_toggles`` lists the revisions after which versioning was alternately enabled and suspended. ``cors``
    holds the CORS rules as JSON. ``ownership`` is the object ownership setting, or empty if never set."""

    versioning: str = ""
    switches: tuple[int, ...] = ()
    cors: str = ""
    ownership: str = ""

    @property
    def keeps_versions(self) -> bool:
        return self.versioning == "Enabled"

    def id_of(self, revision: int) -> str:
        """Return the id of the version or delete marker that was created at this revision."""
        return str(revision) if bisect_left(self.switches, revision) % 2 else NULL

    def is_before(self, revision: int) -> bool:
        """Return True if versioning had not yet been configured at this revision."""
        return bisect_left(self.switches, revision) == 0

    def id_of_object(self, entry: Entry) -> str:
        return NULL if entry.type == "directory" else self.id_of(entry.contents_revision)

    def version_header(self, entry: Entry) -> dict[str, str]:
        """Return the object's ``x-amz-version-id`` header, or no header if versioning was never configured."""
        if not self.versioning:
            return {}
        return {"x-amz-version-id": self.id_of_object(entry)}


def settings_of(metadata: dict[str, str]) -> BucketSettings:
    versioning = metadata.get(VERSIONING, "")
    switches = tuple(map(int, metadata.get(SWITCHES, "0" if versioning else "").split()))
    return BucketSettings(versioning, switches, metadata.get(CORS, ""), metadata.get(OWNERSHIP, ""))


class Buckets:
    """A short-lived cache of bucket settings. ``store`` is a client with the gateway's own token."""

    def __init__(self, store: DoorClient) -> None:
        self._store = store
        self._known: dict[str, tuple[float, BucketSettings]] = {}  # path → (time of the read, settings)
        self._due: set[str] = set()  # for which the next ``read`` bypasses the cache

    async def read(self, path: str) -> BucketSettings:
        """Return the settings of the bucket at ``path``, which may be a few seconds old."""
        if path not in self._due and (known := self.known(path)) is not None:
            return known
        self._due.discard(path)
        now_s = time.monotonic()
        try:
            metadata = (await self._store.stat(path)).metadata
        except RaftfsError:
            self._known.pop(path, None)
            return BucketSettings()
        found = settings_of(metadata)
        if len(self._known) >= _BUCKETS_MAX:
            self._known.clear()
        self._known[path] = now_s, found
        return found

    def known(self, path: str) -> BucketSettings | None:
        """Return the cached settings of the bucket at ``path``, if any. When they expire, one caller gets None and must
        call ``read``; meanwhile, other callers get the stale settings."""
        if (known := self._known.get(path)) is None:
            return None
        now_s, (read_s, found) = time.monotonic(), known
        if now_s - read_s < _KNOWN_S:
            return found
        self._known[path] = now_s - _KNOWN_S + _RENEWAL_S, found
        self._due.add(path)
        return None

    def forget(self, path: str) -> None:
        self._known.pop(path, None)
