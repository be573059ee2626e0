"""Read holds: keep what a reader needs for later requests from being pruned.

A hold protects a file, or a directory with its subtree, at one revision. The client renews it in the background. It is
never deleted on the cluster: it expires soon after its last reader ends or is dropped, or its process dies.

Holds are best effort. A reader without one continues, and raises Pruned if its data is deleted.
"""

import asyncio
import math
import posixpath
import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final, NamedTuple, Self
from weakref import WeakValueDictionary

from raftfs.client.http.credentials import Credentials
from raftfs.client.http.encoding import file_url_path
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response
from raftfs.client.http.transport import Transport
from raftfs.client.log import LOG
from raftfs.common.contexts import fresh_context
from raftfs.common.paths import StorePath, normalize
from raftfs.common.revisions import StoreRevision
from raftfs.errors import Forbidden, NotADirectory, NotFound, Pruned, RaftfsError, Unauthorized
from raftfs.limits import OPEN_FILE_HOLD_S, OPEN_FILE_RENEWAL_S

_FIRST_HOLD_S: Final = 1.0  # most readers end sooner, and so cost no request
_ROUND_S: Final = 0.5
_SEPARATE_PATHS_MAX: Final = 100
_RENEWALS_PER_S: Final = 10  # with more holds than this rate allows, each is renewed less often
_RENEWAL_S_MAX: Final = OPEN_FILE_HOLD_S / 3  # leaves time for two retries
_REQUESTS_AT_ONCE: Final = 16  # enough for 1,000 holds at a round-trip time of 150 ms


class _Key(NamedTuple):
    target: str  # the URL path of the file or directory
    revision: StoreRevision


@dataclass(slots=True, weakref_slot=True)
class _Hold:
    """Shared by all readers of a key, and renewed for as long as one of them refers to it."""

    due_s: float


class ReadHolds:
    """The holds of one reader. They end with ``release``, the ``with`` block, or this object."""

    def __init__(self, transport: Transport, *, delay_s: float = _FIRST_HOLD_S) -> None:
        self._transport = transport
        self._delay_s = delay_s  # before the first request of a hold
        self._holds: dict[_Key, _Hold] = {}
        self._renewer: _Renewer | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        self.release()

    def add(self, path: StorePath, revision: StoreRevision) -> None:
        """Hold a file or subtree. Repeating the call only moves the renewals to the running event loop."""
        self.add_url_path(file_url_path(path), revision)

    def add_all(self, paths: Collection[str], revision: StoreRevision | None) -> None:
        """Hold the sources of a call, unless it reads the current state. If they are many, as from a pattern, hold the
        directory that contains them instead."""
        if revision is None:
            return
        if len(paths) > _SEPARATE_PATHS_MAX:
            paths = [posixpath.commonpath([normalize(path) for path in paths])]
        for path in paths:
            self.add(path, revision)

    def add_url_path(self, target: str, revision: StoreRevision) -> None:
        credentials = self._transport.credentials
        if isinstance(credentials, Credentials) and credentials.is_public:
            return  # the node would log a denial
        self._renewer = _renewers.get(self._transport)
        if self._renewer is None:
            self._renewer = _renewers[self._transport] = _Renewer(self._transport)
        key = _Key(target, revision)
        self._holds[key] = self._renewer.share_hold(key, self._delay_s)

    def release(self) -> None:
        self._holds.clear()
        if self._renewer is not None:
            self._renewer.stop_if_unused()
            self._renewer = None


class _Renewer:
    """Renews the holds of one caller. Between rounds it has only a timer, so a short reader costs no task."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._holds = WeakValueDictionary[_Key, _Hold]()
        self._loop: asyncio.AbstractEventLoop | None = None  # of the timer and the round; None while stopped
        self._timer: asyncio.TimerHandle | None = None
        self._round: asyncio.Task[None] | None = None
        self._was_accepted = False  # the caller has had valid credentials, and may get new ones

    def share_hold(self, key: _Key, delay_s: float) -> _Hold:
        hold = self._holds.setdefault(key, _Hold(time.monotonic() + delay_s))
        if self._loop is not asyncio.get_running_loop():
            self._round = None
            self._start_timer()
        return hold

    def stop_if_unused(self) -> None:
        # A finalizer may call this on another thread. The timer then stops by itself.
        if self._holds or self._timer is None or self._loop is not asyncio._get_running_loop():
            return
        self._timer.cancel()
        if self._round is not None:
            self._round.cancel()
        self._loop = self._timer = self._round = None

    def _start_timer(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._timer = self._loop.call_later(_ROUND_S, self._start_round_if_due, context=fresh_context())

    def _start_round_if_due(self) -> None:
        if not self._holds:
            self.stop_if_unused()
            return
        self._start_timer()
        if self._round is not None and not self._round.done():
            return
        now_s = time.monotonic()
        due = sorted((hold.due_s, key) for key, hold in self._holds.items() if hold.due_s <= now_s)
        if due:
            self._round = self._transport.channel.start_background_task(self._renew_all([key for _, key in due]))

    async def _renew_all(self, keys: list[_Key]) -> None:
        remaining = iter(keys)
        async with asyncio.TaskGroup() as group:
            for _ in range(min(len(keys), _REQUESTS_AT_ONCE)):
                group.create_task(self._renew_each(remaining))

    async def _renew_each(self, keys: Iterator[_Key]) -> None:
        for key in keys:
            if key in self._holds:
                sent_s = time.monotonic()
                interval_s = await self._renew(key)
                with suppress(KeyError):  # its readers have ended meanwhile
                    self._holds[key].due_s = sent_s + interval_s

    async def _renew(self, key: _Key) -> float:
        """Return the time until the next renewal."""
        # Linearizable even if the reads are not: the leader would not learn of a hold on an isolated node.
        query = {"revision": str(key.revision), "hold": "true"}
        request = Request("HEAD", key.target, query=query, timeout_s=OPEN_FILE_RENEWAL_S)
        try:
            await self._transport.send(request, read_response)
            self._was_accepted = True
        except RaftfsError as error:
            LOG.debug("could not protect %s at revision %d from pruning: %s", key.target, key.revision, error)
            if isinstance(error, Forbidden | NotFound | NotADirectory | Pruned):
                return math.inf
            if isinstance(error, Unauthorized) and not self._was_accepted:  # a reader of public paths
                return math.inf
            if error.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
                return OPEN_FILE_RENEWAL_S
        except RuntimeError:  # the client is closed
            self._holds.clear()
        return min(max(OPEN_FILE_RENEWAL_S, len(self._holds) / _RENEWALS_PER_S), _RENEWAL_S_MAX)


_renewers: Final = WeakValueDictionary[Transport, _Renewer]()
"""Exist only while they have readers, because a gateway has a transport for each of its callers."""
