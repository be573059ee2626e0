"""Composition: builds a new file version from ranges of existing versions, staged uploads and new bytes.

Small overwrites become patches (one command, no chunk). Any other file is assembled in an upload (``copy_ranges``).
"""

from collections import Counter
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import Final, TypeAlias

import msgspec

from raftfs import limits
from raftfs.common.disk.cached_reads import NotCached, if_cached, when_cached
from raftfs.errors import (
    Conflict,
    InvalidRequest,
    IsADirectory,
    Overloaded,
    Pruned,
    RaftfsError,
    TooLarge,
    UploadNotFound,
)
from raftfs.server.chunks import hash_chunk
from raftfs.server.service.authorization import has_role, require_role, require_version_access
from raftfs.server.service.files.patch_compaction import PatchCompactor, may_be_due_after, patch_series_fill_ratio
from raftfs.server.service.files.slices import Slice, open_slice
from raftfs.server.service.files.uploading.copy_ranges import RangeCopier, SourceRange
from raftfs.server.service.files.uploading.quota_allowance import UploadClaim
from raftfs.server.service.files.uploading.uploads import UploadProgress, UploadService
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import without_in_place
from raftfs.server.state.chunks.uploads import find_upload, load_upload
from raftfs.server.state.commands import (
    Command,
    CommitFile,
    CompleteMultipart,
    FileVersion,
    Patch,
    PatchFile,
    Result,
    SourceFile,
    UploadAbort,
    omit_unused_fields,
)
from raftfs.server.state.reads.entries import open_version
from raftfs.server.state.tables.patches import PatchedContent, find_patched

PATCHED_FILE_BYTES_MAX: Final = 256 * 1024**3  # patch compaction moves all chunks of a file in one command
COMPOSE_PATCHED_CHUNKS_MAX: Final = 32  # a source file with more patched chunks is compacted first


class StagedUpload(msgspec.Struct, frozen=True):
    """A part that consists of a named upload's entire content. Committing the new file consumes the upload."""

    upload: str


ComposePart: TypeAlias = Slice | StagedUpload | bytes
Composition: TypeAlias = tuple[CommitFile, Sequence[ComposePart]]
"""A command for the new file, still without size and content, and the parts that make up the file."""


CompleteCommand: TypeAlias = CommitFile | PatchFile
"""A command for the new file, with its content filled in."""


def _compose_fingerprint(command: CommitFile, parts: Sequence[ComposePart]) -> bytes:
    """Fingerprints are stored, so every release must compute the same one. This one omits no field up to ``lock``."""
    fields = omit_unused_fields(without_in_place(command))
    if command.lock is None and not (command.public or command.private):
        assert isinstance(fields, tuple)
        fields = (*fields, None)
    return hash_chunk(msgspec.msgpack.encode((fields, parts), order="deterministic"))


