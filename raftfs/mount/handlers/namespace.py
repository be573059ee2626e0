"""Creates, deletes and renames files and directories. Each system call is one transaction in the store."""

from __future__ import annotations

import errno
import os
import stat
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Final, TypeVar

from raftfs import paths
from raftfs.client import Transaction
from raftfs.client.api.leases import HeldLease
from raftfs.client.http.encoding import guess_type
from raftfs.disk.file_attributes import CTIME, DEVICE, GID, MODE, MTIME, SYMLINK_TYPE, UID, mode_text, time_text
from raftfs.errors import AlreadyExists, IsADirectory, NotADirectory, NotFound, PreconditionFailed
from raftfs.models import Entry
from raftfs.models.transactions import TransactionResult
from raftfs.mount.cache import replies
from raftfs.mount.cache.inodes import IDENTITY, Node, decode_name, new_identity
from raftfs.mount.cache.view import View
from raftfs.mount.handlers.hard_links import Links
from raftfs.mount.handlers.open_files import OpenFiles
from raftfs.mount.kernel import abi
from raftfs.mount.kernel.abi import Question
from raftfs.mount.kernel.channel import Answer, Refusal
from raftfs.mount.locking.file_locks import Locks
from raftfs.mount.store_client import Seen
from raftfs.mount.writeback import Writeback

T = TypeVar("T")

_NO_REPLACE, _EXCHANGE = 1, 2  # flags of renameat2
_UNEXPECTED: Final = (AlreadyExists, NotFound, NotADirectory, IsADirectory, PreconditionFailed)
"""The errors of a rename when the store's entries at the two paths differ from the cached ones."""


