"""A read whose first attempt is made before its call begins: for a server that answers most requests without a call."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TypeAlias

import msgspec

from raftfs.http.multiplexed_connection import FramedAnswer
from raftfs.outgoing.multiplexing import Deadline, Link, WholeAnswer

Tell: TypeAlias = Callable[[FramedAnswer | Exception], None]


class BegunRead:
    """A GET that is sent on a link at once. ``tell`` gets its answer, or aiohttp.ClientConnectionError, unless a call
    goes on with it before. ``sent_s``: when it was sent, by the clock of the event loop."""

    __slots__ = ("_found", "_link", "_number", "_target", "_tell", "is_used", "sent_s")

    def __init__(self, link: Link, target: str, headers: msgspec.Raw, tell: Tell) -> None:
        self._link, self._target, self._tell = link, target, tell
        self._found: FramedAnswer | Exception | None = None
        self.sent_s = asyncio.get_running_loop().time()
        self.is_used = False  # True once a call has gone on with it
        number = link.begin("GET", target, headers, b"", self._note)
        assert number is not None, "a GET fits into a frame"
        self._number = number

    def __repr__(self) -> str:
        return f"<BegunRead of {self._target} from {self._link.node}, {'open' if self._found is None else 'answered'}>"

    def _note(self, found: FramedAnswer | Exception) -> None:
        self._found = found
        self._tell(found)

    async def answer(self, deadline: Deadline) -> WholeAnswer | None:
        """Go on with it as with ``Link.ask``, and return or raise the same."""
        self.is_used = True
        found = self._found
        if found is None:
            found = await self._link.wait(self._number, self.sent_s, deadline)
        if isinstance(found, Exception):
            raise found
        return WholeAnswer.read(self._link.node, "GET", self._target, found)
