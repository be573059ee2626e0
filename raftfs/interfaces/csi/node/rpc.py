"""Serves coroutine functions as unary gRPC methods."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, TypeAlias

from grpclib.const import Cardinality, Handler, Status
from grpclib.encoding.base import CodecBase
from grpclib.exceptions import GRPCError
from grpclib.server import Stream

from raftfs.errors import ConfigError, Forbidden, InvalidRequest, NotADirectory, NotFound, RaftfsError, Unauthorized
from raftfs.interfaces.csi.node import protobuf

log = logging.getLogger("raftfs.csi")

Method: TypeAlias = Callable[[Any], Awaitable[object]]

_STATUSES: Final = (
    ((InvalidRequest, ConfigError), Status.INVALID_ARGUMENT),
    ((Unauthorized, Forbidden), Status.PERMISSION_DENIED),
    ((NotFound, NotADirectory), Status.NOT_FOUND),
    (RaftfsError, Status.UNAVAILABLE),
    (OSError, Status.INTERNAL),
)
"""The first matching row wins."""


class Codec(CodecBase):
    __content_subtype__ = "proto"

    def encode(self, message: Any, message_type: Any) -> bytes:
        return protobuf.encode(message)

    def decode(self, data: bytes, message_type: Any) -> Any:
        try:
            return protobuf.decode(data, message_type)
        except ValueError as error:
            raise GRPCError(Status.INVALID_ARGUMENT, f"malformed message: {error}") from None


class Methods:
    """A service for grpclib. ``methods`` maps each method's path to its request type and its function."""

    def __init__(self, methods: Mapping[str, tuple[type, Method]]) -> None:
        self._methods = methods
        self._running: set[asyncio.Task[object]] = set()

    def __mapping__(self) -> dict[str, Handler]:
        return {path: self._handler(path, *method) for path, method in self._methods.items()}

    def _handler(self, path: str, request_type: type, method: Method) -> Handler:
        async def handle(stream: Stream[Any, Any]) -> None:
            if (request := await stream.recv_message()) is None:
                raise GRPCError(Status.INVALID_ARGUMENT, "the request has no message")
            # A call continues if its caller disconnects. Cancelled, it would unlock a volume in the middle of a change.
            task = asyncio.create_task(_call(path, method, request))
            self._running.add(task)
            task.add_done_callback(self._running.discard)
            if isinstance(result := await asyncio.shield(task), GRPCError):
                raise result
            await stream.send_message(result)

        return Handler(handle, Cardinality.UNARY_UNARY, request_type, object)


async def _call(path: str, method: Method, request: object) -> object:
    """Return the response, or the GRPCError to send instead."""
    try:
        return await method(request)
    except GRPCError as error:
        failure = error
    except (RaftfsError, OSError) as error:
        failure = GRPCError(next(status for kinds, status in _STATUSES if isinstance(error, kinds)), str(error))
    log.warning("%s failed: %s", path.rpartition("/")[2], failure.message)
    return failure
