"""Keeps a deletion or copy by version ID from reaching the versions of a renamed bucket that had the same name.

The state machine takes them for versions of the present bucket (see ``queries.former_buckets``). It would delete them
by their IDs, and make the newest one current when the last of the bucket's own is deleted.
"""

import asyncio
import sqlite3
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from typing import NamedTuple

from msgspec.structs import replace

from raftfs.common.buckets import MalformedSetting, bucket_of
from raftfs.common.disk.cached_reads import when_cached
from raftfs.common.paths import ROOT
from raftfs.errors import AlreadyExists, Forbidden, NotFound
from raftfs.server.service.caller import NODE, context_of, current_caller
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer, request_fingerprint
from raftfs.server.service.visible_past import VisiblePast
from raftfs.server.service.workers import ListThread
from raftfs.server.state import Reader
from raftfs.server.state.commands import CopySource, CopyVersion, Forget, ImportDeleteMarker, Transaction
from raftfs.server.state.queries.former_buckets import BOUNDARY_ID_PREFIX, FormerBucketEntries
from raftfs.server.state.queries.path_history import PathHistory, VersionSpan, is_file_or_delete_marker
from raftfs.server.state.queries.replaced_nulls import ReplacedNulls
from raftfs.server.state.queries.version_lookup import HistoryTooLong, find_versions
from raftfs.server.state.reads.connection import ReadConnection
from raftfs.server.state.storage.schema import load_meta
from raftfs.server.state.version_tables.version_ids import load_versioning


class _Confinement(NamedTuple):
    """The IDs that remain in a command, and the marker that must first cover the former bucket's versions, if any."""

    version_ids: list[str]
    boundary: ImportDeleteMarker | None = None


async def confine_to_present_bucket(
    commands: Sequence[Forget], write: WriteOptions, proposer: Proposer, thread: ListThread
) -> list[Forget]:
    """Return the commands to propose in place of authorized ones. Raises Forbidden."""
    confined = await _confine_version_ids(commands, write, proposer, thread)
    caller = current_caller()
    if caller.has_role("delete-versions", ROOT):
        return confined
    if proposer.caught_up_term is None:
        await proposer.read_barrier_as_leader(write)

    def confine(reader: Reader) -> list[Forget]:
        with reader.transaction():
            past = VisiblePast(reader, "delete-versions", caller)
            return [reader.run_query(_confine_to_visible_past, past, command) for command in confined]

    return await thread.call_repeatable(confine)


def _confine_to_visible_past(db: ReadConnection, past: VisiblePast, command: Forget) -> Forget:
    found = {}
    if command.version_ids:
        try:
            found = find_versions(db, db.newest_revision(), command.path, command.version_ids, db.rules())
        except MalformedSetting, HistoryTooLong:  # the state machine rejects the command for the same reason
            return command
    own = {version_id: one for version_id, one in found.items() if past.includes_entry(command.path, one.entry)}
    revisions = set(command.revisions)
    if revisions:
        revisions -= _find_hidden_revisions(db, past, command.path)
    deleted = revisions.union(*(one.revisions for one in own.values()))
    _require_hidden_version_stays(db, past, command, deleted)
    hidden_ids = found.keys() - own.keys()
    version_ids = [one for one in command.version_ids if one not in hidden_ids]
    # No entry has the revision 0.
    kept = [one if one in revisions else 0 for one in command.revisions]
    return replace(command, version_ids=version_ids, revisions=kept or ([] if version_ids else [0]))


def _find_hidden_revisions(db: ReadConnection, past: VisiblePast, path: str) -> set[int]:
    """A version that was moved back from an earlier owner is in both histories, and counts as visible."""
    hidden = set[int]()
    visible = set[int]()
    for entry in filter(is_file_or_delete_marker, PathHistory(db, db.newest_revision()).iter_for_read(path)):
        (visible if past.includes_entry(path, entry) else hidden).add(entry.revision)
    return hidden - visible


