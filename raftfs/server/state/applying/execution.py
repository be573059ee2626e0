"""Runs a command through its guards and its handler, and records what it has changed."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from raftfs.common.buckets import is_bucket_path
from raftfs.compatibility.formats import Since
from raftfs.server.state import commands as c
from raftfs.server.state.applying.authors import record_authors
from raftfs.server.state.applying.handlers import create_guarded_handlers
from raftfs.server.state.applying.lasting_changes import LastingChangeRecorder
from raftfs.server.state.applying.parts import StateParts
from raftfs.server.state.command_properties import Changes
from raftfs.server.state.commands import Code, Envelope, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.queries.events import Change, describe_change, with_stored_ids
from raftfs.server.state.rejections import Rejected
from raftfs.server.state.tables.directory_times import with_names_changed
from raftfs.server.state.tables.public_flags import PublicFlags
from raftfs.server.state.tables.revision_spans import add_revision_span
from raftfs.server.state.tables.version_changes import record_changes_without_events
from raftfs.server.state.versioning.importing import leaves_tree_unchanged

_BUFFERED_COMMANDS: Final = (c.CommitFile, c.Remove, c.DeleteKeys)
"""The commands whose handlers flush the ``InsertBuffer`` themselves, and only if they depend on its rows."""
_WITHOUT_OWN_CHANGE: Final = (c.Transaction, c.Expire, c.SkipCounters, c.DeleteKeys, c.PutDirectoryKey)


@dataclass(slots=True)
class ChangeCounters:
    """Each grows when a command may have changed its subject. They tell a node when to reload; no result uses them."""

    tokens: int = 0
    buckets: int = 0  # their existence, configuration and lifecycle rules
    configuration: int = 0  # all that is exported


class CommandExecutor:
    def __init__(self, parts: StateParts) -> None:
        self._parts = parts
        self._meta = parts.meta
        self._handlers = create_guarded_handlers(parts, self)
        self.counters = ChangeCounters()

    def execute(self, context: CommandContext, command: c.Command) -> Result:
        """Execute a command or one operation of a transaction, and collect its changes for ``EventLog``."""
        is_buffered = isinstance(command, _BUFFERED_COMMANDS)
        if not is_buffered:
            self._parts.rows.flush()
            self._parts.tree.directory_times.flush()
            if not isinstance(command, c.Forget):  # it does not read them, and comes in series with the same ancestors
                self._parts.subtree_changes.flush()
            if _may_change_tokens(command):
                self._parts.tokens.reset_cache()
                self._parts.share_endings.reset_cache()
                self.counters.tokens += 1
            changes = command.properties.changes
            self.counters.buckets += changes is Changes.BUCKET_CACHE
            self.counters.configuration += changes in (Changes.CONFIGURATION, Changes.BUCKET_CACHE)

        recorder = LastingChangeRecorder.start(self._parts, context, command)
        written = self.count_written_rows()
        before = self._meta.revision
        try:
            result = self._handlers[type(command)](context, command)
        except Rejected as rejection:
            return self.rejection_result(rejection, written)
        if recorder is not None and result.code < Code.NOT_FOUND:
            recorder.record_success(result)
        if not is_buffered and result.code < Code.NOT_FOUND:
            record_changes_without_events(self._parts.db, self._meta, command)
        if result.stat is not None and result.stat.is_directory and self._meta.format >= Since.DIRECTORY_TIMES:
            result = replace(result, stat=with_names_changed(self._parts.db, result.stat))
        if result.stat is not None and result.stat.is_public and result.stat.revision <= before and not is_buffered:
            result = replace(result, stat=PublicFlags(self._parts.db).apply(result.stat))
        if self._meta.revision == before or isinstance(command, _WITHOUT_OWN_CHANGE):
            return result
        if leaves_tree_unchanged(command):
            return result

        change = describe_change(command, result)
        if change.is_directory and (is_bucket_path(change.path) or is_bucket_path(change.source or "")):
            self.counters.buckets += 1
            self.counters.configuration += 1
        elif change.is_directory and change.kind not in ("created", "metadata"):  # rules and quotas follow directories
            self.counters.configuration += 1
        if self._meta.format >= Since.SHARES_END_WITH_ENTRY:
            ended = self._parts.share_endings.end_after(context, change)
            self.counters.configuration += bool(ended)
            if recorder is not None:
                recorder.record_ended_shares(ended)
        result = self._parts.tracker.after_operation(context, change, result)
        context.progress.changes.append(with_stored_ids(change, result))
        return result

    def end_step(self, context: CommandContext) -> None:
        """Record the author and the event of what the step has changed, and keep the versions that it has ended."""
        before = context.progress.revision_before_step
        if self._meta.revision == before:
            return
        if self._meta.format >= Since.AUTHORS:
            record_authors(self._parts, context)
        self._parts.events.add(before, context.progress.changes)
        if self._meta.format >= Since.SUBTREE_CHANGES:
            self._record_in_ancestors(context.progress.changes)
        add_revision_span(self._parts.db, before + 1, self._meta.revision)
        # Last, because it reads the history, which needs the span to omit what no read has seen.
        self._parts.tracker.after_command(context, before, context.progress.changes)

    def _record_in_ancestors(self, changes: Sequence[Change]) -> None:
        """A directory that the same step has moved away is not found, but then its new name is a later change."""
        for change in changes:
            changed = (change.path, change.source) if change.kind == "renamed" else (change.path,)
            for path in filter(None, changed):
                self._parts.subtree_changes.record(self._parts.tree.directories_above(path), self._meta.revision)

    def run_step(self, context: CommandContext, command: c.Command) -> Result:
        result = self.execute(context, command)
        self.end_step(context)
        context.progress.begin_next_step(self._meta.revision)
        return result

    def run_operation(self, context: CommandContext, operation: c.Operation) -> Result:
        context.progress.operation_starts.append((self._meta.revision, len(context.progress.changes)))
        return self.execute(context, operation)

    def count_written_rows(self) -> int:
        """Return the number of rows that commands have changed so far, excluding buffered inserts."""
        return self._parts.db.total_changes - self._parts.rows.flushed_rows

    def rejection_result(self, rejection: Rejected, written: int) -> Result:
        """Convert a rejection into a result. Raises RuntimeError if the row change count is no longer ``written``."""
        if self.count_written_rows() != written:
            raise RuntimeError(f"a rejected command modified the state database: {rejection}")
        return Result(rejection.code, self._meta.revision, upload=rejection.upload, detail=rejection.detail)


def _may_change_tokens(command: c.Command) -> bool:
    """Return False for the frequent commands that certainly change no token, and create no share."""
    if isinstance(command, c.MakeDirectory):
        return is_bucket_path(command.path)
    return not isinstance(command, (c.CommitChunk, c.UploadChunk, c.Forget))


def buffered_command_paths(envelopes: Sequence[Envelope | None]) -> Iterator[str]:
    """Yield the path of every command in ``_BUFFERED_COMMANDS``, including those inside transactions."""
    for envelope in envelopes:
        if envelope is not None:
            command = envelope.command
            for each in command.operations if isinstance(command, c.Transaction) else (command,):
                if isinstance(each, _BUFFERED_COMMANDS):
                    yield from each.changed_paths()
