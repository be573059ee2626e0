"""The lane: a shorter way through a server for plain requests, the GET and PUT of a small file.

On the general way (``dispatcher``), a request has a task of its own and passes every check that any request may need.
In the lane, it is begun while it is being received, and answered when its result arrives. The lane has no rules of its
own: it calls the same functions, and takes only requests for which none of them has to wait. A request that does not
go smoothly leaves the lane for the general way, which goes on with what was begun.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Final, Protocol, TypeAlias

from raftfs.errors import RaftfsError
from raftfs.http.interned_headers import SentHeaders
from raftfs.http.response import Response
from raftfs.limits import INLINE_BYTES_MAX, PATH_BYTES_MAX, SLOW_S

if TYPE_CHECKING:
    from raftfs.http.dispatcher import RequestDispatcher
    from raftfs.http.request import Request

VARIABLE: Final = "RAFTFS_LANE"
"""Environment variable that closes the lanes of a server if it is ``off``."""

_TARGET: Final = re.compile(r"/v1/files(/(?!\.\.?(/|\Z))[A-Za-z0-9._~=+,@-]{1,255})+")
_HEADERS: Final = frozenset(
    {
        *("host", "user-agent", "accept", "accept-encoding", "connection", "content-length"),  # change no answer here
        *("authorization", "content-type", "idempotency-key", "raftfs-timeout"),
        *("raftfs-forwarded", "raftfs-client", "raftfs-auth"),
    }
)
_WAIT_S_MAX: Final = 2 * SLOW_S
"""How long a request may wait in a lane. Those with less time go the general way, which keeps exactly to it."""
Resume: TypeAlias = Callable[[], Awaitable[Response]]
"""Answers a request on the general way, from where the lane has brought it."""


def is_plain(request: Request) -> bool:
    """Return True for a request that a lane may take: a path that is in normal form as it stands, no query, a small
    body, and only headers that are known here, each once."""
    headers = request.headers
    if request.method not in ("GET", "PUT") or not isinstance(headers, SentHeaders) or not _are_known(headers):
        return False
    size_max = INLINE_BYTES_MAX if request.write else 0
    is_small = request.body.size is not None and request.body.size <= size_max and request.body.complete
    return is_small and len(request.target) <= PATH_BYTES_MAX and _TARGET.fullmatch(request.target) is not None


@lru_cache(1024)
def _are_known(headers: SentHeaders) -> bool:
    """Return True if all headers are known here, and each is there once."""
    found = set(map(str.lower, headers))
    return found <= _HEADERS and len(found) == len(headers)


class Lane(Protocol):
    """The lane of one server."""

    def take(self, call: Call) -> Resume | None:
        """Begin to answer a plain request, and return how the general way can go on with it. ``call.answer``,
        ``relay`` or ``leave`` is called later, never before this returns. None: the lane does not take the request,
        and has done nothing."""


class LaneWriter(Protocol):
    """The way back to the client of a request in a lane."""

    def write_answer(self, status: int, data: bytes) -> None:
        """Send a whole response, as HTTP has it."""

    def answer_generally(self, request: Request) -> None:
        """Have the dispatcher answer the request."""


class Call:
    """One request in a lane. It leaves the lane once; after that, all methods do nothing."""

    __slots__ = ("_dispatcher", "_resume", "_writer", "request")

    def __init__(self, dispatcher: RequestDispatcher, writer: LaneWriter, request: Request) -> None:
        self._dispatcher, self.request = dispatcher, request
        self._writer: LaneWriter | None = writer
        self._resume: Resume | None = None

    def __repr__(self) -> str:
        return f"<Call {self.request.method} {self.request.target}, {'over' if self._writer is None else 'open'}>"

    def begin(self, lane: Lane) -> bool:
        """Return False if the lane does not take the request."""
        with suppress(RaftfsError):  # the general way finds the same mistake, and refuses the request
            if self._dispatcher.resolve_plain(self.request) and self.request.timeout_s > _WAIT_S_MAX:
                self._resume = lane.take(self)
        if self._resume is None:
            self.request.route = "none"
            return False
        self._dispatcher.begin()
        return True

    def answer(self, response: Response, data: bytes) -> None:
        """Answer with a response; ``data``: its bytes, as ``write_whole`` returns them."""
        if self._writer is not None:
            self._dispatcher.audit(self.request, response)
            self.relay(response.status, data)

    def relay(self, status: int, data: bytes) -> None:
        """Answer with the bytes of a whole response, head and body."""
        writer, self._writer = self._writer, None
        if writer is not None:
            self._dispatcher.end(self.request, status, len(data) - data.index(b"\r\n\r\n") - 4)
            writer.write_answer(status, data)

    def leave(self, resume: Resume | None = None) -> None:
        """Let the general way answer the request. ``resume``: how, if not as ``Lane.take`` has said."""
        writer, self._writer = self._writer, None
        if writer is not None:
            self.request.resume = resume or self._resume
            writer.answer_generally(self.request)


async def outcome(found: Response | Exception) -> Response:
    """Return or raise what the lane has found: for ``Call.leave``."""
    if isinstance(found, Exception):
        raise found
    return found
