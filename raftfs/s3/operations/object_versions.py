"""Object versions, derived from the store's history, whose retention is a cluster setting.

A version's id is the revision at which its data was written; a delete marker's id is the revision of the removal. The
history also has an entry for each metadata change; S3 clients see only the newest entry with the same data. Objects
written while versioning was not enabled have the id "null", and only the newest of them is visible.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Iterable, Iterator
from email.utils import formatdate
from typing import Final, NamedTuple

from raftfs import errors
from raftfs.client.gateway_client import RangeDownload
from raftfs.errors import RaftfsError
from raftfs.http.conditions import ByteRange, if_range_matches
from raftfs.limits import PAGE_ENTRIES_MAX, REVISIONS_MAX
from raftfs.models import Entry, Removal, Version, VersionList
from raftfs.revisions import StoreRevision
from raftfs.s3.bucket_settings import NULL_ID, BucketSettings
from raftfs.s3.call import S3Call
from raftfs.s3.protocol import attributes
from raftfs.s3.protocol.errors import S3Error, invalid_range_error, to_s3_error

_AWS_VERSION_ID_PATTERN: Final = re.compile(r"[A-Za-z0-9._-]{32}")
"""Some clients request a version id in the AWS format to probe how unknown versions are handled."""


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


def parse_version_id(version: str) -> int:
    """Return the revision in a version id, or 0 (which matches no version) for an id in the AWS format."""
    if version.isascii() and version.isdigit() and len(version) < 20 and int(version) <= REVISIONS_MAX:
        return int(version)
    if _AWS_VERSION_ID_PATTERN.fullmatch(version):
        return 0
    message = "Invalid version id specified" if version else "Version id cannot be the empty string"
    raise S3Error("InvalidArgument", message, ArgumentName="versionId", ArgumentValue=version)


def merge_versions_and_removals(page: VersionList) -> list[Version | Removal]:
    """Return the versions and removals of ``page`` in one list, sorted by key and then from newest to oldest."""
    return sorted(
        [*page.versions, *page.removals], key=lambda one: (_object_key_bytes(one), -_first_visible_revision(one))
    )


def _object_key_bytes(item: Version | Removal) -> bytes:
    return (f"{item.path}/" if isinstance(item, Version) and item.type == "directory" else item.path).encode()


def _first_visible_revision(item: Version | Removal) -> StoreRevision:
    return item.since if isinstance(item, Version) else item.revision


def assign_version_ids(
    settings: BucketSettings, items: Iterable[Version | Removal], seen: set[int], *, had_null: bool = False
) -> Iterator[KeyHistoryEntry]:
    """Yield a key's history with S3 version ids, newest first. ``seen`` holds the data revisions of newer versions and
    is updated. ``had_null`` is True if a newer version had the id "null"."""
    for item in items:
        is_directory = isinstance(item, Version) and item.type == "directory"  # directories have no versions
        origin = item.revision if isinstance(item, Removal) else item.contents_revision
        version = NULL_ID if is_directory else settings.version_id_at(origin)
        is_null, since = version == NULL_ID, _first_visible_revision(item)
        if is_null:
            # A removal that predates versioning is not a delete marker.
            is_hidden = isinstance(item, Removal) and settings.predates_versioning(item.revision)
            if had_null and isinstance(item, Version) and item.object_lock is not None:
                version = str(origin)  # an old file was renamed over it, which must not hide a locked version
            elif had_null or is_hidden:
                version = ""
            had_null = True
        if isinstance(item, Removal):
            yield KeyHistoryEntry(version, item.revision, origin, since, is_null, removed_ms=item.removed_ms)
        else:
            yield KeyHistoryEntry("" if origin in seen else version, item.revision, origin, since, is_null, item)
            seen.add(origin)


async def iter_key_history(call: S3Call, path: str, settings: BucketSettings) -> AsyncIterator[KeyHistoryEntry]:
    """Yield the whole history of the file at ``path``, newest first, including hidden entries."""
    before = None
    had_null = False
    seen = set[int]()
    while True:
        try:
            page = await call.store.history(path, limit=PAGE_ENTRIES_MAX, before=before)
        except RaftfsError as error:
            raise to_s3_error(error) from None
        files = VersionList(
            versions=[one for one in page.versions if one.type == "file"], removals=page.removals, next=None, revision=0
        )
        for one in assign_version_ids(settings, merge_versions_and_removals(files), seen, had_null=had_null):
            had_null = had_null or one.is_null
            yield one
        if page.next is None:
            return
        before = page.next


async def _find_version(call: S3Call, path: str, version: str, settings: BucketSettings) -> KeyHistoryEntry | None:
    """Return the version or delete marker with this id, if any."""
    revision = 0 if version == NULL_ID else parse_version_id(version)
    if version != NULL_ID and not revision:
        return None
    if revision and (found := await _version_at(call, path, revision)) is not None and found.revision == revision:
        # Avoid reading the whole history in the common case that the version's metadata never changed.
        if found.contents_revision != revision:
            return None
        following = None if found.until is None else await _version_at(call, path, found.until)
        if following is None or following.revision == revision or following.contents_revision != revision:
            return KeyHistoryEntry(version, revision, revision, found.since, False, found)
    async for one in iter_key_history(call, path, settings):
        if one.id == version or (revision and one.origin_revision == revision):
            return one
    return None


async def _version_at(call: S3Call, path: str, revision: int) -> Version | None:
    """Return the newest version of ``path`` up to ``revision``, if it is a file."""
    try:
        newest = (await call.store.history(path, limit=1, before=StoreRevision(revision + 1))).versions
    except RaftfsError as error:
        raise to_s3_error(error) from None
    return newest[0] if newest and newest[0].type == "file" else None


async def stat_version(call: S3Call, path: str | None = None, version: str | None = None) -> Entry:
    """Return a version of a file (None: the current one). Without ``path``, use the request's object and version."""
    if path is None:
        path, version = call.path, call.request.query.get("versionId")
    bucket = path.split("/")[1]
    if version is None:
        return await _stat_current_version(call, path, bucket)
    if version == NULL_ID:
        settings = await call.current_bucket_settings_for(path)
        if not settings.versioning:
            return await _stat_current_version(call, path, bucket)
    else:
        settings = await call.bucket_settings_for(path)
    found = await _find_version(call, path, version, settings)
    if found is None:
        unknown = await call.not_found_error("NoSuchVersion", bucket)
        unknown.fields["VersionId"] = version
        raise unknown
    if found.entry is None:
        rejection = S3Error("MethodNotAllowed", Method=call.request.method, ResourceType="DeleteMarker")
        date = formatdate(found.removed_ms // 1000, usegmt=True)
        rejection.headers = {**delete_marker_headers(found.id), "Allow": "DELETE", "Last-Modified": date}
        raise rejection
    return found.entry


async def _stat_current_version(call: S3Call, path: str, bucket: str) -> Entry:
    try:
        pending = call.request.pending_read if call.request.method == "HEAD" else None
        entry = await (call.store.stat(path) if pending is None else call.store.await_pending_stat(path, pending))
    except (errors.NotFound, errors.NotADirectory):
        raise await _missing_key_error(call, path, bucket) from None
    except RaftfsError as error:
        raise to_s3_error(error) from None
    if entry.type == "directory":
        raise await call.not_found_error(bucket=bucket)
    return entry


async def _missing_key_error(call: S3Call, path: str, bucket: str) -> S3Error:
    """Return the error for a missing object, with headers that say whether a delete marker is the cause."""
    # A response to HEAD has no error code, so it is not worth a request to find out whether the bucket exists.
    error = S3Error("NoSuchKey") if call.request.method == "HEAD" else await call.not_found_error(bucket=bucket)
    if error.code != "NoSuchKey" or call.store is call.anonymous_store:
        return error
    error.headers = {"x-amz-delete-marker": "false"}
    settings = await call.bucket_settings_for(path)
    if settings.versioning:
        async for one in iter_key_history(call, path, settings):
            if one.entry is None and one.id:
                error.headers = delete_marker_headers(one.id)
            break
    return error


def delete_marker_headers(version: str) -> dict[str, str]:
    return {"x-amz-delete-marker": "true", "x-amz-version-id": version}


async def start_version_download(
    call: S3Call, byte_range: ByteRange | None, *, if_range: bool = False
) -> RangeDownload:
    """Start downloading the requested version of the object. With ``if_range``, download all of it instead of
    ``byte_range`` unless it has the ETag in the If-Range header."""

    def is_unchanged(entry: Entry) -> bool:
        return if_range_matches(call.request.headers, attributes.stored_checksums(entry).etag)

    version = None
    if "versionId" in call.request.query and isinstance(found := await stat_version(call), Version):
        version = found
    try:
        opened = await call.store.open_range_download(
            call.path,
            byte_range,
            if_range=is_unchanged if if_range else None,
            revision=None if version is None else version.at,
            pending=call.request.pending_read,
        )
    except (errors.NotFound, errors.NotADirectory, errors.IsADirectory):
        raise await _missing_key_error(call, call.path, call.bucket) from None
    except errors.RangeNotSatisfiable as error:
        raise invalid_range_error(error.size or 0, call.request.header("Range")) from None
    except RaftfsError as error:
        if version is not None and isinstance(error, errors.Pruned | errors.InvalidRequest):
            raise S3Error("NoSuchVersion", Key=call.key) from None
        raise to_s3_error(error) from None
    if version is not None and opened.entry.contents_revision != version.contents_revision:  # deleted since the lookup
        await opened.download.aclose()
        raise S3Error("NoSuchVersion", Key=call.key)
    return opened
