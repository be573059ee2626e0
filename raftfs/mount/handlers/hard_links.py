"""``-o link=copy``: the store has no hard links, so ``link`` creates an atomic, exclusive copy."""

from __future__ import annotations

import errno
import time
from typing import NamedTuple
from weakref import WeakKeyDictionary

from raftfs.client import Transaction
from raftfs.disk.file_attributes import CTIME, MTIME, time_text
from raftfs.errors import NotADirectory, NotFound, PreconditionFailed
from raftfs.models.transactions import TransactionResult
from raftfs.mount.cache import replies
from raftfs.mount.cache.inodes import IDENTITY, Node, decode_name, new_identity
from raftfs.mount.cache.view import View
from raftfs.mount.content.file_content import Content
from raftfs.mount.handlers.open_files import OpenFiles
from raftfs.mount.kernel import abi
from raftfs.mount.kernel.abi import Question
from raftfs.mount.kernel.channel import Answer, Refusal
from raftfs.mount.locking.file_locks import Locks
from raftfs.mount.writeback import Writeback


class _Copy(NamedTuple):
    """A file that ``link`` created, and its revision at that time."""

    node: Node
    revision: int


class Links:
    def __init__(self, view: View, files: OpenFiles, writeback: Writeback, locks: Locks) -> None:
        self._view, self._store, self._tree = view, view.store, view.tree
        self._files, self._writeback, self._locks = files, writeback, locks
        # The latest copy of each file that is open for writing, until the file is closed.
        self._copies: WeakKeyDictionary[Content, _Copy] = WeakKeyDictionary()

    async def link(self, question: Question) -> Answer:
        """Handle LINK with a copy. Without ``-o link=copy``, return EPERM, for which many programs have a fallback."""
        if not self._view.copies_links:
            raise Refusal(errno.EPERM)
        source, parent = self._tree[abi.LINK.unpack_from(question.body)[0]], self._tree[question.node]
        name = decode_name(abi.names(question.body, abi.LINK.size)[0])
        for node in (parent, source):
            self._view.kept_names.check(node, question.pid)
        source.opened += 1  # so that the inode follows a remote rename
        try:
            await self._files.save(source)
            await self._writeback.bring(parent)
            if (known := parent.children.get(name)) is not None:
                await self._writeback.bring(known)
            done = await self._copy(source, parent, name, question.pid)
        finally:
            self._tree.close(source)
        self._view.names_changed(done.results[0].revision, done.revision, parent)
        node = await self._view.find_node(parent, name)
        if source.writers and source.content is not None:
            self._copies[source.content] = _Copy(node, done.revision)
        self._view.note_link(node, source, question.pid)
        return self._view.entry(node)

    async def _copy(self, source: Node, parent: Node, name: str, thread: int) -> TransactionResult:
        """Copy the current version of a file. Raise AlreadyExists if the name is taken."""
        while (origin := self._tree.path(source)) is not None:
            above, path = self._tree.path(parent), self._view.path_in(parent, name)
            asked = Transaction()
            asked.copy(origin, path, if_match=source.entry.revision)
            mtime, ctime = time_text(replies.times(source).mtime_ns), time_text(time.time_ns())
            asked.set_metadata(path, {IDENTITY: new_identity(), MTIME: mtime, CTIME: ctime})
            try:
                return await self._store.commit(asked, lease=self._locks.lease(path))
            except (PreconditionFailed, NotFound, NotADirectory) as error:
                has_changed = not await self._view.refresh(source) or self._tree.path(source) != origin
                if not (has_changed or isinstance(error, PreconditionFailed)):
                    assert above is not None, "``path_in`` has checked it"
                    if not await self._view.has_moved(parent, above):
                        raise
        self._view.kept_names.check(source, thread)
        raise Refusal(errno.ENOENT)

    async def replace_copy(self, node: Node) -> bool:
        """Instead of deleting a file that is open for writing and has an unchanged copy, rename it over the copy. For
        any other file, do nothing and return False.

        Programs publish a temporary file with ``link`` and ``unlink``, and then write to their descriptor or rely on
        its lock. An ordinary deletion would lose these writes.
        """
        copy = self._copies.pop(node.content, None) if node.writers and node.content is not None else None
        if copy is None or copy.node.writers or copy.node.is_changed:
            return False
        await self._files.save(node)
        above, parent, name = node.parent, copy.node.parent, copy.node.name
        origin, path = self._tree.path(node), self._tree.path(copy.node)
        if above is None or parent is None or origin is None or path is None:
            return False
        asked, old_name = Transaction(), node.name
        asked.require(path, revision=copy.revision)
        asked.rename(origin, path, replace=True, if_match=node.entry.revision)
        try:
            done = await self._store.commit(asked, lease=self._locks.lease(origin, path))
        except (PreconditionFailed, NotFound, NotADirectory):
            return False
        self._view.names_changed(done.revision, done.revision, above, parent)
        above.lose_name(old_name)
        self._tree.move(node, parent, name, done.revision)
        return True
