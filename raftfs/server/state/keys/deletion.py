"""``DeleteKeys``: deletes S3 keys and versions, each with a result of its own, and the directories that they leave
empty. Removing such a directory needs no permission, just as creating it needed none."""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftfs.common import paths
from raftfs.common.buckets import MalformedSetting
from raftfs.compatibility.formats import Since
from raftfs.server.state import commands as c
from raftfs.server.state.commands import AppliedOperation, Code, KeyDeletion, Result
from raftfs.server.state.context import CommandContext, VersionSearch
from raftfs.server.state.files.object_conditions import require_condition
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.guards import Handler
from raftfs.server.state.keys.directory_keys import replacing_attributes
from raftfs.server.state.lifecycle.implicit_directories import ImplicitDirectories
from raftfs.server.state.object_lock.versions import LockedVersions
from raftfs.server.state.queries.path_history import Removal
from raftfs.server.state.queries.version_lookup import FoundVersion
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.batch_insert import InsertBuffer
from raftfs.server.state.tables.directory_marks import metadata_without_key
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.version_tables.locked_versions import rows_of_revision
from raftfs.server.state.versioning.version_commands import VersionCommandHandler

LIGHT_KEY_COMPONENTS_MAX: Final = 32  # deleting a deeper key is a heavy command, as it may remove all of its parents

_NO_SUCH_KEY = (Code.NOT_FOUND, Code.NOT_A_DIRECTORY, Code.IS_A_DIRECTORY)


class _Outcome(NamedTuple):
    code: Code = Code.OK
    detail: str = ""
    version_id: str = ""
    inode: int = 0
    revision: int = 0


def group_versions(keys: Sequence[KeyDeletion]) -> Iterator[list[KeyDeletion]]:
    """Yield the keys one by one, but consecutive versions of one file together: they are deleted in one step, so that
    none of them becomes current in between."""
    group: list[KeyDeletion] = []
    for key in keys:
        if group and not (names_file_version(key) and names_file_version(group[0]) and key.path == group[0].path):
            yield group
            group = []
        group.append(key)
    if group:
        yield group


def names_file_version(key: KeyDeletion) -> bool:
    return key.version_id is not None and not key.is_directory


def is_light_deletion(command: c.DeleteKeys) -> bool:
    """Return True if the command deletes one current file. No result depends on this."""
    if len(command.keys) != 1:
        return False
    key = command.keys[0]
    return key.version_id is None and not key.is_directory and not is_heavy_deletion(key)


def is_heavy_deletion(key: KeyDeletion) -> bool:
    return key.recursive or key.path.count("/") > LIGHT_KEY_COMPONENTS_MAX


def tree_removal(key: KeyDeletion) -> c.Remove:
    """Return the step of a ``recursive`` deletion."""
    return c.Remove(key.path, "directory" if key.is_directory else "any", recursive=True)


