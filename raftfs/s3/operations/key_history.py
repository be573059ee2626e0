"""The history of a key as S3 clients see it.

The store's history also has an entry for each metadata change; S3 clients see only the newest entry of each version.
Objects written while versioning was not enabled have the ID "null", and only the newest of them is visible.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Iterator
from typing import NamedTuple

from raftfs.buckets import NULL_ID
from raftfs.errors import RaftfsError
from raftfs.limits import PAGE_ENTRIES_MAX, REVISIONS_MAX
from raftfs.models import Entry, Removal, Version, VersionList
from raftfs.revisions import StoreRevision
from raftfs.s3.bucket_settings import BucketSettings
from raftfs.s3.call import S3Call
from raftfs.s3.protocol.errors import to_s3_error


class KeyHistoryEntry(NamedTuple):
    """An entry in the history of a key: a version, or a delete marker if ``entry`` is None."""

    id: str
    """The S3 version id. Empty if the entry is hidden: it is superseded by a newer "null" version or by newer metadata
    for the same data, or it was removed and restored."""
    revision: int
    """The revision that identifies the entry: the file revision of a version, or the store revision of a removal."""
    origin_revision: int
    """The revision at which the data was written, or that of the removal."""
    start_revision: StoreRevision
    """The revision at which the entry appeared at this key."""
    is_null: bool
    """Whether the entry was created while versioning was not enabled."""
    entry: Entry | None = None
    removed_ms: int = 0

    @property
    def is_current(self) -> bool:
        return isinstance(self.entry, Version) and self.entry.until is None


def is_revision(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) < 20 and int(text) <= REVISIONS_MAX


def merge_versions_and_removals(page: VersionList) -> list[Version | Removal]:
    """Return the versions and removals of ``page`` in one list, sorted by key and then from newest to oldest."""
    return sorted(
        [*page.versions, *page.removals], key=lambda one: (_object_key_bytes(one), -first_visible_revision(one))
    )


def _object_key_bytes(item: Version | Removal) -> bytes:
    return (f"{item.path}/" if isinstance(item, Version) and item.type == "directory" else item.path).encode()


def first_visible_revision(item: Version | Removal) -> StoreRevision:
    return item.since if isinstance(item, Version) else item.position or item.revision


def select_visible_entries(
    settings: BucketSettings, items: Iterable[Version | Removal], seen: set[int | str], *, had_null: bool = False
) -> Iterator[KeyHistoryEntry]:
    """Yield a key's history, newest first, with the IDs of the entries that S3 clients see. ``seen`` holds the data
    revisions and IDs of newer versions and is updated. ``had_null`` is True if a newer version had the ID "null"."""
    for item in items:
        if isinstance(item, Removal):
            origin: int = item.revision
            version = settings.versioning.marker_id(item.version_id or "", origin)
        else:
            origin = item.contents_revision
            version = settings.version_id_of(item)
        is_null = version in ("", NULL_ID)
        if item.is_hidden or (is_null and had_null):
            # If an old file was renamed over a locked version, that must not hide it.
            is_locked = isinstance(item, Version) and item.object_lock is not None
            version = str(origin) if is_null and is_locked else ""
        had_null = had_null or is_null
        if isinstance(item, Removal):
            start = first_visible_revision(item)
            yield KeyHistoryEntry(version, item.revision, origin, start, is_null, removed_ms=item.removed_ms)
        else:
            is_repeated = origin in seen or (not is_null and version in seen)
            seen.update((origin, version))
            yield KeyHistoryEntry("" if is_repeated else version, item.revision, origin, item.since, is_null, item)


async def iter_key_history(
    call: S3Call, path: str, settings: BucketSettings, page_size: int = PAGE_ENTRIES_MAX
) -> AsyncIterator[KeyHistoryEntry]:
    """Yield the whole history of the file at ``path``, newest first, including hidden entries."""
    before = None
    had_null = False
    seen = set[int | str]()
    while True:
        try:
            page = await call.store.history.list(path, limit=page_size, before=before)
        except RaftfsError as error:
            raise to_s3_error(error) from None
        files = VersionList(
            versions=[one for one in page.versions if one.type == "file"], removals=page.removals, next=None, revision=0
        )
        for one in select_visible_entries(settings, merge_versions_and_removals(files), seen, had_null=had_null):
            had_null = had_null or one.is_null
            yield one
        if page.next is None:
            return
        before = page.next
