"""The write permissions of the mount's token or certificate.

A program gets EACCES as soon as it opens a file for writing, or creates or renames one. If the mount left the check to
the store, the error would come from ``close``, whose result few programs check.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import os
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, Final

from raftfs import paths
from raftfs.errors import Forbidden, NoSuchRoute, Unauthorized
from raftfs.models import Grant
from raftfs.mount.cache.inode_table import Tree
from raftfs.mount.kernel import abi
from raftfs.mount.kernel.abi import Opcode, Question
from raftfs.mount.kernel.channel import Answer, Handler, Refusal
from raftfs.mount.store_client import Store

log = logging.getLogger(__name__)

_KNOWN_S: Final = 1.0

_NAMES_AT: Final[Mapping[int, int]] = {
    Opcode.CREATE: abi.CREATE.size, Opcode.MKNOD: abi.MAKE_NODE.size, Opcode.MKDIR: abi.MAKE_DIRECTORY.size,
    Opcode.LINK: abi.LINK.size, Opcode.SYMLINK: 0, Opcode.UNLINK: 0, Opcode.RMDIR: 0,
}  # fmt: skip
"""The requests that create or delete a name, with the offset of the name in the body."""
_MOVING: Final[Mapping[int, int]] = {Opcode.RENAME: abi.RENAME.size, Opcode.RENAME2: abi.RENAME2.size}
"""The rename requests, with the offset of the two names in the body."""
_CHANGING: Final = frozenset({
    Opcode.OPEN, Opcode.SETATTR, Opcode.SETXATTR, Opcode.REMOVEXATTR, *_NAMES_AT, *_MOVING,
})  # fmt: skip


class Rights:
    """The cached list of paths that the mount may write. ``on_change`` is called when the list changes."""

    def __init__(self, store: Store, tree: Tree, changed: Callable[[], None]) -> None:
        self._store, self._tree, self._changed = store, tree, changed
        self._writable = [paths.ROOT]
        self._asked_s = float("-inf")
        self._asking = asyncio.Lock()

    def __repr__(self) -> str:
        return f"<Rights to change {self._writable}>"

    def may_write(self, path: str) -> bool:
        return any(paths.is_inside(path, top) for top in self._writable)

    @property
    def allows_all(self) -> bool:
        """Whether everything in the mounted directory is writable."""
        return self.may_write(self._tree.top)

    def places(self) -> list[str]:
        """Return the topmost writable paths inside the mounted directory."""
        top = self._tree.top
        return [top] if self.allows_all else [place for place in self._writable if paths.is_inside(place, top)]

    async def learn(self, older_s: float = _KNOWN_S) -> None:
        """Fetch the permissions unless they are younger than ``max_age_s``. Raise the store's error if that fails."""
        async with self._asking:
            now_s = asyncio.get_running_loop().time()
            if now_s < self._asked_s + older_s:
                return
            grants: list[Grant]
            try:
                grants = (await self._store.whoami()).grants
            except NoSuchRoute:
                return
            except (Unauthorized, Forbidden):
                grants = []
            before, self._asked_s = self.places(), now_s
            self._writable = [grant.prefix for grant in grants if grant.role != "reader"]
            if (places := self.places()) != before:
                log.warning(
                    "the access token or certificate of this mount has write permission on %s",
                    ", ".join(places) or "nothing",
                )
                self._changed()

    def guarded(self, handlers: Mapping[int, Handler]) -> dict[int, Handler]:
        """Wrap each handler that modifies files in a permission check, which raises FuseError (EACCES)."""
        return {
            opcode: self._guard(handler) if opcode in _CHANGING else handler for opcode, handler in handlers.items()
        }

    def _guard(self, handler: Handler) -> Handler:
        """Add the check to one handler. It needs no task if the cached permissions are recent and allow everything."""

        def answer(question: Question) -> Answer | Coroutine[Any, Any, Answer]:
            if question.opcode == Opcode.OPEN and abi.OPEN.unpack_from(question.body)[0] & os.O_ACCMODE == os.O_RDONLY:
                return handler(question)
            if self.allows_all and asyncio.get_running_loop().time() < self._asked_s + _KNOWN_S:
                return handler(question)
            return self._check(handler, question)

        return answer

    async def _check(self, handler: Handler, question: Question) -> Answer:
        await self.learn()
        if not all(map(self.may_write, self._changes(question))):
            raise Refusal(errno.EACCES)
        answer = handler(question)
        return answer if isinstance(answer, (bytes, memoryview)) else await answer

    def _changes(self, question: Question) -> list[str]:
        """Return the store paths that a request modifies."""
        node = self._tree[question.node]
        if (start := _NAMES_AT.get(question.opcode)) is not None:
            named = [(node, abi.names(question.body, start)[0])]
        elif (start := _MOVING.get(question.opcode)) is not None:
            old, new = abi.names(question.body, start)
            named = [(node, old), (self._tree[abi.RENAME.unpack_from(question.body)[0]], new)]
        else:
            path = self._tree.path(node)
            return [] if path is None else [path]
        above = [(self._tree.path(parent), name.decode(errors="replace")) for parent, name in named]
        return [paths.join(path, name) for path, name in above if path is not None]
