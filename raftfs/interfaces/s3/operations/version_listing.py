"""ListObjectVersions: a paginated listing of the versions and delete markers of all keys."""

import re
from collections.abc import AsyncIterator
from itertools import groupby
from typing import Final, NamedTuple

from raftfs import errors
from raftfs.common import paths, permissions
from raftfs.common.bucket_versions import NullState, VersionSelector
from raftfs.common.buckets import NULL_ID
from raftfs.common.http import Response
from raftfs.common.protocol.key_listing import KeyListingEntry
from raftfs.common.revisions import StoreRevision
from raftfs.errors import RaftfsError
from raftfs.interfaces.s3.bucket_settings import BucketSettings
from raftfs.interfaces.s3.call import OWNER_ELEMENT, S3Call, directory_for_key_prefix, xml_response
from raftfs.interfaces.s3.operations.key_history import (
    KeyHistoryEntry,
    is_revision,
    merge_versions_and_removals,
    select_visible_entries,
)
from raftfs.interfaces.s3.operations.listing import (
    KEYS_MAX,
    MAX_CHAR,
    KeyEncoder,
    grants_for_metadata,
    list_page,
    object_listing_xml,
    object_metadata_xml,
)
from raftfs.interfaces.s3.operations.object_versions import find_version, reject_if_malformed
from raftfs.interfaces.s3.protocol.errors import S3Error, to_s3_error
from raftfs.interfaces.s3.protocol.xml import IN_SEQUENCE, RawXml, Value, escape, render_children, time_from_ms
from raftfs.limits import REVISIONS_MAX
from raftfs.models import Entry, Grant, Removal, Version, VersionList

_MARKER_PATTERN: Final = re.compile(r"([0-9]{1,19})(?:-(null|ended))?((?:-[0-9]{1,16})*)")
_GENERATED_ID_PATTERN: Final = re.compile(r"0[0-9a-f]{31}")
_REPEATED_VERSIONS_MAX: Final = 50  # in a marker; further ones are listed twice
_HISTORY_PAGES_MAX: Final = 20


class _Cursor(NamedTuple):
    """The point after which a page starts: the version of ``key`` created at ``start_revision``, or the whole key if
    that is None. ``null_state`` is that of the key's selector at this point. ``repeated`` has the data
    revisions of listed versions that occur again in the key's older history."""

    key: str
    start_revision: StoreRevision | None = None
    null_state: NullState = NullState.FREE
    repeated: tuple[int, ...] = ()

    def continued_selector(self) -> VersionSelector:
        return VersionSelector(null_state=self.null_state, origins=self.repeated)

    @property
    def version_id_marker(self) -> str:
        """A position in the history rather than an ID, so that a client can delete what it has listed."""
        if self.start_revision is None:
            return NULL_ID
        null = [] if self.null_state is NullState.FREE else [self.null_state.value]
        # A bare number could also be the ID of an imported version. No version has the data revision 0.
        return "-".join(map(str, [self.start_revision, *null, *(self.repeated or [0])]))


class _ListedVersion(NamedTuple):
    """A version, or a delete marker if ``entry`` is None."""

    key: str
    id: str
    entry: Entry | KeyListingEntry | None
    is_latest: bool
    removed_ms: int = 0


class _VersionPage(NamedTuple):
    """One page of the listing. ``next_cursor`` is None on the last page."""

    versions: list[_ListedVersion]
    prefixes: list[str]
    next_cursor: _Cursor | None


async def list_versions(call: S3Call) -> Response:
    """Respond with a page of versions, or of current objects if versioning was never configured."""
    query, encoder = call.request.query, KeyEncoder(call)
    prefix, delimiter, marker = query.get_text("prefix"), query.get_text("delimiter"), query.get_text("key-marker")
    limit = query.get_int("max-keys", KEYS_MAX, KEYS_MAX)
    if query.get_text("version-id-marker") and not marker:
        raise S3Error("InvalidArgument", "A version-id marker cannot be specified without a key marker.")
    settings = await call.bucket_settings_for(call.bucket_path)
    if settings.is_versioned:
        cursor = await _parse_cursor(call, settings, marker)
        page = await _list_version_page(call, settings, prefix, delimiter, cursor, limit)
    else:
        found = await list_page(call.for_lookups(), prefix, delimiter, marker, limit)
        versions = [_ListedVersion(key, NULL_ID, entry, True) for key, entry in found.objects]
        page = _VersionPage(versions, found.prefixes, None if found.last_key is None else _Cursor(found.last_key))
    grants = await grants_for_metadata(call)
    return xml_response(
        "ListVersionsResult",
        {
            "Name": call.bucket,
            "Prefix": encoder.encode(prefix),
            "KeyMarker": encoder.encode(marker),
            "VersionIdMarker": query.get_text("version-id-marker"),
            "MaxKeys": limit,
            "Delimiter": encoder.encode(delimiter) or None,
            "IsTruncated": page.next_cursor is not None,
            "EncodingType": encoder.encoding or None,
            "NextKeyMarker": None if page.next_cursor is None else encoder.encode(page.next_cursor.key),
            "NextVersionIdMarker": None if page.next_cursor is None else page.next_cursor.version_id_marker,
            IN_SEQUENCE: RawXml("".join(_version_xml(call, one, encoder, grants) for one in page.versions)),
            "CommonPrefixes": [{"Prefix": encoder.encode(each)} for each in page.prefixes],
        },
    )


