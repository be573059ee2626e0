"""The messages with which a member fetches a state snapshot.

- ``snapshot.open`` returns the ``StateSnapshotInfo`` of a snapshot that the sender has not been offered before.
- ``snapshot.read`` returns one piece.
- ``snapshot.retain`` asks a member to keep its log after a snapshot's index; see ``log_retention``.
"""

from typing import Annotated, Final

import msgspec
from blake3 import blake3

from raftfs import limits

_PIECE_DIGEST_BYTES: Final = 16  # the digests of a snapshot of nearly 2 TB fit into one frame

Position = Annotated[int, msgspec.Meta(ge=0, le=2**62)]


class StateSnapshotInfo(msgspec.Struct, frozen=True, array_like=True):
    number: int  # sequence number on the providing node
    index: int  # index and term of the last applied entry
    term: int
    size: int  # in bytes
    digest: bytes  # BLAKE3 of the whole file
    piece_digests: bytes = b""  # the ``hash_piece`` of each piece, concatenated

    def digest_of_piece(self, offset: int) -> bytes:
        start = offset // limits.SNAPSHOT_PIECE_BYTES * _PIECE_DIGEST_BYTES
        return self.piece_digests[start : start + _PIECE_DIGEST_BYTES]


class PieceRequest(msgspec.Struct, frozen=True, array_like=True):
    number: int
    offset: Position
    digest: bytes = b""  # of the whole file, because a source reuses numbers


NOT_READY: Final = StateSnapshotInfo(0, 0, 0, 0, b"")
"""The response while the snapshot is still being created."""
ACCEPTS_NOT_READY: Final = b"ask again"
"""The payload with which a member signals that it understands ``NOT_READY``."""


def hash_piece(piece: bytes) -> bytes:
    return blake3(piece).digest(_PIECE_DIGEST_BYTES)
