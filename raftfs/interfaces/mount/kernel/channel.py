"""Reads FUSE requests on the event loop, and writes each reply when its handler finishes.

Most requests are served from memory within the same loop iteration. A handler that has to wait becomes a task.
"""

import asyncio
import errno
import logging
import os
from collections.abc import Callable, Coroutine, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, Final, TypeAlias

from raftfs.common.thread_pool import to_thread
from raftfs.interfaces.mount.kernel import abi
from raftfs.interfaces.mount.kernel.abi import FuseRequest, Opcode
from raftfs.interfaces.mount.kernel.call_timing import CallTimer
from raftfs.interfaces.mount.kernel.thread_status import is_dying

log = logging.getLogger(__name__)

WRITE_BYTES_MAX: Final = 1024 * 1024
_PAGE_BYTES: Final = 4096
_REQUESTS_PER_TICK: Final = 32
_KILL_CHECK_INTERVAL_S: Final = 0.2
_CANCELLABLE_OPCODES: Final = frozenset(
    {
        Opcode.LOOKUP,
        Opcode.GETATTR,
        Opcode.READ,
        Opcode.READLINK,
        Opcode.OPEN,
        Opcode.CREATE,
        Opcode.OPENDIR,
        Opcode.READDIR,
        Opcode.READDIRPLUS,
        Opcode.STATFS,
        Opcode.GETLK,
    }
)
"""Requests that are cancelled when the calling program is killed. All others run to completion."""
_LOCK_OPCODES: Final = frozenset({Opcode.SETLK, Opcode.SETLKW})
"""Also cancelled, but these finish only once the lock's outcome is known. The killed program does not wait for that."""
_PATH_WALK_OPCODES: Final = frozenset({Opcode.LOOKUP, Opcode.GETATTR, Opcode.READLINK, Opcode.GETXATTR})
"""Requests that the kernel may send between the start of a call and the request that carries it out."""
_NO_REPLY_OPCODES: Final = frozenset({Opcode.FORGET, Opcode.BATCH_FORGET, Opcode.INTERRUPT})
_SUPPORTED_FEATURES: Final = (
    abi.InitFlag.ASYNC_READ
    | abi.InitFlag.BIG_WRITES
    | abi.InitFlag.DO_READDIRPLUS
    | abi.InitFlag.PARALLEL_DIROPS
    | abi.InitFlag.MAX_PAGES
    | abi.InitFlag.CACHE_SYMLINKS
    | abi.InitFlag.POSIX_LOCKS
    | abi.InitFlag.FLOCK_LOCKS
    | abi.InitFlag.KILL_PRIVILEGES
    | abi.InitFlag.ATOMIC_O_TRUNC
    | abi.InitFlag.EXTENDED
    | abi.InitFlag.ALLOW_IDMAP
)

Reply: TypeAlias = bytes | memoryview
Handler: TypeAlias = Callable[[FuseRequest], Reply | Coroutine[Any, Any, Reply]]


class FuseError(Exception):
    def __init__(self, code: int) -> None:
        super().__init__(errno.errorcode.get(code, str(code)))
        self.code = code


