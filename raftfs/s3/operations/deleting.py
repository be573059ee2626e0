"""Object deletion. In a versioned bucket, a delete creates a delete marker. Deleting a specific version or delete
marker is permanent; if it was the newest, the previous version becomes current."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from raftfs import errors, limits, paths
from raftfs.client.api.transactions import Transaction
from raftfs.errors import RaftfsError
from raftfs.http import Response
from raftfs.limits import REVISIONS_MAX, TRANSACTION_OPERATIONS_MAX
from raftfs.models.transactions import RemoveOperation, TransactionRequest, WriteOperation
from raftfs.s3.bucket_settings import NULL
from raftfs.s3.call import Call, answer, object_path, translated
from raftfs.s3.conditions import DeleteCondition, write_conditionally
from raftfs.s3.operations import writing
from raftfs.s3.operations.object_versions import marker_headers, revision_of, stat_version, versions_of
from raftfs.s3.protocol.errors import S3Error, from_store
from raftfs.s3.protocol.xml import Value

_AT_ONCE: Final = 16
_OBJECTS_MAX: Final = limits.S3_OBJECTS_DELETED_MAX


async def delete_object(call: Call) -> Response:
    version = call.request.query.get("versionId")
    if version is not None and (version != NULL or (await call.settings_of(call.bucket_path)).versioning):
        return await _delete_version(call, version)
    marker = await _delete_wanted(call, call.key, _wanted(call))
    await writing.remove_empty_directories(call.store, call.bucket_path, [_above(call, call.key)])
    return Response(status=204, headers={} if marker is None else marker_headers(marker))


def _wanted(call: Call) -> DeleteCondition:
    headers = call.request.headers
    size, modified = headers.get("x-amz-if-match-size"), headers.get("x-amz-if-match-last-modified-time")
    return DeleteCondition.read(headers.get("If-Match"), size, modified)


async def _delete_version(call: Call, version: str) -> Response:
    """Delete a version. A missing version is not an error."""
    if (wanted := _wanted(call)) != DeleteCondition():
        wanted.check(await stat_version(call))
    await call.require_bucket()  # an older version that becomes current would recreate the directory
    markers = await _forget(call, call.key, [version])
    await writing.remove_empty_directories(call.store, call.bucket_path, [_above(call, call.key)])
    is_marker = markers.get(version, False)
    return Response(status=204, headers=marker_headers(version) if is_marker else {"x-amz-version-id": version})


async def _forget(call: Call, key: str, versions: Sequence[str]) -> dict[str, bool]:
    """Permanently delete versions of a key. Map the id of each one that existed to whether it was a delete marker."""
    try:
        path = object_path(call.bucket, key)
    except S3Error:
        return {}  # no object can have such a key
    if key.endswith("/"):  # a directory has only the null version; others belong to the key without the slash
        if NULL not in versions:
            return {}
        with translated(key), suppress(errors.NotFound, errors.NotADirectory):
            await _delete_folder(call, path)
        return {NULL: False}
    found: dict[str, bool] = {}
    while True:
        wanted, present = await _revisions(call, path, versions)
        revisions = sorted(wanted)  # newest last, so that no other version briefly becomes current
        # If a newer version or a metadata change has appeared meanwhile, look up the revisions again.
        with translated(key), suppress(errors.PreconditionFailed):
            for start in range(0, len(revisions), TRANSACTION_OPERATIONS_MAX):
                some = revisions[start : start + TRANSACTION_OPERATIONS_MAX]
                done = await call.store.forget(path, some, if_match=present)
                found |= {wanted[revision]: False for revision in done.versions}
                found |= {wanted[revision]: True for revision in done.removals}
            return found


async def _revisions(call: Call, path: str, versions: Sequence[str]) -> tuple[dict[int, str], int | None]:
    """Map the store revisions of these versions (one per metadata change) to their version ids. Also return the current
    version's revision if it is among them."""
    wanted = {revision_of(version): version for version in versions if version != NULL}
    wanted.pop(0, None)
    oldest = 0 if NULL in versions else min(wanted, default=REVISIONS_MAX)
    found, present = dict[int, str](), None
    async for one in versions_of(call, path):
        if one.since < oldest:
            break
        if one.is_null and NULL in versions:  # delete all, or an older null version would become visible
            found[one.revision] = one.id
        elif one.came_with in wanted:
            found[one.revision] = wanted[one.came_with]
        else:
            continue
        if one.is_there:
            present = one.revision
    return found, present


async def _delete_wanted(call: Call, key: str, wanted: DeleteCondition) -> str | None:
    """Delete an object like ``_delete_key``, provided that it meets ``condition``."""

    async def look() -> int | None:
        return await _revision(call, key, wanted)

    return await write_conditionally(await look(), look, lambda revision: _delete(call, key, revision))


async def _delete(call: Call, key: str, if_match: int | None = None) -> str | None:
    """Delete an object and return the id of its delete marker, if any. A missing object is not an error. ``if_match``
    is the required revision; 0 means that the object was already found missing."""
    if if_match == 0:
        return None
    try:
        path = object_path(call.bucket, key)
    except S3Error as error:
        if error.code != "InvalidArgument":
            raise
        await call.require_bucket()
        return None  # no object can have such a key
    settings = await call.settings_of(call.bucket_path)
    with translated(key):
        try:
            if key.endswith("/"):
                await _delete_folder(call, path, if_match)
            elif not settings.versioning:
                await call.store.remove(path, if_match=if_match)
            elif (revision := await _mark(call, path, if_match)) is not None:
                return settings.id_of(revision)
        except (errors.NotFound, errors.NotADirectory):
            await call.require_bucket()
        except errors.IsADirectory:
            pass
    return None


