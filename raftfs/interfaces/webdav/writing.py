"""The methods that write: PUT, MKCOL, DELETE, COPY, MOVE and PROPPATCH. Each makes one atomic change. If the caller has
locked the file, the change is made under the lock's lease, and fails if that lease was lost in the meantime."""

from collections.abc import Awaitable, Callable
from functools import wraps

from raftfs.client import Transaction
from raftfs.client.http import encoding
from raftfs.common import buckets, paths
from raftfs.common.http import Response
from raftfs.common.http.request import is_digits
from raftfs.errors import (
    AlreadyExists,
    Conflict,
    InvalidRequest,
    LeaseLost,
    NotADirectory,
    NotFound,
    PreconditionFailed,
    TooLarge,
)
from raftfs.interfaces.webdav import properties, view, xml
from raftfs.interfaces.webdav.call import DavRequest
from raftfs.interfaces.webdav.digests import DigestVerifier
from raftfs.interfaces.webdav.errors import DavError
from raftfs.interfaces.webdav.locks import DavLockLease
from raftfs.interfaces.webdav.reading import XML_TYPE
from raftfs.models import Entry
from raftfs.models.transactions import WriteOperation


def _retry_on_conflict(
    change: Callable[[DavRequest], Awaitable[Response]],
) -> Callable[[DavRequest], Awaitable[Response]]:
    """Rerun a handler if the entry's revision changed between the handler's read and its conditional write. The
    request's preconditions may still be satisfied if the other client changed only the metadata."""

    @wraps(change)
    async def retrying(call: DavRequest) -> Response:
        while True:
            try:
                return await change(call)
            except LeaseLost:
                raise
            except PreconditionFailed:
                pass

    return retrying


def _start_transaction(call: DavRequest) -> Transaction:
    """Return a transaction that fails if another entry has changed since the If header was checked against it."""
    changes = Transaction()
    for path, checked in call.other_checked_entries.items():
        changes.require(path, exists=checked is not None, revision=None if checked is None else checked.revision)
    return changes


async def put(call: DavRequest) -> Response:
    """Create or replace a file, preserving its properties. The file becomes visible once all its data has arrived."""
    for name in ("Content-Range", "Content-Encoding"):  # ignoring these headers would store the wrong contents
        if call.header(name).lower() not in ("", "identity"):
            raise DavError(400 if name == "Content-Range" else 415, f"PUT with {name} is not supported")
    digests = DigestVerifier(call.headers)
    seen, upload = await _check_put_preconditions(call), ""
    data = await call.body.try_buffer_whole_body()
    async with call.store.private_uploads() as uploads:
        if data is None:
            upload = uploads.add()
            pieces = (digests.update(piece) async for piece in call.body)
            await call.store.stage_upload(upload, call.path, pieces, call.body.size)
            seen = await _check_put_preconditions(call)
        else:
            digests.update(data)
        _check_expected_length(call)
        digests.verify()
        while True:
            entry, claim = seen
            try:
                revision = await _write_file(call, data, upload, entry, claim)
                return Response(status=201 if entry is None else 204, headers={"ETag": f'"r{revision}"'})
            except LeaseLost:
                raise
            except PreconditionFailed, AlreadyExists:  # another client has changed the file or its properties
                seen = await _check_put_preconditions(call)


async def _write_file(
    call: DavRequest, data: bytes | None, upload: str, seen: Entry | None, claim: DavLockLease | None
) -> int:
    """Write ``data`` or the staged ``upload``, replacing the entry ``seen`` if any. Return the new revision."""
    content_type = call.header("Content-Type") or encoding.guess_content_type(call.path)
    retained = {} if seen is None else {name: seen.metadata[name] for name in properties.dead_property_names(seen)}
    if_match = None if seen is None else seen.revision
    changes = _start_transaction(call)
    try:
        if data is None:
            whole = WriteOperation(
                path=call.path,
                upload=upload,
                size=call.body.read_bytes,
                content_type=content_type,
                metadata=retained,
                if_absent=seen is None,
                if_match=if_match,
            )
            changes.operations.append(whole)
        elif changes.conditions:
            changes.write(
                call.path, data, content_type=content_type, metadata=retained, if_absent=seen is None, if_match=if_match
            )
        else:  # a plain write is faster
            written = await call.store.write(
                call.path,
                data,
                content_type=content_type,
                metadata=retained,
                if_absent=seen is None,
                if_match=if_match,
                lease=claim,
            )
            return written.revision
        return (await call.store._commit(changes, lease=claim)).results[-1].revision
    except NotFound, NotADirectory:
        raise _missing_parent_error(call.path) from None


async def _check_put_preconditions(call: DavRequest) -> tuple[Entry | None, DavLockLease | None]:
    """Check a PUT's preconditions and locks, and return the file it replaces and the lease to use. Raises DavError."""
    entry, locks = await call.fetch_entry_and_locks()
    if call.has_trailing_slash or (entry is not None and entry.type == "directory"):
        raise DavError(405, f"{call.path} is a directory")
    await call.check_preconditions(entry, locks)
    return entry, locks.authorize_write(call.path, name=entry is None)


def _check_expected_length(call: DavRequest) -> None:
    """Raise DavError if the body is shorter than X-Expected-Entity-Length, which Finder sends for Content-Length."""
    text, received = call.header("X-Expected-Entity-Length"), call.body.read_bytes
    if text and not is_digits(text):
        raise DavError(400, f"the X-Expected-Entity-Length header must be a number of bytes, not {text!r}")
    if text and received < int(text):
        raise DavError(400, f"received only {received} of the expected {text} bytes")


