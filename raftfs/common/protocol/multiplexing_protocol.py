"""The messages of multiplexed connections, which clients use without importing the HTTP server.

The sender opens a connection with ``GET /v1/frames`` and ``Upgrade: raftfs-frames-4``. Both sides then exchange
MessagePack frames in any order. Semantics, permissions and errors are the same as over HTTP. If a response does not fit
into a frame, the request must be retried over HTTP.

A *long* request body has up to FRAMED_BODY_BYTES_MAX; a server that is short of memory asks for HTTP instead.

A ``CANCEL_METHOD`` request cancels the read with the same number. Losing the connection cancels all of its reads.
"""

from typing import Annotated, ClassVar, Final

import msgspec

from raftfs.common.protocol.write_frames import FramedWrite
from raftfs.common.redaction import Redacted, reveal
from raftfs.limits import FRAMED_BODY_BYTES_MIN, IDEMPOTENCY_KEY_BYTES_MAX

UPGRADE_TARGET: Final = "/v1/frames"
PROTOCOL: Final = "raftfs-frames-4"
UPGRADE_RESPONSE: Final = (
    f"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: {PROTOCOL}\r\n\r\n".encode()
)
CANCEL_METHOD: Final = "CANCEL"

_encode: Final = msgspec.msgpack.Encoder(enc_hook=reveal).encode


class FramedRequest(Redacted, msgspec.Struct, array_like=True, frozen=True):
    """One request on a multiplexed connection. Its response has the same ``number``. ``headers`` is the result of
    ``encode_headers``. With ``accepts_raw``, the response may be serialized HTTP. ``key`` is the idempotency key of a
    write whose headers have none. ``body_bytes_max`` is the most file content that the response may carry; with
    ``accepts_entry``, a ``FramedEntry`` may replace its headers. ``write`` completes a PUT or DELETE, whose response is
    then never raw."""

    number: int
    method: str
    target: str
    headers: msgspec.Raw
    body: bytes = b""
    accepts_raw: bool = False
    key: Annotated[str, msgspec.Meta(max_length=IDEMPOTENCY_KEY_BYTES_MAX, pattern="^[!-~]*$")] = ""
    body_bytes_max: int = FRAMED_BODY_BYTES_MIN
    accepts_entry: bool = False
    write: FramedWrite | None = None


class FramedEntry(msgspec.Struct, array_like=True, frozen=True):
    """The attributes of a file, which replace the response headers for a gateway: it would only parse them to produce
    its own. ``start``: the offset of the response's body in the file. ``read_revision``: the store's revision."""

    type: ClassVar[str] = "file"
    size: int
    revision: int
    contents_revision: int
    created_ms: int
    modified_ms: int
    inode: int
    content_type: str
    metadata: dict[str, str]
    start: int
    read_revision: int
    is_public: bool = False
    version_id: str = ""
    bucket_stamp: str = ""  # see ``protocol.headers.BUCKET_STAMP``


class FramedResponse(Redacted, msgspec.Struct, array_like=True, frozen=True):
    """The response to a ``FramedRequest``. Status 0 means that the request or its response does not fit, so it must be
    retried over HTTP. ``is_raw``: ``body`` is a serialized HTTP response, including its head."""

    number: int
    status: int
    headers: list[tuple[str, str]] = []
    body: bytes = b""
    is_raw: bool = False
    entry: FramedEntry | None = None


def encode_headers(lines: list[tuple[str, str]]) -> msgspec.Raw:
    """Encode headers for a ``FramedRequest``. Raises UnicodeEncodeError if one is not valid UTF-8."""
    return msgspec.Raw(_encode(lines))
