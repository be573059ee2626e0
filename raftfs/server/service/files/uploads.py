"""Uploads: data on their way to becoming a file, or the new end of one.

All data take the same way: an upload is begun, bodies are added to it, each behind the one before, and the command that
makes its bytes visible finishes it. A plain write does all that in one request. An upload with a name outlives its
requests: the replicated state has all that is needed to continue it, even at another leader.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from typing import Final, TypeAlias

import msgspec

from raftfs import errors, limits, paths
from raftfs.net.stall_timeout import stall_timeout
from raftfs.net.tokens import part_name
from raftfs.server.service.authorization import require, require_upload
from raftfs.server.service.context import Context
from raftfs.server.service.files.append_compaction import AppendCompactor
from raftfs.server.service.files.body import Body
from raftfs.server.service.files.chunk_writer import ChunkSender, ChunkWriter, Content, Piece, ended_early, put_together
from raftfs.server.service.files.resumed_uploads import ResumedUploads
from raftfs.server.service.lru import remember
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer, check, fingerprint, under_lease
from raftfs.server.service.workers import WeightedSemaphore
from raftfs.server.state.commands import (
    Append,
    Code,
    CommitFile,
    Result,
    Stat,
    UploadAbort,
    UploadBegin,
    UploadPlan,
    UploadState,
)

_log = logging.getLogger(__name__)
NO_UPLOAD: Final = 0
"""An id that no upload has."""

Commit: TypeAlias = CommitFile | Append
"""Commands that make bytes visible."""


class Progress(msgspec.Struct, frozen=True):
    """The progress of an upload."""

    name: str
    offset: int  # bytes that are durable
    size: int | None  # of the whole file; None if only the last request will tell
    note: str = ""  # Upload-Metadata of tus, as the client sent it
    expires_at_ms: int | None = None  # None for an upload that has become a file
    file: Stat | None = None  # the file that it has become


class Uploads:
    """Receives the data of files, on the leader. Unless the outcome is unknown, nothing is visible after an error.
    Errors are those of ``put``, and UploadNotFound for an upload that was aborted or has expired."""

    def __init__(
        self,
        context: Context,
        proposer: Proposer,
        sender: ChunkSender,
        compactor: AppendCompactor,
        resumed: ResumedUploads,
    ) -> None:
        self.resumed = resumed
        self._proposer, self._sender, self._compactor = proposer, sender, compactor
        self._background, self._reader = context.background, context.reader
        self._expiry_ms = round(context.config.upload_expiry_s * 1000)  # how long an upload waits for its next body
        self.slots = WeightedSemaphore(limits.UPLOADS_AT_ONCE_MAX)
        self._waiting = 0  # requests that wait for one of the ``slots``
        # upload's name → the body that its last request sends, and an event that is set when that request ends
        self._requests: dict[str, tuple[Body | None, asyncio.Event]] = {}
        # upload's id → offset, and the SHA-256 of the bytes before it
        self._hashes: dict[int, tuple[int, hashlib._Hash]] = {}

    def __repr__(self) -> str:
        return f"<Uploads, {len(self._requests)} under way, {self._waiting} waiting>"

    # For all uploads

    async def begin(
        self, path: str, write: WriteOptions, name: str | None = None, present: UploadState | None = None
    ) -> int:
        """Return the id of an upload, and begin it unless it exists (``present``)."""
        if present is None:
            command = UploadBegin(path, self._expiry_ms, name)
            present = (await self._proposer.propose(command, timeout_s=write.timeout_s)).upload
            assert present is not None, "the state machine answers this command with an upload"
            if name is not None and not present.offset:
                self.resumed.note_intact(present.id)
        return present.id

    async def finish(self, upload: int, command: Commit, write: WriteOptions, sha256: bytes | None = None) -> Result:
        """Make the upload's bytes visible, unless the command has its own."""
        if command.data is None:
            command = msgspec.structs.replace(command, upload=upload)
            await self._sender.wait_for_copies([upload])
        try:
            result = await self._proposer.submit(command, write, sha256=sha256)
        except (errors.UploadNotFound, errors.Conflict) as error:
            raise ended_early(error) from error
        if result.replayed or command.upload is None:  # then the upload was not used
            self.abort(upload)
        return result

    def abort(self, upload: int | asyncio.Task[int]) -> None:
        """Abort an upload in the background, even if it is only being begun. If that fails, the upload will expire."""

        async def work() -> None:
            try:
                await self._proposer.propose(UploadAbort(upload if isinstance(upload, int) else await upload))
            except errors.RaftfsError as error:
                _log.debug("could not abort an upload, which will expire instead: %s", error)

        self._background.spawn(work(), "abort of an upload")

    # Writing and appending to files

    async def put(
        self, command: Commit, body: Body, write: WriteOptions, *, sha256: bytes | None = None, name: str | None = None,
        more: bool = False, size: int | None = None,
    ) -> Result:  # fmt: skip
        """Make the body the content of a new version, or append it to a file. All of it becomes visible at one instant,
        or nothing does. ``command``: the write without size and content. ``sha256``: the announced digest.

        ``name``: name of the upload, which is then kept if the body breaks off; the body may be the rest of it.
        ``more``: the file does not end with this body; ``size`` is its size, if that is known. Then the result has the
        upload instead of a file, unless this write was carried out before.

        Raises the error with which the command is refused, IncompleteBody, DigestMismatch, TooLarge, Overloaded,
        StorageFull, KeyReused, Unavailable, NotLeader, UnknownOutcome, and Conflict if the upload does not end where
        the body begins.
        """
        self._proposer.require_leader()
        self._proposer.access.allow(command)
        body.bound(body.size_max)
        async with nullcontext() if name is None else self.turn(name, body):
            is_part = more or body.start > 0
            head = b"" if is_part else await body.head(limits.INLINE_BYTES_MAX)
            if body.ended and not is_part:
                result = await self._put_inline(command, head, sha256, write)
            else:
                result = await self._put_chunks(command, body, sha256, write, name, head, more=more, size=size)
        if isinstance(command, Append) and result.stat is not None and not result.replayed:
            self._compactor.note_append(result.stat.inode, result.stat.size, body.total)
        if result.stat is not None:
            await self._proposer.await_ack(write, result)
        return result

    async def _put_inline(self, command: Commit, data: bytes, sha256: bytes | None, write: WriteOptions) -> Result:
        """Write a small body: its bytes are stored in the log and the state."""
        self._proposer.require_ack(write)
        if sha256 is not None:
            check_digest("sha-256", hashlib.sha256(data).digest(), sha256)
        command = msgspec.structs.replace(command, size=len(data), data=data)
        return await self._proposer.submit(command, write, sha256=sha256)

    async def _put_chunks(
        self, command: Commit, body: Body, sha256: bytes | None, write: WriteOptions, name: str | None,
        head: bytes, *, more: bool, size: int | None,
    ) -> Result:  # fmt: skip
        """Write a body that is too long for the log, or a part of a file, into an upload; finish it if it is
        complete."""
        size = size if more else body.size
        if write.key is not None or name is not None:
            await self._proposer.make_current(write)
        if (replayed := self._replay(command, size, sha256, write)) is not None:
            return replayed
        await self.resumed.verify([] if name is None else [name], write)
        present = None if name is None else self._reader.find_upload(name)
        if present is not None:
            require_upload(present.path)
        require_offset(present, body)
        await self._refuse_early(command, size, sha256, write)
        async with self.slot(write):
            # The upload is begun while the first chunk is on its way. It is a background task: if this call is
            # cancelled before the id is known, the upload must still be aborted.
            upload = self._background.spawn(self.begin(command.path, write, name, present), f"upload to {command.path}")
            try:
                sum = None if sha256 is None else await self._hash_received(present)
                found = await ChunkWriter(
                    self._sender,
                    body,
                    write,
                    upload,
                    tail=self._tail(present),
                    file_size=size,
                    keep=name is not None,
                    sum=sum,
                ).run(head)
                if name is not None and more:
                    if sum is not None:
                        remember(self._hashes, found, (body.total, sum), limits.UPLOADS_AT_ONCE_MAX)
                    return Result(Code.OK, 0, upload=self._find(name))
                if sum is not None and sha256 is not None:
                    check_digest("sha-256", sum.digest(), sha256)
                return await self.finish(found, msgspec.structs.replace(command, size=body.total), write, sha256)
            except BaseException as error:
                if name is None or is_final(error):
                    self.abort(upload)
                raise

    async def _hash_received(self, present: UploadState | None) -> hashlib._Hash:
        """Return the SHA-256 of the bytes that the upload has. If another leader received some of them, they are read
        again; a request that times out meanwhile leaves its progress to the next one."""
        if present is None:
            return hashlib.sha256()
        offset, sha256 = self._hashes.get(present.id, (0, hashlib.sha256()))
        sha256 = sha256.copy()
        while offset < present.offset:
            pieces = self._reader.pieces(present.id, offset - limits.CHUNK_BYTES + 1, offset + 1)
            if not pieces:
                raise errors.UploadNotFound("the upload was aborted, or has expired", outcome="not_applied")
            start, ref = pieces[-1]
            await self._sender.add_to(sha256, (await self._sender.get(ref))[offset - start :])
            offset = start + ref.length
            remember(self._hashes, present.id, (offset, sha256.copy()), limits.UPLOADS_AT_ONCE_MAX)
        return sha256

    def _tail(self, upload: UploadState | None) -> list[Piece]:
        """Return the upload's chunks behind the last multiple of CHUNK_BYTES."""
        return (
            [] if upload is None else self._reader.pieces(upload.id, upload.offset - upload.offset % limits.CHUNK_BYTES)
        )

    def _replay(self, command: Commit, size: int | None, sha256: bytes | None, write: WriteOptions) -> Result | None:
        """Return the earlier result under this key, so that a retry need not send its bytes again."""
        found = None if write.key is None else self._reader.outcome(write.key)
        if found is None:
            return None
        if size is None:
            if found[1].stat is None or isinstance(command, Append):
                return None  # only the commit shows whether it is the same request
            size = found[1].stat.size
        return self._proposer.recall(write, fingerprint(msgspec.structs.replace(command, size=size), sha256))

    async def _refuse_early(self, command: Commit, size: int | None, sha256: bytes | None, write: WriteOptions) -> None:
        """Refuse a write before its bytes are sent, if its commit would be refused.

        The state of this node is only a hint. If that state may refuse the commit, the state machine is asked, by
        committing an upload that cannot exist. It answers with the refusal, and remembers that under the key; or it
        reports that the upload is missing, which means that nothing else is wrong.
        """
        if size is None or not self._looks_refused(command):
            return
        command = msgspec.structs.replace(command, size=size, upload=NO_UPLOAD)
        with suppress(errors.UploadNotFound):
            await self._proposer.submit(command, write, sha256=sha256)

    def _looks_refused(self, command: Commit) -> bool:
        """Return True if the state of this node may refuse the command. Always the case with quotas, which depend on
        the size."""
        present, above = self._reader.stat(command.path), self._reader.stat(paths.split(command.path)[0])
        if isinstance(command, Append):
            refused = command.offset not in (None, 0 if present is None else present.size)
            refused |= present is None and not command.create
        else:
            refused = present is not None and command.if_absent
        if present is not None:
            refused |= present.is_directory
        else:
            refused |= not command.parents if above is None else not above.is_directory
        refused |= command.if_match not in (None, present and present.revision)
        return refused or self._reader.has_quotas() or self._reader.is_read_only()

    # Bytes for a later transaction, which makes files of them; their paths may differ from that of the upload

    async def stage(self, name: str, path: str, body: Body, write: WriteOptions) -> Progress:
        """Put a body, or the rest of one, into the upload of this name. It does not become a file until a transaction
        takes it."""
        write = msgspec.structs.replace(write, key=None)  # the key belongs to the transaction
        await self.put(CommitFile(paths.normalize(path), 0), body, write, name=name, more=True)
        return self.peek(name)

    async def stage_many(self, name: str, path: str, contents: Sequence[bytes], write: WriteOptions) -> None:
        """As ``stage`` for several small contents, which go into uploads of their own: ``part_name(name, 0)`` and so
        on. Repeating it does no harm."""
        path = paths.normalize(path)
        require("writer", path)
        async with self.turn(name):
            await self._proposer.make_current(write)
            await self.resumed.verify((part_name(name, number) for number in range(len(contents))), write)
            missing = list[Content]()
            with self._reader.snapshot():
                for number, data in enumerate(contents):
                    upload = self._reader.find_upload(part := part_name(name, number))
                    if upload is not None:
                        require_upload(upload.path)
                    if upload is None or upload.offset != len(data):
                        require_offset(upload, Body(data, len(data)))
                        missing.append(Content(part, upload, data))
            if missing:
                async with self.slot(write):
                    await put_together(
                        self._sender, missing, write, lambda one: self.begin(path, write, one.name, one.upload)
                    )

    # Uploads with a plan, which says what file they will become: the last byte makes the file. That is decided once,
    # under an idempotency key made of the upload's name, and remembered like any outcome, so a client that has not got
    # the answer can ask again. If the file is refused, the upload ends, and every later request for it gets the same
    # refusal.

    async def create(self, path: str, plan: UploadPlan, name: str, write: WriteOptions) -> Progress:
        """Begin an upload of ``plan.size`` bytes to the path. A client that knows ``name`` may write to it, so it must
        be impossible to guess. Under an idempotency key that was used before, the earlier upload is returned."""
        self._proposer.require_leader()
        path = paths.normalize(path)
        # The key belongs to the beginning of the upload, so the outcome of this check must not be stored under it.
        await self._refuse_early(_file(path, plan), plan.size, None, msgspec.structs.replace(write, key=None))
        result = await self._proposer.submit(UploadBegin(path, self._expiry_ms, name, plan), write)
        assert result.upload is not None, "the state machine answers this command with an upload"
        require_upload(result.upload.path)  # an upload of this name may have existed before
        return await self._progress(result.upload, write)

    async def append(
        self, name: str, body: Body, write: WriteOptions, *, algorithm: str = "", digest: bytes = b""
    ) -> Progress:
        """Add a body, which must begin where the upload ends (Conflict). If the body breaks off, the bytes that came
        are kept; if there is a ``digest`` (by an ``algorithm`` of hashlib), all bytes count or none."""
        async with self.turn(name, body):
            now = await self._current_progress(name, write)
            require_offset(now, body)
            body.bound(body.size_max if now.size is None else now.size)
            upload = self._reader.find_upload(name)
            if upload is None:  # it is finished already, and this body adds nothing
                return now
            sum = hashlib.new(algorithm) if algorithm else None
            verify = None if sum is None else lambda: check_digest(algorithm, sum.digest(), digest)
            write = _as_planned(upload, write)
            async with self.slot(write):
                known = self._background.spawn(self.begin(upload.path, write, name, upload), f"upload to {upload.path}")
                await ChunkWriter(
                    self._sender,
                    body,
                    write,
                    known,
                    tail=self._tail(upload),
                    file_size=body.size_max,
                    keep=True,
                    sum=sum,
                    verify=verify,
                ).run()
            return await self._progress(self._reader.find_upload(name) or upload, write)

    async def _progress(self, upload: UploadState, write: WriteOptions) -> Progress:
        """Return how far the upload is; if it is complete, make the file of it first."""
        plan, name = upload.plan, upload.name or ""
        if plan is None or upload.offset != plan.size:
            return _unfinished(upload)
        command, write = _file(upload.path, plan), msgspec.structs.replace(_as_planned(upload, write), key=_key(name))
        if not upload.offset:  # an empty file has no chunks; its content is inline
            command = msgspec.structs.replace(command, data=b"")
        with under_lease(plan.lease):  # the lease of the plan counts, not that of this request
            try:
                result = await self.finish(upload.id, command, write)
            except errors.RaftfsError as error:
                if is_final(error):
                    self.abort(upload.id)
                raise
        await self._proposer.await_ack(write, result)
        return _finished(name, result)

    # All uploads with a name

    async def progress(self, name: str, write: WriteOptions) -> Progress:
        """Return how far an upload is, after the running request for it has ended. If the upload is complete and the
        request with the last byte could not make the file, make it now."""
        async with self.turn(name):
            return await self._current_progress(name, write)

    def peek(self, name: str) -> Progress:
        """Return how far an upload is at least, while another request is adding to it."""
        self._proposer.require_leader()
        return _unfinished(self._find(name))

    async def end(self, name: str, write: WriteOptions) -> None:
        """Abort an upload, or those that were begun together under this name. If it has become a file, the file stays
        and nothing happens."""
        async with self.turn(name):
            await self._proposer.make_current(write)
            outcome = self._reader.outcome(_key(name))
            if outcome is not None and (file := outcome[1].stat) is not None:
                require_upload(file.path)
                return
            found = list[UploadState]()  # of ``stage_many``, if no transaction has taken them
            while (part := self._reader.find_upload(part_name(name, len(found)))) is not None:
                require_upload(part.path)
                found.append(part)
            aborts = (UploadAbort(one.id) for one in found or [self._find(name)])
            await asyncio.gather(*(self._proposer.propose(abort, timeout_s=write.timeout_s) for abort in aborts))

    async def _current_progress(self, name: str, write: WriteOptions) -> Progress:
        """Return how far an upload is, by an up-to-date state, or what it has become."""
        await self._proposer.make_current(write)
        outcome = self._reader.outcome(_key(name))
        if outcome is not None:
            return _finished(name, check(outcome[1]))
        await self.resumed.verify([name], write)
        return await self._progress(self._find(name), write)

    def _find(self, name: str) -> UploadState:
        """Return the upload with this name. Raises UploadNotFound, and Forbidden if the caller may not write to its
        path."""
        upload = self._reader.find_upload(name)
        if upload is None:
            raise errors.UploadNotFound(
                f"there is no upload {name}: it was finished or aborted, or has expired", outcome="not_applied"
            )
        require_upload(upload.path)
        return upload

    @asynccontextmanager
    async def turn(self, name: str, body: Body | None = None) -> AsyncIterator[None]:
        """Let only one request at a time work on the upload of this name. The one before is told to stop waiting for
        bytes: if its connection still worked, the client would not have sent another request."""
        before, mine = self._requests.get(name), (body, asyncio.Event())
        if before is not None and (upload := self._reader.find_upload(name)) is not None:
            require_upload(upload.path)  # before the running request is interrupted
        self._requests[name] = mine
        try:
            if before is not None:
                if before[0] is not None:
                    before[0].stop()
                await before[1].wait()
            yield
        finally:
            mine[1].set()
            if self._requests.get(name) is mine:
                del self._requests[name]

    # Limits of all uploads together

    @asynccontextmanager
    async def slot(self, write: WriteOptions) -> AsyncIterator[None]:
        """Hold one of the UPLOADS_AT_ONCE_MAX places. Raises Overloaded, and Unavailable if ``ack="all"`` cannot be
        kept."""
        self._proposer.require_ack(write)
        too_many = self._waiting >= limits.UPLOADS_WAITING_MAX
        timeout_s = 0.0 if too_many else self._proposer.timeout_s(write.timeout_s)
        self._waiting += 1
        try:
            with self._sender.links.waiting_for(lambda: () if too_many else self._sender.links.slow()) as moved_s:
                async with stall_timeout(timeout_s, moved_s):
                    await self.slots.acquire(1)
        except TimeoutError:
            raise errors.Overloaded(
                f"{limits.UPLOADS_AT_ONCE_MAX} uploads are in progress, which is the limit, and none finished within "
                f"{timeout_s:g} s",
                outcome="not_applied",
                retry_after_s=1.0,
            ) from None
        finally:
            self._waiting -= 1
        try:
            yield
        finally:
            self.slots.release(1)


