"""Makes the kernel look up cached names again, through a child process.

The kernel locks the directory for that notification. A call that holds the lock may be waiting for the mount's reply,
so the sender can block indefinitely, and cannot be killed. If it were a thread, a killed mount process would never
exit, and programs would hang instead of getting an error. The child has its own clone of the FUSE device: when the
mount process dies, the kernel fails the requests that it had read, and the child fails the others.
"""

import asyncio
import fcntl
import os
import socket
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from typing import Final, TypeAlias

from raftfs.common.thread_pool import to_thread
from raftfs.interfaces.mount.kernel import abi, expiry_process
from raftfs.interfaces.mount.kernel.expiry_process import NODE_ID_BYTES

_Names: TypeAlias = dict[str, list[Callable[[], None]]]
"""Names in one directory, each with the functions to call once it has expired."""

_THREADS: Final = 8  # so that a locked directory does not delay the others
_BATCH_NAMES: Final = 50  # the batches of all threads must fit into the socket's buffer


class NameExpiry:
    """Queues names for the child process, with one batch in flight per directory."""

    def __init__(self) -> None:
        self._process: subprocess.Popen[bytes] | None = None
        self._socket: socket.socket | None = None  # set while the child is ready
        self._queued: dict[int, _Names] = {}  # by the directory's node ID
        self._in_flight: dict[int, _Names] = {}

    @property
    def is_running(self) -> bool:
        return self._socket is not None

    def expire(self, directory_id: int, name: str, on_expired: Callable[[], None]) -> None:
        """Expire a name without detaching mounts or working directories. Does nothing if no child was ever started."""
        if self._process is None:
            return
        self._queued.setdefault(directory_id, {}).setdefault(name, []).append(on_expired)
        self._send_batches()

    def _send_batches(self) -> None:
        while self._socket is not None and len(self._in_flight) < _THREADS:
            directory_id = next((one for one in self._queued if one not in self._in_flight), None)
            if directory_id is None:
                return
            names = self._queued.pop(directory_id)
            batch = {name: names.pop(name) for name in list(islice(names, _BATCH_NAMES))}
            if names:
                self._queued[directory_id] = names
            self._in_flight[directory_id] = batch
            notifications = b"".join(_encode_notification(directory_id, name) for name in batch)
            with suppress(ConnectionError):  # ``run`` notices that the child has died
                self._socket.send(directory_id.to_bytes(NODE_ID_BYTES) + notifications)

    async def run(self, descriptor: int) -> None:
        """Start the child for a FUSE device, and return when it has died. Raise OSError if it cannot be started."""
        await self.close()
        self._process = None
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with ours:
            with theirs:
                process = self._process = _start_child(descriptor, theirs)
            ours.setblocking(False)
            try:
                with suppress(ConnectionError):
                    await self._receive_responses(ours)
                if not self.is_running:
                    self._process = None
                    raise ChildProcessError(f"it exited with status {await to_thread(process.wait)}")
            finally:
                self._socket = None
                self._requeue_in_flight()

    async def _receive_responses(self, connection: socket.socket) -> None:
        while response := await asyncio.get_running_loop().sock_recv(connection, NODE_ID_BYTES):
            self._socket = connection
            for callbacks in self._in_flight.pop(int.from_bytes(response), {}).values():
                for on_expired in callbacks:
                    on_expired()
            self._send_batches()

    def _requeue_in_flight(self) -> None:
        for directory_id, names in self._in_flight.items():
            for name, callbacks in names.items():
                self._queued.setdefault(directory_id, {}).setdefault(name, []).extend(callbacks)
        self._in_flight.clear()

    async def close(self) -> None:
        """Wait for the child to exit after ``run`` has ended. It may first need the replies to requests in flight."""
        if self._process is not None:
            await to_thread(self._process.wait)


def _start_child(descriptor: int, connection: socket.socket) -> subprocess.Popen[bytes]:
    clone = os.open("/dev/fuse", os.O_RDWR | os.O_NONBLOCK)
    try:
        fcntl.ioctl(clone, abi.CLONE_DEVICE, descriptor.to_bytes(4, sys.byteorder))
        return subprocess.Popen(
            [sys.executable, "-I", "-S", expiry_process.__file__, str(clone), str(_THREADS)],
            cwd="/",
            pass_fds=[clone],
            start_new_session=True,
            stdin=connection.fileno(),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
    finally:
        os.close(clone)


def _encode_notification(directory_id: int, name: str) -> bytes:
    encoded = name.encode()
    body = abi.INVALIDATE_ENTRY.pack(directory_id, len(encoded), abi.EXPIRE_ONLY) + encoded + b"\0"
    return abi.OUT_HEADER.pack(abi.OUT_HEADER.size + len(body), abi.INVALIDATE_ENTRY_CODE, 0) + body
