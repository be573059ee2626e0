"""Composition: a new version of a file, made of ranges of existing versions, the bytes of uploads, and new bytes.

A file that is another one with a few bytes overwritten gets patches: one command, and no chunk. Every other one is put
together in an upload (``filling``).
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
    """A range of a file: ``length`` bytes from ``offset`` on (None: up to the end) of the file at a normal path, as it
    was at ``revision`` (None: as it is when the new file appears)."""

    path: str
    offset: int = 0
    length: int | None = None
    revision: int | None = None


class Held(msgspec.Struct, frozen=True):
    """All bytes of the upload with this name. The upload ends when the new file has them."""

    upload: str


Part: TypeAlias = Slice | Held | bytes
Composition: TypeAlias = tuple[CommitFile, Sequence[Part]]
"""A command for the new file, whose size and content are still missing, and the parts of which the file is made."""


Ready: TypeAlias = CommitFile | PatchFile
"""A command for the new file that has its content."""


class Composer:
    """Makes files out of parts, on the leader."""

    def __init__(self, filling: Filling, folder: Folder, uploads: Uploads) -> None:
        self._reader, self._proposer, self._sender = filling.reader, filling.proposer, filling.sender
        self._filling, self._folder, self._uploads = filling, folder, uploads

    async def compose(self, command: CommitFile, parts: Sequence[Part], write: WriteOptions) -> Result:
        """Make the file that ``command`` describes, except for size and content, out of these parts. Raises as
        ``Files.put``; also NotFound and UploadNotFound for a part that does not exist, InvalidRequest for a range
        outside its file, and Conflict if the files of which it is made change all the time."""
        mark = hash_chunk(msgspec.msgpack.encode((command, parts), order="deterministic")) if write.key else b""
        result = await self.propose([(command, parts)], lambda ready: ready[0], mark, write)
        await self._proposer.await_ack(write, result)
        return result

    async def propose(
        self, asked: Sequence[Composition], command: Callable[[list[Ready]], Command], mark: bytes,
        write: WriteOptions,
    ) -> Result:  # fmt: skip
        """Compose the files in ``asked``, and propose a single command that makes all of them. ``command``: builds it
        from the files' own commands, which have their content by then. Returns its result. ``mark``: the fingerprint of
        the request."""
        self._proposer.access.allow(command([file for file, _ in asked]))
        tries = 0
        while True:
            await self._proposer.make_current(write)
            # asked first, as the sources of an earlier try may be gone
            if (done := self._proposer.recall(write, mark)) is not None:
                return done
            held = (part.upload for _, parts in asked for part in parts if isinstance(part, Held))
            await self._uploads.resumed.verify(held, write)
            tries += 1
            try:
                # Patches only at first: of two files of a transaction, only one could continue those of their source.
                async with self._completed(asked, write, may_patch=tries == 1) as ready:
                    result = await self._proposer.propose(
                        command(ready), timeout_s=write.timeout_s, key=write.key, mark=mark
                    )
            except (Conflict, Pruned):  # a source has changed meanwhile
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
        """Yield the completed commands, to be proposed inside the ``with`` block: each has its bytes, or an upload that
        holds them. If a source has changed by then, the proposal raises Conflict, and the files must be composed
        anew."""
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
        """Return the command with its content: the bytes themselves if they are few, patches of up to ``patch_room``
        bytes, or else an upload. New uploads are added to ``begun``, those that the file uses up to ``held``."""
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
        """Return True if a version can get patches. If those that it has are in the way, wait until they are folded."""
        if self._reader.applied().version < PATCHES_SINCE:
            return False

        def is_free() -> bool:
            patched = self._reader.patched(source.content)
            return patched is None or (patched.goes_on(source.stat.size) and fullness(patched) < 2)

        if not is_free():
            await self._folder.fold(source.content, timeout_s)
        return is_free()

    async def _fold_sources(self, ranges: Sequence[Range], timeout_s: float) -> None:
        """Fold the sources of which many patched chunks would have to be written anew: that is done once for all their
        copies, and goes on if the request ends."""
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
        """Return the bytes of a part, after checking the caller's right to read them."""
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
    """Return the new bytes of a file whose other bytes keep the place that they have in a present file. Empty for every
    other file, and for one that is too long for patches."""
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
