"""The directories in which object lock is enabled. They are identified by path, so they cannot be moved or replaced."""

from collections import Counter
from collections.abc import Sequence

import msgspec

from raftfs.common import paths
from raftfs.common.buckets import TOGGLES_KEY, VERSIONING_KEY
from raftfs.server.state.commands import Code, ConfigureObjectLock, Result, SetMetadata
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.standby import StandbyState, overlaps_replicated_paths
from raftfs.server.state.files.tree import FileTree, require_existing
from raftfs.server.state.object_lock_records import DefaultRetention, ObjectLockConfiguration
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.tables.settings import load_settings
from raftfs.server.state.version_tables.locked_versions import load_object_lock_configurations, path_and_ancestors


class LockedDirectories:
    """Applies ``ConfigureObjectLock``, and caches all configurations so that other commands need no query."""

    def __init__(self, tree: FileTree, standby: StandbyState) -> None:
        self._tree, self._standby, self._db, self._meta = tree, standby, tree.db, tree.meta
        self.reload()

    def reload(self) -> None:
        self.by_path = {one.path: one for one in load_object_lock_configurations(self._db)}
        self._with_ancestors = Counter(each for path in self.by_path for each in path_and_ancestors(path))

    def covering(self, path: str) -> ObjectLockConfiguration | None:
        """Return the configuration of the directory at or above ``path``, if any."""
        by_path = self.by_path  # the writer's thread may replace it
        return next((by_path[each] for each in path_and_ancestors(path) if each in by_path), None) if by_path else None

    def at_or_below(self, path: str) -> list[str]:
        if not self._with_ancestors[path]:
            return []
        return [each for each in self.by_path if paths.is_inside(each, path)]

    def configure(self, context: CommandContext, command: ConfigureObjectLock) -> Result:
        path, default = command.path, command.default
        check_path(path, self._meta.rules)
        if default is not None:
            self._check_default(default)
        found = require_existing(path, namespace.find(self._db, path))
        if not found.is_directory:
            raise Rejected(Code.NOT_A_DIRECTORY, f"{path} is a file, but object lock is enabled for directories")
        if path not in self.by_path:
            self._check_new_directory(path)
        result = self._tree.set_metadata(
            context, SetMetadata(path, self._changes_to_enable_versioning(context, path, found))
        )
        columns = (None, None, None) if default is None else msgspec.structs.astuple(default)
        self._db.execute("REPLACE INTO lock_configuration VALUES (?, ?, ?, ?)", (path, *columns))
        if path not in self.by_path:
            self._with_ancestors.update(path_and_ancestors(path))
        self.by_path = self.by_path | {path: ObjectLockConfiguration(path, default)}  # other threads read the old one
        return result

    def drop(self, directories: Sequence[str]) -> None:
        self._db.executemany("DELETE FROM lock_configuration WHERE path = ?", [(path,) for path in directories])
        remaining = self.by_path.copy()
        for path in directories:
            del remaining[path]
            for each in path_and_ancestors(path):
                self._with_ancestors[each] -= 1
                if not self._with_ancestors[each]:
                    del self._with_ancestors[each]
        self.by_path = remaining

    def _check_default(self, default: DefaultRetention) -> None:
        if (default.days is None) == (default.years is None):
            raise Rejected(Code.INVALID, "a default retention needs a number of either days or years")
        days_max = load_settings(self._db, self._meta.rules)["retention_days_max"]
        check_range(
            "the default retention in days (see the setting retention_days_max)", default.total_days, 1, days_max
        )

    def _check_new_directory(self, path: str) -> None:
        if path == paths.ROOT:
            raise Rejected(Code.INVALID, "object lock cannot be enabled for /: enable it for the directories in it")
        if self.covering(path) is not None or self.at_or_below(path):
            raise Rejected(
                Code.INVALID,
                f"object lock is already enabled above or below {path}, and configurations cannot be nested",
            )
        if len(self.by_path) >= (maximum := self._meta.rules.locked_directories_max):
            raise Rejected(Code.INVALID, f"the limit of {maximum} directories with object lock has been reached")

    def _changes_to_enable_versioning(
        self, context: CommandContext, path: str, found: VersionRow
    ) -> dict[str, str | None]:
        """Return the metadata that enables versioning in a bucket. A standby's buckets keep the source's metadata."""
        status, toggles = _versioning_of(found)
        if status == "Enabled" or paths.split(path)[0] != paths.ROOT or overlaps_replicated_paths(self._db, path):
            return {}
        if not context.is_replicating:
            self._standby.require_path_writable(path, with_all_below=False)
        earlier = (toggles or "").split()
        if len(earlier) % 2 == 0:  # the revisions alternately enable and suspend versioning
            earlier.append(str(self._meta.revision))
        return {VERSIONING_KEY: "Enabled", TOGGLES_KEY: " ".join(earlier)}

    def keep_versioning(self, context: CommandContext, command: SetMetadata, directory: VersionRow) -> SetMetadata:
        """Reject a change of the versioning of a locked bucket, which could hide locked versions from S3. A
        replicator's change is applied without that part."""
        before = _versioning_of(directory)
        changes = command.metadata
        after = changes.get(VERSIONING_KEY, before[0]), changes.get(TOGGLES_KEY, before[1])
        if before[0] != "Enabled" or after == before:
            return command
        if not context.is_replicating:
            raise Rejected(Code.OBJECT_LOCKED, f"versioning cannot be changed, because {command.path} has object lock")
        kept = {key: value for key, value in changes.items() if key not in (VERSIONING_KEY, TOGGLES_KEY)}
        return msgspec.structs.replace(command, metadata=kept)


def _versioning_of(directory: VersionRow) -> tuple[str | None, str | None]:
    metadata = namespace.decode_record(directory.metadata).metadata
    return metadata.get(VERSIONING_KEY), metadata.get(TOGGLES_KEY)
