"""Keeps commands from restoring, copying or changing what an earlier owner of a name has left; see ``visible_past``.

The leader checks this before it proposes them. The past cannot become another owner's in between without the caller
having had access to it during its request.
"""

from contextlib import suppress

from raftfs.common.buckets import MalformedSetting
from raftfs.errors import NotFound
from raftfs.server.service import required_actions
from raftfs.server.service.caller import Caller
from raftfs.server.service.required_actions import Need
from raftfs.server.service.visible_past import VisiblePast
from raftfs.server.state import Reader
from raftfs.server.state import commands as c
from raftfs.server.state.queries.path_history import PathHistory, VersionSpan, name_bindings
from raftfs.server.state.queries.version_lookup import HistoryTooLong, find_versions
from raftfs.server.state.reads.connection import ReadConnection
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables.namespace import PRUNED_INODE
from raftfs.server.state.tables.revision_spans import last_revision_before_command
from raftfs.server.state.version_tables.forgotten import has_forgotten_entries, has_forgotten_rows
from raftfs.server.state.version_tables.retained_versions import find_last_retained_version


def names_the_past(command: c.Command) -> bool:
    """The deletion of versions is left to ``former_bucket_guard``, which ignores the hidden ones as unknown."""
    match command:
        case c.CommitFile() | c.CommitChunk():
            return False
        case c.Transaction():
            return any(type(operation) is c.Undelete for operation in command.operations)
        case c.CopyVersion():
            return bool(command.source.version_id)
        case c.SetRetention() | c.SetLegalHold():
            return command.revision is not None
    return isinstance(command, c.Undelete | c.TagVersion)


def require_own_past(command: c.Command, caller: Caller, reader: Reader) -> None:
    """Raise NotFound if an authorized command names something that is hidden from the caller."""
    with reader.transaction():
        match command:
            case c.Transaction() | c.Undelete():
                past = VisiblePast(reader, required_actions.READ_PAST_TREE, caller)
                for operation in command.operations if isinstance(command, c.Transaction) else [command]:
                    if isinstance(operation, c.Undelete):
                        _require_restorable(reader, past, operation)
            case c.CopyVersion(source=source):
                _require_version_id(reader, caller, "get,get-versions", source.path, source.version_id)
            case c.TagVersion():
                _require_version_id(reader, caller, "tag", command.path, command.version_id)
            case c.SetRetention(revision=int(revision)):
                _require_version(reader, caller, "set-retention", command.path, revision)
            case c.SetLegalHold(revision=int(revision)):
                _require_version(reader, caller, "set-legal-hold", command.path, revision)


def _require_restorable(reader: Reader, past: VisiblePast, command: c.Undelete) -> None:
    path = command.path
    if command.revision is not None:
        if 0 <= command.revision <= reader.newest_revision():  # the state machine rejects the others
            past.require_revision(path, command.revision)
        return
    revision, retained = reader.run_query(_find_last_deletion, path)
    if revision is not None and not past.includes_revision(path, revision):
        raise _nothing_to_restore(path)
    if retained is not None and not past.includes_entry(path, retained):
        raise _nothing_to_restore(path)


def _nothing_to_restore(path: str) -> NotFound:
    return NotFound(f"the history contains no deleted file or directory at {path}", outcome="not_applied")


def _find_last_deletion(db: ReadConnection, path: str) -> tuple[int | None, VersionSpan | None]:
    """Return the revision that an ``Undelete`` without one selects, and the version on which it may fall back."""
    revision = None
    may_fall_back = True
    history = PathHistory(db, db.newest_revision())
    for binding in filter(None, name_bindings(db, path, all_pruned=True)):
        if binding.until != INTEGER_MAX and last_revision_before_command(db, binding.until) >= binding.since:
            revision = binding.until - 1
            may_fall_back = binding.inode == PRUNED_INODE or binding.until <= history.oldest_revision
            break
    may_fall_back |= has_forgotten_rows(db) and has_forgotten_entries(db, path)
    retained = find_last_retained_version(db, path) if may_fall_back else None
    if retained is None:
        return revision, None
    return revision, history.find_span(path, retained.rev_from)


def _require_version_id(reader: Reader, caller: Caller, needed: Need, path: str, version_id: str) -> None:
    def find(db: ReadConnection) -> list[VersionSpan]:
        with suppress(MalformedSetting, HistoryTooLong):  # the state machine rejects the command for the same reason
            found = find_versions(db, db.newest_revision(), path, [version_id], db.rules())
            return [one.entry for one in found.values() if isinstance(one.entry, VersionSpan)]
        return []

    past = VisiblePast(reader, needed, caller)
    if not all(past.includes_entry(path, entry) for entry in reader.run_query(find)):
        raise NotFound(f"{path} has no version {version_id!r}", outcome="not_applied")


def _require_version(reader: Reader, caller: Caller, needed: Need, path: str, revision: int) -> None:
    span = reader.run_query(lambda db: PathHistory(db, db.newest_revision()).find_span(path, revision))
    if span is not None and not VisiblePast(reader, needed, caller).includes_entry(path, span):
        raise NotFound(f"the history of {path} has no version with revision {revision}", outcome="not_applied")
