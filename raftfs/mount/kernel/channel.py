"""Reads FUSE requests on the event loop, and writes each reply when its handler finishes.

Most requests are served from memory within the same loop iteration. A handler that has to wait becomes a task.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import os
from collections.abc import Callable, Coroutine, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, Final, TypeAlias

from raftfs.mount.kernel import abi
from raftfs.mount.kernel.abi import Opcode, Question
from raftfs.mount.kernel.thread_status import is_dying

log = logging.getLogger(__name__)

WRITE_BYTES_MAX: Final = 1024 * 1024
_PAGE_BYTES: Final = 4096
_QUESTIONS_A_TURN: Final = 32
_PATIENCE_S: Final = 0.2
_CANCELLED: Final = frozenset({
    Opcode.LOOKUP, Opcode.GETATTR, Opcode.READ, Opcode.READLINK, Opcode.OPEN, Opcode.CREATE, Opcode.OPENDIR,
    Opcode.READDIR, Opcode.READDIRPLUS, Opcode.STATFS, Opcode.GETLK,
})  # fmt: skip
"""Requests that are cancelled when the calling program is killed. All others run to completion."""
_LOCKING: Final = frozenset({Opcode.SETLK, Opcode.SETLKW})
"""Also cancelled, but these finish only once the lock's outcome is known. The killed program does not wait for that."""
_UNANSWERED: Final = frozenset({Opcode.FORGET, Opcode.BATCH_FORGET, Opcode.INTERRUPT})
_FLAGS: Final = (
    abi.InitFlag.ASYNC_READ | abi.InitFlag.BIG_WRITES | abi.InitFlag.DO_READDIRPLUS | abi.InitFlag.PARALLEL_DIROPS
    | abi.InitFlag.MAX_PAGES | abi.InitFlag.CACHE_SYMLINKS | abi.InitFlag.POSIX_LOCKS | abi.InitFlag.FLOCK_LOCKS
    | abi.InitFlag.KILL_PRIVILEGES
)  # fmt: skip

Answer: TypeAlias = bytes | memoryview
Handler: TypeAlias = Callable[[Question], Answer | Coroutine[Any, Any, Answer]]


class Refusal(Exception):
    """Raised by a handler to fail its request with an errno."""

    def __init__(self, number: int) -> None:
        super().__init__(errno.errorcode.get(number, str(number)))
        self.number = number


