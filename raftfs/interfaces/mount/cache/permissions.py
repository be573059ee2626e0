"""The write permissions of the mount's token or certificate.

A program gets EACCES as soon as it opens a file for writing, or creates or renames one. If the mount left the check to
the store, the error would come from ``close``, whose result few programs check.
"""

import asyncio
import errno
import logging
import os
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, Final

from raftfs.common import buckets, paths, permissions
from raftfs.errors import Forbidden, Unauthorized
from raftfs.interfaces.mount.cache.inode_table import InodeTable
from raftfs.interfaces.mount.cache.renewal import is_renewal_due
from raftfs.interfaces.mount.kernel import abi
from raftfs.interfaces.mount.kernel.abi import FuseRequest, Opcode
from raftfs.interfaces.mount.kernel.channel import FuseError, Handler, Reply
from raftfs.interfaces.mount.store_client import MountClient
from raftfs.models import Grant

log = logging.getLogger(__name__)

_CACHE_TTL_S: Final = 1.0
_MODIFYING_OPEN_FLAGS: Final = os.O_WRONLY | os.O_RDWR | os.O_TRUNC  # O_RDONLY with O_TRUNC truncates too

_NAME_OFFSETS: Final[Mapping[int, int]] = {
    Opcode.CREATE: abi.CREATE.size,
    Opcode.MKNOD: abi.MAKE_NODE.size,
    Opcode.MKDIR: abi.MAKE_DIRECTORY.size,
    Opcode.LINK: abi.LINK.size,
    Opcode.SYMLINK: 0,
    Opcode.UNLINK: 0,
    Opcode.RMDIR: 0,
}
"""The requests that create or delete a name, with the offset of the name in the body."""
_RENAME_NAME_OFFSETS: Final[Mapping[int, int]] = {Opcode.RENAME: abi.RENAME.size, Opcode.RENAME2: abi.RENAME2.size}
"""The rename requests, with the offset of the two names in the body."""
_MUTATING_OPCODES: Final = frozenset(
    {
        Opcode.OPEN,
        Opcode.SETATTR,
        Opcode.SETXATTR,
        Opcode.REMOVEXATTR,
        *_NAME_OFFSETS,
        *_RENAME_NAME_OFFSETS,
    }
)
_ENTRY_ACTIONS: Final[Mapping[int, str]] = {Opcode.UNLINK: "delete", Opcode.RMDIR: "delete"}
_BUCKET_ACTIONS: Final[Mapping[int, str]] = {Opcode.MKDIR: "create-bucket", Opcode.RMDIR: "delete-bucket"}
_RENAME_ACTIONS: Final = "get,list,put,delete"