def _missing_parent_error(path: str) -> DavError:
    return DavError(409, f"the directory {paths.split(path)[0]} does not exist")


async def handle_mkcol(call: DavRequest) -> Response:
    if await call.body.try_buffer_whole_body() != b"":
        raise DavError(415, "MKCOL with a request body is not supported")
    return await _make_directory(call)


@_retry_on_conflict
async def _make_directory(call: DavRequest) -> Response:
    entry, locks = await call.fetch_entry_and_locks()
    if entry is not None:
        raise DavError(405, f"{call.path} already exists")
    await call.check_preconditions(entry, locks)
    changes = _start_transaction(call)
    changes.mkdir(call.path)
    try:
        await call.store._commit(changes, lease=locks.authorize_write(call.path, name=True))
    except NotFound, NotADirectory:
        raise _missing_parent_error(call.path) from None
    except AlreadyExists as error:
        raise DavError(405, error.detail) from None
    return Response(status=201)


@_retry_on_conflict
async def delete(call: DavRequest) -> Response:
    if call.path == paths.ROOT:
        raise DavError(403, "the root directory cannot be deleted")
    found, locks = await call.fetch_entry_and_locks()
    entry = call.entry_or_404(found)
    if entry.type == "directory":
        call.depth("infinity")
    await call.check_preconditions(entry, locks)
    claim = locks.authorize_write(call.path, name=True, below=True)
    seen = entry.revision if call.has_version_precondition else None
    changes = _start_transaction(call)
    if changes.conditions:
        changes.remove(call.path, recursive=entry.type == "directory", if_match=seen)
        await call.store._commit(changes, lease=claim)
    else:
        await call.store.remove(call.path, recursive=entry.type == "directory", if_match=seen, lease=claim)
    await call.locker.try_release(locks.locks_at_or_below(call.path))
    return Response(status=204)


@_retry_on_conflict
async def handle_copy_or_move(call: DavRequest) -> Response:
    """Copy or move a file or directory on the server side, without transferring its data."""
    moves = call.method == "MOVE"
    target, names_directory = call.destination
    found, locks = await call.fetch_entry_and_locks()
    source = call.entry_or_404(found)
    goes_into_directory = names_directory and source.type == "file"
    if goes_into_directory:
        target = paths.normalize(paths.join(target, source.name))
    is_shallow = source.type == "directory" and call.depth("infinity", *(() if moves else ("0",))) == "0"
    existing = await view.stat_or_none(call.store, target)
    await call.check_preconditions(source, locks)
    if target == call.path or (moves and call.path == paths.ROOT):
        raise DavError(403, f"{call.path} cannot be copied or moved to that destination")
    overwrites = call.overwrites
    if existing is not None and not overwrites:
        raise DavError(412, f"{target} already exists")
    claim = locks.authorize_write(target, name=existing is None, below=True)
    if moves:
        claim = locks.authorize_write(call.path, name=True, below=True) or claim
    changes = _start_transaction(call)
    if names_directory:
        changes.require(call.path, type=source.type)
    if existing is not None and (is_shallow or existing.type != source.type):
        changes.remove(target, recursive=True)
    if is_shallow:
        if call.has_version_precondition:
            changes.require(call.path, revision=source.revision)
        changes.mkdir(target)
        metadata = source.metadata
        if existing is not None and existing.type == "directory" and buckets.is_bucket_path(target):
            changes.require(target, revision=existing.revision)
            metadata = buckets.without_reserved_keys(metadata) | buckets.reserved_part(existing.metadata)
        changes.set_metadata(target, metadata)
    else:
        seen = source.revision if call.has_version_precondition else None
        (changes.rename if moves else changes.copy)(call.path, target, replace=overwrites, if_match=seen)
    try:
        await call.store._commit(changes, lease=claim)
    except NotFound, NotADirectory:
        raise _missing_parent_error(target) from None
    except AlreadyExists as error:
        raise DavError(412, error.detail) from None
    except (Conflict, InvalidRequest) as error:  # a copy into itself, or one with too many entries
        rejection = DavError(403, error.detail)
        rejection.is_from_store = True
        raise rejection from None
    if moves:
        await call.locker.try_release(locks.locks_at_or_below(call.path))
    is_destination_new = existing is None and not goes_into_directory  # the status refers to the Destination's URL
    return Response(status=201 if is_destination_new else 204)


@_retry_on_conflict
async def handle_proppatch(call: DavRequest) -> Response:
    """Update properties atomically: all that the request names, or none."""
    updates = properties.parse_proppatch(await call.read_xml_body())
    found, locks = await call.fetch_entry_and_locks()
    entry = call.entry_or_404(found)
    await call.check_preconditions(entry, locks)
    claim = locks.authorize_write(call.path)
    failed = {change.name: 403 for change in updates if not properties.is_dead_property_name(change.name)}
    if not failed:
        changed = {change.name: change.value for change in updates}
        seen = entry.revision if call.has_version_precondition else None
        changes = _start_transaction(call)
        try:
            changes.set_metadata(call.path, changed, if_match=seen)
            await call.store._commit(changes, lease=claim)
        except InvalidRequest, TooLarge:  # too much metadata for one file
            failed = {change.name: 507 for change in updates if change.value is not None}
    names = dict.fromkeys(change.name for change in updates)
    results = {status: list[str]() for status in (200, 403, 507, 424)}
    for name in names:
        results[failed.get(name, 424 if failed else 200)].append(xml.render_element(name))
    body = xml.document("multistatus", properties.response_xml(entry, results))
    return Response(body, status=207, content_type=XML_TYPE)
