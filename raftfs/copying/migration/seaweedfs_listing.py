"""Lists the versions of a SeaweedFS bucket without losing keys between pages.

SeaweedFS fills a page in the order of its file tree, in which the versions of the key ``a`` are the entry
``a.versions``, but the next page skips what precedes the marker in byte order. So a page that ends with ``a/1`` loses
``a-1``, and one that ends with ``a-1`` loses ``a``. Listing each directory by itself avoids the former. The latter
affects only keys with which the marker begins, and those are requested separately.
"""

import re
from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from itertools import groupby
from typing import Final

from raftfs import limits
from raftfs.common.buckets import NULL_ID
from raftfs.copying.migration.listing import ListedVersion, Page, list_keys, malformed_response, read_page
from raftfs.copying.migration.source import S3Source

_TIME_PATTERN: Final = re.compile(r"[0-9a-f]{16}")
_INTEGER_MAX: Final = 2**63 - 1


class SeaweedfsListing:
    def __init__(self, source: S3Source, bucket: str, *, page_size: int = limits.S3_KEYS_MAX) -> None:
        self._source = source
        self._bucket = bucket
        self._page_size = page_size

    async def list_keys(self, prefix: str = "") -> AsyncGenerator[list[ListedVersion]]:
        """Yield the versions of each key in a directory's tree, oldest first. Raises SourceError."""
        page = await self._read({"prefix": prefix})
        if page.next_cursor is None:
            for versions in _by_key(page).values():
                yield versions
            return
        async with aclosing(self._list_directory(prefix)) as entries:
            async for entry in entries:
                if not isinstance(entry, str):
                    yield entry
                    continue
                async with aclosing(self.list_keys(entry)) as keys:
                    async for versions in keys:
                        yield versions

    async def _list_directory(self, prefix: str) -> AsyncGenerator[str | list[ListedVersion]]:
        """Yield the prefix of each subdirectory, and the versions of each key."""
        marker = ""
        while True:
            page = await self._read({"prefix": prefix, "delimiter": "/", "key-marker": marker})
            keys = _by_key(page)
            directories = set(page.directories) - {prefix}
            end = None
            if page.next_cursor is not None:
                # The directory a is read before the key a-1, so it shows only that the page has reached the name a.
                end = max((name.removesuffix("/") for name in (*keys, *directories)), default="")
                if end <= marker:
                    raise malformed_response("the listing is truncated, but does not advance")
                keys |= await self._read_prefixes_of(end, after=max(marker, prefix))
            for name in sorted(keys.keys() | directories):
                if name > marker and (end is None or name <= end):
                    yield name if name in directories else keys[name]
            if end is None:
                return
            marker = end

    async def _read_prefixes_of(self, end: str, *, after: str) -> dict[str, list[ListedVersion]]:
        """Return all versions of the keys up to ``end`` whose entries can follow it in the tree."""
        found = {}
        for length in range(1, len(end) + 1):
            key = end[:length]
            if key > after and f"{key}.versions" > end and (versions := await self._read_key(key)):
                found[key] = versions
        return found

    async def _read_key(self, key: str) -> list[ListedVersion]:
        versions = []
        async with aclosing(list_keys(self._source, self._bucket, is_versioned=True, prefix=f"{key}.versions")) as keys:
            async for listed in keys:
                versions += [version for version in listed if version.key == key]
        # The version null is an entry of its own, with the key's name. It is listed after all other versions.
        parameters = {"prefix": key, "delimiter": "/"}
        if versions:
            oldest = min(versions, key=_creation_time_ns)
            parameters |= {"key-marker": key, "version-id-marker": oldest.id or NULL_ID}
        page = await read_page(self._source, self._bucket, parameters | {"max-keys": "1"}, True)
        versions += [version for version in page.versions if (version.key, version.id) == (key, NULL_ID)]
        return _oldest_first(versions)

    async def _read(self, parameters: dict[str, str]) -> Page:
        return await read_page(self._source, self._bucket, parameters | {"max-keys": str(self._page_size)}, True)


def _by_key(page: Page) -> dict[str, list[ListedVersion]]:
    return {key: _oldest_first(group) for key, group in groupby(page.versions, lambda version: version.key)}


def _oldest_first(listed: Iterable[ListedVersion]) -> list[ListedVersion]:
    """The listed times have whole seconds, and a version from before versioning claims to be the latest for ever."""
    by_id = {version.id: version for version in listed}
    if NULL_ID in by_id and any(version.is_latest and version.id != NULL_ID for version in by_id.values()):
        by_id[NULL_ID] = by_id[NULL_ID]._replace(is_latest=False)
    return sorted(by_id.values(), key=lambda one: (one.is_latest, one.modified_ms, _creation_time_ns(one)))


def _creation_time_ns(version: ListedVersion) -> int:
    """Return the time with which a version ID begins, or 0. Newer releases subtract it from the largest integer."""
    match = _TIME_PATTERN.match(version.id or "")
    if match is None:
        return 0
    number = int(match[0], 16)
    return min(number, _INTEGER_MAX - number)
