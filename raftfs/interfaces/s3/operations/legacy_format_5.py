"""Versions, bucket settings and public objects on a cluster before data format 6 (releases up to 0.2.1).

Its nodes cannot look up a version ID. A version's ID is the revision at which its data was written, and a delete
marker's is that of the removal. The gateway searches the key's history, writes a bucket's settings into the metadata of
its directory, and creates a share for each public object.
"""

from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress

import msgspec

from raftfs import errors
from raftfs.client.api.buckets import BucketChanges
from raftfs.common import buckets, paths
from raftfs.common.bucket_versions import NullState
from raftfs.common.buckets import NULL_ID, BucketConfiguration
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.interfaces.s3.bucket_settings import BucketSettings, read_setting
from raftfs.interfaces.s3.call import S3Call
from raftfs.interfaces.s3.conditions import DeleteCondition
from raftfs.interfaces.s3.operations.key_history import KeyHistoryEntry, is_revision, iter_key_history
from raftfs.interfaces.s3.operations.public_access import is_public_path, share_conflict_error
from raftfs.interfaces.s3.protocol import lock_headers
from raftfs.interfaces.s3.protocol.errors import S3Error, to_s3_error
from raftfs.limits import REVISIONS_MAX, TRANSACTION_OPERATIONS_MAX
from raftfs.models import Entry, Version


def settings_as_metadata(settings: BucketChanges) -> Mapping[str, str | None]:
    return buckets.encode_settings(msgspec.convert(settings, BucketConfiguration), settings.keys())


async def configure_bucket(call: S3Call, directory: Entry, setting: BucketChanges) -> None:
    """Change one setting. ``directory`` is the bucket's current entry."""
    (name,) = setting
    if name != "versioning":
        await call.store.set_metadata(directory.path, settings_as_metadata(setting))
        return
    values = msgspec.convert(setting, BucketConfiguration)
    assert values.versioning is not None, "versioning cannot be removed"
    if values.versioning != read_setting(directory.metadata, name):
        now = (await call.store.list_keys_page(directory.path, limit=1)).revision
        switched = buckets.decode_versioning(directory.metadata).switched(values.versioning, now)
        await call.store.set_metadata(directory.path, switched.encode(), if_match=directory.revision)


async def find_version(call: S3Call, path: str, version: str, settings: BucketSettings) -> KeyHistoryEntry | None:
    """Return the version or delete marker with this ID, if any."""
    revision = int(version) if is_revision(version) else 0
    if version != NULL_ID and not revision:
        return None
    if revision and (found := await _version_at(call, path, revision)) is not None and found.revision == revision:
        # Avoid reading the whole history in the common case that the version's metadata never changed.
        if found.contents_revision != revision:
            return None
        following = None if found.until is None else await _version_at(call, path, found.until)
        if following is None or following.revision == revision or following.contents_revision != revision:
            return KeyHistoryEntry(version, revision, revision, found.since, False, NullState.FREE, found)
    async for one in iter_key_history(call, path, settings):
        if one.id == version or (revision and one.origin_revision == revision):
            return one
    return None


async def _version_at(call: S3Call, path: str, revision: int) -> Version | None:
    """Return the newest version of ``path`` up to ``revision``, if it is a file."""
    try:
        newest = (await call.store.history.list(path, limit=1, before=StoreRevision(revision + 1))).versions
    except errors.RaftfsError as error:
        raise to_s3_error(error) from None
    return newest[0] if newest and newest[0].type == "file" else None


async def purge_versions(call: S3Call, path: str, versions: Mapping[str, DeleteCondition]) -> dict[str, bool | S3Error]:
    """Like ``version_deletion.purge_versions``."""
    outcomes: dict[str, bool | S3Error] = {}
    while True:
        # The ID "null" names every version that was written while versioning was not enabled, so with outdated
        # settings it would also name versions that have IDs of their own.
        settings = await call.bucket_cache.read_current(call.bucket_path)
        ids, current = await _find_revisions(call, path, versions, settings)
        # Equal settings before and after the search show that it has used the right ones.
        if NULL_ID in versions:
            afterwards = await call.bucket_cache.read_current(call.bucket_path)
            if not settings.is_versioned or afterwards.versioning != settings.versioning:
                raise S3Error(
                    "OperationAborted", "The bucket's versioning changed during the request. Please try again."
                )
        # If a newer version or a metadata change has appeared meanwhile, look up the revisions again.
        with suppress(errors.PreconditionFailed):
            await _forget_unless_locked(call, path, ids, current, outcomes)
            return outcomes


async def _forget_unless_locked(
    call: S3Call, path: str, ids: dict[int, str], current: FileRevision | None, outcomes: dict[str, bool | S3Error]
) -> None:
    """Delete the revisions in ``ids``, and add the outcome for each version ID to ``outcomes``."""
    revisions = sorted(ids)  # newest last, so that no other version briefly becomes current
    bypass = lock_headers.wants_bypass(call.request)
    try:
        for start in range(0, len(revisions), TRANSACTION_OPERATIONS_MAX):
            batch = revisions[start : start + TRANSACTION_OPERATIONS_MAX]
            done = await call.store.history.delete(path, batch, if_match=current, bypass_governance=bypass)
            outcomes |= {ids[revision]: False for revision in done.versions}
            outcomes |= {ids[revision]: True for revision in done.removals}
    except (errors.ObjectLocked, errors.Forbidden) as error:  # Forbidden: the caller may not bypass a retention
        by_version = defaultdict[str, dict[int, str]](dict)
        for revision in revisions:
            by_version[ids[revision] or NULL_ID][revision] = ids[revision]
        if len(by_version) == 1:
            outcomes |= dict.fromkeys(by_version, to_s3_error(error))
            return
        for one in sorted(by_version.values(), key=max):  # one locked version fails the whole command
            await _forget_unless_locked(call, path, one, current, outcomes)


async def _find_revisions(
    call: S3Call, path: str, versions: Mapping[str, DeleteCondition], settings: BucketSettings
) -> tuple[dict[int, str], FileRevision | None]:
    """Return a map from each store revision of ``versions`` to its version ID (a metadata change adds a revision), and
    the revision of the current version if that is among them, otherwise None."""
    ids = {int(version): version for version in versions if is_revision(version)}
    oldest = 0 if NULL_ID in versions else min(ids, default=REVISIONS_MAX)
    found = dict[int, str]()
    current = None
    numbered = set[int]()
    async for one in iter_key_history(call, path, settings):
        if one.start_revision < oldest:
            break
        if one.id == NULL_ID and NULL_ID in versions:  # a write may have replaced it since its condition was checked
            versions[NULL_ID].check(one.entry)
        if one.id.isdigit():
            numbered.add(one.origin_revision)
        if one.is_null and NULL_ID in versions and one.origin_revision not in numbered:
            found[one.revision] = one.id  # delete all, or an older null version would become visible
        elif one.origin_revision in ids:
            found[one.revision] = ids[one.origin_revision]
        else:
            continue
        if one.is_current:
            current = FileRevision(one.revision)
    return found, current


async def share_version(call: S3Call, revision: FileRevision) -> None:
    """Allow anonymous reads of the requested object until the contents written at ``revision`` are replaced."""
    if await is_public_path(call, paths.split(call.path)[0]):
        return
    try:
        await call.store.shares.create(call.path, public=True, revision=revision)
    except errors.NotFound, errors.PreconditionFailed:
        pass  # another client has replaced or removed it
    except errors.AlreadyExists as error:
        raise share_conflict_error(error) from None