class Names:
    """Handles the requests that create, delete or rename files and directories."""

    def __init__(self, view: View, files: OpenFiles, writeback: Writeback, locks: Locks, links: Links) -> None:
        self._view, self._store, self._tree = view, view.store, view.tree
        self._files, self._writeback, self._locks, self._links = files, writeback, locks, links

    def _directory(self, number: int, question: Question) -> Node:
        """Return a request's directory. Raise FuseError (ESTALE), once, if it was possibly reached by a stale name."""
        directory = self._tree[number]
        self._view.kept_names.check(directory, question.pid)
        return directory

    # Creating

    async def _make(
        self, question: Question, name: str, mode: int, data: bytes = b"", content_type: str | None = None,
        metadata: Mapping[str, str] | None = None, *, is_exclusive: bool = True,
    ) -> Node:  # fmt: skip
        """Create a file of any type except a directory, and return its inode. Raise AlreadyExists if the name is taken.
        ``is_exclusive``: the caller must be certain that no other program created the file."""
        # The kernel does not retry ``bind`` after ESTALE.
        parent = self._tree[question.node] if stat.S_ISSOCK(mode) else self._directory(question.node, question)
        kept = {**(metadata or {}), IDENTITY: new_identity(), **self._new_metadata(question, parent, mode)}
        is_free = not is_exclusive and self._tree.child(parent, name) is None
        lease = self._locks.lease_of_journal(self._view.path_in(parent, name)) if is_free else None
        if lease is not None or (self._writeback.can_make(parent, name) and not self._is_protected(parent, name)):
            node = await self._writeback.make(parent, name, "file", kept, content_type, lease)
            if data:
                await self._files.fill(node, data)
            return node
        await self._writeback.bring(parent)

        async def write(path: str) -> Entry:
            return await self._store.write(
                path,
                data,
                if_absent=True,
                content_type=content_type,
                metadata=kept,
                lease=self._locks.lease(path),
            )

        entry = await self._do_at_path(parent, name, write)
        self._view.names_changed(entry.revision, entry.revision, parent)
        return await self._view.adopt(parent, name, Seen(entry, entry.revision))

    def _is_protected(self, parent: Node, name: str) -> bool:
        """Return True if a lock covers this name. ``Writeback`` would save a file there without the lease."""
        return self._locks.lease(self._view.path_in(parent, name)) is not None

    async def _do_at_path(self, parent: Node, name: str, do: Callable[[str], Awaitable[T]]) -> T:
        """Call ``operation`` with the path of a name in a directory, and retry if the directory has moved meanwhile."""
        while True:
            above = self._tree.path(parent)
            try:
                return await do(self._view.path_in(parent, name))
            except (NotFound, NotADirectory):
                if above is None or not await self._view.has_moved(parent, above):
                    raise

    def _new_metadata(self, question: Question, parent: Node, mode: int) -> dict[str, str]:
        """Return the metadata of a new file or directory. It belongs to the caller's user and group, but inherits the
        group of a parent with the set-group-ID bit."""
        above, gid = replies.mode(parent, self._view.owner), question.gid
        if above & stat.S_ISGID:
            gid = replies.gid(parent, self._view.owner)
            if stat.S_ISDIR(mode):
                mode |= stat.S_ISGID
        now = time_text(time.time_ns())
        return {MODE: mode_text(mode), UID: str(question.uid), GID: str(gid), MTIME: now, CTIME: now}

    async def create(self, question: Question) -> Answer:
        """Handle CREATE. Without O_EXCL, open the existing file if another client has created it meanwhile."""
        flags, mode, _, _ = abi.CREATE.unpack_from(question.body)
        name = decode_name(abi.names(question.body, abi.CREATE.size)[0])
        while True:
            try:
                node = await self._make(
                    question, name, stat.S_IFREG | stat.S_IMODE(mode), content_type=guess_type(name),
                    is_exclusive=bool(flags & os.O_EXCL),
                )  # fmt: skip
            except AlreadyExists:
                if flags & os.O_EXCL:
                    raise
                with suppress(NotFound):  # it was deleted again, so retry creating it
                    return await self._open_existing(question, name, flags)
            else:
                return self._view.entry(node) + self._files.open_node(node, flags)

    async def _open_existing(self, question: Question, name: str, flags: int) -> Answer:
        """Open a file that another client created after the kernel's lookup. Raise NotFound if it was deleted again.

        Only the kernel can check the access of a caller who is not the owner. Such a caller gets ESTALE, after which
        the kernel repeats the lookup.
        """
        parent = self._tree[question.node]
        try:
            node = await self._view.find_node(parent, name)
        except Refusal as refusal:
            if refusal.number == errno.ENOENT and self._tree.path(parent) is not None:
                raise NotFound(name) from None
            raise
        mode, owner = replies.mode(node, self._view.owner), replies.uid(node, self._view.owner)
        wanted = {os.O_RDONLY: stat.S_IRUSR, os.O_WRONLY: stat.S_IWUSR}.get(
            flags & os.O_ACCMODE, stat.S_IRUSR | stat.S_IWUSR
        )
        if not stat.S_ISREG(mode) or question.uid != owner or mode & wanted != wanted:
            raise Refusal(errno.ESTALE)
        node.opened += 1  # keeps the inode in the table until the kernel has a reference
        try:
            if flags & os.O_TRUNC:
                await self._files.resize(node, 0, abi.SetFlag.KILL_PRIVILEGES)
            return self._view.entry(node) + self._files.open_node(node, flags)
        finally:
            self._tree.close(node)

    async def make_node(self, question: Question) -> Answer:
        mode, device, _, _ = abi.MAKE_NODE.unpack_from(question.body)
        name = decode_name(abi.names(question.body, abi.MAKE_NODE.size)[0])
        metadata = {DEVICE: str(device)} if device else {}
        return self._view.entry(await self._make(question, name, mode, metadata=metadata))

    async def make_link(self, question: Question) -> Answer:
        name, target = abi.names(question.body)
        mode = stat.S_IFLNK | 0o777
        return self._view.entry(await self._make(question, decode_name(name), mode, target, content_type=SYMLINK_TYPE))

    async def make_directory(self, question: Question) -> Answer:
        mode, _ = abi.MAKE_DIRECTORY.unpack_from(question.body)
        name = decode_name(abi.names(question.body, abi.MAKE_DIRECTORY.size)[0])
        parent = self._directory(question.node, question)
        kept = self._new_metadata(question, parent, stat.S_IFDIR | stat.S_IMODE(mode))
        if self._writeback.can_make(parent, name):
            return self._view.entry(await self._writeback.make(parent, name, "directory", kept))
        await self._writeback.bring(parent)

        async def make(path: str) -> TransactionResult:
            asked = Transaction()
            asked.mkdir(path)
            asked.set_metadata(path, kept)
            return await self._store.commit(asked)

        done = await self._do_at_path(parent, name, make)
        self._view.names_changed(done.results[0].revision, done.revision, parent)
        node = await self._view.find_node(parent, name, is_directory=True)
        await self._writeback.note_new_directory(node, done.revision)
        return self._view.entry(node)

    # Deleting

    async def unlink(self, question: Question) -> Answer:
        return await self._remove(question, Transaction.remove)

    async def remove_directory(self, question: Question) -> Answer:
        return await self._remove(question, Transaction.rmdir)

    async def _remove(self, question: Question, how: Callable[[Transaction, str], None]) -> Answer:
        parent, name = self._directory(question.node, question), decode_name(question.body[:-1])
        node = parent.children.get(name)
        if node is not None and (self._writeback.remove(node) or await self._links.replace_copy(node)):
            return b""
        await self._save_new(node)
        if node is not None and any(below.is_new for below in node.children.values()):
            raise Refusal(errno.ENOTEMPTY)  # the store does not have these files, and would delete the directory
        if node is not None and node.content is not None:
            await node.content.make_readable()

        async def remove(path: str) -> TransactionResult:
            asked = Transaction()
            how(asked, path)
            return await self._commit_on(asked, node, path, self._locks.lease(path))

        done = await self._do_at_path(parent, name, remove)
        self._view.names_changed(done.revision, done.revision, parent)
        parent.lose_name(name)
        if node is not None and (above := self._tree.path(parent)) is not None:
            await self._detach_removed(node, paths.join(above, name))
        return b""

    async def _commit_on(
        self, asked: Transaction, node: Node | None, path: str, lease: HeldLease | None
    ) -> TransactionResult:
        """Commit a transaction that deletes or renames ``node``. Raise NotFound if its directory has left that path:
        another directory may be there now, with another file of the same name."""
        parent = None if node is None else node.parent
        if node is not None and node.entry.revision and parent is not None and parent is not self._tree.root:
            checked = Transaction()
            checked.conditions, checked.operations = list(asked.conditions), asked.operations
            checked.require(path, revision=node.entry.revision)
            with suppress(PreconditionFailed):
                return await self._store.commit(checked, lease=lease)
            if await self._view.freshness.has_left(parent, paths.split(path)[0]):
                raise NotFound(f"the directory of {path} was renamed or deleted")
        return await self._store.commit(asked, lease=lease)

    async def _save_new(self, *nodes: Node | None) -> None:
        """Save these inodes if they are new, and any new files in them, before the store deletes or renames them."""
        for node in filter(None, nodes):
            await self._writeback.bring(node)
            if node.is_directory:
                await self._writeback.try_to_save()

    async def _detach_removed(self, node: Node, path: str) -> None:
        """Detach an inode after a local program has deleted or replaced the file at ``path``. If the inode is open,
        wait for the watch first: the file may have moved earlier, so that the program deleted a different one."""
        if node.content is not None:
            await self._view.detach_unless_moved(node, path)
        elif self._tree.path(node) == path:
            self._tree.detach(node)

    # Renaming

    async def rename(self, question: Question) -> Answer:
        return await self._move(question, abi.RENAME.unpack_from(question.body)[0], 0, abi.RENAME.size)

    async def rename_with_flags(self, question: Question) -> Answer:
        target, flags, _ = abi.RENAME2.unpack_from(question.body)
        return await self._move(question, target, flags, abi.RENAME2.size)

    async def _move(self, question: Question, target: int, flags: int, names_at: int) -> Answer:
        """Rename a file or directory, or exchange two. If the cached entries were outdated, refetch them and retry."""
        if flags & ~(_NO_REPLACE | _EXCHANGE):
            raise Refusal(errno.EINVAL)
        old, new = map(decode_name, abi.names(question.body, names_at))
        above, target_above = self._directory(question.node, question), self._directory(target, question)
        known = above.children.get(old)
        may_defer = not flags and not self._is_protected(target_above, new)
        if known is not None and may_defer and self._writeback.rename(known, target_above, new):
            return b""
        await self._writeback.bring(target_above)
        await self._save_new(known, target_above.children.get(new))
        while True:
            moved, there = above.children.get(old), target_above.children.get(new)
            if moved is None:
                moved = await self._view.find_node(above, old)
            source_path, target_path = self._view.path_in(above, old), self._view.path_in(target_above, new)
            asked = _rename_transaction(source_path, target_path, moved, there, flags)
            if there is not None and there.content is not None:
                await there.content.make_readable()
            try:
                done = await self._commit_on(asked, moved, source_path, self._locks.lease(source_path, target_path))
                break
            except _UNEXPECTED:
                if not (
                    await self._has_other_type(above, old, moved)
                    or await self._has_other_type(target_above, new, there)
                    or self._view.path_in(above, old) != source_path
                    or self._view.path_in(target_above, new) != target_path
                ):
                    raise
        self._view.names_changed(done.revision - len(asked.operations) + 1, done.revision, above, target_above)
        moved.misnamed_s = float("-inf")  # the watch may have reported it first, but the kernel knows the new name
        if self._tree.known < done.revision:  # the watch will report remote changes under the old paths
            for top in filter(None, (moved, there if flags & _EXCHANGE else None)):
                for node in self._tree.doubt(top, done.revision):
                    node.is_current = node.is_new
        if flags & _EXCHANGE:
            assert there is not None, "or the store had refused it"
            self._tree.put(moved, target_above, new, done.revision)
            self._tree.put(there, above, old, done.revision)
        else:
            above.lose_name(old)
            if there is None or there.inode == moved.inode:
                self._tree.move(moved, target_above, new, done.revision)
            else:  # before any await: a save that sees only the old path would treat the file as deleted
                self._tree.put(moved, target_above, new, done.revision)
                await self._detach_removed(there, target_path)
        return b""

    async def _has_other_type(self, parent: Node, name: str, known: Node | None) -> bool:
        """Return True if another machine has changed whether a name is a file, a directory or absent."""
        await self._view.freshness.catch_up()
        try:
            now: Node | None = await self._view.find_node(parent, name)
        except Refusal:
            now = None
        return (now and now.is_directory) != (known and known.is_directory)


def _rename_transaction(source: str, target: str, moved: Node, there: Node | None, flags: int) -> Transaction:
    """Return the transaction for a rename.

    The store rejects it if a path has another type than the kernel was shown. A program therefore never replaces
    something that it has not seen, least of all a directory with its contents.
    """
    asked = Transaction()
    if flags & _NO_REPLACE and there is not None:
        raise Refusal(errno.EEXIST)
    if flags & _EXCHANGE:
        aside = f"{target[: target.rindex('/')]}/.exchange-{new_identity()}"
        asked.rename(target, aside)
        asked.rename(source, target)
        asked.rename(aside, source)
    elif moved.is_directory:
        if there is not None and not there.is_directory:
            raise Refusal(errno.ENOTDIR)
        if there is not None:
            asked.rmdir(target)
        asked.rename(source, target)
    else:
        asked.require(source, type="file")
        asked.rename(source, target, replace=not flags & _NO_REPLACE)
    return asked
