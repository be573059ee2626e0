"""Keeps the versions of a client's open files from being pruned, by renewing holds on the cluster.

A hold is not released: it expires soon after the file is closed or dropped, or its process dies.
"""

from __future__ import annotations

import asyncio
import logging
import time
from contextlib import suppress
from dataclasses import dataclass
from typing import Final
from weakref import WeakKeyDictionary

from raftfs.client.http.download import PinnedVersion
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response
from raftfs.client.http.transport import Transport
from raftfs.errors import Forbidden, NotFound, Pruned, RaftfsError
from raftfs.limits import OPEN_FILE_RENEWAL_S

_log = logging.getLogger(__name__)

_FIRST_HOLD_S: Final = 1.0  # most files are closed sooner, and so cost no request
_ROUND_S: Final = 0.5


@dataclass(slots=True)
class _Hold:
    version: PinnedVersion
    due_s: float


class ReadHolds:
    """Sends one request at a time, and one per revision in each round. Use it only on the event loop."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._holds = WeakKeyDictionary[object, _Hold]()  # by open file
        self._task: asyncio.Task[None] | None = None

    def add(self, file: object, version: PinnedVersion) -> None:
        self._holds[file] = _Hold(version, time.monotonic() + _FIRST_HOLD_S)
        self.start_renewing()

    def remove(self, file: object) -> None:
        self._holds.pop(file, None)
        if not self._holds and self._task is not None and self._is_renewing:
            self._task.cancel()
            self._task = None

    @property
    def _is_renewing(self) -> bool:
        return self._task is not None and not self._task.done() and self._task.get_loop() is asyncio.get_running_loop()

    def start_renewing(self) -> None:
        if not self._is_renewing:
            self._task = self._transport.channel.start_background_task(self._renew_while_open())

    async def _renew_while_open(self) -> None:
        with suppress(RuntimeError):  # the client is closed
            while self._holds:
                await asyncio.sleep(_ROUND_S)
                await self._renew_due_holds()

    async def _renew_due_holds(self) -> None:
        now_s = time.monotonic()
        renewed = set[int]()
        for hold in [hold for hold in self._holds.values() if hold.due_s <= now_s]:
            hold.due_s = now_s + OPEN_FILE_RENEWAL_S
            if hold.version.revision in renewed:
                continue
            try:
                await self._renew(hold.version)
                renewed.add(hold.version.revision)
            except RaftfsError as error:  # also from a node of release 0.4 or older, which has no such holds
                _log.debug("could not protect the open file %s from pruning: %s", hold.version.target, error)
                if isinstance(error, Forbidden | NotFound | Pruned):
                    hold.due_s = float("inf")

    async def _renew(self, version: PinnedVersion) -> None:
        # Linearizable even if the file's reads are not: the leader would not learn of a hold on an isolated node.
        query = {"revision": str(version.revision), "hold": "true"}
        request = Request("HEAD", version.target, query=query, timeout_s=OPEN_FILE_RENEWAL_S)
        await self._transport.send(request, read_response)
