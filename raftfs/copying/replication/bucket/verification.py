"""Verifies an object's bytes against its file, without trusting the object's metadata."""

import hashlib
from contextlib import aclosing
from typing import Final

from blake3 import blake3

from raftfs.client.api.chunk_lists import chunks_with_offsets
from raftfs.common.thread_pool import to_thread
from raftfs.copying.replication.bucket.multipart import ObjectToWrite, choose_part_bytes, read_source_file_range
from raftfs.copying.replication.bucket.requests import Bucket, ProviderError
from raftfs.copying.replication.files.contents import UNREADABLE_ERRORS, SourceReader
from raftfs.errors import Unavailable

_ALWAYS_DOWNLOAD_BYTES_MAX: Final = 1024**2  # a larger object is downloaded only if its ETag is inconclusive


async def contents_match(reader: SourceReader, bucket: Bucket, version: ObjectToWrite, etag: str) -> bool:
    """Return True if an object, already known to have the file's size, also has the file's bytes."""
    is_small = version.entry.size <= _ALWAYS_DOWNLOAD_BYTES_MAX
    if not is_small and await _etag_matches(reader, version, etag):
        return True
    try:
        return await _download_matches(reader, bucket, version)
    except ProviderError as error:  # for example, the object is in an archive tier
        if isinstance(error, Unavailable):
            raise
        return is_small and await _etag_matches(reader, version, etag)


async def _download_matches(reader: SourceReader, bucket: Bucket, version: ObjectToWrite) -> bool:
    chunks = version.entry.chunks
    expected = iter(chunks)
    async with aclosing(bucket.download(version.put_args["Key"], [length for _, length in chunks])) as pieces:
        async for data in pieces:
            await reader.limiter.wait(len(data))
            if (await to_thread(blake3, data)).hexdigest() != next(expected)[0]:
                return False
    return True


async def _etag_matches(reader: SourceReader, version: ObjectToWrite, etag: str) -> bool:
    """Return True if the ETag is the file's MD5 or multipart MD5. With some encryption or providers, it is neither."""
    new, chunks, etag = version.entry, chunks_with_offsets(version.entry.chunks), etag.strip('"')
    size, is_multipart = choose_part_bytes(new.size), "-" in etag
    starts, total = range(0, new.size, size), hashlib.md5(usedforsecurity=False)
    if is_multipart and not etag.endswith(f"-{len(starts)}"):
        return False
    try:
        for start in starts:
            data = await read_source_file_range(reader, version, chunks, start, min(start + size, new.size))
            if is_multipart:
                data = (await to_thread(hashlib.md5, data, usedforsecurity=False)).digest()
            await to_thread(total.update, data)
    except UNREADABLE_ERRORS:  # the object may be the last good copy
        return False
    return total.hexdigest() == etag.partition("-")[0]