def _version_xml(call: S3Call, version: _ListedVersion, encoder: KeyEncoder, grants: list[Grant]) -> str:
    """Return a Version or DeleteMarker element. Clients such as mc infer the order of events from their sequence."""
    key = encoder.encode(version.key)
    identity: dict[str, Value] = {"VersionId": version.id, "IsLatest": version.is_latest}
    if version.entry is None:
        marker = {"Key": key, **identity, "LastModified": time_from_ms(version.removed_ms), "Owner": OWNER_ELEMENT}
        if call.request.is_from_minio_client:  # without it, the columns of `mc ls --versions` shift
            marker["StorageClass"] = "STANDARD"
        return render_children({"DeleteMarker": marker})
    content = object_listing_xml(escape(key), version.entry, True) + render_children(identity)
    if grants and (version.is_latest or permissions.allows(grants, "get-versions", version.entry.path)):
        content += object_metadata_xml(version.entry, grants)
    return render_children({"Version": RawXml(content)})


async def bucket_has_versions(call: S3Call, settings: BucketSettings) -> bool:
    """Return True if the bucket has any versions or delete markers."""
    cursor: _Cursor | None = _Cursor("")
    while cursor is not None:
        page = await _list_version_page(call, settings, "", "", cursor, 1)
        if page.versions:
            return True
        cursor = page.next_cursor
    return False


async def iter_versioned_keys(call: S3Call, settings: BucketSettings, prefix: str) -> AsyncIterator[str]:
    """Yield the keys with ``prefix`` that have versions or delete markers."""
    cursor: _Cursor | None = _Cursor("")
    while cursor is not None:
        page = await _list_version_page(call, settings, prefix, "", cursor, KEYS_MAX)
        for key in dict.fromkeys(one.key for one in page.versions):
            yield key
        cursor = page.next_cursor
        if cursor is not None and page.versions and cursor.key == page.versions[-1].key:
            cursor = _Cursor(cursor.key)  # skips its other versions


async def _parse_cursor(call: S3Call, settings: BucketSettings, key: str) -> _Cursor:
    """Return the cursor for the key marker ``key`` and the request's version id marker, which may be any version id."""
    marker = call.request.query.get_text("version-id-marker")
    if not marker or (marker == NULL_ID and key.endswith("/")):
        return _Cursor(key)
    match = _MARKER_PATTERN.fullmatch(marker)
    is_cursor = match is not None and not is_revision(marker)
    directory = directory_for_key_prefix(call.bucket, key)
    name = key.rpartition("/")[2]
    if not is_cursor and directory is not None and name not in ("", ".", ".."):
        found = await find_version(call, paths.join(directory, name), marker, settings)
        if found is not None:
            return _Cursor(key, found.start_revision, found.null_state, (found.origin_revision,))
    if match is not None and is_revision(match[1]):
        repeated = tuple(map(int, match[3].split("-")[1:]))
        return _Cursor(key, StoreRevision(int(match[1])), NullState(match[2] or ""), repeated)
    reject_if_malformed(marker)
    if _GENERATED_ID_PATTERN.fullmatch(marker):  # it was deleted since it was listed, but starts with its revision
        return _Cursor(key, StoreRevision(min(int(marker[:16], 16), REVISIONS_MAX)))
    return _Cursor(key)