class KeyDeleter:
    """Applies one command. ``run_step`` returns the result of a step even if it is rejected."""

    def __init__(
        self,
        tree: FileTree,
        rows: InsertBuffer,
        versions: VersionCommandHandler,
        locks: LockedVersions,
        run_step: Handler,
    ) -> None:
        self._tree = tree
        self._db = tree.db
        self._meta = tree.meta
        self._rows = rows
        self._versions = versions
        self._locks = locks
        self._run_step = run_step
        self._directories = ImplicitDirectories(tree)
        self._work = 0  # in searched rows; it must not depend on caches or buffers, which differ between members

    def delete(self, context: CommandContext, command: c.DeleteKeys) -> Result:
        rules = self._meta.rules
        check_range("number of keys", len(command.keys), 1, rules.transaction_operations_max)
        outcomes: list[_Outcome] = []
        for group in group_versions(command.keys):
            context.progress.searched_rows = 0
            try:
                outcomes += self._delete_group(context, group, bypass_governance=command.bypass_governance)
            except Rejected as rejection:
                outcomes += [_Outcome(rejection.code, rejection.detail)] * len(group)
            self._work += group[0].path.count("/") + context.progress.searched_rows * rules.key_step_cost_rows
            # A tree can use up the bounds of object lock and of kept versions by itself.
            if self._work >= rules.searched_rows_max or group[0].recursive:
                break
        operations = [AppliedOperation(one.code, False, one.inode, 0, one.revision, one.version_id) for one in outcomes]
        return Result(Code.OK, self._meta.revision, operations=operations, details=[one.detail for one in outcomes])

    def _delete_group(
        self, context: CommandContext, group: list[KeyDeletion], *, bypass_governance: bool
    ) -> list[_Outcome]:
        key = group[0]
        check_path(key.path, self._meta.rules)
        self._tree.require_bucket_of(key.path)
        if key.if_unversioned:
            self._require_unversioned(key.path)
        before = self._meta.revision
        if names_file_version(key):
            outcomes = self._delete_versions(context, group, bypass_governance=bypass_governance)
        else:
            outcomes = [self._delete_current(context, key)]
        if self._meta.revision != before:  # only by a change of the entry at the path, whose parent therefore exists
            self._remove_empty_parents(context, key.path)
        return outcomes

    def _step(self, context: CommandContext, path: str, command: c.Command) -> Result:
        self._work += self._meta.rules.key_step_cost_rows + path.count("/")
        return self._run_step(context, command)

    def _is_versioned(self, path: str) -> bool:
        return self._tree.version_ids.versioning(path).status is not None

    def _require_unversioned(self, path: str) -> None:
        if not self._is_versioned(path):
            return
        try:
            self._tree.version_ids.require_versioning(path)
        except MalformedSetting as error:
            raise Rejected(Code.INVALID, str(error)) from None
        raise Rejected(Code.CATCHING_UP, f"the versioning of {path} changed during the request: try again")

    # Current objects

    def _delete_current(self, context: CommandContext, key: KeyDeletion) -> _Outcome:
        if key.version_id is not None:  # a directory has no versions
            return _Outcome()
        if key.is_directory or key.condition is not None:
            present = self._find_if_condition_holds(key)
            if present is None:
                return _Outcome()
            if key.is_directory and not key.recursive:
                return self._delete_directory_key(context, key, present)
        result = self._step(context, key.path, tree_removal(key) if key.recursive else c.Remove(key.path, "file"))
        if result.code is Code.NOT_FOUND and self._is_versioned(key.path) and not key.recursive:
            return self._add_delete_marker(context, key.path)
        if result.code in _NO_SUCH_KEY:
            return _Outcome()
        return _Outcome(result.code, result.detail, result.marker_id)

    def _find_if_condition_holds(self, key: KeyDeletion) -> VersionRow | None:
        """A missing key has any size and time, but no ETag."""
        self._rows.flush()
        present = namespace.find(self._db, key.path)
        if present is None or present.is_directory != key.is_directory:
            if key.condition is not None and key.condition.etags is not None:
                raise Rejected(Code.NOT_FOUND, f"{key.path} does not exist")
            return None
        if key.condition is not None:
            require_condition(namespace.to_stat(key.path, present), key.condition)
        return present

    def _add_delete_marker(self, context: CommandContext, path: str) -> _Outcome:
        """A marker is the end of a name in the history, so it takes a file, which no read and no quota ever sees."""
        operations: list[c.Operation] = [c.CommitFile(path, 0, b"", as_key=True), c.Remove(path, "file")]
        result = self._step(replace(context, are_quotas_waived=True), path, c.Transaction([], operations))
        if result.code is not Code.OK:
            return _Outcome(result.code, result.detail)
        return _Outcome(version_id=result.operations[-1].version_id)

    def _delete_directory_key(self, context: CommandContext, key: KeyDeletion, directory: VersionRow) -> _Outcome:
        """A directory with entries or settings stays, but loses the attributes that made it a key. An empty one without
        attributes is removed even with its settings, or its bucket could never be emptied."""
        path = key.path
        is_empty = namespace.is_directory_empty(self._db, directory.inode)
        has_attributes = self._directories.is_key(directory)
        step: c.Command
        if not is_empty or (has_attributes and self._directories.has_own_settings(path, directory)):
            remaining = {}
            if self._meta.format >= Since.DIRECTORY_OWNERSHIP:
                remaining = metadata_without_key(namespace.decode_record(directory.metadata).metadata)
            step = c.Transaction([], replacing_attributes(path, directory, remaining, is_public=False))
        elif self._directories.has_quota(directory) and not key.may_lift_quota:
            parent, _ = paths.split(path)
            raise Rejected(Code.FORBIDDEN, f"{path} has a quota, so deleting it requires admin:{parent}")
        else:
            step = c.Remove(path, "directory")
        result = self._step(context, path, step)
        return _Outcome(result.code, result.detail)

    # Versions

    def _delete_versions(
        self, context: CommandContext, group: list[KeyDeletion], *, bypass_governance: bool
    ) -> list[_Outcome]:
        path = group[0].path
        self._rows.flush()
        requested = [key.version_id for key in group if key.version_id]
        search = self._versions.search(context, path, requested)
        outcomes = [self._examine(context, key, search, bypass_governance) for key in group]
        ids = [one.version_id for one in outcomes if one.code is Code.OK and one.version_id]
        if ids:
            forget = c.Forget(path, [], bypass_governance=bypass_governance, version_ids=ids, gaps=group[0].gaps)
            result = self._step(replace(context, version_search=search), path, forget)
            if result.code >= Code.NOT_FOUND:
                raise Rejected(result.code, result.detail)
        return outcomes

    def _examine(
        self, context: CommandContext, key: KeyDeletion, search: VersionSearch, bypass_governance: bool
    ) -> _Outcome:
        """Return the outcome of deleting a version. One that ``Forget`` would reject must not fail the others."""
        assert key.version_id is not None
        found = search.found.get(key.version_id)
        if found is None:
            if key.condition is None:
                return _Outcome()
            return _Outcome(Code.NOT_FOUND, f"{key.path} has no such version")
        entry = found.entry
        if isinstance(entry, Removal):
            if key.condition is None:
                return _Outcome(version_id=key.version_id, revision=entry.revision)
            return _Outcome(Code.PRECONDITION_FAILED, "a delete marker meets no condition", key.version_id)
        try:
            if key.condition is not None:
                require_condition(namespace.to_stat(key.path, entry.version), key.condition)
            self._work += len(found.revisions)
            if search.history.has_locked_versions:
                self._require_unlocked(context, key.path, found, bypass_governance)
        except Rejected as rejection:
            return _Outcome(rejection.code, rejection.detail)
        return _Outcome(version_id=key.version_id, inode=entry.version.inode, revision=entry.revision)

    def _require_unlocked(
        self, context: CommandContext, path: str, found: FoundVersion, bypass_governance: bool
    ) -> None:
        if self._work > 2 * self._meta.rules.searched_rows_max:  # by repeating an ID; ``Forget`` checks it anyway
            return
        for revision in sorted(found.revisions):
            for row in rows_of_revision(self._db, path, revision):
                self._locks.require_deletable(context, row, bypass_governance=bypass_governance)

    # Directories

    def _remove_empty_parents(self, context: CommandContext, path: str) -> None:
        if path.count("/") > self._meta.rules.key_components_max:
            return
        _root, _bucket, *inodes = self._tree.parent_chain(path)
        for inode in reversed(inodes):
            if self._tree.quotas.directory_usage(inode).files:  # the usual case, which leaves the rows buffered
                return
            self._rows.flush()
            path, _ = paths.split(path)
            if not self._directories.is_disposable(path, namespace.current_version(self._db, inode)):
                return
            self._step(context, path, c.Remove(path, "directory"))
