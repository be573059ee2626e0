"""A write that is sent without starting a coroutine, and that the transport can adopt as a request's first attempt."""

import msgspec

from raftfs.client.http.body import BytesBody
from raftfs.client.http.pending_request import PendingRequest, ResponseCallback
from raftfs.client.http.request import Request
from raftfs.common.net.tokens import make_key
from raftfs.common.outgoing.multiplexing import MultiplexedConnection
from raftfs.common.protocol.write_frames import WRITE_TARGET, FramedWrite


class PendingWrite(PendingRequest):
    """A PUT of ``data`` or, if that is None, a DELETE in flight to the leader. ``headers`` are the transport's."""

    __slots__ = ("_data", "_key", "_write")

    def __init__(
        self,
        connection: MultiplexedConnection,
        write: FramedWrite,
        data: bytes | None,
        headers: msgspec.Raw,
        on_response: ResponseCallback,
    ) -> None:
        self._write = write
        self._data = data
        self._key = make_key()
        method = "DELETE" if data is None else "PUT"
        super().__init__(connection, method, WRITE_TARGET, headers, on_response, data or b"", self._key, write)

    def as_request(self) -> Request:
        """Return a request whose first attempt is this write, and whose retries carry the same idempotency key."""
        write = self._write
        self._target = write.url_path()  # error messages name it
        headers = {"Idempotency-Key": self._key}
        body = None
        if self._data is not None:
            headers |= write.headers()
            body = BytesBody(self._data)
        return Request(
            self._method,
            self._target,
            query=write.query(),
            headers=headers,
            body=body,
            mutation=True,
            pending=self,
            write=write,
        )