def is_final(error: BaseException) -> bool:
    """Return True if the request itself was refused, so that sending more of the same bytes would not help."""
    return isinstance(error, errors.RaftfsError) and error.status < 500 and not isinstance(error, errors.IncompleteBody)


def require_offset(upload: UploadState | Progress | None, body: Body) -> None:
    """Raise Conflict (not applied) unless the body begins where the upload ends."""
    held = 0 if upload is None else upload.offset
    if held != body.start:
        raise errors.Conflict(
            f"the upload is at offset {held}, but the data that was sent begins at offset {body.start}",
            outcome="not_applied",
        )


def check_digest(algorithm: str, actual: bytes, announced: bytes) -> None:
    """Raise DigestMismatch (not applied) unless the digests are equal."""
    if actual != announced:
        raise errors.DigestMismatch(
            f"the {algorithm} of the request body is {actual.hex()}, but the request declared {announced.hex()}",
            outcome="not_applied",
        )


def _key(name: str) -> str:
    """Return the idempotency key under which an upload with a plan becomes its file."""
    return f"upload {name}"


def _file(path: str, plan: UploadPlan) -> CommitFile:
    """Return the command that the plan stands for, without its content."""
    return CommitFile(
        path, plan.size, content_type=plan.content_type, metadata=plan.metadata, if_match=plan.if_match,
        if_absent=plan.if_absent, parents=plan.parents,
    )  # fmt: skip


def _as_planned(upload: UploadState, write: WriteOptions) -> WriteOptions:
    """Return the options of a write, with ``ack="all"`` if the upload was begun with that."""
    everywhere = upload.plan is not None and upload.plan.everywhere
    return msgspec.structs.replace(write, ack="all") if everywhere else write


def _unfinished(upload: UploadState) -> Progress:
    size, note = (None, "") if upload.plan is None else (upload.plan.size, upload.plan.note)
    return Progress(upload.name or "", upload.offset, size, note, upload.expires_at_ms)


def _finished(name: str, result: Result) -> Progress:
    """Return the progress of an upload that has become a file. Raises Forbidden if the caller may not write there."""
    assert result.stat is not None, "the state machine answers this command with a stat"
    require_upload(result.stat.path)
    return Progress(name, result.stat.size, result.stat.size, file=result.stat)
