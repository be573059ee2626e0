"""The thread and the connections behind a ``Client``, in one process.

Unpickled copies with equal options share them, because a task queue unpickles a client for each task, and may keep all.
"""

from collections.abc import Coroutine
from typing import Any, Final

from raftfs.client.async_client import AsyncClient
from raftfs.client.blocking.log_relay import LOG_RELAY
from raftfs.client.blocking.loop_thread import CallGroup, EventLoopThread
from raftfs.client.callbacks import CallbackRelay
from raftfs.client.options import Options
from raftfs.common.fork_hooks import after_fork, never_finalize

type _Key = tuple[Options, type, bool | None]


class _Backend:
    """An ``AsyncClient`` and its thread, which stop when their last user leaves.

    There is no lock, because the garbage collector may call ``leave`` anywhere. Instead, ``join`` and ``leave`` each
    write their field before they read the other's, so at least one of them notices a race.
    """

    def __init__(self, options: Options, key: _Key, user: object) -> None:
        self._key = key
        self._users = {user}
        self._is_retired = False
        self.client = AsyncClient._from_options(options)
        self.thread = EventLoopThread(relays_logs=True)
        _running[self] = True

    def join(self, user: object) -> bool:
        """Return False if it is too late."""
        self._users.add(user)
        if self._is_retired:
            self.leave(user)
            return False
        return True

    def leave(self, user: object) -> None:
        self._users.discard(user)
        if self._users or self.thread.is_inherited:
            return
        self._is_retired = True
        if _shared.get(self._key) is self:
            _shared.pop(self._key, None)
        if self._users:
            return
        try:
            if _running.pop(self, False):
                self._stop()
        except BaseException:  # Ctrl-C
            self.thread.request_stop()
            raise

    def _stop(self) -> None:
        if self.thread.is_current:  # the last reference to the client, such as an open file, can be dropped anywhere
            self.thread.spawn(self._stop_from_loop())
            return
        try:
            LOG_RELAY.flush()
            self.thread.run(self.client.close())
        finally:
            self.thread.stop()

    async def _stop_from_loop(self) -> None:
        try:
            await self.client.close()
        finally:
            self.thread.stop()


_shared: Final[dict[_Key, _Backend]] = {}
_running: Final[dict[_Backend, bool]] = {}  # whoever removes a backend stops it


def _abandon_inherited_backends() -> None:
    _shared.clear()
    for backend in list(_running):
        never_finalize(backend)  # it shares a selector with the parent
        # These copies would hide from a server that the parent has closed a connection, or has died.
        backend.client._transport.channel.close_sockets()
    _running.clear()


after_fork(_abandon_inherited_backends)


class ClientRuntime:
    """One client's use of a backend. ``stop`` may be called at any time, also after an interrupted ``start``."""

    client: AsyncClient
    thread: EventLoopThread
    _backend: _Backend | None = None
    _calls: CallGroup | None = None  # only in a shared backend, which outlives them

    def start(self, options: Options, *, is_shared: bool) -> None:
        # The default deadline differs from an equal number, and implicit endpoints from equal explicit ones.
        key = (options, type(options.deadline_s), getattr(options.endpoints, "is_test_cluster", None))
        if is_shared:
            self._backend = _shared.get(key)
        if self._backend is None or not self._backend.join(self):
            self._backend = _Backend(options, key, self)
        self.client = self._backend.client
        self.thread = self._backend.thread
        if is_shared:
            self._calls = CallGroup()
            _shared[key] = self._backend

    def run[T](self, work: Coroutine[Any, Any, T], relay: CallbackRelay | None = None) -> T:
        return self.thread.run(work, relay, self._calls)

    def stop(self) -> None:
        """End this client's calls, and close the backend unless another client uses it. A no-op in a forked child."""
        try:
            if self._calls is not None:
                self.thread.close_group(self._calls)
        finally:
            if self._backend is not None:
                self._backend.leave(self)
