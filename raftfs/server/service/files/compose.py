"""Composition: builds a new file version from ranges of existing versions, staged uploads and new bytes.

Overwriting a few bytes of a file produces patches, which need one command and no chunk. Any other file is assembled in
an upload (``copy_ranges``).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import TypeAlias

import msgspec

from raftfs import limits
from raftfs.errors import Conflict, InvalidRequest, NotFound, Pruned, TooLarge, UploadNotFound
from raftfs.server.chunks import hash_chunk
from raftfs.server.service.authorization import require
from raftfs.server.service.files.copy_ranges import Filling, Range
from raftfs.server.service.files.patch_compaction import Folder, fullness
from raftfs.server.service.files.uploads import Uploads
from raftfs.server.service.options import WriteOptions
from raftfs.server.state import (
    Command,
    CommitFile,
    FileVersion,
    Patch,
    PatchFile,
    Result,
    Source,
    UploadAbort,
)
from raftfs.server.state.storage.patches import PATCHES_SINCE


class Slice(msgspec.Struct, frozen=True):
    """A byte range of the file at a normalized path. ``length``: None for the rest of the file. ``revision``: None for
    the version that is current when the new file is committed."""

    path: str
    offset: int = 0
    length: int | None = None
    revision: int | None = None


class Held(msgspec.Struct, frozen=True):
    """The entire content of the named upload, which ends when the new file is committed."""

    upload: str


Part: TypeAlias = Slice | Held | bytes
Composition: TypeAlias = tuple[CommitFile, Sequence[Part]]
"""A command for the new file, still without size and content, and the parts that make up the file."""


Ready: TypeAlias = CommitFile | PatchFile
"""A command for the new file, with its content filled in."""


class Composer:
    """Builds files from parts, on the leader."""

    def __init__(self, filling: Filling, folder: Folder, uploads: Uploads) -> None:
        self._reader, self._proposer, self._sender = filling.reader, filling.proposer, filling.sender
        self._filling, self._folder, self._uploads = filling, folder, uploads

    async def compose(self, command: CommitFile, parts: Sequence[Part], write: WriteOptions) -> Result:
        """Commit the file that ``command`` describes, with these parts as its content. Raises the errors of
        ``Uploads.put``; NotFound or UploadNotFound for a missing part; InvalidRequest for a range outside its file; and
        Conflict if the source files keep changing."""
        mark = hash_chunk(msgspec.msgpack.encode((command, parts), order="deterministic")) if write.key else b""
        result = await self.propose([(command, parts)], lambda ready: ready[0], mark, write)
        await self._proposer.await_ack(write, result)
        return result

    async def propose(
        self, asked: Sequence[Composition], command: Callable[[list[Ready]], Command], mark: bytes,
        write: WriteOptions,
    ) -> Result:  # fmt: skip
        """Compose several files and commit them with a single command, which ``command`` builds from their completed
        commands. ``request_hash`` is the fingerprint of the request."""
        self._proposer.access.allow(command([file for file, _ in asked]))
        tries = 0
        while True:
            await self._proposer.make_current(write)
            # Check this first, because the sources of an earlier attempt may no longer exist.
            if (done := self._proposer.recall(write, mark)) is not None:
                return done
            held = (part.upload for _, parts in asked for part in parts if isinstance(part, Held))
            await self._uploads.resumed.verify(held, write)
            tries += 1
            try:
                # Patch only on the first attempt: of two files in a transaction, only one can extend a patch series.
                async with self._completed(asked, write, may_patch=tries == 1) as ready:
                    result = await self._proposer.propose(
                        command(ready), timeout_s=write.timeout_s, key=write.key, mark=mark
                    )
            except (Conflict, Pruned):  # a source changed in the meantime
                if tries == limits.COMPOSE_TRIES_MAX:
                    raise
            else:
                for one in ready:
                    if isinstance(one, PatchFile):
                        self._folder.note_patch(one.file.path)
                return result

    @asynccontextmanager
    async def _completed(
        self, asked: Sequence[Composition], write: WriteOptions, *, may_patch: bool
    ) -> AsyncIterator[list[Ready]]:
        """Yield the commands with their content (inline, patches or an upload), to be proposed inside the ``with``
        block. If a source has changed by then, the proposal raises Conflict and composition must start over."""
        begun, held = list[int](), list[int]()
        async with self._uploads.slot(write):
            try:
                ready, room = list[Ready](), limits.PATCH_BYTES_MAX if may_patch else 0
                for command, parts in asked:
                    ready.append(one := await self._complete(command, parts, begun, held, write, room))
                    room -= _length(one.patches) if isinstance(one, PatchFile) else 0
                await self._sender.wait_for_copies([*begun, *held])
                yield ready
            except BaseException:
                held.clear()
                raise
            finally:
                for upload in (*begun, *held):
                    if self._reader.upload(upload) is not None:
                        self._uploads.abort(upload)

    async def _complete(
        self, command: CommitFile, parts: Sequence[Part], begun: list[int], held: list[int], write: WriteOptions,
        patch_room: int,
    ) -> Ready:  # fmt: skip
        """Return the command with its content: inline if it is small, as patches of up to ``patch_budget`` bytes, or
        else as an upload. Add new uploads to ``started``, and the uploads that the file consumes to ``staged``."""
        with self._reader.snapshot():
            ranges = [self._open(part, held) for part in parts]
        sources = {
            Source(part.path, one.version.stat.revision): one.version
            for part, one in zip(parts, ranges, strict=True)
            if isinstance(part, Slice) and part.revision is None
        }
        size = sum(one.stop - one.start for one in ranges)
        if size > limits.FILE_BYTES_MAX:
            raise TooLarge(
                f"a file can have at most {limits.FILE_BYTES_MAX} bytes, but this one would have {size}",
                outcome="not_applied",
            )
        command = msgspec.structs.replace(command, size=size, sources=[*sources])
        if size <= limits.INLINE_BYTES_MAX:
            pieces = [piece for one in ranges async for piece in self._filling.read(one, one.start, one.stop)]
            return msgspec.structs.replace(command, data=b"".join(pieces))
        timeout_s = self._proposer.timeout_s(write.timeout_s)
        patches = _as_patches(parts, ranges) if len(sources) == 1 else []
        if 0 < _length(patches) <= patch_room and await self._takes_patches(sources[command.sources[0]], timeout_s):
            return PatchFile(command, patches)
        await self._fold_sources(ranges, timeout_s)
        async with self._sender.memory.take(3 * limits.CHUNK_BYTES):
            begun.append(upload := await self._uploads.begin(command.path, write))
            await self._filling.fill(upload, ranges, write, limits.COMPOSE_WRITTEN_BYTES_MAX)
        return msgspec.structs.replace(command, upload=upload)

    async def _takes_patches(self, source: FileVersion, timeout_s: float) -> bool:
        """Return True if a version can be patched. If its existing patches prevent that, wait for their compaction."""
        if self._reader.applied().version < PATCHES_SINCE:
            return False

        def is_free() -> bool:
            patched = self._reader.patched(source.content)
            return patched is None or (patched.goes_on(source.stat.size) and fullness(patched) < 2)

        if not is_free():
            await self._folder.fold(source.content, timeout_s)
        return is_free()

    async def _fold_sources(self, ranges: Sequence[Range], timeout_s: float) -> None:
        """Compact the sources for which many patched chunks would have to be rewritten. Compaction does that work once
        for all copies of a source, and continues if the request ends."""
        lengths = Counter[int]()
        for one in ranges:
            lengths[one.version.content] += one.stop - one.start
        for content, length in lengths.items():
            while (patched := self._reader.patched(content)) is not None and (
                min(patched.chunks, length // limits.CHUNK_BYTES) > limits.COMPOSE_PATCHED_CHUNKS_MAX
            ):
                await self._folder.fold(content, timeout_s)
                if self._reader.patched(content) == patched:
                    break

    def _open(self, part: Part, held: list[int]) -> Range:
        """Return the byte range of a part, after checking that the caller may read it."""
        if isinstance(part, bytes):
            return Range.whole(0, len(part), part)
        if isinstance(part, Held):
            upload = self._reader.find_upload(part.upload)
            if upload is None:
                raise UploadNotFound(f"there is no upload {part.upload}", outcome="not_applied")
            self._proposer.access.allow(UploadAbort(upload.id))
            held.append(upload.id)
            return Range.whole(upload.id, upload.offset)
        require("reader", part.path)
        version = self._reader.open(part.path, part.revision)
        if version is None:
            raise NotFound(f"{part.path} does not exist", outcome="not_applied")
        size = version.stat.size
        stop = size if part.length is None else part.offset + part.length
        if not part.offset <= stop <= size:
            raise InvalidRequest(
                f"the range from {part.offset} to {stop} is outside {part.path}, which has {size} bytes",
                outcome="not_applied",
            )
        return Range(version, part.offset, stop)


def _as_patches(parts: Sequence[Part], ranges: Sequence[Range]) -> list[Patch]:
    """Return the new bytes as patches if all other bytes keep their offsets in a current file. Otherwise, or if the
    file is too large for patches, return an empty list."""
    patches, at = list[Patch](), 0
    for part, one in zip(parts, ranges, strict=True):
        if isinstance(part, bytes):
            patches += [Patch(at, part)] if part else []
        elif isinstance(part, Held) or part.revision is not None or (one.start != at and one.start < one.stop):
            return []
        at += one.stop - one.start
    return patches if at <= limits.PATCHED_FILE_BYTES_MAX else []


def _length(patches: Sequence[Patch]) -> int:
    return sum(len(patch.data) for patch in patches)