async def _list_version_page(
    call: S3Call, settings: BucketSettings, prefix: str, delimiter: str, last: _Cursor, limit: int
) -> _VersionPage:
    """Return up to ``limit`` versions and common prefixes after ``last``. A page can be short even if more follow."""
    pages = 0
    versions, prefixes = list[_ListedVersion](), list[str]()
    if not limit:
        await call.require_bucket()
        return _VersionPage(versions, prefixes, None)
    if (
        prefix.endswith("/")
        and last.key < prefix
        and (own_key := await _directory_key_listing_entry(call.for_lookups(), prefix)) is not None
    ):
        versions.append(own_key)
        last = _Cursor(prefix)
    after, before = last.key, last.start_revision
    if delimiter and after.startswith(prefix) and delimiter in after[len(prefix) :]:
        after, before = prefix + after[len(prefix) :].partition(delimiter)[0] + delimiter + MAX_CHAR, None
    selector = VersionSelector()
    selector_key = ""
    while pages < _HISTORY_PAGES_MAX:
        page, pages = await _read_history_page(call, prefix, after, before), pages + 1
        for key, found in groupby(merge_versions_and_removals(page), lambda one: object_key_of(call, one)):
            is_continued = key == last.key and last.start_revision is not None
            if key != selector_key:
                selector = last.continued_selector() if is_continued else VersionSelector()
                selector_key = key
            entries = list(select_visible_entries(settings, found, selector))
            head, is_common, _ = key[len(prefix) :].partition(delimiter) if delimiter else (key, "", "")
            if is_common:
                if not any(one.id for one in entries):
                    continue
                if len(versions) + len(prefixes) >= limit:
                    return _VersionPage(versions, prefixes, last)
                prefixes.append(prefix + head + delimiter)
                last = _Cursor(prefixes[-1])
                after, before = prefixes[-1] + MAX_CHAR, None
                break
            for index, one in enumerate(entries):
                if one.id and len(versions) + len(prefixes) >= limit:
                    return _VersionPage(versions, prefixes, last._replace(repeated=_already_listed(entries[index:])))
                if one.id:
                    is_latest = one.is_current if one.entry else not is_continued
                    versions.append(_ListedVersion(key, one.id, one.entry, is_latest, one.removed_ms))
                if one.id or is_continued:  # a marker beneath entries that are no versions is still the latest
                    is_continued = True
                    last = _Cursor(key, one.start_revision, one.null_state)
        else:
            if page.after is None:
                return _VersionPage(versions, prefixes, None)
            after, before = page.after, page.next
    null_state = selector.null_state if selector_key == after else NullState.FREE
    return _VersionPage(versions, prefixes, _Cursor(after, before, null_state))


def _already_listed(remaining: list[KeyHistoryEntry]) -> tuple[int, ...]:
    """Return the ids of the versions among a key's ``remaining`` entries that a newer, listed entry hides."""
    versions = [one for one in remaining if one.entry is not None]
    still_to_list = {one.origin_revision for one in versions if one.id}
    hidden = {one.origin_revision for one in versions if not one.is_null} - still_to_list
    return tuple(sorted(hidden)[-_REPEATED_VERSIONS_MAX:])


async def _directory_key_listing_entry(call: S3Call, prefix: str) -> _ListedVersion | None:
    """Return the listing entry for the directory ``prefix``, if the directory is itself a key."""
    found = (await list_page(call, prefix, "/", "", 1)).objects
    if not found or found[0][0] != prefix:
        return None
    return _ListedVersion(prefix, NULL_ID, found[0][1], True)


def object_key_of(call: S3Call, item: Version | Removal) -> str:
    is_directory = isinstance(item, Version) and item.type == "directory"
    return item.path[len(call.bucket_path) + 1 :] + ("/" if is_directory else "")


async def _read_history_page(call: S3Call, prefix: str, after: str, before: StoreRevision | None) -> VersionList:
    """Read a page of the store's history for keys with ``prefix``: first the versions of the key ``after`` that precede
    the revision ``before``, then the following keys."""
    directory, slash, name = prefix.rpartition("/")
    base, path = directory + slash, directory_for_key_prefix(call.bucket, prefix)
    if path is None or (after > base and not after.startswith(base)):
        await call.require_bucket()
        return VersionList(versions=[], next=None, revision=0)
    start = after[len(base) :] if after.startswith(base) else ""
    try:
        page = await call.store.list_versions_page(path, prefix=name, after=start, before=before)
    except errors.InvalidPath:
        return VersionList(versions=[], next=None, revision=0)
    except RaftfsError as error:
        raise to_s3_error(error) from None
    return page if page.after is None else page.model_copy(update={"after": base + page.after})
