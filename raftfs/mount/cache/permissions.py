"""The rights of the mount's token or certificate to change files.

A program gets EACCES already when it opens a file for writing, or makes or moves one. If only the store refused the
bytes, the program would hear that from ``close``, whose result few programs check."""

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
"""For so long, the rights that the store has named count without asking again."""

_NAMES_AT: Final[Mapping[int, int]] = {
    Opcode.CREATE: abi.CREATE.size, Opcode.MKNOD: abi.MAKE_NODE.size, Opcode.MKDIR: abi.MAKE_DIRECTORY.size,
    Opcode.LINK: abi.LINK.size, Opcode.SYMLINK: 0, Opcode.UNLINK: 0, Opcode.RMDIR: 0,
}  # fmt: skip
"""The requests that make or remove a name in a directory, and the offset of this name."""
_MOVING: Final[Mapping[int, int]] = {Opcode.RENAME: abi.RENAME.size, Opcode.RENAME2: abi.RENAME2.size}
"""The requests that move a file or directory, and the offset of the two names."""
_CHANGING: Final = frozenset({
    Opcode.OPEN, Opcode.SETATTR, Opcode.SETXATTR, Opcode.REMOVEXATTR, *_NAMES_AT, *_MOVING,
})  # fmt: skip


class Rights:
    """The paths that the store allows this mount to change. ``changed`` is called when they are others than before."""

    def __init__(self, store: Store, tree: Tree, changed: Callable[[], None]) -> None:
        self._store, self._tree, self._changed = store, tree, changed
        # Paths in the store: the mount may change these and all that is below them.
        self._writable = [paths.ROOT]
        # When the store has last named the rights (time of the event loop).
        self._asked_s = float("-inf")
        # Held while the store is asked for them.
        self._asking = asyncio.Lock()

    def __repr__(self) -> str:
        return f"<Rights to change {self._writable}>"

    def may_write(self, path: str) -> bool:
        """Return True if the mount may change this path."""
        return any(paths.is_inside(path, top) for top in self._writable)

    @property
    def allows_all(self) -> bool:
        """Return True if the mount may change all that it shows."""
        return self.may_write(self._tree.top)

    def places(self) -> list[str]:
        """Return the topmost directories inside the mounted one that the mount may change."""
        top = self._tree.top
        return [top] if self.allows_all else [place for place in self._writable if paths.is_inside(place, top)]

    async def learn(self, older_s: float = _KNOWN_S) -> None:
        """Ask the store for the rights, unless it has named them in the last ``older_s`` seconds. Raises the store's
        error if it cannot say."""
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
        """Return the handlers with a check before each that changes something: Refusal (EACCES) if the mount may
        not."""
        return {
            opcode: self._guard(handler) if opcode in _CHANGING else handler for opcode, handler in handlers.items()
        }

    def _guard(self, handler: Handler) -> Handler:
        """Return a handler that checks the rights first. It needs no task if they are known and allow everything."""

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
        """Return the paths that a request changes in the store."""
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