class Channel:
    """The FUSE request loop. ``handlers`` maps opcodes to handlers; ``to_errno`` maps their exceptions to errnos."""

    def __init__(self, descriptor: int, handlers: Mapping[int, Handler], explain: Callable[[Exception], int]) -> None:
        self._descriptor, self._handlers, self._explain = descriptor, handlers, explain
        # Holds one request at a time: the largest write and its header.
        self._buffer = bytearray(WRITE_BYTES_MAX + _PAGE_BYTES)
        self._view = memoryview(self._buffer)
        # Requests whose handler is waiting, by ``unique``. ``pid`` is 0 once a killed caller has received its reply.
        self._running: dict[int, tuple[Question, asyncio.Task[None]]] = {}
        self._loop = asyncio.get_running_loop()
        self._dropping = self._loop.create_task(self._drop_dead_waiters(), name="mount-signals")
        # Writing a notification can block until the kernel has replies to some requests, so it needs a thread.
        self._notices = ThreadPoolExecutor(1, "mount-notices")
        # Resolves when the directory is unmounted, or fails with an OSError if the connection breaks.
        self.ended: asyncio.Future[None] = self._loop.create_future()
        self._loop.add_reader(descriptor, self._read)

    def __repr__(self) -> str:
        return f"<Channel, {len(self._running)} requests under way>"

    def replace_handlers(self, handlers: Mapping[int, Handler]) -> None:
        self._handlers = handlers

    def _read(self) -> None:
        for _ in range(_QUESTIONS_A_TURN):
            try:
                length = os.readv(self._descriptor, [self._buffer])
            except (BlockingIOError, InterruptedError):
                return
            except OSError as error:
                if error.errno == errno.ENOENT:  # the request was interrupted before it was read
                    continue
                self._end(error)
                return
            self._handle(abi.question(self._view, length))

    def _end(self, error: OSError) -> None:
        """Stop reading, because the directory was unmounted (ENODEV) or the connection broke."""
        self._loop.remove_reader(self._descriptor)
        if not self.ended.done():
            if error.errno == errno.ENODEV:
                self.ended.set_result(None)
            else:
                self.ended.set_exception(error)

    def _handle(self, question: Question) -> None:
        """Call a request's handler, and continue it in a task if it has to wait."""
        if question.opcode == Opcode.INIT:
            self._answer_init(question)
            return
        if question.opcode == Opcode.INTERRUPT:
            self._interrupt(abi.INTERRUPT.unpack_from(question.body)[0])
            return
        handler = self._handlers.get(question.opcode)
        if handler is None:
            self._refuse(question, errno.ENOSYS)
            return
        try:
            answer = handler(question)
        except Exception as error:
            self._fail(question, error)
            return
        if isinstance(answer, (bytes, memoryview)):
            self._answer(question, answer)
        else:
            task = self._loop.create_task(self._answer_later(question, answer))
            self._running[question.unique] = question, task

    def _interrupt(self, unique: int) -> None:
        """Handle a signal to a blocked program. Only lock waits are interrupted: few programs expect EINTR
        elsewhere."""
        waiting = self._running.get(unique)
        if waiting is not None and waiting[0].opcode == Opcode.SETLKW:
            waiting[1].cancel()

    async def _drop_dead_waiters(self) -> None:
        """Reply to the requests of killed programs, which cannot exit before. Modifying requests still complete."""
        seen: set[int] = set()
        while True:
            await asyncio.sleep(_PATIENCE_S)
            for unique in seen & self._running.keys():
                question, task = self._running[unique]
                if question.pid and is_dying(question.pid):
                    if question.opcode not in _CANCELLED:
                        self._refuse(question, errno.EINTR)  # the kernel ignores the later reply
                        self._running[unique] = question._replace(pid=0), task
                    if question.opcode in _CANCELLED or question.opcode in _LOCKING:
                        task.cancel()
            seen = set(self._running)

    async def _answer_later(self, question: Question, answer: Coroutine[Any, Any, Answer]) -> None:
        try:
            self._answer(question, await answer)
        except asyncio.CancelledError:
            self._refuse(question, errno.EINTR)
        except Exception as error:
            self._fail(question, error)
        finally:
            self._running.pop(question.unique, None)

    def _answer_init(self, question: Question) -> None:
        """Negotiate the protocol version and features."""
        major, minor, readahead, flags = abi.INIT.unpack_from(question.body)
        if (major, minor) < (abi.MAJOR, abi.MINOR):
            log.error(
                "this kernel supports FUSE %d.%d, but %d.%d is required (Linux 5.4)",
                major,
                minor,
                abi.MAJOR,
                abi.MINOR,
            )
            self._refuse(question, errno.EPROTO)
            return
        answer = abi.INIT_OUT.pack(
            abi.MAJOR, min(minor, 36), readahead, flags & _FLAGS, 64, 48, WRITE_BYTES_MAX, 1,
            WRITE_BYTES_MAX // _PAGE_BYTES, 0, 0,
        )  # fmt: skip
        self._answer(question, answer)

    def _answer(self, question: Question, answer: Answer) -> None:
        if question.opcode not in _UNANSWERED:
            self._write(abi.OUT_HEADER.pack(abi.OUT_HEADER.size + len(answer), 0, question.unique), answer)

    def _fail(self, question: Question, error: Exception) -> None:
        self._refuse(question, error.number if isinstance(error, Refusal) else self._explain(error))

    def _refuse(self, question: Question, number: int) -> None:
        if question.opcode not in _UNANSWERED:
            self._write(abi.OUT_HEADER.pack(abi.OUT_HEADER.size, -number, question.unique))

    def _write(self, *parts: Answer) -> None:
        try:
            os.writev(self._descriptor, parts)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENODEV):  # the request has ended, or the directory is unmounted
                raise

    def drop_bytes(self, node: int) -> Future[None]:
        """Ask the kernel to drop a file's cached pages. The future resolves when it has done so, which may first
        require replies to reads of that file."""
        return self._notices.submit(self._notify, abi.INVALIDATE_NODE.pack(node, 0, 0))

    def drop_attributes(self, node: int) -> Future[None]:
        """Ask the kernel to drop a file's cached attributes, but not its pages."""
        return self._notices.submit(self._notify, abi.INVALIDATE_NODE.pack(node, -1, 0))

    def drop_attributes_now(self, node: int) -> None:
        """Invalidate attributes synchronously, before the reply to an OPEN. The kernel does not block on this."""
        self._notify(abi.INVALIDATE_NODE.pack(node, -1, 0))

    def under_way(self) -> list[Question]:
        return [question for question, _ in self._running.values()]

    def _notify(self, body: bytes) -> None:
        head = abi.OUT_HEADER.pack(abi.OUT_HEADER.size + len(body), abi.INVALIDATE_NODE_CODE, 0)
        try:
            os.writev(self._descriptor, [head, body])
        except OSError as error:
            # The kernel has nothing cached for the file, or the directory is unmounted (EINVAL on newer kernels).
            if error.errno not in (errno.ENOENT, errno.ENODEV, errno.EBADF, errno.EINVAL):
                log.warning("the kernel rejected a FUSE notification: %s", error)

    async def close(self) -> None:
        """Cancel all handlers and fail their requests."""
        self._loop.remove_reader(self._descriptor)
        tasks = [self._dropping, *(task for _, task in self._running.values())]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await asyncio.to_thread(self._notices.shutdown)
