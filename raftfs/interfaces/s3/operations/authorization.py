"""Checks an operation against the actions of a restricted key, before it starts.

The nodes enforce the actions that protect data. They cannot tell which S3 operation a lookup serves, and most
operations need lookups that their own action does not allow. So the gateway makes S3's finer distinctions here, and
then lends the operation its own token for those lookups (``S3Call.for_lookups``). Changes always use the key's token.

If the grants of a key's last request allow the operation, it runs without fetching them again. Its writes are then
conditional on their digest, and nothing is revealed until a node has confirmed them.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from raftfs import errors
from raftfs.client.gateway_client import KnownGrants
from raftfs.client.http import stamps
from raftfs.client.http.pending_request import PendingRequest
from raftfs.common import paths, permissions
from raftfs.common.buckets import NULL_ID
from raftfs.common.http import Response
from raftfs.interfaces.s3.call import PUBLIC_READ, S3Call, directory_for_key_prefix
from raftfs.interfaces.s3.operations import forced_deletion
from raftfs.interfaces.s3.operations.copy_request import CopySourceObject
from raftfs.interfaces.s3.operations.listing import list_page
from raftfs.interfaces.s3.operations.table import S3Operation
from raftfs.interfaces.s3.protocol.errors import S3Error, to_s3_error
from raftfs.models import Grant, KeyRestriction

_SETTING_READS: Final = frozenset({"get-location", "get-versioning", "get-lifecycle", "get-object-lock", "get-policy"})
"""The actions that ``get-settings`` includes."""


class _Need(NamedTuple):
    actions: str
    path: str
    is_directory: bool


class _Denial(S3Error):
    """The key's grants lack an action of the operation."""


async def run_authorized(call: S3Call, operation: S3Operation, restriction: KeyRestriction | None) -> Response:
    """Run an operation if the key has its actions, or else if it is a read of something public."""
    try:
        known = call.store.last_grants
        if known is not None and _needs_check(operation, restriction) and _may_assume(call, operation, known):
            return await _run_with_known_grants(call, operation, known)
        await authorize(call, operation, restriction)
    except _Denial as denial:
        if operation.unsigned != "public":
            raise
        return await _read_if_public(call, operation, denial)
    return await operation.handler(call)


async def authorize(call: S3Call, operation: S3Operation, restriction: KeyRestriction | None) -> None:
    """Raise AccessDenied unless the key has the operation's actions. For a key with fixed roles, the nodes decide."""
    if _needs_check(operation, restriction):
        await _check_current_grants(call, operation)


def _needs_check(operation: S3Operation, restriction: KeyRestriction | None) -> bool:
    return restriction is not None and not (restriction == "actions" and operation.on == "probe")


async def _check_current_grants(call: S3Call, operation: S3Operation) -> list[Grant]:
    grants = call.grants = await call.fetch_grants()
    if operation.on == "items":  # ``is_authorized`` stays False, as no path has been checked
        return grants
    for need in _needs(call, operation):
        if not _is_met(need, grants):
            raise _denial(need)
    call.is_authorized = True
    call.confirm_grants = None
    return grants


def _may_assume(call: S3Call, operation: S3Operation, known: KnownGrants) -> bool:
    """Return True if the operation can start with the grants that the key had at an earlier request."""
    if operation.check == "first":
        return False
    if operation.check == "digest" and not known.digest:
        return False
    try:
        return operation.on == "items" or all(_is_met(need, known.identity.grants) for need in _needs(call, operation))
    except S3Error:  # the request is malformed, but a revoked key is told only that it is revoked
        return False


async def _run_with_known_grants(call: S3Call, operation: S3Operation, known: KnownGrants) -> Response:
    call.record_owner(known.identity)
    call.grants = known.identity.grants
    # Provisionally: every path below confirms it before the client learns anything.
    call.is_authorized = operation.on != "items"
    if operation.check == "nodes":
        return await _run_unconfirmed(call, operation)
    call.confirm_grants = partial(_confirm, call, operation, known)
    try:
        return await _run_and_confirm(call, operation, known)
    finally:
        call.confirm_grants = None  # the cycle would keep the request in memory until a collection


async def _confirm(call: S3Call, operation: S3Operation, known: KnownGrants) -> list[Grant]:
    if stamps.was_received(known.digest):
        return known.identity.grants
    return await _check_current_grants(call, operation)


async def _run_and_confirm(call: S3Call, operation: S3Operation, known: KnownGrants) -> Response:
    is_write = call.request.method not in ("GET", "HEAD")
    if is_write:
        call.store = known.writer
    try:
        response = await operation.handler(call)
    except _Denial:
        raise
    except (S3Error, errors.RaftfsError) as error:
        failure = error if isinstance(error, S3Error) else to_s3_error(error)
        if failure.status == errors.Unavailable.status or (is_write and failure.code == "InternalError"):
            raise  # a denial must not hide that a write may have been applied
        if not (is_write and failure.code == "AccessDenied"):
            await call.current_grants()  # even an error such as NoSuchKey reveals what a demoted key may no longer know
            raise
        await _check_current_grants(call, operation)
        current = call.key_store.last_grants
        if current is not None and current.digest == known.digest:
            raise
        call.store = call.key_store  # the leader has rejected the digest, but the new grants allow the write too
        return await operation.handler(call)
    await call.current_grants()
    return response