class FileComposer:
    """Builds files from parts, on the leader."""

    def __init__(self, copier: RangeCopier, compactor: PatchCompactor, uploads: UploadService) -> None:
        self._reader, self._proposer, self._sender = copier.reader, copier.proposer, copier.sender
        self._copier, self._compactor, self._uploads = copier, compactor, uploads

    async def compose(self, command: CommitFile, parts: Sequence[ComposePart], write: WriteOptions) -> Result:
        """Commit the file that ``command`` describes, with these parts as its content. Raises the errors of
        ``UploadService.put``; NotFound or UploadNotFound for a missing part; InvalidRequest for a range outside its
        file; and Conflict if the source files keep changing, or if a slice may select the wrong version."""
        request_hash = _compose_fingerprint(command, parts) if write.key else b""
        result = await self._try_patch_without_barrier(command, parts, request_hash, write)
        if result is None:
            result = await self.propose([(command, parts)], lambda ready: ready[0], request_hash, write)
        await self._proposer.await_ack_all_if_requested(write, result)
        return result

    async def complete_multipart(
        self, multipart_id: str, command: CommitFile, parts: Sequence[ComposePart], write: WriteOptions
    ) -> Result:
        """Like ``compose``, and end a multipart upload in the same command. Raises UploadNotFound if it has ended."""
        if any(isinstance(part, bytes) for part in parts):
            raise InvalidRequest("the parts of a multipart upload must be stored already", outcome="not_applied")

        def complete(ready: list[CompleteCommand]) -> CompleteMultipart:
            assert isinstance(ready[0], CommitFile), "only new bytes become patches"
            return CompleteMultipart(ready[0], multipart_id)

        request_hash = hash_chunk(_compose_fingerprint(command, parts) + multipart_id.encode())
        result = await self.propose([(command, parts)], complete, request_hash, write)
        await self._proposer.await_ack_all_if_requested(write, result)
        return result

    async def stage_copy(self, name: str, path: str, source: Slice, write: WriteOptions) -> UploadProgress:
        """Copy a slice into the named upload, which then holds its chunks. Raises the errors of ``compose``."""
        require_role("put", path)
        async with (
            self._uploads.take_exclusive_access(name),
            self._uploads.allowance.claim(path, name, write, source.length) as claim,
            self._uploads.acquire_upload_slot(write),
        ):
            for _ in range(limits.COMPOSE_TRIES_MAX - 1):
                with suppress(Conflict, Pruned):  # the source was compacted or deleted in the meantime
                    return await self._attempt_staged_copy(name, path, source, claim, write)
            return await self._attempt_staged_copy(name, path, source, claim, write)

    async def _attempt_staged_copy(
        self, name: str, path: str, source: Slice, claim: UploadClaim, write: WriteOptions
    ) -> UploadProgress:
        uploads = self._uploads
        await self._proposer.read_barrier_as_leader(write)
        await uploads.verifier.verify([name], write)
        (copied,) = await self._resolve_parts([source], [], write)
        earlier = self._reader.run_query(find_upload, name)
        length = copied.stop - copied.start
        if earlier is not None:
            if earlier.offset == length:  # this request may be a late duplicate, so the upload may be in use
                return uploads.peek_progress(name)
            await self._proposer.propose(UploadAbort(earlier.id), timeout_s=write.timeout_s)
        await self._compact_patched_sources([copied], self._proposer.timeout_s(write.timeout_s))
        if earlier is not None and earlier.path != path:  # the claim was for the upload that has just been aborted
            claim.path = path
            claim.size = 0
        await uploads.allowance.extend(claim, length)
        async with self._sender.memory.hold(3 * limits.CHUNK_BYTES):
            upload = await uploads.start(path, write, name)
            await self._copier.copy_to_upload(upload, [copied], write, limits.COMPOSE_WRITTEN_BYTES_MAX)
        progress = uploads.peek_progress(name)
        if progress.offset != length:
            raise Conflict(f"{source.path} changed while it was being copied", outcome="not_applied")
        return progress

    async def _try_patch_without_barrier(
        self, command: CommitFile, parts: Sequence[ComposePart], request_hash: bytes, write: WriteOptions
    ) -> Result | None:
        """Commit a small conditional overwrite in one round trip to the members. Return None, with nothing changed, if
        the request is of another kind or its version is not current here.

        This needs no read barrier: the state machine checks the version and the token again, and no error is derived
        from this node's possibly outdated state.
        """
        if command.if_match is None or command.imported is not None:
            return None
        stored_parts = [part for part in parts if not isinstance(part, bytes)]
        if not stored_parts or not all(_selects_current_version(part, command.path) for part in stored_parts):
            return None
        self._proposer.access.authorize(command)
        if not has_role("get", command.path):
            return None
        found = await when_cached(self._find_patch_target, command)
        if found is None:
            return None
        version, patched = found
        patch = _as_patch_command(command, parts, version)
        if patch is None or not self._is_patchable(version, patched):
            return None
        self._proposer.require_write_can_be_acked(write)
        try:
            result = await self._proposer.propose(
                patch, timeout_s=write.timeout_s, key=write.key, request_hash=request_hash
            )
        except Conflict:  # for example, a copy of the file has extended their common patch series
            return None
        if patched is None or may_be_due_after(patched, patch.patches):
            await when_cached(self._compactor.on_patch, command.path)
        return result

    def _find_patch_target(self, command: CommitFile) -> tuple[FileVersion, PatchedContent | None] | None:
        with self._reader.transaction():
            try:
                version = self._reader.run_query(open_version, command.path)
            except IsADirectory:
                return None
            if version is None or version.stat.revision != command.if_match:
                return None
            return version, self._reader.run_query(find_patched, version.content)

    async def propose(
        self,
        compositions: Sequence[Composition],
        command: Callable[[list[CompleteCommand]], Command],
        request_hash: bytes,
        write: WriteOptions,
    ) -> Result:
        """Compose several files and commit them with a single command, which ``command`` builds from their completed
        commands. ``request_hash`` is the fingerprint of the request."""
        self._proposer.access.authorize(command([file for file, _ in compositions]))
        result = await self._try_small_files_without_barrier(compositions, command, request_hash, write)
        if result is not None:
            return result
        tries = 0
        while True:
            await self._proposer.read_barrier_as_leader(write)
            # Check this first, because the sources of an earlier attempt may no longer exist.
            if (done := await when_cached(self._proposer.find_earlier_result, write, request_hash)) is not None:
                return done
            staged = (part.upload for _, parts in compositions for part in parts if isinstance(part, StagedUpload))
            await self._uploads.verifier.verify(staged, write)
            tries += 1
            try:
                # Patch only on the first attempt: of two files in a transaction, only one can extend a patch series.
                async with self._prepare_commands_with_content(compositions, write, may_patch=tries == 1) as ready:
                    result = await self._proposer.propose(
                        command(ready), timeout_s=write.timeout_s, key=write.key, request_hash=request_hash
                    )
            except Conflict, Pruned:  # a source changed in the meantime
                if tries == limits.COMPOSE_TRIES_MAX:
                    raise
            else:
                for one in ready:
                    if isinstance(one, PatchFile):
                        await when_cached(self._compactor.on_patch, one.file.path)
                return result

    async def _try_small_files_without_barrier(
        self,
        compositions: Sequence[Composition],
        command: Callable[[list[CompleteCommand]], Command],
        request_hash: bytes,
        write: WriteOptions,
    ) -> Result | None:
        """Commit files that fit into their command in one round trip to the members. Return None, with nothing changed,
        if they are larger or anything is in the way: no error is derived from a state that may be outdated.

        The commit replaces the read barrier. It succeeds only if this node still leads the term in which it has read
        the sources, and the state machine checks that those without a revision are still current.
        """
        term = self._proposer.caught_up_term
        if term is None or not _is_known_to_be_inline([part for _, parts in compositions for part in parts]):
            return None
        async with AsyncExitStack() as stack:
            try:
                self._proposer.access.require_valid_credentials(self._reader)
                preparation = self._prepare_commands_with_content(compositions, write, may_patch=False)
                ready = await stack.enter_async_context(preparation)
            except Overloaded:  # a second attempt would wait for the whole timeout again
                raise
            except RaftfsError:
                return None
            if self._proposer.caught_up_term != term:
                return None
            try:
                return await self._proposer.propose(
                    command(ready), timeout_s=write.timeout_s, key=write.key, request_hash=request_hash
                )
            except Conflict:  # a source has changed
                return None

    @asynccontextmanager
    async def _prepare_commands_with_content(
        self, compositions: Sequence[Composition], write: WriteOptions, *, may_patch: bool
    ) -> AsyncIterator[list[CompleteCommand]]:
        """Yield the commands with their content (inline, patches or an upload), to be proposed inside the ``with``
        block. If a source has changed by then, the proposal raises Conflict and composition must start over."""
        started, staged = list[int](), list[int]()
        async with self._uploads.acquire_upload_slot(write):
            try:
                ready, patch_budget = list[CompleteCommand](), limits.PATCH_BYTES_MAX if may_patch else 0
                for command, parts in compositions:
                    ready.append(
                        one := await self._attach_content(command, parts, started, staged, write, patch_budget)
                    )
                    patch_budget -= _patch_bytes(one.patches) if isinstance(one, PatchFile) else 0
                await self._sender.wait_for_replicas([*started, *staged])
                yield ready
            except BaseException:
                staged.clear()
                raise
            finally:
                for upload in (*started, *staged):
                    if self._reader.run_query(load_upload, upload) is not None:
                        self._uploads.abort(upload)

    async def _attach_content(
        self,
        command: CommitFile,
        parts: Sequence[ComposePart],
        started: list[int],
        staged: list[int],
        write: WriteOptions,
        patch_budget: int,
    ) -> CompleteCommand:
        """Return the command with its content: inline if it is small, as patches of up to ``patch_budget`` bytes, or
        else as an upload. Add new uploads to ``started``, and the uploads that the file consumes to ``staged``."""
        ranges = await self._resolve_parts(parts, staged, write)
        sources = {
            SourceFile(part.path, one.version.stat.revision): one.version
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
            pieces = [piece for one in ranges async for piece in self._copier.read(one, one.start, one.stop)]
            return msgspec.structs.replace(command, data=b"".join(pieces))
        timeout_s = self._proposer.timeout_s(write.timeout_s)
        is_noncurrent = command.imported is not None and command.imported.position > 0
        patches = _as_patches(parts, ranges) if len(sources) == 1 and not is_noncurrent else []
        if 0 < _patch_bytes(patches) <= patch_budget and await self._try_make_patchable(
            sources[command.sources[0]], timeout_s
        ):
            return PatchFile(command, patches)
        await self._compact_patched_sources(ranges, timeout_s)
        async with self._sender.memory.hold(3 * limits.CHUNK_BYTES):
            started.append(upload := await self._uploads.start(command.path, write))
            await self._copier.copy_to_upload(upload, ranges, write, limits.COMPOSE_WRITTEN_BYTES_MAX)
        return msgspec.structs.replace(command, upload=upload)

    async def _try_make_patchable(self, source: FileVersion, timeout_s: float) -> bool:
        """Return True if a version can be patched. If its existing patches prevent that, wait for their compaction."""
        if self._is_patchable(source, await when_cached(self._reader.run_query, find_patched, source.content)):
            return True
        await self._compactor.compact(source.content, timeout_s)
        return self._is_patchable(source, await when_cached(self._reader.run_query, find_patched, source.content))

    def _is_patchable(self, source: FileVersion, patched: PatchedContent | None) -> bool:
        if patched is None:
            return True
        return patched.accepts_more_patches(source.stat.size) and patch_series_fill_ratio(patched) < 2

    async def _compact_patched_sources(self, ranges: Sequence[SourceRange], timeout_s: float) -> None:
        """Compact the sources for which many patched chunks would have to be rewritten. Compaction does that work once
        for all copies of a source, and continues if the request ends."""
        lengths = Counter[int]()
        for one in ranges:
            lengths[one.version.content] += one.stop - one.start
        for content, length in lengths.items():
            while (patched := await when_cached(self._reader.run_query, find_patched, content)) is not None and (
                min(patched.chunks, length // limits.CHUNK_BYTES) > COMPOSE_PATCHED_CHUNKS_MAX
            ):
                await self._compactor.compact(content, timeout_s)
                if await when_cached(self._reader.run_query, find_patched, content) == patched:
                    break

    async def _resolve_parts(
        self, parts: Sequence[ComposePart], staged: list[int], write: WriteOptions
    ) -> list[SourceRange]:
        """Look up all parts in the same state, and add the ids of their uploads to ``staged``."""
        past = [(part.path, part.revision) for part in parts if isinstance(part, Slice) and part.revision is not None]
        if past:
            await self._proposer.access.require_visible_revisions("get-versions", past)

        def resolve_all() -> list[SourceRange]:
            uploads: list[int] = []
            with self._reader.transaction():
                ranges = [self._resolve_part(part, uploads, write) for part in parts]
            staged.extend(uploads)
            return ranges

        with suppress(NotCached):
            return if_cached(resolve_all)
        for part in parts:  # one by one, so that a missing page does not repeat the lookups of all parts
            await when_cached(self._resolve_part, part, [], write)
        return await when_cached(resolve_all)

    def _resolve_part(self, part: ComposePart, staged: list[int], write: WriteOptions) -> SourceRange:
        """Return the byte range of a part, after checking that the caller may read it."""
        if isinstance(part, bytes):
            return SourceRange.whole(0, len(part), part)
        if isinstance(part, StagedUpload):
            upload = self._reader.run_query(find_upload, part.upload)
            if upload is None:
                raise UploadNotFound(f"there is no upload {part.upload}", outcome="not_applied")
            self._proposer.access.authorize(UploadAbort(upload.id))
            staged.append(upload.id)
            return SourceRange.whole(upload.id, upload.offset)
        require_role("get" if part.revision is None else ("get", "get-versions"), part.path)
        version = open_slice(self._reader, part)
        if part.revision is not None:
            require_version_access(self._reader, version.stat, "get-versions")
        size = version.stat.size
        stop = size if part.length is None else part.offset + part.length
        if not part.offset <= stop <= size:
            raise InvalidRequest(
                f"the range from {part.offset} to {stop} is outside {part.path}, which has {size} bytes",
                outcome="not_applied",
            )
        return SourceRange(version, part.offset, stop)


def _is_known_to_be_inline(parts: Sequence[ComposePart]) -> bool:
    size = 0
    for part in parts:
        if isinstance(part, bytes):
            size += len(part)
        elif isinstance(part, Slice) and part.length is not None:
            size += part.length
        else:
            return False
    return size <= limits.INLINE_BYTES_MAX


def _selects_current_version(part: ComposePart, path: str) -> bool:
    return isinstance(part, Slice) and part.path == path and part.revision is None and part.version is msgspec.UNSET


def _as_patch_command(command: CommitFile, parts: Sequence[ComposePart], version: FileVersion) -> PatchFile | None:
    """Return the command that stores ``parts`` as patches, or None if they are not a valid small overwrite. Each part
    must be new bytes or a slice of ``version``."""
    ranges = []
    for part in parts:
        if isinstance(part, bytes):
            ranges.append(SourceRange.whole(0, len(part), part))
            continue
        assert isinstance(part, Slice)
        stop = version.stat.size if part.length is None else part.offset + part.length
        if not part.offset <= stop <= version.stat.size:
            return None
        ranges.append(SourceRange(version, part.offset, stop))
    size = sum(one.stop - one.start for one in ranges)
    patches = _as_patches(parts, ranges)
    if size <= limits.INLINE_BYTES_MAX or not 0 < _patch_bytes(patches) <= limits.PATCH_BYTES_MAX:
        return None
    source = SourceFile(command.path, version.stat.revision)
    return PatchFile(msgspec.structs.replace(command, size=size, sources=[source]), patches)


def _as_patches(parts: Sequence[ComposePart], ranges: Sequence[SourceRange]) -> list[Patch]:
    """Return the new bytes as patches if the parts only overwrite a current file without shifting its other bytes.
    Otherwise, or if the file is too large for patches, return an empty list."""
    patches, at = list[Patch](), 0
    for part, one in zip(parts, ranges, strict=True):
        if isinstance(part, bytes):
            patches += [Patch(at, part)] if part else []
        elif isinstance(part, StagedUpload) or part.revision is not None or (one.start != at and one.start < one.stop):
            return []
        at += one.stop - one.start
    return patches if at <= PATCHED_FILE_BYTES_MAX else []


def _patch_bytes(patches: Sequence[Patch]) -> int:
    return sum(len(patch.data) for patch in patches)
