"""The deletion of versions, delete markers and directory keys before data format 8 (releases up to 0.4.1)."""

from collections.abc import Mapping, Sequence
from contextlib import suppress

from raftfs import errors
from raftfs.client.api.transactions import Transaction
from raftfs.common.buckets import NULL_ID
from raftfs.common.revisions import FileRevision
from raftfs.interfaces.s3.call import S3Call, translate_write_errors
from raftfs.interfaces.s3.conditions import DeleteCondition
from raftfs.interfaces.s3.operations import legacy_format_5
from raftfs.interfaces.s3.operations.key_history import first_visible_revision
from raftfs.interfaces.s3.protocol import lock_headers
from raftfs.interfaces.s3.protocol.errors import S3Error, to_s3_error
from raftfs.models import Entry, Removal, Version
from raftfs.models.transactions import RemoveOperation


async def purge_versions(call: S3Call, path: str, versions: Mapping[str, DeleteCondition]) -> dict[str, bool | S3Error]:
    """Delete versions of one file, whose conditions the caller has checked. Map the ID of each one that existed to
    whether it was a delete marker, or to the error that prevented its deletion."""
    if not (await call.bucket_settings_for(path)).stores_version_ids:
        return await legacy_format_5.purge_versions(call, path, versions)
    outcomes: dict[str, bool | S3Error] = {}
    ids = list(versions)
    if (condition := versions.get(NULL_ID, DeleteCondition())) != DeleteCondition():
        ids.remove(NULL_ID)
        try:
            outcomes |= await _forget_null_version(call, path, condition)
        except (errors.ObjectLocked, errors.Forbidden) as error:
            outcomes[NULL_ID] = to_s3_error(error)
    if ids:
        outcomes |= await _forget_or_report(call, path, ids)
    return outcomes


async def _forget_or_report(call: S3Call, path: str, ids: Sequence[str]) -> dict[str, bool | S3Error]:
    """An exception would also be reported for the versions that an earlier step has deleted."""
    try:
        with translate_write_errors(call.key):
            return await _forget_unless_locked(call, path, ids)
    except S3Error as error:
        return dict.fromkeys(ids, error)


async def _forget_unless_locked(call: S3Call, path: str, ids: Sequence[str]) -> dict[str, bool | S3Error]:
    try:
        done = await call.store.history.delete(
            path, version_ids=ids, bypass_governance=lock_headers.wants_bypass(call.request)
        )
        return {**dict.fromkeys(done.version_ids, False), **dict.fromkeys(done.marker_ids, True)}
    except (errors.ObjectLocked, errors.Forbidden) as error:  # Forbidden: the caller may not bypass a retention
        if len(ids) == 1:
            return {ids[0]: to_s3_error(error)}
    # One locked version fails the whole command. The newest goes last, so that no other briefly becomes current.
    positions = dict[str, int]()
    for version_id in ids:
        if (found := await call.store.history.show(path, version_id)) is not None:
            positions[version_id] = first_visible_revision(found)
    outcomes: dict[str, bool | S3Error] = {}
    for version_id in sorted(positions, key=positions.__getitem__):
        outcomes |= await _forget_or_report(call, path, [version_id])
    return outcomes


async def _forget_null_version(call: S3Call, path: str, condition: DeleteCondition) -> dict[str, bool]:
    """Delete the null version if it meets ``condition``. Unlike other versions, a write can replace it at any time."""
    bypass = lock_headers.wants_bypass(call.request)
    while (found := await call.store.history.show(path, NULL_ID)) is not None:
        condition.check(found if isinstance(found, Version) else None)
        if isinstance(found, Version) and found.until is None:
            with suppress(errors.PreconditionFailed):
                await call.store.history.delete(
                    path, version_ids=NULL_ID, if_match=found.revision, bypass_governance=bypass
                )
                return {NULL_ID: False}
            continue
        # No revision of the current file protects a noncurrent version, so name its entries by their own revisions.
        position = first_visible_revision(found)
        older: Version | Removal | None = found
        while older is not None and first_visible_revision(older) <= position:
            done = await call.store.history.delete(path, older.revision, bypass_governance=bypass)
            if not (done.versions or done.removals):
                break
            older = await call.store.history.show(path, NULL_ID)
        return {NULL_ID: not isinstance(found, Version)}
    return {}


async def delete_directory_key(call: S3Call, path: str, if_match: FileRevision | None = None) -> None:
    """Delete a key that ends with a slash. A directory with entries or settings stays, but loses the metadata that made
    it a key. An empty one without metadata is removed even with its settings, or its bucket could never be emptied."""
    while True:
        changes = Transaction()
        changes._rmdir_unless_configured(path, if_match)
        try:
            await call.store._commit(changes)
            return
        except errors.DirectoryNotEmpty, errors.Conflict:
            entry = await call.for_lookups().store.stat(path)
        if entry.type != "directory":
            return
        try:
            await _clear_or_remove_directory(call, entry, if_match or entry.revision)
            return
        except errors.PreconditionFailed:
            if if_match is not None:
                raise


async def _clear_or_remove_directory(call: S3Call, entry: Entry, if_match: FileRevision) -> None:
    changes = Transaction()
    if entry.metadata or entry.public:
        changes.set_metadata(entry.path, dict.fromkeys(entry.metadata), if_match=if_match)
        if entry.public:
            changes.set_public(entry.path, False)
        await call.store._commit(changes)
        return
    first = await call.gateway_store.first_entry_in_key_order(entry.path)
    if first is not None and first.path == entry.path:  # otherwise it has entries, and is no key
        changes.operations.append(RemoveOperation(path=entry.path, type="directory", if_match=if_match))
        with suppress(errors.DirectoryNotEmpty):
            await call.store._commit(changes)
