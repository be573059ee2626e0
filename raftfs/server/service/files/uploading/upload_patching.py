"""Builds an upload from another one and the writes of a program into bytes that it had already sent.

Each request rewrites about one chunk and references the others, so a file can have any number of patches.
"""

from contextlib import suppress
from typing import NamedTuple

from raftfs import limits
from raftfs.common.protocol.patch_encoding import decode_patches
from raftfs.errors import Conflict, InvalidRequest, UploadNotFound
from raftfs.server.service.authorization import require_role, require_upload_access
from raftfs.server.service.files.uploading.copy_ranges import RangeCopier, SourceRange
from raftfs.server.service.files.uploading.uploads import UploadProgress, UploadService
from raftfs.server.service.options import WriteOptions
from raftfs.server.state.chunks.uploads import find_upload
from raftfs.server.state.commands import UploadAbort


class UploadRange(NamedTuple):
    name: str
    start: int
    stop: int


class UploadPatcher:
    def __init__(self, copier: RangeCopier, uploads: UploadService) -> None:
        self._copier = copier
        self._uploads = uploads

    async def append(
        self, name: str, path: str, source: UploadRange, patches: bytes, write: WriteOptions
    ) -> UploadProgress:
        """Add the patched range to the upload ``name``, at the same offset. A retry continues where the earlier request
        ended. Raises InvalidRequest, UploadNotFound, Conflict if the upload is too short, and the errors of ``put``."""
        require_role("put", path)
        async with (
            self._uploads.take_exclusive_access(name),
            self._uploads.allowance.claim(path, name, write, source.stop),
            self._uploads.acquire_upload_slot(write),
        ):
            for _ in range(limits.COMPOSE_TRIES_MAX - 1):
                with suppress(Conflict):  # a command of an earlier request was still in the log
                    return await self._attempt(name, path, source, patches, write)
            return await self._attempt(name, path, source, patches, write)

    async def _attempt(
        self, name: str, path: str, source: UploadRange, patches: bytes, write: WriteOptions
    ) -> UploadProgress:
        copier = self._copier
        await copier.proposer.read_barrier_as_leader(write)
        await self._uploads.verifier.verify([source.name, name], write)
        original = copier.reader.run_query(find_upload, source.name)
        if original is None:
            raise UploadNotFound(f"there is no upload {source.name}", outcome="not_applied")
        copier.proposer.access.authorize(UploadAbort(original.id))  # as for a part of a composed file
        if source.stop > original.offset:
            raise InvalidRequest(f"the upload {source.name} has only {original.offset} bytes", outcome="not_applied")
        existing = copier.reader.run_query(find_upload, name)
        offset = 0
        if existing is not None:
            require_upload_access(existing.path)
            offset = existing.offset
        if offset < source.start:
            raise Conflict(f"the upload is at offset {offset}, not at {source.start}", outcome="not_applied")
        whole = SourceRange.whole(original.id, original.offset)
        await copier.sender.wait_for_replicas([original.id])
        async with copier.sender.memory.hold(4 * limits.CHUNK_BYTES):
            patched = await self._read_patched_end(whole, source, patches)
            first = source.stop - len(patched)
            rest = patched[max(0, offset - first) :]
            ranges = [SourceRange(whole.version, min(offset, first), first), SourceRange.whole(0, len(rest), rest)]
            upload = await self._uploads.start(path, write, name, existing)
            await copier.copy_to_upload(upload, ranges, write, limits.COMPOSE_WRITTEN_BYTES_MAX, offset)
        return self._uploads.peek_progress(name)

    async def _read_patched_end(self, whole: SourceRange, source: UploadRange, patches: bytes) -> bytes:
        """Return the bytes of the range from its first patch on."""
        decoded = list(decode_patches(patches, max(source.start, source.stop - limits.CHUNK_BYTES), source.stop))
        if not decoded:
            return b""
        first = decoded[0][0]
        data = bytearray()
        async for piece in self._copier.read(whole, first, source.stop):
            data += piece
        for offset, patch in decoded:
            data[offset - first : offset - first + len(patch)] = patch
        return bytes(data)
