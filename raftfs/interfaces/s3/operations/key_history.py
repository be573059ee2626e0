"""The history of a key as S3 clients see it; ``raftfs.common.bucket_versions`` decides which entries are versions."""

from collections.abc import AsyncIterator, Iterable, Iterator
from typing import NamedTuple

from raftfs.common.bucket_versions import NullState, VersionSelector
from raftfs.common.buckets import NULL_ID
from raftfs.common.revisions import StoreRevision
from raftfs.errors import RaftfsError
from raftfs.interfaces.s3.bucket_settings import BucketSettings
from raftfs.interfaces.s3.call import S3Call
from raftfs.interfaces.s3.protocol.errors import to_s3_error
from raftfs.limits import PAGE_ENTRIES_MAX, REVISIONS_MAX
from raftfs.models import Entry, Removal, Version, VersionList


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
    null_state: NullState
    """That of the selector after this entry."""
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
    settings: BucketSettings, items: Iterable[Version | Removal], selector: VersionSelector
) -> Iterator[KeyHistoryEntry]:
    """Yield a key's history, newest first, with the IDs of the entries that S3 clients see. ``selector`` has taken the
    key's newer entries."""
    for item in items:
        if isinstance(item, Removal):
            origin: int = item.revision
            own_id = settings.versioning.marker_id(item.version_id or "", origin)
        else:
            origin = item.contents_revision
            own_id = settings.version_id_of(item)
        is_locked = isinstance(item, Version) and item.object_lock is not None
        shown_id = selector.select(own_id, origin, is_hidden=item.is_hidden, is_kept=item.is_kept, is_locked=is_locked)
        start = first_visible_revision(item)
        is_null = own_id in ("", NULL_ID)
        entry = None if isinstance(item, Removal) else item
        removed_ms = item.removed_ms if isinstance(item, Removal) else 0
        yield KeyHistoryEntry(shown_id, item.revision, origin, start, is_null, selector.null_state, entry, removed_ms)


async def iter_key_history(
    call: S3Call, path: str, settings: BucketSettings, page_size: int = PAGE_ENTRIES_MAX
) -> AsyncIterator[KeyHistoryEntry]:
    """Yield the whole history of the file at ``path``, newest first, including hidden entries."""
    before = None
    selector = VersionSelector()
    while True:
        try:
            page = await call.store.history.list(path, limit=page_size, before=before)
        except RaftfsError as error:
            raise to_s3_error(error) from None
        files = VersionList(
            versions=[one for one in page.versions if one.type == "file"], removals=page.removals, next=None, revision=0
        )
        for one in select_visible_entries(settings, merge_versions_and_removals(files), selector):
            yield one
        if page.next is None:
            return
        before = page.next
