"""The settings of buckets. They are stored in the metadata of the bucket's directory; this process caches them for a
few seconds."""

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
"""The version id of objects that were written while the bucket did not keep versions. A key has at most one version
with this id, the newest of them."""
_KNOWN_S: Final = 2.0
_RENEWAL_S: Final = 0.5  # for which old settings are used while one request reads them anew
_BUCKETS_MAX: Final = 10_000


class BucketSettings(NamedTuple):
    """The settings of a bucket. ``versioning``: "Enabled", "Suspended", or empty if it was never enabled or suspended.
    ``switches``: the revisions after which versioning was enabled and suspended, in turn. ``cors``: the CORS rules as
    JSON. ``ownership``: who owns objects, empty if it was never set."""

    versioning: str = ""
    switches: tuple[int, ...] = ()
    cors: str = ""
    ownership: str = ""

    @property
    def keeps_versions(self) -> bool:
        return self.versioning == "Enabled"

    def id_of(self, revision: int) -> str:
        """Return the id of the version or delete marker that was made at this revision."""
        return str(revision) if bisect_left(self.switches, revision) % 2 else NULL

    def is_before(self, revision: int) -> bool:
        """Return True if versioning had never been enabled or suspended at this revision."""
        return bisect_left(self.switches, revision) == 0

    def id_of_object(self, entry: Entry) -> str:
        """Return the id of the version that a file or directory is."""
        return NULL if entry.type == "directory" else self.id_of(entry.contents_revision)

    def version_header(self, entry: Entry) -> dict[str, str]:
        """Return the header with the version id of an object; empty if the bucket never had versioning."""
        if not self.versioning:
            return {}
        return {"x-amz-version-id": self.id_of_object(entry)}


def settings_of(metadata: dict[str, str]) -> BucketSettings:
    """Return the settings that are stored in the metadata of a bucket's directory."""
    versioning = metadata.get(VERSIONING, "")
    switches = tuple(map(int, metadata.get(SWITCHES, "0" if versioning else "").split()))
    return BucketSettings(versioning, switches, metadata.get(CORS, ""), metadata.get(OWNERSHIP, ""))


class Buckets:
    """A cache of the buckets' settings. ``store``: a client with the gateway's own token."""

    def __init__(self, store: DoorClient) -> None:
        self._store = store
        self._known: dict[str, tuple[float, BucketSettings]] = {}  # path → when it was read, its settings
        self._due: set[str] = set()  # paths that the next ``read`` reads anew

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
        """Return the settings of the bucket at ``path`` if they were read lately. When it is time to read them anew,
        one caller gets None and has to ``read`` them; until then, the others use the old ones."""
        if (known := self._known.get(path)) is None:
            return None
        now_s, (read_s, found) = time.monotonic(), known
        if now_s - read_s < _KNOWN_S:
            return found
        self._known[path] = now_s - _KNOWN_S + _RENEWAL_S, found
        self._due.add(path)
        return None

    def forget(self, path: str) -> None:
        """Read the settings of a bucket anew next time, as they were changed."""
        self._known.pop(path, None)
