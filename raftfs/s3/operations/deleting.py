"""Deleting objects. If the bucket keeps versions, this leaves a delete marker. A request that names a version or a
delete marker deletes it for good; if it was the newest one, the version before it becomes the present one."""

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
    """Return the preconditions in the request's headers. Raises S3Error."""
    headers = call.request.headers
    size, modified = headers.get("x-amz-if-match-size"), headers.get("x-amz-if-match-last-modified-time")
    return DeleteCondition.read(headers.get("If-Match"), size, modified)


async def _delete_version(call: Call, version: str) -> Response:
    """Delete a version. It is no error if it does not exist (any more)."""
    if (wanted := _wanted(call)) != DeleteCondition():
        wanted.check(await stat_version(call))
    await call.require_bucket()  # a version that comes back would create the directory again
    markers = await _forget(call, call.key, [version])
    await writing.remove_empty_directories(call.store, call.bucket_path, [_above(call, call.key)])
    is_marker = markers.get(version, False)
    return Response(status=204, headers=marker_headers(version) if is_marker else {"x-amz-version-id": version})


async def _forget(call: Call, key: str, versions: Sequence[str]) -> dict[str, bool]:
    """Delete versions of a key. Return those that existed, and whether each was a delete marker. Raises S3Error."""
    try:
        path = object_path(call.bucket, key)
    except S3Error:
        return {}  # no object can have such a key
    if key.endswith("/"):  # it has only the null version: others at its path belong to the key without the slash
        if NULL not in versions:
            return {}
        with translated(key), suppress(errors.NotFound, errors.NotADirectory):
            await _delete_folder(call, path)
        return {NULL: False}
    found: dict[str, bool] = {}
    while True:
        wanted, present = await _revisions(call, path, versions)
        revisions = sorted(wanted)  # the newest last, so that no version becomes the present one in between
        # If there is a newer version by now, or one with new metadata, the revisions are read again.
        with translated(key), suppress(errors.PreconditionFailed):
            for start in range(0, len(revisions), TRANSACTION_OPERATIONS_MAX):
                some = revisions[start : start + TRANSACTION_OPERATIONS_MAX]
                done = await call.store.forget(path, some, if_match=present)
                found |= {wanted[revision]: False for revision in done.versions}
                found |= {wanted[revision]: True for revision in done.removals}
            return found


async def _revisions(call: Call, path: str, versions: Sequence[str]) -> tuple[dict[int, str], int | None]:
    """Find the revisions of these versions in the store, which has one for each change of their metadata. Return them
    with the versions' ids, and the revision of the present version, if it is one of them. Raises S3Error."""
    wanted = {revision_of(version): version for version in versions if version != NULL}
    wanted.pop(0, None)
    oldest = 0 if NULL in versions else min(wanted, default=REVISIONS_MAX)
    found, present = dict[int, str](), None
    async for one in versions_of(call, path):
        if one.since < oldest:
            break
        if one.is_null and NULL in versions:  # all of them, or an older one would take the place of the newest
            found[one.revision] = one.id
        elif one.came_with in wanted:
            found[one.revision] = wanted[one.came_with]
        else:
            continue
        if one.is_there:
            present = one.revision
    return found, present


async def _delete_wanted(call: Call, key: str, wanted: DeleteCondition) -> str | None:
    """Delete an object as ``_delete`` does, if it meets the preconditions."""

    async def look() -> int | None:
        return await _revision(call, key, wanted)

    return await write_conditionally(await look(), look, lambda revision: _delete(call, key, revision))


async def _delete(call: Call, key: str, if_match: int | None = None) -> str | None:
    """Delete an object. Return the id of the delete marker, None if there is none. It is no error if the object does
    not exist. ``if_match``: the revision that it must have; 0: there was none. Raises S3Error."""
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
    """Remove a file. If there is none, create one and remove it at once, as S3 makes a delete marker for each DELETE.
    Return the revision of the removal, None if there can be none."""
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
            if error.code != "PreconditionFailed":  # a file was created meanwhile: remove that one
                raise


async def _delete_folder(call: Call, path: str, if_match: int | None = None) -> None:
    """Delete a key that ends with a slash. A directory with other keys below it stays, but without its metadata, so
    that it is no key any more."""
    remove = RemoveOperation(path=path, type="directory", if_match=if_match)
    try:
        await call.store.commit(Transaction(TransactionRequest(operations=[remove])))
    except errors.DirectoryNotEmpty:
        entry = await call.store.stat(path)
        if entry.metadata:
            await call.store.set_metadata(path, dict.fromkeys(entry.metadata), if_match=if_match)


class _Named(NamedTuple):
    """An object in a DeleteObjects request. ``version``: None if the request names none; ``wanted``: its
    preconditions."""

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
    """Delete objects and versions of a single key. Return for each the id of the delete marker that was made or
    deleted, None without one, or the error. All named versions are deleted together: one by one, those between them
    would become the present version for a moment."""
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
    """Raises S3Error if the version's id is not valid, or the version does not meet the preconditions."""
    assert one.version is not None
    try:
        if one.version != NULL:
            revision_of(one.version)
    except S3Error:
        raise S3Error("NoSuchVersion") from None
    if one.wanted != DeleteCondition():
        one.wanted.check(await stat_version(call, object_path(call.bucket, one.key), one.version))


async def _revision(call: Call, key: str, wanted: DeleteCondition) -> int | None:
    """Check the preconditions of an object. Return its revision, for the store to check at the moment of the change.
    None if there are no preconditions; 0 if there is no object, which contradicts no size or time. Raises S3Error."""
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
    """Return the directory that contains an object; "" if no object can have this key."""
    try:
        return paths.split(object_path(call.bucket, key))[0]
    except S3Error:
        return ""