class WritePermissions:
    """The cached list of paths that the mount may write. ``on_change`` is called when the list changes."""

    def __init__(self, store: MountClient, tree: InodeTable, on_change: Callable[[], None]) -> None:
        self._store, self._tree, self._on_change = store, tree, on_change
        self._grants = [Grant(role="writer")]
        self._writable_prefixes = [paths.ROOT]
        self._has_all_actions = True  # in the whole mount
        self.is_rejected = False  # the store does not accept the token or certificate at all
        self._fetched_s = float("-inf")
        self._fetch_latency_s = 0.0
        self._fetch_lock = asyncio.Lock()
        self._renewal: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        return f"<WritePermissions to change {self._writable_prefixes}>"

    def may_write(self, path: str) -> bool:
        return any(paths.is_inside(path, top) for top in self._writable_prefixes)

    @property
    def is_whole_mount_writable(self) -> bool:
        return self.may_write(self._tree.root_path)

    def writable_roots(self) -> list[str]:
        """Return the topmost writable paths inside the mounted directory."""
        top = self._tree.root_path
        if self.is_whole_mount_writable:
            return [top]
        return [prefix for prefix in self._writable_prefixes if paths.is_inside(prefix, top)]

    async def refresh(self, max_age_s: float = _CACHE_TTL_S) -> None:
        """Fetch the permissions unless they are younger than ``max_age_s``. Raise the store's error if that fails."""
        async with self._fetch_lock:
            now_s = asyncio.get_running_loop().time()
            if now_s < self._fetched_s + max_age_s:
                return
            grants: list[Grant]
            try:
                grants = (await self._store.auth.whoami()).grants
            except Unauthorized, Forbidden:
                grants = []
                self.is_rejected = True
            else:
                self.is_rejected = False
            before, self._fetched_s = self.writable_roots(), now_s
            self._fetch_latency_s = asyncio.get_running_loop().time() - now_s
            self._grants = grants
            self._writable_prefixes = [grant.prefix for grant in grants if "put" in permissions.actions_of(grant.role)]
            self._has_all_actions = permissions.allows(grants, "writer", self._tree.root_path)
            if (roots := self.writable_roots()) != before:
                log.warning(
                    "the access token or certificate of this mount has write permission on %s",
                    ", ".join(roots) or "nothing",
                )
                self._on_change()

    def add_permission_checks(self, handlers: Mapping[int, Handler]) -> dict[int, Handler]:
        """Wrap each handler that modifies files in a permission check, which raises FuseError (EACCES)."""
        return {
            opcode: self._with_permission_check(handler) if opcode in _MUTATING_OPCODES else handler
            for opcode, handler in handlers.items()
        }

    def _with_permission_check(self, handler: Handler) -> Handler:
        """Wrap a handler in a permission check, which runs synchronously if the permissions are recent."""

        def handle(request: FuseRequest) -> Reply | Coroutine[Any, Any, Reply]:
            if request.opcode == Opcode.OPEN and not abi.OPEN.unpack_from(request.body)[0] & _MODIFYING_OPEN_FLAGS:
                return handler(request)
            age_s = asyncio.get_running_loop().time() - self._fetched_s
            if age_s >= _CACHE_TTL_S:
                return self._refresh_and_handle(handler, request)
            if is_renewal_due(age_s, _CACHE_TTL_S, self._fetch_latency_s):
                self._renew_in_background()
            if not self._has_all_actions:
                self._authorize(request)
            return handler(request)

        return handle

    def _renew_in_background(self) -> None:
        """If this fails, the permissions expire, and the next call reports the error."""
        if not self._fetch_lock.locked() and (self._renewal is None or self._renewal.done()):
            self._renewal = asyncio.create_task(self.refresh(max_age_s=0), name="mount-permissions")
            self._renewal.add_done_callback(lambda task: task.cancelled() or task.exception())

    async def _refresh_and_handle(self, handler: Handler, request: FuseRequest) -> Reply:
        await self.refresh()
        self._authorize(request)
        reply = handler(request)
        return reply if isinstance(reply, (bytes, memoryview)) else await reply

    def _authorize(self, request: FuseRequest) -> None:
        is_directory = request.opcode in (Opcode.MKDIR, Opcode.RMDIR)
        for path in self._modified_paths(request):
            needed = _required_actions(request.opcode, path)
            if not permissions.allows(self._grants, needed, path, is_directory=is_directory):
                raise FuseError(errno.EACCES)

    def _modified_paths(self, request: FuseRequest) -> list[str]:
        node = self._tree[request.node_id]
        if (start := _NAME_OFFSETS.get(request.opcode)) is not None:
            named = [(node, abi.parse_names(request.body, start)[0])]
        elif (start := _RENAME_NAME_OFFSETS.get(request.opcode)) is not None:
            old, new = abi.parse_names(request.body, start)
            named = [(node, old), (self._tree[abi.RENAME.unpack_from(request.body)[0]], new)]
        else:
            path = self._tree.path(node)
            return [] if path is None else [path]
        parents = [(self._tree.path(parent), name.decode(errors="replace")) for parent, name in named]
        return [paths.join(path, name) for path, name in parents if path is not None]


def _required_actions(opcode: int, path: str) -> str:
    if opcode in _RENAME_NAME_OFFSETS:
        return "writer" if buckets.is_bucket_path(path) else _RENAME_ACTIONS
    if opcode in _BUCKET_ACTIONS and buckets.is_bucket_path(path):
        return _BUCKET_ACTIONS[opcode]
    return _ENTRY_ACTIONS.get(opcode, "put")