class FuseChannel:
    """The FUSE request loop. ``handlers`` maps opcodes to handlers; ``to_errno`` maps their exceptions to errnos."""

    def __init__(self, descriptor: int, handlers: Mapping[int, Handler], to_errno: Callable[[Exception], int]) -> None:
        self._descriptor, self._handlers, self._to_errno = descriptor, handlers, to_errno
        # Holds one request at a time: the largest write and its header.
        self._buffer = bytearray(WRITE_BYTES_MAX + _PAGE_BYTES)
        self._buffer_view = memoryview(self._buffer)
        # Requests whose handler is waiting, by ``unique``. ``pid`` is 0 once a killed caller has received its reply.
        self._running: dict[int, tuple[FuseRequest, asyncio.Task[None]]] = {}
        self._is_closed = False
        self._call_timer = CallTimer()
        self._loop = asyncio.get_running_loop()
        self._kill_check_task = self._loop.create_task(self._unblock_killed_callers(), name="mount-signals")
        # Writing a notification can block until the kernel has replies to some requests, so it needs a thread.
        self._notify_executor = ThreadPoolExecutor(1, "mount-notices")
        # Resolves when the directory is unmounted, or fails with an OSError if the connection breaks.
        self.ended: asyncio.Future[None] = self._loop.create_future()
        # Set once the kernel has reported that it supports ``abi.EXPIRE_ONLY``.
        self.can_expire_names = asyncio.Event()
        self._loop.add_reader(descriptor, self._read_requests)

    def __repr__(self) -> str:
        return f"<FuseChannel, {len(self._running)} requests under way>"

    def replace_handlers(self, handlers: Mapping[int, Handler]) -> None:
        self._handlers = handlers

    def _read_requests(self) -> None:
        for _ in range(_REQUESTS_PER_TICK):
            try:
                length = os.readv(self._descriptor, [self._buffer])
            except BlockingIOError, InterruptedError:
                return
            except OSError as error:
                if error.errno == errno.ENOENT:  # the request was interrupted before it was read
                    continue
                self._stop_reading(error)
                return
            self._dispatch(abi.parse_request(self._buffer_view, length))

    def _stop_reading(self, error: OSError) -> None:
        """Stop reading, because the directory was unmounted or the connection broke."""
        self._loop.remove_reader(self._descriptor)
        if not self.ended.done():
            if error.errno in (errno.ENODEV, errno.ECONNABORTED):  # the latter if it was unmounted during a read
                self.ended.set_result(None)
            else:
                self.ended.set_exception(error)

    def _dispatch(self, request: FuseRequest) -> None:
        """Call a request's handler, and continue it in a task if it has to wait."""
        if request.opcode == Opcode.INIT:
            self._handle_init(request)
            return
        if request.opcode == Opcode.INTERRUPT:
            self._interrupt(abi.INTERRUPT.unpack_from(request.body)[0])
            return
        handler = self._handlers.get(request.opcode)
        if handler is None:
            self._send_errno(request, errno.ENOSYS)
            return
        arrived_s = self._loop.time()
        self._call_timer.begin_request(request.pid, arrived_s)
        try:
            reply = handler(request)
        except Exception as error:
            self._send_exception(request, error)
            return
        if isinstance(reply, (bytes, memoryview)):
            self._send_reply(request, reply)
        else:
            task = self._loop.create_task(self._reply_when_done(request, reply, arrived_s))
            self._running[request.unique] = request, task

    def _interrupt(self, unique: int) -> None:
        """Handle a signal to a blocked program. Only lock waits are interrupted: few callers expect EINTR elsewhere."""
        waiting = self._running.get(unique)
        if waiting is not None and waiting[0].opcode == Opcode.SETLKW:
            waiting[1].cancel()

    async def _unblock_killed_callers(self) -> None:
        """Reply to killed programs, which cannot exit until they get a reply. Their writes still run to completion."""
        already_running: set[int] = set()
        while True:
            await self._call_timer.sleep_and_detect_stall(_KILL_CHECK_INTERVAL_S)
            for unique in already_running & self._running.keys():
                request, task = self._running[unique]
                if request.pid and is_dying(request.pid):
                    if request.opcode not in _CANCELLABLE_OPCODES:
                        self._send_errno(request, errno.EINTR)  # the kernel ignores the later reply
                        self._running[unique] = request._replace(pid=0), task
                    if request.opcode in _CANCELLABLE_OPCODES or request.opcode in _LOCK_OPCODES:
                        task.cancel()
            already_running = set(self._running)

    async def _reply_when_done(self, request: FuseRequest, reply: Coroutine[Any, Any, Reply], arrived_s: float) -> None:
        try:
            self._send_reply(request, await reply)
        except asyncio.CancelledError:
            self._send_errno(request, errno.EINTR)
        except Exception as error:
            self._send_exception(request, error)
        finally:
            self._running.pop(request.unique, None)
            if request.opcode in _PATH_WALK_OPCODES:
                self._call_timer.note_wait(request.pid, arrived_s, self._loop.time())

    def _handle_init(self, request: FuseRequest) -> None:
        major, minor, readahead, _ = abi.INIT.unpack_from(request.body)
        if (major, minor) < (abi.PROTOCOL_MAJOR, abi.PROTOCOL_MINOR):
            required = f"{abi.PROTOCOL_MAJOR}.{abi.PROTOCOL_MINOR}"
            log.error("this kernel supports FUSE %d.%d, but %s is required (Linux 5.4)", major, minor, required)
            self._send_errno(request, errno.EPROTO)
            return
        if minor >= abi.EXPIRE_ONLY_MINOR:
            self.can_expire_names.set()
        high_flags, low_flags = divmod(abi.parse_init_flags(request.body) & _SUPPORTED_FEATURES, 2**32)
        reply = abi.INIT_OUT.pack(
            abi.PROTOCOL_MAJOR,
            min(minor, 36),
            readahead,
            low_flags,
            64,
            48,
            WRITE_BYTES_MAX,
            1,
            WRITE_BYTES_MAX // _PAGE_BYTES,
            0,
            high_flags,
        )
        self._send_reply(request, reply)

    def _send_reply(self, request: FuseRequest, reply: Reply) -> None:
        if request.opcode not in _NO_REPLY_OPCODES:
            self._write(abi.OUT_HEADER.pack(abi.OUT_HEADER.size + len(reply), 0, request.unique), reply)

    def _send_exception(self, request: FuseRequest, error: Exception) -> None:
        self._send_errno(request, error.code if isinstance(error, FuseError) else self._to_errno(error))

    def _send_errno(self, request: FuseRequest, code: int) -> None:
        if request.opcode not in _NO_REPLY_OPCODES:
            self._write(abi.OUT_HEADER.pack(abi.OUT_HEADER.size, -code, request.unique))

    def _write(self, *parts: Reply) -> None:
        try:
            os.writev(self._descriptor, parts)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENODEV):  # the request has ended, or the directory is unmounted
                raise

    def invalidate_pages(self, node_id: int) -> Future[None]:
        """Ask the kernel to drop a file's cached pages. The future resolves when it has done so, which may first
        require replies to reads of that file."""
        return self._notify_executor.submit(self._send_invalidation, abi.INVALIDATE_NODE.pack(node_id, 0, 0))

    def invalidate_attributes(self, node_id: int) -> Future[None]:
        """Ask the kernel to drop a file's cached attributes, but not its pages."""
        return self._notify_executor.submit(self._send_invalidation, abi.INVALIDATE_NODE.pack(node_id, -1, 0))

    def invalidate_attributes_now(self, node_id: int) -> None:
        """Invalidate attributes synchronously, before any later reply. The kernel does not block on this."""
        if not self._is_closed:  # the descriptor may belong to another file by now
            self._send_invalidation(abi.INVALIDATE_NODE.pack(node_id, -1, 0))

    def requests_in_flight(self) -> list[FuseRequest]:
        return [request for request, _ in self._running.values()]

    def _send_invalidation(self, body: bytes) -> None:
        head = abi.OUT_HEADER.pack(abi.OUT_HEADER.size + len(body), abi.INVALIDATE_NODE_CODE, 0)
        try:
            os.writev(self._descriptor, [head, body])
        except OSError as error:
            # The kernel has nothing cached for the file, or the directory is unmounted (EINVAL on newer kernels).
            if error.errno not in (errno.ENOENT, errno.ENODEV, errno.EBADF, errno.EINVAL):
                log.warning("the kernel rejected a FUSE notification: %s", error)

    async def close(self) -> None:
        """Cancel all handlers and fail their requests."""
        self._is_closed = True
        self._loop.remove_reader(self._descriptor)
        tasks = [self._kill_check_task, *(task for _, task in self._running.values())]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await to_thread(self._notify_executor.shutdown)
