"""Decides which directories exist only for the keys in them. S3 clients would see an empty one as a key."""

from __future__ import annotations

from functools import cached_property

from raftfs.common.buckets import bucket_of
from raftfs.compatibility.formats import Since
from raftfs.server.state.files.standby import overlaps_replicated_paths
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.lifecycle.table import lifecycle_version
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow


class ImplicitDirectories:
    """Valid for one command. Flush the ``InsertBuffer`` before each call."""

    def __init__(self, tree: FileTree) -> None:
        self._tree = tree
        self._db = tree.db

    def is_disposable(self, path: str, directory: VersionRow) -> bool:
        """Return True for an empty directory inside a bucket that has no metadata, and that no setting refers to."""
        return (
            bucket_of(path) is not None
            and directory.metadata is None
            and namespace.is_directory_empty(self._db, directory.inode)
            and not self.has_own_settings(path, directory)
            and path not in self._tree.history_policies.by_path
            and not overlaps_replicated_paths(self._db, path)
            and path not in self._shared_paths
        )

    def has_own_settings(self, path: str, directory: VersionRow) -> bool:
        """Return True if a quota, lifecycle rules or object lock would end with the directory."""
        if self.has_quota(directory) or lifecycle_version(self._db, path):
            return True
        return self._db.execute("SELECT 1 FROM lock_configuration WHERE path = ?", (path,)).fetchone() is not None

    def has_quota(self, directory: VersionRow) -> bool:
        return self._db.execute("SELECT 1 FROM quota WHERE inode = ?", (directory.inode,)).fetchone() is not None

    @cached_property
    def _shared_paths(self) -> set[str]:
        """No index leads from a path to its share links, so a command reads the table once."""
        meta = self._tree.meta
        if meta.format < Since.KEY_COMMANDS:
            return set()
        query = "SELECT path FROM share WHERE revision IS NULL AND (expires_at_ms IS NULL OR expires_at_ms > ?)"
        return {path for (path,) in self._db.execute(query, (meta.clock_ms,))}
