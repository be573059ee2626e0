"""A node on the application's own event loop."""

import ctypes
import ipaddress
import os
from contextlib import suppress

from raftfs.common.fork_hooks import notice_fork
from raftfs.common.net.addresses import split_listen_address
from raftfs.common.net.resolver import RESOLVER
from raftfs.common.thread_pool import SERVER_THREADS
from raftfs.config import NodeConfig
from raftfs.embedded import forks
from raftfs.server.data_directory import LOCK_FILE
from raftfs.server.node import Node
from raftfs.server.node_status import NodeStatus


class InProcessNode(Node):
    def __init__(self, config: NodeConfig, probe_delay_s: float) -> None:
        super().__init__(config, probe_delay_s=probe_delay_s)
        self._lock_file = config.data_dir.absolute() / LOCK_FILE
        self._listen_addresses: set[tuple[str, int]] = set()
        self._status_override: NodeStatus | None = NodeStatus.inactive(config, "loading", "this node is starting")
        self.loading = True

    async def start(self) -> None:
        forks.handlers.add(self._release_in_fork)
        try:
            await self._add_listen_address(self.config.client_address)
            await self._add_listen_address(self.config.peer_address)
            await self.__aenter__()
        except BaseException:
            self._clean_up()
            raise
        self._status_override = None

    async def stop(self) -> None:
        try:
            await self.__aexit__()
        finally:
            self._clean_up()

    def status(self) -> NodeStatus:
        notice_fork()
        return self._status_override or super().status()

    def _clean_up(self) -> None:
        forks.handlers.discard(self._release_in_fork)
        if (pool := SERVER_THREADS.current()) is not None:
            pool.stop_idle_threads()

    async def _add_listen_address(self, address: str) -> None:
        host, port = split_listen_address(address)
        if port == 0:  # the next start gets another port, and 0 would match the application's unbound sockets
            return
        for ip in await RESOLVER.resolve_listen_address(host):
            without_scope = ip.partition("%")[0]
            self._listen_addresses.add((ipaddress.ip_address(without_scope).compressed, port))

    def _release_in_fork(self) -> None:
        """Release the lock and the ports, and the connections, whose other ends must notice when the node stops."""
        self._status_override = NodeStatus.inactive(self.config, "stopped", "this node belongs to the parent process")
        # Never finalize the node here: SQLite writes to a database when it closes the last connection.
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(self))
        lock = None
        with suppress(FileNotFoundError):  # the node has not created it yet
            lock = self._lock_file.stat()
        outgoing = self.outgoing_descriptors()
        for fd, file in forks.list_descriptors().items():
            is_lock = lock is not None and os.path.samestat(file, lock)
            if is_lock or fd in outgoing or forks.is_server_socket(fd, self._listen_addresses):
                forks.release(fd)