async def _run_unconfirmed(call: S3Call, operation: S3Operation) -> Response:
    """Leave the decision to the nodes. The grants are fetched only before an error that a lookup may have caused."""
    try:
        return await operation.handler(call)
    except (S3Error, errors.RaftfsError) as error:
        failure = error if isinstance(error, S3Error) else to_s3_error(error)
        if failure.is_from_node and failure.status == errors.Forbidden.status:
            call.store.last_grants = None
        elif failure.status < 500:  # after any other error, the write may have been applied
            await _check_current_grants(call, operation)
        raise


async def _read_if_public(call: S3Call, operation: S3Operation, denial: S3Error) -> Response:
    """Handle a read that the key's own actions do not allow, as if it were unsigned. Raise ``denial`` if that fails."""
    call.is_authorized = False  # earlier grants may have allowed it
    pending = call.request.pending_read
    call.request.pending_read = None  # it was sent with the key's token
    if isinstance(pending, PendingRequest) and pending.was_forbidden:  # the fast path has asked a node
        denial.is_from_node = True
    try:
        # The key's token is dropped before the handler runs, so the nodes alone decide what is public.
        call.store = call.probe
        await _probe(call, operation, denial)
        call.store = call.anonymous_store
        return await operation.handler(call)
    except errors.Unauthorized, errors.Forbidden:
        raise denial from None
    except S3Error as error:
        if error.code in ("InvalidAccessKeyId", "AccessDenied"):
            raise denial from None
        raise


async def _probe(call: S3Call, operation: S3Operation, denial: S3Error) -> None:
    """Raise an error unless the read is public. A listing that must be empty would succeed without asking the nodes,
    and the nodes would log any other read as a second denial."""
    if operation.on == "prefix":
        prefix = call.request.query.get_text("prefix")
        if directory_for_key_prefix(call.bucket, prefix) is None:
            raise denial
        await list_page(call, prefix, "/", "", 1)
        return
    with suppress(errors.NotFound, errors.NotADirectory):
        await call.store.stat(call.path if call.key else call.bucket_path)


def _denial(need: _Need) -> S3Error:
    """The message omits the key's grants, because the holder of a presigned URL reads it too."""
    error = _Denial("AccessDenied", f"permission denied: this request requires {need.actions}:{need.path}")
    error.denied_path = need.path
    return error


def _is_met(need: _Need, grants: Sequence[Grant]) -> bool:
    if need.actions == "get-location":  # a key that is confined to a directory needs its bucket's region too
        for grant in grants:
            if paths.is_inside(grant.prefix, need.path) and need.actions in permissions.actions_of(grant.role):
                return True
    if need.actions in _SETTING_READS and permissions.allows(grants, "get-settings", need.path):
        return True
    return permissions.allows(grants, need.actions, need.path, is_directory=need.is_directory)


def _needs(call: S3Call, operation: S3Operation) -> Iterator[_Need]:
    actions = operation.actions
    if call.key:
        yield from _needs_for_object(call, operation, actions)
    elif operation.on == "prefix":
        prefix = call.request.query.get_text("prefix")
        if operation.name == "ListenBucketNotification":  # its prefix is a pattern
            prefix = prefix.partition("*")[0]
        yield _Need(actions, directory_for_key_prefix(call.bucket, prefix) or call.bucket_path, is_directory=True)
    elif not call.bucket:
        yield _Need(actions, paths.ROOT, is_directory=True)
    else:
        if operation.name == "DeleteBucket" and forced_deletion.is_forced(call.request):
            actions = "writer"  # MinIO has an action of its own for this
        if operation.name == "CreateBucket" and call.request.header("x-amz-acl") == PUBLIC_READ:
            actions += ",publish,get,list"
        yield _Need(actions, call.bucket_path, is_directory=True)


def _needs_for_object(call: S3Call, operation: S3Operation, actions: str) -> Iterator[_Need]:
    version = call.request.query.get("versionId")
    if operation.name == "DeleteObject" and version not in (None, NULL_ID):  # without versioning, "null" is the object
        actions = "delete-versions"
    elif actions.split(",")[0] == "get" and version not in (None, NULL_ID):
        actions += ",get-versions"
    elif operation.name == "CreateMultipartUpload":  # the nodes would reject these only at the completion
        actions += _actions_for_upload_headers(call)
    try:
        path = call.path
    except S3Error:  # the operation reports an invalid key, or finds nothing there
        path = call.bucket_path
    yield _Need(actions, path, call.is_directory_key)

    if operation.route.endswith(" copy"):
        source = CopySourceObject(call)
        actions = "get" if source.version in (None, NULL_ID) else "get,get-versions"
        yield _Need(actions, source.path, source.key.endswith("/"))


def _actions_for_upload_headers(call: S3Call) -> str:
    actions = ""
    lock = call.requested_lock
    if lock is not None and lock.mode is not None:
        actions += ",set-retention"
    if lock is not None and lock.legal_hold:
        actions += ",set-legal-hold"
    return actions
