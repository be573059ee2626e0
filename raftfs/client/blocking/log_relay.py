"""Keeps the program's log handlers off the threads of a blocking client, by passing their records to another thread.

A handler that writes to the store holds its lock while it waits for the event loop, so the loop would deadlock if it
logged anything. Any other slow handler would delay all calls and the renewal of leases.
"""

import logging
import time
from collections import deque
from contextlib import suppress
from contextvars import ContextVar
from typing import Final

from raftfs import limits
from raftfs.common.fork_hooks import after_fork
from raftfs.common.native_threads import CannotStartThread, NativeThread, native_lock, set_thread_owner, thread_owner

IS_MUTED: Final = ContextVar("is_muted", default=False)
"""True if the client's threads drop their records. A call inherits this from its caller."""

_RECORDS_MAX: Final = 1000  # older ones are dropped while a handler is stuck
_FLUSH_POLL_S: Final = 0.005


class _LogRelay(logging.Filter):
    def __init__(self) -> None:
        super().__init__()
        self.reset()

    def reset(self) -> None:
        self._records = deque[logging.LogRecord](maxlen=_RECORDS_MAX)
        self._delivering = native_lock()  # held while a thread calls the handlers

    def install(self) -> None:
        """Filter the loggers that a client's threads use. A logger does not inherit the filters of its parent."""
        names = [name for name in logging.root.manager.loggerDict.copy() if name.startswith(("raftfs.", "aiohttp."))]
        for name in ("asyncio", "py.warnings", *names):
            logger = logging.getLogger(name)
            if self not in logger.filters:
                logger.filters.insert(0, self)
            # The first check takes the module's global lock, which ``dictConfig`` holds while it creates handlers.
            logger.isEnabledFor(logging.DEBUG)

    def filter(self, record: logging.LogRecord) -> bool:
        if not getattr(thread_owner(), "relays_logs", False):
            return True
        if not IS_MUTED.get():
            self._records.append(record)
            self._start_delivery()
        return False

    def _start_delivery(self) -> None:
        if self._records and self._delivering.acquire(blocking=False):
            try:
                NativeThread(self._deliver, "raftfs-log")
            except CannotStartThread:
                self._delivering.release()

    def _deliver(self) -> None:
        set_thread_owner(self)
        IS_MUTED.set(True)  # otherwise a handler's call could cause the next record, without end
        try:
            with suppress(IndexError):
                while True:
                    record = self._records.popleft()
                    logging.getLogger(record.name).handle(record)
        finally:
            self._delivering.release()
            self._start_delivery()  # for a record that came just before the release

    def flush(self) -> None:
        """Wait for pending records, but not for long: the caller may hold the lock of a handler."""
        end_s = time.monotonic() + limits.CLIENT_LET_GO_S_MAX
        while self._delivering.locked() and not IS_MUTED.get() and time.monotonic() < end_s:
            time.sleep(_FLUSH_POLL_S)


LOG_RELAY: Final = _LogRelay()
after_fork(LOG_RELAY.reset)