async def _mark(call: Call, path: str, if_match: int | None) -> int | None:
    """Remove a file and return the revision of the removal, or None if no delete marker can be created. S3 creates one
    for every DELETE, so a missing file is created and removed in one transaction."""
    remove = RemoveOperation(path=path, type="file", if_match=if_match)
    write = WriteOperation(path=path, data=b"", if_absent=True, parents=True)
    while True:
        try:
            return (await call.store.commit(Transaction(TransactionRequest(operations=[remove])))).revision
        except errors.NotFound:
            if if_match is not None:
                return None
        try:
            return (await writing.change(call, [write, remove])).revision
        except S3Error as error:
            if error.code in ("InvalidRequest", "QuotaExceeded", "StorageFull"):
                return None
            if error.code != "PreconditionFailed":  # the file was created meanwhile, so retry the removal
                raise


async def _delete_folder(call: Call, path: str, if_match: int | None = None) -> None:
    """Delete a key that ends with a slash. A non-empty directory stays, but loses the metadata that made it a key."""
    remove = RemoveOperation(path=path, type="directory", if_match=if_match)
    try:
        await call.store.commit(Transaction(TransactionRequest(operations=[remove])))
    except errors.DirectoryNotEmpty:
        entry = await call.store.stat(path)
        if entry.metadata:
            await call.store.set_metadata(path, dict.fromkeys(entry.metadata), if_match=if_match)


class _Named(NamedTuple):
    """One ``Object`` element of a DeleteObjects request."""

    key: str
    version: str | None
    wanted: DeleteCondition


async def delete_objects(call: Call) -> Response:
    document = await call.document("Delete")
    objects, quiet = document.all("Object"), (document.stripped_text("Quiet") or "").lower() == "true"
    if not 1 <= len(objects) <= _OBJECTS_MAX:
        raise S3Error("MalformedXML")
    await call.require_bucket()
    by_key = defaultdict[str, list[_Named]](list)
    for one in objects:
        wanted = DeleteCondition.read(
            one.stripped_text("ETag"), one.stripped_text("Size"), one.stripped_text("LastModifiedTime")
        )
        key = one.required_text("Key")
        by_key[key.removeprefix("/")].append(_Named(key, one.stripped_text("VersionId"), wanted))
    turns = asyncio.Semaphore(_AT_ONCE)

    async def delete(named: list[_Named]) -> list[tuple[_Named, str | S3Error | None]]:
        async with turns:
            return await _delete_all(call, named)

    done = [each for some in await asyncio.gather(*map(delete, by_key.values())) for each in some]
    gone = {one.key for one, outcome in done if not isinstance(outcome, S3Error)}
    await writing.remove_empty_directories(call.store, call.bucket_path, {_above(call, key) for key in gone} - {""})
    failed: list[Value] = [
        {"Key": one.key, "VersionId": one.version, "Code": outcome.code, "Message": outcome.message}
        for one, outcome in done if isinstance(outcome, S3Error)
    ]  # fmt: skip
    deleted: list[Value] = [
        {"Key": one.key, "VersionId": one.version, "DeleteMarker": marker and True, "DeleteMarkerVersionId": marker}
        for one, marker in done if not isinstance(marker, S3Error) and not quiet
    ]  # fmt: skip
    return answer("DeleteResult", {"Deleted": deleted, "Error": failed})


async def _delete_all(call: Call, objects: Sequence[_Named]) -> list[tuple[_Named, str | S3Error | None]]:
    """Delete the items of one key. Pair each with its error, the id of the delete marker created or deleted, or None.
    All versions are deleted together; otherwise older ones would briefly become current."""
    outcomes: dict[int, str | S3Error | None] = {}
    has_versions = bool((await call.settings_of(call.bucket_path)).versioning)
    named = dict[int, str]()
    for number, one in enumerate(objects):
        try:
            if one.version is not None and (has_versions or one.version != NULL):
                await _check_version(call, one)
                named[number] = one.version
            else:
                outcomes[number] = await _delete_wanted(call, one.key, one.wanted)
        except S3Error as error:
            outcomes[number] = error
    if named:
        try:
            markers = await _forget(call, objects[0].key, list(named.values()))
            outcomes |= {number: version if markers.get(version) else None for number, version in named.items()}
        except S3Error as error:
            outcomes |= dict.fromkeys(named, error)
    return [(one, outcomes[number]) for number, one in enumerate(objects)]


async def _check_version(call: Call, one: _Named) -> None:
    """Raise S3Error if the version id is invalid or the version fails the item's preconditions."""
    assert one.version is not None
    try:
        if one.version != NULL:
            revision_of(one.version)
    except S3Error:
        raise S3Error("NoSuchVersion") from None
    if one.wanted != DeleteCondition():
        one.wanted.check(await stat_version(call, object_path(call.bucket, one.key), one.version))


async def _revision(call: Call, key: str, wanted: DeleteCondition) -> int | None:
    """Check the preconditions and return the object's revision, for the store to check atomically with the delete.
    Return None without preconditions, and 0 for a missing object, which satisfies any size or time condition."""
    if wanted == DeleteCondition():
        return None
    try:
        entry = await call.store.stat(object_path(call.bucket, key))
        if (entry.type == "directory") == key.endswith("/"):
            wanted.check(entry)
            return entry.revision
    except (errors.NotFound, errors.NotADirectory):
        pass
    except RaftfsError as error:
        raise from_store(error) from None
    if wanted.etag is not None:
        raise await call.missing()
    return 0


def _above(call: Call, key: str) -> str:
    """Return the directory that contains the object, or "" if the key is invalid."""
    try:
        return paths.split(object_path(call.bucket, key))[0]
    except S3Error:
        return ""
