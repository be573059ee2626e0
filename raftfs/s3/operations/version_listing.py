"""ListObjectVersions: a paginated listing of the versions and delete markers of all keys."""

from __future__ import annotations

import re
from itertools import groupby
from typing import Final, NamedTuple

from raftfs import errors, paths
from raftfs.errors import RaftfsError
from raftfs.http import Response
from raftfs.models import Removal, Version, VersionList
from raftfs.s3.bucket_settings import NULL
from raftfs.s3.call import OWNER_ELEMENT, Call, answer, directory_of
from raftfs.s3.operations.listing import KEYS_MAX, LAST, KeyEncoder, find, object_element
from raftfs.s3.operations.object_versions import HistoryEntry, in_order, revision_of, versions_of, with_ids
from raftfs.s3.protocol.errors import S3Error, from_store
from raftfs.s3.protocol.xml import from_ms

_MARKER: Final = re.compile(r"([0-9]{1,16})(-null)?")
_PAGES_MAX: Final = 20


class _Place(NamedTuple):
    """The point after which a page starts: the version of ``key`` that appeared at ``start_revision`` (None: all its
    versions). ``had_null`` is True if the key's "null" version was already listed."""

    key: str
    since: int | None = None
    had_null: bool = False

    @property
    def marker(self) -> str:
        return NULL if self.since is None else f"{self.since}{'-null' if self.had_null else ''}"


class _Shown(NamedTuple):
    key: str
    version: HistoryEntry
    is_latest: bool


class _Page(NamedTuple):
    """One page of the listing. ``next_cursor`` is None on the last page."""

    shown: list[_Shown]
    prefixes: list[str]
    last: _Place | None


async def list_versions(call: Call) -> Response:
    """Respond with a page of versions, or of current objects if versioning was never configured."""
    query, encoder = call.request.query, KeyEncoder(call)
    prefix, delimiter, marker = query.text("prefix"), query.text("delimiter"), query.text("key-marker")
    limit = query.number("max-keys", KEYS_MAX, KEYS_MAX)
    if query.text("version-id-marker") and not marker:
        raise S3Error("InvalidArgument", "A version-id marker cannot be specified without a key marker.")
    if (await call.settings_of(call.bucket_path)).versioning:
        page = await _versions(call, prefix, delimiter, await _place(call, marker), limit)
    else:
        found = await find(call, prefix, delimiter, marker, limit)
        shown = [
            _Shown(key, HistoryEntry(NULL, entry.revision, entry.revision, entry.revision, True, entry), True)
            for key, entry in found.objects
        ]
        page = _Page(shown, found.prefixes, None if found.last is None else _Place(found.last))
    return answer("ListVersionsResult", {
        "Name": call.bucket, "Prefix": encoder.encode(prefix), "KeyMarker": encoder.encode(marker),
        "VersionIdMarker": query.text("version-id-marker"), "MaxKeys": limit,
        "Delimiter": encoder.encode(delimiter) or None, "IsTruncated": page.last is not None,
        "EncodingType": encoder.encoding or None,
        "NextKeyMarker": None if page.last is None else encoder.encode(page.last.key),
        "NextVersionIdMarker": None if page.last is None else page.last.marker,
        "Version": [
            {**object_element(encoder.encode(one.key), one.version.entry, True), "VersionId": one.version.id,
             "IsLatest": one.is_latest}
            for one in page.shown if one.version.entry is not None
        ],
        "DeleteMarker": [
            {"Key": encoder.encode(one.key), "VersionId": one.version.id, "IsLatest": one.is_latest,
             "LastModified": from_ms(one.version.removed_ms), "Owner": OWNER_ELEMENT}
            for one in page.shown if one.version.entry is None
        ],
        "CommonPrefixes": [{"Prefix": encoder.encode(each)} for each in page.prefixes],
    })  # fmt: skip


async def has_versions(call: Call) -> bool:
    """Return True if the bucket has any versions or delete markers."""
    place: _Place | None = _Place("")
    while place is not None:
        page = await _versions(call, "", "", place, 1)
        if page.shown:
            return True
        place = page.last
    return False