def _require_hidden_version_stays(db: ReadConnection, past: VisiblePast, command: Forget, deleted: set[int]) -> None:
    """The deletion that ended an earlier owner's last version normally covers it, but that can have been pruned."""
    path = command.path
    history = PathHistory(db, db.newest_revision())
    entries = filter(is_file_or_delete_marker, history.iter_for_read(path))
    newest = next(entries, None)
    if newest is None or newest.revision not in deleted:
        return
    previous = next((one for one in entries if one.revision not in deleted), None)
    if not isinstance(previous, VersionSpan) or past.includes_entry(path, previous):
        return
    if history.may_precede_pruned_deletion(path, previous):
        return
    if command.version_ids and previous in ReplacedNulls(db, history, path, load_versioning(db, path)):
        return
    raise Forbidden(
        f"deleting the last version of {path} would restore a file of an earlier directory with this name: use a "
        "token for the parent directory",
        outcome="not_applied",
    )


async def _confine_version_ids(
    commands: Sequence[Forget], write: WriteOptions, proposer: Proposer, thread: ListThread
) -> list[Forget]:
    if not any(map(_needs_confinement, commands)):
        return [*commands]
    if proposer.caught_up_term is None:
        await proposer.read_barrier_as_leader(write)
    confinements = await thread.call_repeatable(lambda reader: reader.run_query(_find_confinements, commands))
    confined = []
    for command, (version_ids, boundary) in zip(commands, confinements, strict=True):
        if boundary is not None:
            insertion = Transaction([], [boundary], version_ids=[f"{BOUNDARY_ID_PREFIX}{boundary.position}"])
            proposal = proposer.propose(insertion, timeout_s=write.timeout_s, is_restore=True)
            with suppress(AlreadyExists):  # from a concurrent deletion
                await asyncio.create_task(proposal, context=context_of(NODE))  # the caller may not import
        # A command must name something, and no entry has the revision 0.
        has_lost_all = command.version_ids and not (version_ids or command.revisions)
        confined.append(replace(command, version_ids=version_ids, revisions=[0] if has_lost_all else command.revisions))
    return confined


def _needs_confinement(command: Forget) -> bool:
    return bool(command.version_ids) and not command.as_replicator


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


def _find_confinements(db: ReadConnection, commands: Sequence[Forget]) -> list[_Confinement]:
    history = PathHistory(db, db.newest_revision())

    @cache
    def former_in(bucket: str | None) -> FormerBucketEntries:
        inside = f"{bucket or ''}/"
        return FormerBucketEntries(db, inside, load_versioning(db, inside))

    def find(command: Forget) -> _Confinement:
        if _needs_confinement(command):
            with suppress(MalformedSetting, HistoryTooLong):  # the state machine rejects it for the same reason
                return _find_confinement(db, history, former_in(bucket_of(command.path)), command)
        return _Confinement(command.version_ids)

    return [find(command) for command in commands]


def _find_confinement(
    db: ReadConnection, history: PathHistory, former: FormerBucketEntries, command: Forget
) -> _Confinement:
    path = command.path
    older = history.iter_for_read(path, former.last_revision + 1)
    newest = next((one for one in older if is_file_or_delete_marker(one) and one in former), None)
    if newest is None:
        return _Confinement(command.version_ids)
    found = find_versions(db, db.newest_revision(), path, command.version_ids, db.rules())
    own_ids = [version_id for version_id, one in found.items() if one.entry not in former]
    if not own_ids or not isinstance(newest, VersionSpan):
        return _Confinement(own_ids)
    assert newest.until is not None, "it has ended"
    assert newest.ended_ms is not None
    if newest in ReplacedNulls(db, history, path, load_versioning(db, path)):  # the state machine never reinstates it
        return _Confinement(own_ids)
    if _has_direct_successor(history, path, newest.until):  # no position is free, and no rename came in between
        return _Confinement(own_ids)
    return _Confinement(own_ids, ImportDeleteMarker(path, newest.until, newest.ended_ms))


def _has_direct_successor(history: PathHistory, path: str, end: int) -> bool:
    """Return True if another version arrived at the revision ``end``, as when a bucket is restored in place."""
    entry = next(filter(is_file_or_delete_marker, history.iter_for_read(path, end + 1)), None)
    return isinstance(entry, VersionSpan) and entry.since == end
