"""Finds the keys that MinIO hides from its listings: ``photo/thumb``, as long as ``photo`` has any version or marker.

No prefix or marker makes MinIO list such a key, but it serves it. So the names of these keys and the IDs of their
versions come from MinIO's drives, and all else from S3. An object is a directory there with the file ``xl.meta``.
"""

import heapq
import os
import re
from collections.abc import AsyncGenerator, Iterator, Sequence
from contextlib import aclosing
from email.utils import formatdate
from itertools import groupby, islice
from pathlib import Path
from typing import Final, NamedTuple

from raftfs import errors
from raftfs.client.api.transfer import for_each
from raftfs.common.buckets import NULL_ID
from raftfs.common.thread_pool import to_thread
from raftfs.copying.migration.listing import ListedVersion
from raftfs.copying.migration.minio_metadata import DriveVersion, read_versions
from raftfs.copying.migration.objects import version_query
from raftfs.copying.migration.report import ImportRun
from raftfs.copying.migration.settings import SourceBucket
from raftfs.copying.migration.source import SourceError

_OBJECT_FILE: Final = "xl.meta"
_DIRECTORY_KEY_PATTERN: Final = re.compile(r"__XLDIR__\Z")
_OUTDATED: Final = "the drive lacks its latest version; run the import again, with another drive if this persists"


class _HiddenKey(NamedTuple):
    """``files``: its ``xl.meta`` on each drive that has one."""

    key: str
    files: list[Path]


class _UnknownVersions(Exception):
    """The versions of one key cannot be determined."""


def check_drive(drive: Path, bucket: str) -> None:
    """Raise ConfigError unless this is a drive with the bucket, as a wrong directory would show no hidden keys."""
    if not (drive / ".minio.sys").is_dir():
        raise errors.ConfigError(f"{drive} is not a drive of MinIO: it has no readable directory .minio.sys")
    if not (drive / bucket).is_dir():
        raise errors.ConfigError(f"{drive} has no bucket {bucket}: is it a drive of another MinIO server?")


async def add_hidden_keys(
    run: ImportRun, bucket: SourceBucket, listing: AsyncGenerator[list[ListedVersion]]
) -> AsyncGenerator[list[ListedVersion]]:
    """Merge the hidden keys into MinIO's listing. Raises OSError if a directory cannot be read."""
    async with aclosing(listing), aclosing(_list_hidden_keys(run, bucket)) as hidden_keys:
        hidden = await anext(hidden_keys, None)
        async for listed in listing:
            while hidden is not None and hidden[0].key <= listed[0].key:
                if hidden[0].key != listed[0].key:  # it is listed if the key above it has just been deleted
                    yield hidden
                hidden = await anext(hidden_keys, None)
            yield listed
        while hidden is not None:
            yield hidden
            hidden = await anext(hidden_keys, None)


async def _list_hidden_keys(run: ImportRun, bucket: SourceBucket) -> AsyncGenerator[list[ListedVersion]]:
    keys = _search_drives(run.minio_drives, bucket.name)
    found = dict[str, list[ListedVersion]]()

    async def look_up(hidden: _HiddenKey) -> None:
        try:
            found[hidden.key] = await _confirm_versions(run, bucket, hidden)
        except (_UnknownVersions, SourceError) as error:
            reason = f"MinIO does not list it, and its versions are unknown: {error}"
            run.add_difference("key", f"{bucket.name}/{hidden.key}", reason)

    while batch := await to_thread(list[_HiddenKey], islice(keys, run.jobs)):
        await for_each(batch, look_up, run.jobs)
        for hidden in batch:
            if versions := found.pop(hidden.key, None):
                yield versions


async def _confirm_versions(run: ImportRun, bucket: SourceBucket, hidden: _HiddenKey) -> list[ListedVersion]:
    """Return the versions that MinIO confirms, oldest first. A drive can have missed writes and deletions."""
    versions = []
    for stored in await to_thread(_read_all_versions, hidden.files):
        if version := await _confirm_version(run, bucket, hidden.key, stored):
            versions.append(version)
    expected_id = None
    if versions and not versions[-1].is_marker:
        expected_id = versions[-1].id or NULL_ID
    try:
        response = await run.source.request("HEAD", f"{bucket.path}/{hidden.key}", {})
        current_id = response.headers.get("x-amz-version-id", NULL_ID)
    except SourceError as error:
        if error.status != 404:
            raise
        current_id = None
    if current_id != expected_id:
        raise _UnknownVersions(_OUTDATED)
    if versions:
        versions[-1] = versions[-1]._replace(is_latest=True)
    return versions


async def _confirm_version(
    run: ImportRun, bucket: SourceBucket, key: str, stored: DriveVersion
) -> ListedVersion | None:
    """Return None if MinIO no longer has the version."""
    version = ListedVersion(
        key=key,
        id=stored.id if bucket.is_versioned else None,
        is_marker=stored.is_marker,
        is_latest=False,
        modified_ms=stored.modified_ms,
        size=0,
        etag="",
        headers=None,
        tags={},
    )
    try:
        headers = (await run.source.request("HEAD", f"{bucket.path}/{key}", version_query(version.id))).headers
    except SourceError as error:
        if error.status == 404:
            return None
        if error.status == 405 and stored.is_marker:
            return version
        raise
    # The ID null is used again for each overwrite.
    if stored.is_marker or headers.get("Last-Modified") != formatdate(stored.modified_ms // 1000, usegmt=True):
        raise _UnknownVersions(_OUTDATED)
    return version._replace(size=int(headers["Content-Length"]), etag=headers.get("ETag", "").strip('"'))


def _read_all_versions(files: Sequence[Path]) -> list[DriveVersion]:
    """Return the versions that any of the drives has, oldest first."""
    found = []
    for file in files:
        try:
            found += read_versions(file)
        except FileNotFoundError:  # MinIO is still in use
            continue
        except (OSError, ValueError) as error:
            raise _UnknownVersions(f"{file} cannot be read ({error})") from None
    found.sort(key=lambda version: version.modified_ns)
    newest_by_id = {version.id: version for version in found}
    return sorted(newest_by_id.values(), key=lambda version: version.modified_ns)


def _search_drives(drives: Sequence[Path], bucket: str) -> Iterator[_HiddenKey]:
    """Yield the keys that are below another key on any drive, in the order of a listing."""
    merged = heapq.merge(*(_search(drive / bucket, "", is_hidden=False) for drive in drives))
    for key, found in groupby(merged, lambda one: one[0]):
        yield _HiddenKey(key, [file for _, file in found])


def _search(directory: Path, prefix: str, *, is_hidden: bool) -> Iterator[tuple[str, Path]]:
    """Yield each hidden key that begins with the prefix, and its file."""
    try:
        with os.scandir(directory) as entries:
            names = [entry.name for entry in entries if entry.is_dir(follow_symlinks=False)]
    except FileNotFoundError:  # MinIO is still in use
        return
    # The key a-1 is listed between a and a/1, so a directory has one place as an object and another as a parent.
    places = [(_DIRECTORY_KEY_PATTERN.sub("/", name), False, name) for name in names]
    places += [(f"{name}/", True, name) for name in names]
    for suffix, is_parent, name in sorted(places):
        file = directory / name / _OBJECT_FILE
        if is_parent:
            yield from _search(file.parent, prefix + suffix, is_hidden=is_hidden or file.is_file())
        elif is_hidden and file.is_file():
            yield prefix + suffix, file
