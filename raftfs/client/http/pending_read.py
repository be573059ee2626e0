"""A read that is sent without starting a coroutine, for gateways that serve most requests from callbacks."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TypeAlias

import msgspec

from raftfs.http.multiplexed_connection import FramedAnswer
from raftfs.outgoing.multiplexing import Deadline, Link, WholeAnswer

Tell: TypeAlias = Callable[[FramedAnswer | Exception], None]


class BegunRead:
    """A GET in flight on a multiplexed connection, sent at ``sent_s`` (event loop time). ``on_response`` receives the
    response or aiohttp.ClientConnectionError, unless ``wait`` takes over first."""

    __slots__ = ("_found", "_link", "_number", "_target", "_tell", "is_used", "sent_s")

    def __init__(self, link: Link, target: str, headers: msgspec.Raw, tell: Tell) -> None:
        self._link, self._target, self._tell = link, target, tell
        self._found: FramedAnswer | Exception | None = None
        self.sent_s = asyncio.get_running_loop().time()
        self.is_used = False  # True once ``wait`` has been called
        number = link.begin("GET", target, headers, b"", self._note)
        assert number is not None, "a GET fits into a frame"
        self._number = number

    def __repr__(self) -> str:
        return f"<BegunRead of {self._target} from {self._link.node}, {'open' if self._found is None else 'answered'}>"

    def _note(self, found: FramedAnswer | Exception) -> None:
        self._found = found
        self._tell(found)

    async def answer(self, deadline: Deadline) -> WholeAnswer | None:
        """Take over the read, and return or raise as an ordinary request on the multiplexed connection would."""
        self.is_used = True
        found = self._found
        if found is None:
            found = await self._link.wait(self._number, self.sent_s, deadline)
        if isinstance(found, Exception):
            raise found
        return WholeAnswer.read(self._link.node, "GET", self._target, found)
