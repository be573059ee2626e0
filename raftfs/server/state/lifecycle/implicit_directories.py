"""Decides which directories exist only for the keys in them. S3 clients would see an empty one as a key."""

from raftfs.common.buckets import bucket_of
from raftfs.compatibility.formats import Since
from raftfs.server.state.files.standby import overlaps_replicated_paths
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.lifecycle.table import lifecycle_version
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.directory_marks import has_key_attributes
from raftfs.server.state.tables.namespace import VersionRow


class ImplicitDirectories:
    """Flush the ``InsertBuffer`` before each call."""

    def __init__(self, tree: FileTree) -> None:
        self._tree = tree
        self._db = tree.db

    def is_disposable(self, path: str, directory: VersionRow) -> bool:
        """Return True for an empty directory inside a bucket that is no key, and that no setting refers to."""
        return (
            bucket_of(path) is not None
            and not self.is_key(directory)
            and namespace.is_directory_empty(self._db, directory.inode)
            and not self.has_own_settings(path, directory)
            and path not in self._tree.history_policies.by_path
            and not overlaps_replicated_paths(self._db, path)
            and not self._is_shared(path)
        )

    def is_key(self, directory: VersionRow) -> bool:
        if self._tree.meta.format < Since.DIRECTORY_OWNERSHIP:
            return directory.metadata is not None
        return has_key_attributes(directory)

    def has_own_settings(self, path: str, directory: VersionRow) -> bool:
        """Return True if a quota, lifecycle rules or object lock would end with the directory."""
        if self.has_quota(directory) or lifecycle_version(self._db, path):
            return True
        return self._db.execute("SELECT 1 FROM lock_configuration WHERE path = ?", (path,)).fetchone() is not None

    def has_quota(self, directory: VersionRow) -> bool:
        return self._db.execute("SELECT 1 FROM quota WHERE inode = ?", (directory.inode,)).fetchone() is not None

    def _is_shared(self, path: str) -> bool:
        meta = self._tree.meta
        if meta.format < Since.KEY_COMMANDS:
            return False
        is_active = "path = :path AND revision IS NULL AND (expires_at_ms IS NULL OR expires_at_ms > :now)"
        query = (
            f"SELECT 1 FROM share INDEXED BY share_by_path WHERE digest IS NULL AND {is_active} UNION ALL"
            f" SELECT 1 FROM share INDEXED BY share_link_by_path WHERE digest IS NOT NULL AND {is_active} LIMIT 1"
        )
        return self._db.execute(query, {"path": path, "now": meta.clock_ms}).fetchone() is not None
