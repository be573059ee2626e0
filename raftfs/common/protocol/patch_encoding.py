"""The body of ``PUT /v1/uploads?source_upload=...``: a sequence of patches, each a header followed by its bytes."""

import struct
from collections.abc import Iterator
from typing import Final

from raftfs.errors import InvalidRequest

PATCH_HEADER: Final = struct.Struct(">QI")  # the offset in the upload, and the length


def decode_patches(body: bytes, start: int, stop: int) -> Iterator[tuple[int, bytes]]:
    """Yield the offset and the bytes of each patch. Raises InvalidRequest unless the patches are complete, in ascending
    order, disjoint, and between the offsets ``start`` and ``stop``."""
    position = 0
    while position < len(body):
        if len(body) - position < PATCH_HEADER.size:
            raise InvalidRequest("the request body ends within the header of a patch")
        offset, length = PATCH_HEADER.unpack_from(body, position)
        position += PATCH_HEADER.size + length
        if position > len(body):
            raise InvalidRequest(f"the request body ends within the patch at offset {offset}")
        if not start <= offset < offset + length <= stop:
            raise InvalidRequest(f"the patch at offset {offset} is empty, out of order, or outside the copied range")
        yield offset, body[position - length : position]
        start = offset + length
