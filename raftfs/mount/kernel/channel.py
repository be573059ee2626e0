"""Reading the kernel's requests on the event loop, and writing an answer to each when its handler is done.

Most requests are answered from memory, in the same turn of the loop. If a handler has to wait, it becomes a task."""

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
_QUESTIONS_A_TURN: Final = 32  # requests that are read before the loop does other work
_PATIENCE_S: Final = 0.2  # between two searches for programs that were killed while they waited
_CANCELLED: Final = frozenset({
    Opcode.LOOKUP, Opcode.GETATTR, Opcode.READ, Opcode.READLINK, Opcode.OPEN, Opcode.CREATE, Opcode.OPENDIR,
    Opcode.READDIR, Opcode.READDIRPLUS, Opcode.STATFS, Opcode.GETLK,
})  # fmt: skip
"""Requests that are cancelled when the program that waits was killed. All others are done to their end."""
_LOCKING: Final = frozenset({Opcode.SETLK, Opcode.SETLKW})
"""Requests that are cancelled, too, but end only when it is known whether the program has the lock. The killed program
does not wait for that."""
_UNANSWERED: Final = frozenset({Opcode.FORGET, Opcode.BATCH_FORGET, Opcode.INTERRUPT})
"""Requests to which the kernel expects no answer."""
_FLAGS: Final = (
    abi.InitFlag.ASYNC_READ | abi.InitFlag.BIG_WRITES | abi.InitFlag.DO_READDIRPLUS | abi.InitFlag.PARALLEL_DIROPS
    | abi.InitFlag.MAX_PAGES | abi.InitFlag.CACHE_SYMLINKS | abi.InitFlag.POSIX_LOCKS | abi.InitFlag.FLOCK_LOCKS
    | abi.InitFlag.KILL_PRIVILEGES
)  # fmt: skip

Answer: TypeAlias = bytes | memoryview
Handler: TypeAlias = Callable[[Question], Answer | Coroutine[Any, Any, Answer]]


class Refusal(Exception):
    """The answer to a request that fails. ``number``: the errno for the program."""

    def __init__(self, number: int) -> None:
        super().__init__(errno.errorcode.get(number, str(number)))
        self.number = number


class Channel:
    """The connection to the kernel. ``handlers``: opcode -> function that answers such requests. ``explain``: returns
    the errno for an error of a handler."""

    def __init__(self, descriptor: int, handlers: Mapping[int, Handler], explain: Callable[[Exception], int]) -> None:
        self._descriptor, self._handlers, self._explain = descriptor, handlers, explain
        # Holds one request at a time: the longest write, and its header.
        self._buffer = bytearray(WRITE_BYTES_MAX + _PAGE_BYTES)
        self._view = memoryview(self._buffer)
        # Requests whose handler waits, by ``unique``. ``pid`` is 0 if the request was answered because its program
        # died.
        self._running: dict[int, tuple[Question, asyncio.Task[None]]] = {}
        self._loop = asyncio.get_running_loop()
        # Answers the requests of programs that were killed.
        self._dropping = self._loop.create_task(self._drop_dead_waiters(), name="mount-signals")
        # Writing a notice may block until the kernel has answers to some requests, so a thread does that.
        self._notices = ThreadPoolExecutor(1, "mount-notices")
        # Done when the directory was unmounted; an OSError if the connection broke.
        self.ended: asyncio.Future[None] = self._loop.create_future()
        self._loop.add_reader(descriptor, self._read)

    def __repr__(self) -> str:
        return f"<Channel, {len(self._running)} requests under way>"

    def replace_handlers(self, handlers: Mapping[int, Handler]) -> None:
        self._handlers = handlers

    def _read(self) -> None:
        """Read the requests that have come."""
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
        """Read no more: the directory was unmounted (ENODEV), or the connection broke."""
        self._loop.remove_reader(self._descriptor)
        if not self.ended.done():
            if error.errno == errno.ENODEV:
                self.ended.set_result(None)
            else:
                self.ended.set_exception(error)

    def _handle(self, question: Question) -> None:
        """Call the handler of a request. If it has to wait, a task goes on with it."""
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
        """Handle a signal to a program that waits. Only waiting for a lock ends by that, as few programs expect EINTR
        from other calls on files."""
        waiting = self._running.get(unique)
        if waiting is not None and waiting[0].opcode == Opcode.SETLKW:
            waiting[1].cancel()

    async def _drop_dead_waiters(self) -> None:
        """Answer the requests of programs that were killed, as these end only then. A request that changes something is
        done all the same."""
        seen: set[int] = set()
        while True:
            await asyncio.sleep(_PATIENCE_S)
            for unique in seen & self._running.keys():
                question, task = self._running[unique]
                if question.pid and is_dying(question.pid):
                    if question.opcode not in _CANCELLED:
                        self._refuse(question, errno.EINTR)  # the kernel ignores the later answer
                        self._running[unique] = question._replace(pid=0), task
                    if question.opcode in _CANCELLED or question.opcode in _LOCKING:
                        task.cancel()
            seen = set(self._running)

    async def _answer_later(self, question: Question, answer: Coroutine[Any, Any, Answer]) -> None:
        """Answer a request when its handler is done."""
        try:
            self._answer(question, await answer)
        except asyncio.CancelledError:
            self._refuse(question, errno.EINTR)
        except Exception as error:
            self._fail(question, error)
        finally:
            self._running.pop(question.unique, None)

    def _answer_init(self, question: Question) -> None:
        """Answer INIT: agree with the kernel on the version and the features."""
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
        """Answer a request with the errno for an error."""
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
        """Tell the kernel to drop its cached pages of a file. The result is done when it has; that may need answers to
        reads of the file, which it waits for."""
        return self._notices.submit(self._notify, abi.INVALIDATE_NODE.pack(node, 0, 0))

    def drop_attributes(self, node: int) -> Future[None]:
        """Tell the kernel to drop the mode, size and times of a file, but not its pages."""
        return self._notices.submit(self._notify, abi.INVALIDATE_NODE.pack(node, -1, 0))

    def drop_attributes_now(self, node: int) -> None:
        """The same for a file that a program is opening, before the answer: for that, the kernel waits for nothing."""
        self._notify(abi.INVALIDATE_NODE.pack(node, -1, 0))

    def under_way(self) -> list[Question]:
        """Return the requests whose handlers wait."""
        return [question for question, _ in self._running.values()]

    def _notify(self, body: bytes) -> None:
        head = abi.OUT_HEADER.pack(abi.OUT_HEADER.size + len(body), abi.INVALIDATE_NODE_CODE, 0)
        try:
            os.writev(self._descriptor, [head, body])
        except OSError as error:
            # The kernel has nothing of that file, or the directory is unmounted, for which newer ones say EINVAL.
            if error.errno not in (errno.ENOENT, errno.ENODEV, errno.EBADF, errno.EINVAL):
                log.warning("the kernel rejected a FUSE notification: %s", error)

    async def close(self) -> None:
        """Cancel all handlers and answer their requests."""
        self._loop.remove_reader(self._descriptor)
        tasks = [self._dropping, *(task for _, task in self._running.values())]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await asyncio.to_thread(self._notices.shutdown)
