"""``Forget``: permanently deletes single versions or removals from a file's history, regardless of retention.

The path's history stops listing them at once. Their rows are deleted as soon as no client can still be reading them and
no snapshot contains them; then their data is erased (see ``erasure``). A renamed file is still the same file, so the
versions also disappear from the history of its old path, but a file that is now at another path does not change.

If the current version is forgotten, the newest remaining version becomes current again, with its revision, timestamps
and metadata, as if the forgotten one had never been written. It gets a new inode, so that the history in between is
unchanged. Forgetting a file's last removal restores the file in the same way.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import NamedTuple

import msgspec

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state.access.tokens import token_has_role
from raftfs.server.state.commands import AppliedOperation, Code, Forget, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.erasure.batches import enqueue_version_for_erasure
from raftfs.server.state.files.quotas import NO_USAGE, Usage
from raftfs.server.state.files.standby import StandbyState
from raftfs.server.state.files.tree import FileTree, ResolvedPath, require_revision_matches
from raftfs.server.state.history.authorship_pruning import keep_author
from raftfs.server.state.queries.path_history import (
    NameBinding,
    PathHistory,
    Removal,
    UnchangedHistory,
    VersionSpan,
    is_file_or_delete_marker,
)
from raftfs.server.state.queries.protection import Deletion, EndedRow, Protection, Protections
from raftfs.server.state.queries.removed_names import RemovedName, find_removed_name
from raftfs.server.state.queries.replaced_nulls import ReplacedNulls
from raftfs.server.state.queries.version_lookup import are_all_versions_kept, is_searched_by_kept_rows
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VERSION_COLUMNS, VersionRow
from raftfs.server.state.tables.revision_spans import (
    first_revision_of_command,
    last_revision_before_command,
    last_revision_of_command,
)
from raftfs.server.state.version_tables.forgotten import add_forgotten_version, find_forgotten_entry
from raftfs.server.state.version_tables.kept_versions import find_import_address, find_kept_revision, iter_kept_rows
from raftfs.server.state.version_tables.locked_versions import origin_of
from raftfs.server.state.version_tables.pruning_cursors import restart_revision
from raftfs.server.state.version_tables.read_holds import is_version_held

_IS_REQUESTED = "inode = :inode AND rev_from IN (SELECT value FROM json_each(:wanted)) AND content IS NOT NULL"


class _VersionAtPath(NamedTuple):
    """A version that a path had during ``binding``, the period in which the path referred to the version's inode.
    ``until``: the revision at which the inode got its next version; INTEGER_MAX if it never did."""

    binding: NameBinding
    version: VersionRow
    until: int

    @property
    def revision(self) -> int:
        return self.version.rev_from

    @property
    def first_revision(self) -> int:
        """The first revision at which the path had this version."""
        return max(self.binding.since, self.revision)

    @property
    def end(self) -> int:
        """The first revision at which the path no longer had this version."""
        return min(self.binding.until, self.until)


class VersionForgetter:
    def __init__(self, tree: FileTree, standby: StandbyState) -> None:
        self._tree, self._standby = tree, standby
        self._db, self._meta = tree.db, tree.meta

    def forget(self, context: CommandContext, command: Forget) -> Result:
        path, rules = command.path, self._meta.rules
        check_path(path, rules)
        check_range("number of revisions", len(command.revisions), 1, rules.forget_revisions_max)
        if path == paths.ROOT:
            raise Rejected(Code.IS_A_DIRECTORY, "/ is a directory")
        resolved = self._resolve(path)
        if command.if_match is not None:
            require_revision_matches(path, resolved and resolved.present, command.if_match)
        if command.if_absent and resolved is not None and resolved.present is not None:
            raise Rejected(Code.PRECONDITION_FAILED, f"{path} exists")
        requested = frozenset(revision for revision in command.revisions if 0 < revision <= self._meta.revision)
        seek = self._find_search_start(context, path, requested)
        search = context.version_search
        past = UnchangedHistory(self._db, self._meta.revision) if search is None else search.history
        bindings, is_complete = self._name_bindings_since(past, path, min(requested, default=INTEGER_MAX), seek)
        forgotten = {each: found for each in requested if (found := find_forgotten_entry(self._db, path, each))}
        # Determined first, because restoring a version changes the bindings that imply these deletions.
        removals = [
            binding.until
            for binding, newer in zip(bindings, [None, *(binding.since for binding in bindings)], strict=False)
            if binding.until in requested
            and binding.until not in forgotten
            and past.ends_in_deletion(path, binding, newer)
        ]
        before = self._meta.revision
        # The last step that can reject, and the first that writes. Afterwards no forgotten version is current.
        result = self._restore_previous(context, command, resolved, requested, past)
        if self._meta.revision != before and bindings and bindings[0].until == INTEGER_MAX:
            bindings[0] = bindings[0]._replace(until=self._meta.revision, ended_ms=self._meta.clock_ms)
        done = {end: AppliedOperation(Code.OK, False, 0, 0, end) for end in removals}
        for end in removals:
            add_forgotten_version(self._db, path, end, end)
        if not is_complete:  # hide what the search did not reach, and leave its rows to pruning
            for revision in sorted(requested):
                add_forgotten_version(self._db, path, revision, before + 1)
        ordered = sorted(requested)
        spans = [
            span
            for binding in bindings
            for span in self._find_requested_versions(binding, ordered)
            if self._was_ever_readable(span)
        ]
        for span in spans:
            if span.revision not in forgotten or span.first_revision >= forgotten[span.revision].until:
                done[span.revision] = AppliedOperation(
                    Code.OK, False, span.version.inode, span.version.size, span.revision
                )
            if span.end > before and result.code is Code.OK:  # no other version has taken its place
                context.progress.forgotten_end = span.end
        # A file that was removed and restored has the same version in several bindings; the last one counts.
        last = {(span.version.inode, span.revision): span for span in reversed(spans)}
        for span in list(last.values()):
            last |= {(span.version.inode, each.revision): each for each in self._versions_from_same_command(span)}
        detail = self._forget_versions(context, path, last.values())
        return msgspec.structs.replace(result, operations=[done[revision] for revision in sorted(done)], detail=detail)

    def _resolve(self, path: str) -> ResolvedPath | None:
        """Resolve the path; return None if an ancestor is a file, so that the path cannot exist now."""
        try:
            return self._tree.resolve(path, parents=True)
        except Rejected:
            return None

    def _find_search_start(self, context: CommandContext, path: str, requested: frozenset[int]) -> int:
        """Return a revision from which on no new binding of the path has a requested entry."""
        if not is_searched_by_kept_rows(self._db, path, self._meta.rules, context.progress.revision_before_step):
            return INTEGER_MAX
        last = 0
        for revision in requested:
            row = find_kept_revision(self._db, path, revision)
            if row is None:  # it is current, or has outdated metadata
                return INTEGER_MAX
            last = max(last, revision, row.until)
        # Whether a binding ended in a deletion depends on the rest of that command.
        return last_revision_of_command(self._db, last) + 1

    def _name_bindings_since(
        self, past: PathHistory, path: str, oldest: int, seek: int
    ) -> tuple[list[NameBinding], bool]:
        """Return the path's bindings before ``seek``, newest first, except those that ended before ``oldest``, and
        whether these are all. Only under a history policy, whose versions have rows of their own, may they not be."""
        found: list[NameBinding] = []
        for scanned, (binding, is_ancestor) in enumerate(past.walk(path, seek)):
            if scanned >= self._meta.rules.undelete_rows_max:
                if self._tree.history_policies.nearest(path, or_ended_since_ms=0) is not None:
                    return found, False
                raise Rejected(Code.INVALID, f"the history of {path} is too long to search for revision {oldest}")
            if not is_ancestor:
                if binding.until < oldest:
                    break
                found.append(binding)
        return found, True

    def _restore_previous(
        self,
        context: CommandContext,
        command: Forget,
        resolved: ResolvedPath | None,
        requested: frozenset[int],
        past: PathHistory,
    ) -> Result:
        """If the path's newest version or deletion is being forgotten, make the newest remaining one current."""
        path = command.path
        history = self._iter_files_and_markers(path, past, command.gaps)
        newest = next(history, None)
        unchanged = Result(Code.OK, self._meta.revision)
        if resolved is None or newest is None or newest.revision not in requested:
            return unchanged
        present = resolved.present
        if isinstance(newest, VersionSpan) != (present is not None) or (present is not None and present.is_directory):
            return unchanged
        # From here on the tree changes, which on a standby not even ``as_replicator`` allows.
        self._standby.require_path_writable(path)
        remaining = next((one for one in history if one.revision not in requested), None)
        if isinstance(remaining, VersionSpan) and not self._stays_deleted(command, remaining, past):
            return self._reinstate_previous_version(context, path, resolved, remaining)
        if present is None:
            return unchanged
        revision = self._meta.allocate_revision()
        self._tree.unlink_entry(context, resolved, revision)
        add_forgotten_version(self._db, path, revision, revision)
        return Result(Code.OK, revision, namespace.to_stat(path, present))

    def _stays_deleted(self, command: Forget, previous: VersionSpan, past: PathHistory) -> bool:
        """Return True if a version must not become current, although nothing newer remains in the history."""
        path = command.path
        if self._meta.format < Since.KEPT_VERSIONS:
            return False
        if past.may_precede_pruned_deletion(path, previous):
            return True
        replaced = ReplacedNulls(self._db, past, path, self._tree.version_ids.versioning(path))
        return bool(command.version_ids) and previous in replaced

    def _iter_files_and_markers(
        self, path: str, past: PathHistory, gaps: Sequence[tuple[int, int]]
    ) -> Iterator[VersionSpan | Removal]:
        """Yield a path's history, newest first. Any number of forgotten files can lie in between, so the search skips
        the ``gaps``, or continues in the kept rows if those are complete."""
        if self._meta.format < Since.BOUNDED_STEPS:
            yield from filter(is_file_or_delete_marker, past.iter_versions_and_deletions(path))
            return
        rules = self._meta.rules
        for bound in chain.from_iterable(gaps):
            check_range("bound of a gap", bound, 0, self._meta.revision)
        is_all_kept = None  # only a long search needs it
        for scanned, one in enumerate(past.iter_resumable(path, gaps=gaps)):
            if is_file_or_delete_marker(one):
                yield one
                continue
            if scanned >= rules.undelete_rows_max and isinstance(one, int):  # a resume point
                if is_all_kept is None:
                    is_all_kept = are_all_versions_kept(self._db, path)
                if is_all_kept:
                    yield from map(past.entry_of_kept_row, iter_kept_rows(self._db, path, one))
                    return
            if scanned >= rules.searched_rows_max:
                raise Rejected(
                    Code.INVALID,
                    f"the history of {path} is too long to search for its previous version: try again, with fewer "
                    "versions at once",
                )

    def _reinstate_previous_version(
        self, context: CommandContext, path: str, resolved: ResolvedPath, old: VersionSpan
    ) -> Result:
        """Make an old version current again, under a new inode, because the later ones are being forgotten."""
        if not old.is_kept:  # a kept version is counted already, and deleting must not fail
            self._tree.check_quota(context, path, resolved, Usage(1, old.version.size))
        revision = self._meta.allocate_revision()
        if resolved.present is not None:
            self._tree.unlink_entry(context, resolved, revision)
        # With its old inode, the version would also appear at the revisions at which it was not current.
        restored = old.version._replace(inode=self._meta.allocate_inode())
        self._tree.contents.add_reference(restored.content)
        namespace.add_version(self._db, restored)
        keep_author(self._db, restored.rev_from)
        self._tree.link_entry(context, resolved, restored, revision)
        assert old.until is not None, "it was not there"
        # The position of an imported version can lie among the revisions of an older one, which it would then hide.
        is_imported = find_import_address(self._db, path, origin_of(old.version)) is not None
        since = revision if is_imported else old.since
        add_forgotten_version(self._db, path, old.revision, old.until, reinstated_at=revision, since=since)
        return Result(resolved.write_result_code, revision, namespace.to_stat(path, restored))

    def _find_requested_versions(self, binding: NameBinding, requested: Sequence[int]) -> list[_VersionAtPath]:
        """Return the versions with the sorted ``requested`` revisions that the path had during one binding."""
        wanted = [*requested[bisect_right(requested, binding.since) : bisect_left(requested, binding.until)]]
        first = namespace.start_of_version_at(self._db, binding.inode, binding.since)  # it may have been moved here
        if first is not None and bisect_left(requested, first) < bisect_right(requested, first):
            wanted.append(first)
        if not wanted:
            return []
        rows = self._db.execute(
            f"SELECT {VERSION_COLUMNS}, :never FROM version WHERE {_IS_REQUESTED} AND rev_from < :until UNION ALL"
            f" SELECT {VERSION_COLUMNS}, rev_to FROM version_past"
            f" WHERE {_IS_REQUESTED} AND +rev_from < :until AND rev_to > :since",
            {
                "inode": binding.inode,
                "since": binding.since,
                "until": binding.until,
                "never": INTEGER_MAX,
                "wanted": msgspec.json.encode(wanted).decode(),
            },
        )
        return [_VersionAtPath(binding, VersionRow(*columns), until) for *columns, until in rows.fetchall()]

    def _was_ever_readable(self, span: _VersionAtPath) -> bool:
        """Return False if the command that wrote the version also replaced it, so that no read can see it."""
        return last_revision_before_command(self._db, span.end) >= span.first_revision

    def _versions_from_same_command(self, span: _VersionAtPath) -> list[_VersionAtPath]:
        """Return the file's earlier versions from the same command: they have the same data, or were never readable."""
        rows = self._db.execute(
            f"SELECT {VERSION_COLUMNS}, rev_to FROM version_past WHERE inode = ? AND rev_from >= ? AND rev_from < ?",
            (span.version.inode, first_revision_of_command(self._db, span.revision), span.revision),
        )
        return [_VersionAtPath(span.binding, VersionRow(*columns), until) for *columns, until in rows.fetchall()]

    def _forget_versions(self, context: CommandContext, path: str, spans: Iterable[_VersionAtPath]) -> str:
        """Hide the versions from the path's history, and delete them now or leave that to pruning. A version whose file
        was renamed stays in the new path's history. Return a warning if a snapshot retains a version, else ""."""
        detail = ""
        by_number = self._db.execute("SELECT by_number FROM pruning").fetchone()[0]
        protections = Protections(self._db, self._meta, Deletion.PERMANENT)
        for span in spans:
            inode, until = span.version.inode, span.end
            restart_revision(self._db, until)
            row = EndedRow(span.revision, until, span.version.content, inode, [path])
            protection = protections.find_protection(row)
            # A file that lives on at another path keeps its row; only this path hides it.
            if span.until > span.binding.until and not self._try_archive_removed_file(path, span):
                add_forgotten_version(self._db, path, span.revision, until)
            elif until <= by_number and protection is None:
                # Pruning has passed it, so running reads have had their time. Queue it while its content exists.
                enqueue_version_for_erasure(self._db, self._meta, span.version, until)
                self._db.execute("DELETE FROM version_past WHERE inode = ? AND rev_from = ?", (inode, span.revision))
                self._tree.contents.release(span.version.content)
                self._db.execute("UPDATE pruning SET whole = max(whole, ?)", (until,))
            else:  # pruning has not reached it yet, or will rescan it when the snapshot is deleted
                enqueue_version_for_erasure(self._db, self._meta, span.version, until)
                add_forgotten_version(self._db, path, span.revision, until, inode=inode)
            if protection is Protection.SNAPSHOT:
                is_named = token_has_role(self._db, context.token, "reader", paths.ROOT)
                snapshot = f"snapshot {protections.name_snapshot(row)!r}" if is_named else "a snapshot"
                detail = (
                    f"revision {span.revision} of {path} remains readable in {snapshot} until that snapshot is deleted"
                )
            elif protection is Protection.READ_HOLD or is_version_held(self._db, span.version):
                detail = detail or f"revision {span.revision} of {path} will be deleted when its readers finish"
        return detail

    def _try_archive_removed_file(self, path: str, span: _VersionAtPath) -> bool:
        """Return False if the file was renamed rather than deleted, and so may still be live."""
        binding = span.binding
        if (removed := find_removed_name(self._db, path, binding.until)) is None:
            return False
        assert binding.ended_ms is not None, "it has ended"
        archive_removed_file(self._tree, removed, span.version, binding.until, binding.ended_ms)
        return True


def archive_removed_file(tree: FileTree, removed: RemovedName, version: VersionRow, until: int, ended_ms: int) -> None:
    """Move a deleted file's last version to ``version_past``, where pruning by count finds it."""
    db = tree.db
    parent, name, ancestors = removed
    if ancestors:  # it was removed with a directory, and must not reappear if that directory is restored
        namespace.retire_name(db, parent, name, until, ended_ms, moved=True)
        tree.quotas.add_usage_to_directories(ancestors, NO_USAGE.minus(Usage(1, version.size)))
    else:
        query = "UPDATE dirent_past SET gone = 0 WHERE parent = ? AND name = ? AND rev_to = ?"
        db.execute(query, (parent, name, until))
    db.execute("DELETE FROM version WHERE inode = ?", (version.inode,))
    db.execute("INSERT INTO version_past VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", (*version, until, ended_ms))
