"""Works around object lock on a standby, which can forbid changes that the source has accepted: the standby may have
locks of its own, or keep those that an administrator has lifted at the source."""

import logging
from collections.abc import AsyncGenerator
from contextlib import aclosing

from raftfs.client.api.admin.object_lock import Retention
from raftfs.client.export_pages import TreeEntry
from raftfs.client.synchronization.tree_comparison import RemoteTree
from raftfs.common import paths
from raftfs.common.disk.file_attributes import CHANGEABLE_WHILE_LOCKED
from raftfs.copying.replication.failures import path_too_long_message

log = logging.getLogger(__name__)


class ObjectLockDirectories:
    """The directories with object lock on the standby whose tree is ``tree``. They are fetched on first use."""

    def __init__(self, tree: RemoteTree) -> None:
        self._tree = tree
        self._paths: list[str] | None = None
        self.undeletable: set[str] = set()  # the directories that ``plan_removal`` has only emptied

    async def _load(self) -> list[str]:
        if self._paths is None:
            self._paths = [one.path for one in await Retention(self._tree.client).show_all()]
        return self._paths

    async def plan_removal(self, entry: TreeEntry) -> AsyncGenerator[str]:
        """Yield the paths to remove in order to remove an entry. Object lock limits the size of a recursive removal,
        and its directory has to stay while it has locked versions."""
        top = entry.path
        locked = await self._load() if entry.type == "directory" else []
        below = [path for path in locked if paths.is_inside(path, top)]
        if not below and not any(paths.is_inside(top, path) for path in locked):
            yield top
            return
        for path in below:
            page = await Retention(self._tree.client).list(path, limit=1)
            if page.versions or page.next:
                self.undeletable.update((path, *paths.ancestors(path)))
                log.warning("the source does not have %s; the target keeps it, empty, for its locked versions", path)
        directories = []
        async with aclosing(self._tree.entries(top)) as entries:
            async for one in entries:
                if path_too_long_message(one.path) or one.path in self.undeletable:
                    continue
                if one.type == "file":
                    yield one.path
                else:
                    directories.append(one.path)
        for path in reversed(directories):
            yield path

    async def may_forbid_attributes(self, new: TreeEntry, old: TreeEntry) -> bool:
        """Return True if a file may need a new version to get these attributes, because its present one is locked."""
        changed = {key for key, _ in new.metadata.items() ^ old.metadata.items()} - CHANGEABLE_WHILE_LOCKED
        if new.content_type == old.content_type and not any(k in old.metadata or k.startswith("s3:") for k in changed):
            return False
        return any(paths.is_inside(new.path, path) for path in await self._load())
