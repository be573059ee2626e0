"""The requests with which members relay a chunk.

``chunk.relay``, from the leader: a ``StoreOrder``. The response says that the member has a verified, durable replica.
``chunk.pull``, to the order's source: a digest. The response has the unverified bytes, or is empty.
``chunk.progress``, to the leader: a ``Progress``. It only steers transfers, and never counts as a replica.
"""

from typing import Final

import msgspec

from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import InvalidRequest

PROGRESS_PERIOD_S: Final = 0.25
_LENGTH_BYTES: Final = 2


class StoreOrder(msgspec.Struct, frozen=True):
    number: int  # identifies the order in ``Progress``
    digest: bytes
    source: str | None  # the member to pull the bytes from; None if they follow the order
    grouped: bool  # more chunks follow and may share an fsync with this one
    is_passed_on: bool  # another member will pull the bytes from this one


class Progress(msgspec.Struct, frozen=True):
    number: int
    has_arrived: bool  # otherwise, bytes are moving on the link from the source
    bytes_per_s: float | None = None  # of that link


def encode_order(order: StoreOrder) -> bytes:
    encoded = msgspec.msgpack.encode(order)
    return len(encoded).to_bytes(_LENGTH_BYTES) + encoded


def decode_order(payload: memoryview) -> tuple[StoreOrder, memoryview]:
    """Return an order and the bytes that follow it, or raise InvalidRequest."""
    end = _LENGTH_BYTES + int.from_bytes(payload[:_LENGTH_BYTES])
    return decode(payload[_LENGTH_BYTES:end], StoreOrder), payload[end:]


def decode[Message](payload: memoryview, kind: type[Message]) -> Message:
    try:
        return msgspec.msgpack.decode(payload, type=kind)
    except UNDECODABLE as error:
        raise InvalidRequest(f"invalid relay request: {error}") from None