async def _place(call: Call, key: str) -> _Place:
    """Return the cursor for the request's markers, which may come from the previous page or be any version id."""
    marker = call.request.query.text("version-id-marker")
    if not marker or (marker == NULL and key.endswith("/")):
        return _Place(key)
    if (match := _MARKER.fullmatch(marker)) is not None:
        return _Place(key, int(match[1]), match[2] is not None)
    if marker != NULL:
        revision_of(marker)
        return _Place(key)
    folder, name = directory_of(call.bucket, key), key.rpartition("/")[2]
    if folder is None or name in (".", ".."):
        return _Place(key)
    async for one in versions_of(call, paths.join(folder, name)):
        if one.id == NULL:
            return _Place(key, one.since, True)
    return _Place(key)


async def _versions(call: Call, prefix: str, delimiter: str, last: _Place, limit: int) -> _Page:
    """Return up to ``limit`` versions and common prefixes after ``last``. A page can be short even if more follow."""
    settings, pages = await call.settings_of(call.bucket_path), 0
    shown, prefixes = list[_Shown](), list[str]()
    if not limit:
        await call.require_bucket()
        return _Page(shown, prefixes, None)
    if prefix.endswith("/") and last.key < prefix and (folder := await _folder(call, prefix)) is not None:
        shown.append(folder)
        last = _Place(prefix)
    after, before = last.key, last.since
    if delimiter and after.startswith(prefix) and delimiter in after[len(prefix) :]:
        after, before = prefix + after[len(prefix) :].partition(delimiter)[0] + delimiter + LAST, None
    seen, seen_of = set[int](), ""
    while pages < _PAGES_MAX:
        page, pages = await _history(call, prefix, after, before), pages + 1
        for key, found in groupby(in_order(page), lambda one: key_of(call, one)):
            is_begun = key == last.key and last.since is not None
            had_null = is_begun and last.had_null
            if key != seen_of:
                seen, seen_of = set(), key
            entries = list(with_ids(settings, found, seen, had_null=had_null))
            begin, is_common, _ = key[len(prefix) :].partition(delimiter) if delimiter else (key, "", "")
            if is_common:
                if not any(one.id for one in entries):
                    continue
                if len(shown) + len(prefixes) >= limit:
                    return _Page(shown, prefixes, last)
                prefixes.append(prefix + begin + delimiter)
                last = _Place(prefixes[-1])
                after, before = prefixes[-1] + LAST, None
                break
            for one in entries:
                if one.id and len(shown) + len(prefixes) >= limit:
                    return _Page(shown, prefixes, last)
                if one.id:
                    shown.append(_Shown(key, one, one.is_there if one.entry else not is_begun))
                had_null = had_null or one.is_null
                is_begun, last = True, _Place(key, one.since, had_null)
        else:
            if page.after is None:
                return _Page(shown, prefixes, None)
            after, before = page.after, page.next
    return _Page(shown, prefixes, _Place(after, before, last.key == after and last.had_null))


async def _folder(call: Call, prefix: str) -> _Shown | None:
    """Return the listing entry for the directory ``prefix``, if the directory is itself a key."""
    found = (await find(call, prefix, "/", "", 1)).objects
    if not found or found[0][0] != prefix:
        return None
    entry = found[0][1]
    return _Shown(prefix, HistoryEntry(NULL, entry.revision, entry.revision, entry.revision, True, entry), True)


def key_of(call: Call, one: Version | Removal) -> str:
    is_folder = isinstance(one, Version) and one.type == "directory"
    return one.path[len(call.bucket_path) + 1 :] + ("/" if is_folder else "")


async def _history(call: Call, prefix: str, after: str, before: int | None) -> VersionList:
    """Read a page of the store's history for keys with ``prefix``: first the versions of the key ``after`` that precede
    the revision ``before``, then the following keys."""
    folder, slash, name = prefix.rpartition("/")
    above, path = folder + slash, directory_of(call.bucket, prefix)
    if path is None or (after > above and not after.startswith(above)):
        await call.require_bucket()
        return VersionList(versions=[], next=None, revision=0)
    below = after[len(above) :] if after.startswith(above) else ""
    try:
        page = await call.store.key_history(path, prefix=name, after=below, before=before)
    except errors.InvalidPath:
        return VersionList(versions=[], next=None, revision=0)
    except RaftfsError as error:
        raise from_store(error) from None
    return page if page.after is None else page.model_copy(update={"after": above + page.after})
