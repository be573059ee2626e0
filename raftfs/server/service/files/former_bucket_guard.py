"""Keeps a deletion or copy by version ID from reaching the versions of a renamed bucket that had the same name.

The state machine takes them for versions of the present bucket (see ``queries.former_buckets``). It would delete them
by their IDs, and make the newest one current when the last of the bucket's own is deleted.
"""

import asyncio
import sqlite3
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from raftfs.common.buckets import MalformedSetting
from raftfs.common.disk.cached_reads import when_cached
from raftfs.errors import AlreadyExists, NotFound
from raftfs.server.service.caller import NODE, context_of
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer, request_fingerprint
from raftfs.server.service.workers import ListThread
from raftfs.server.state.commands import CopySource, CopyVersion, Forget, ImportDeleteMarker, Transaction
from raftfs.server.state.queries.former_buckets import BOUNDARY_ID_PREFIX, FormerBucketEntries
from raftfs.server.state.queries.path_history import PathHistory, VersionSpan, is_file_or_delete_marker
from raftfs.server.state.queries.replaced_nulls import ReplacedNulls
from raftfs.server.state.queries.version_lookup import HistoryTooLong, find_versions
from raftfs.server.state.storage.schema import load_meta
from raftfs.server.state.version_tables.version_ids import load_versioning


class _Confinement(NamedTuple):
    """The IDs that remain in a command, and the marker that must first cover the former bucket's versions, if any."""

    version_ids: list[str]
    boundary: ImportDeleteMarker | None = None


async def confine_to_present_bucket(
    command: Forget, write: WriteOptions, proposer: Proposer, thread: ListThread
) -> Forget:
    """Return the command to propose in place of an authorized one."""
    if not command.version_ids or command.as_replicator:
        return command
    if proposer.caught_up_term is None:
        await proposer.read_barrier_as_leader(write)
    try:
        version_ids, boundary = await thread.call_repeatable(
            lambda reader: reader.run_query(_find_confinement, command)
        )
    except MalformedSetting, HistoryTooLong:  # the state machine rejects the command for the same reason
        return command
    if boundary is not None:
        insertion = Transaction([], [boundary], version_ids=[f"{BOUNDARY_ID_PREFIX}{boundary.position}"])
        proposal = proposer.propose(insertion, timeout_s=write.timeout_s, is_restore=True)
        with suppress(AlreadyExists):  # from a concurrent deletion
            await asyncio.create_task(proposal, context=context_of(NODE))  # the caller may not import
    if not (version_ids or command.revisions):
        return replace(command, version_ids=[], revisions=[0])  # a command must name something, and no entry has 0
    return replace(command, version_ids=version_ids)


async def require_source_in_present_bucket(
    command: CopyVersion, write: WriteOptions, proposer: Proposer, thread: ListThread
) -> None:
    """Raise NotFound if a copy names a version of a former bucket. A rename after this check does no harm: the caller
    could still read that version during its request."""
    source = command.source
    if not source.version_id:
        return
    await when_cached(proposer.access.authorize, command)

    async def is_former() -> bool:
        return await thread.call_repeatable(lambda reader: reader.run_query(_is_of_former_bucket, source))

    if proposer.caught_up_term is not None and not await is_former():
        return
    await proposer.read_barrier_as_leader(write)  # a deposed leader's state may be outdated
    if (
        await is_former()
        and await when_cached(proposer.find_earlier_result, write, request_fingerprint(command)) is None
    ):
        raise NotFound(f"{source.path} has no version {source.version_id!r}", outcome="not_applied")


def _is_of_former_bucket(db: sqlite3.Connection, source: CopySource) -> bool:
    meta = load_meta(db)
    try:
        former = FormerBucketEntries(db, source.path, load_versioning(db, source.path))
        found = find_versions(db, meta.revision, source.path, [source.version_id], meta.rules)
    except MalformedSetting, HistoryTooLong:  # the state machine rejects the command for the same reason
        return False
    return any(one.entry in former for one in found.values())


def _find_confinement(db: sqlite3.Connection, command: Forget) -> _Confinement:
    path = command.path
    meta = load_meta(db)
    versioning = load_versioning(db, path)
    history = PathHistory(db, meta.revision)
    former = FormerBucketEntries(db, path, versioning)
    older = history.iter_for_read(path, former.last_revision + 1)
    newest = next((one for one in older if is_file_or_delete_marker(one) and one in former), None)
    if newest is None:
        return _Confinement(command.version_ids)
    found = find_versions(db, meta.revision, path, command.version_ids, meta.rules)
    own_ids = [version_id for version_id, one in found.items() if one.entry not in former]
    if not own_ids or not isinstance(newest, VersionSpan):
        return _Confinement(own_ids)
    assert newest.until is not None, "it has ended"
    assert newest.ended_ms is not None
    if newest in ReplacedNulls(db, history, path, versioning):  # the state machine never reinstates it
        return _Confinement(own_ids)
    if _has_direct_successor(history, path, newest.until):  # no position is free, and no rename came in between
        return _Confinement(own_ids)
    return _Confinement(own_ids, ImportDeleteMarker(path, newest.until, newest.ended_ms))


def _has_direct_successor(history: PathHistory, path: str, end: int) -> bool:
    """Return True if another version arrived at the revision ``end``, as when a bucket is restored in place."""
    entry = next(filter(is_file_or_delete_marker, history.iter_for_read(path, end + 1)), None)
    return isinstance(entry, VersionSpan) and entry.since == end
