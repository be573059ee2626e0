"""The way of a request's bytes into an upload: they are cut into chunks, made durable on enough members, and then the
log refers to them."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from raftfs import errors, limits
from raftfs.net.buffers import new_buffer
from raftfs.server.chunks import hash_chunk
from raftfs.server.service.chunk_replication.push import Chunks, Copies
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import Buffer, Context
from raftfs.server.service.files.body import Body
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer
from raftfs.server.service.workers import WeightedSemaphore
from raftfs.server.state.commands import ChunkRef, Result, UploadChunk, UploadState

if TYPE_CHECKING:
    import hashlib

Piece = tuple[int, ChunkRef]
"""The offset of a chunk in an upload, and the chunk."""


Again = Callable[[], Awaitable[Copies]]
"""Puts a chunk on the members once more."""


class TooFewCopies(Exception):
    """The log does not refer to a chunk, as too few of its copies count any more: the table has changed, or a member is
    gone."""


class ChunkSender:
    """Makes new chunks durable on enough members, and proposes the commands by which the log refers to them.
    ``memory``: the memory that the bytes of all uploads share. ``refusal``: as ``DiskCapacity.refusal``."""

    def __init__(
        self, context: Context, proposer: Proposer, replicas: Replicas, refusal: Callable[[], errors.RaftfsError | None]
    ) -> None:
        self._proposer, self._replicas, self._refusal = proposer, replicas, refusal
        self._workers, self._clock, self._consensus = context.workers, context.clock, context.consensus
        self._grace_s = context.config.chunk_grace_s  # how long a peer keeps a chunk to which nothing refers
        self.links = replicas.putter.fitness.links
        self.memory = WeightedSemaphore(limits.UPLOADS_BYTES_MAX)
        # upload's id → copies of its chunks that are still on their way, each with its member
        self._coming = defaultdict[int, dict[asyncio.Task[None], str]](dict)

    async def digests(self, *contents: Buffer) -> list[bytes]:
        """Return the digests by which chunks with these contents are stored."""
        return await self._workers.run(lambda: [hash_chunk(data) for data in contents])

    async def add_to(self, sum: hashlib._Hash, data: Buffer) -> None:
        """Add bytes to a checksum."""
        await self._workers.run(sum.update, data)

    async def get(self, ref: ChunkRef) -> bytes:
        """Return the bytes of a stored chunk."""
        return await self._replicas.get(ref)

    @contextmanager
    def pinned(self, *digests: bytes) -> Iterator[None]:
        """Keep the chunks on this node until the log refers to them."""
        self._replicas.store.pin(*digests)
        try:
            yield
        finally:
            self._replicas.store.unpin(*digests)

    async def send(self, chunks: Chunks, write: WriteOptions, *, grouped: bool = False) -> Copies:
        """Make chunks durable on as many members as the write asks for. Raises as ``ChunkPutter.put``."""
        everywhere = write.ack == "all"
        return await self._replicas.putter.put(
            chunks,
            goal="holders" if everywhere else "enough",
            retry=lambda: not everywhere and self._consensus.is_leader,
            timeout_s=self._proposer.timeout_s(write.timeout_s),
            grouped=grouped,
        )

    async def renew_if_old(self, copies: Copies, again: Again) -> Copies:
        """Return copies of chunks that may be proposed: if the members got these too long ago, first put the chunks
        there once more.

        The garbage collector of a peer spares a chunk for the grace period after its put, and begins by making its
        state current. Half of that time is for the way to the proposal and half for the proposal itself, so a chunk
        whose command commits in time cannot have been collected before.
        """
        while self._clock.monotonic() - copies.since > self._grace_s / 2:
            copies = await again()
        return copies

    async def propose(self, command: UploadChunk, copies: Copies, write: WriteOptions) -> Result:
        """Let the log refer to a chunk, within half of the grace period. Raises also TooFewCopies."""
        for task, member in copies.coming.items():
            self._coming[command.upload][task] = member
            task.add_done_callback(partial(self._note_arrival, command.upload))
        command = msgspec.structs.replace(command, held_by=self._replicas.putter.held_by(copies, command.chunk.digest))
        timeout_s = min(self._proposer.timeout_s(write.timeout_s), self._grace_s / 2)
        try:
            return await self._proposer.propose(command, timeout_s=timeout_s)
        except errors.LeaseLost:
            raise
        except errors.PreconditionFailed as error:
            raise TooFewCopies(error.detail) from error

    async def refer(self, command: UploadChunk, copies: Copies, again: Again, write: WriteOptions) -> Result:
        """Do the same as ``propose``, and put the chunk again if its copies are too old, or do not count any more."""
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + self._proposer.timeout_s(write.timeout_s)
        while True:
            copies = await self.renew_if_old(copies, again)
            try:
                return await self.propose(command, copies, write)
            except TooFewCopies as error:
                if loop.time() >= ends_s:
                    raise errors.Unavailable(str(error), outcome="not_applied", retry_after_s=1.0) from error
            copies = await again()

    def _note_arrival(self, upload: int, task: asyncio.Task[None]) -> None:
        if (coming := self._coming.get(upload)) is not None:
            coming.pop(task, None)
            if not coming:
                del self._coming[upload]

    async def wait_for_copies(self, uploads: Iterable[int | None]) -> None:
        """Wait a moment before a file gets the chunks of these uploads, until as many members have them as should. A
        member that takes longer gets no new chunks for a while, so that the next file does not wait for it, too."""
        coming = {task: member for upload in uploads for task, member in self._coming.get(upload or 0, {}).items()}
        if coming:
            fitness = self._replicas.putter.fitness
            _, late = await asyncio.wait(coming, timeout=fitness.silence_s)
            for task in late:
                fitness.note_awaited(coming[task])

    @contextmanager
    def raise_first_error(self) -> Iterator[None]:
        """Wrap the tasks that bring bytes into uploads: of their errors, raise the one that the client should get."""
        try:
            yield
        except BaseExceptionGroup as group:
            error: BaseException = group
            while isinstance(error, BaseExceptionGroup):
                error = error.exceptions[0]  # the first one has caused the others
            if isinstance(error, errors.UploadNotFound | errors.Conflict | errors.UnknownOutcome):
                raise ended_early(error) from error
            if isinstance(error, errors.StorageFull):
                raise self._refusal() or error from error  # another member may have room, and be about to lead
            is_rejected = isinstance(error, errors.Unavailable) and error.outcome == "not_applied"
            if is_rejected and isinstance(refusal := self._refusal(), errors.StorageFull):
                raise refusal from error  # the members that are not full stay unreachable, so a retry cannot help
            raise error from None


class _Turn:
    """The turn of a chunk to enter the log, behind the one before."""

    def __init__(self) -> None:
        self.begun = asyncio.Event()  # set when its command was proposed
        self.over = asyncio.Event()  # set when the log refers to it
        self.late = False  # it was refused at first, so the log refused those behind it, too


class _Chunk:
    """New bytes of an upload, until enough members hold them. ``behind``: short chunks of the upload, right before
    these bytes, that become one chunk with them. ``release`` frees the bytes and their share of the memory that uploads
    may take; a second call does nothing."""

    def __init__(self, offset: int, data: memoryview, behind: list[Piece], release: Callable[[], None]) -> None:
        self.offset, self.data, self.behind = offset, data, behind
        self.summed = asyncio.Event()  # set once the bytes are in the checksum of the body
        self._release: Callable[[], None] | None = release

    def release(self, _: object = None) -> None:
        if self._release is not None:
            self._release()
            self._release, self.data = None, memoryview(b"")


class ChunkWriter:
    """Puts one body into an upload. Chunks overlap: while some are being written and sent, the next one is being read.
    Chunks that enough members hold go into the log in the order of their offsets.

    ``upload``: the upload's id, as soon as it is known. ``tail``: its chunks behind the last multiple of CHUNK_BYTES.
    ``file_size``: where the file ends; None if it ends with the body. ``keep``: if the body breaks off, the bytes that
    came are kept. ``sum``: a hash that gets all bytes in their order. ``verify``: called when ``sum`` has all bytes;
    nothing enters the log before it has returned.
    """

    def __init__(
        self, sender: ChunkSender, body: Body, write: WriteOptions, upload: asyncio.Future[int], *,
        tail: list[Piece], file_size: int | None, keep: bool, sum: hashlib._Hash | None = None,
        verify: Callable[[], None] | None = None,
    ) -> None:  # fmt: skip
        self._sender, self._body, self._write, self._upload = sender, body, write, upload
        self._file_size, self._keep = file_size, keep and verify is None
        self._tail = tail
        self._sum, self._verify = sum, verify
        self._sum_lock = asyncio.Lock()
        self._body_read = False  # the whole body was read, so no chunk follows the one that is being sent
        self._budget = WeightedSemaphore(limits.UPLOAD_BYTES_IN_FLIGHT_MAX)

    async def run(self, head: bytes = b"") -> int:
        """Put the body into the upload; returns the upload's id when the upload holds the body durably. ``head``: bytes
        that were read from the body already.

        Raises the error that ended it: IncompleteBody, TooLarge, StorageFull, Unavailable (all not applied), or the one
        of ``verify``.
        """
        with self._sender.raise_first_error():
            async with asyncio.TaskGroup() as chunks:
                broken = await self._split(chunks, head)
        if broken is not None:
            raise broken
        return await asyncio.shield(self._upload)

    async def _split(self, chunks: asyncio.TaskGroup, head: bytes) -> errors.IncompleteBody | None:
        """Cut the body into chunks until it ends. Returns the error if the body broke off and the bytes that came are
        to be kept."""
        body, last, broken = self._body, None, None
        verified = turn = _Turn()
        verified.over.set()
        if self._verify is None:
            verified.begun.set()
        while broken is None and (not body.ended or head):
            offset = body.total - len(head)
            size = len(head) + body.room(limits.CHUNK_BYTES - offset % limits.CHUNK_BYTES - len(head))
            if size == 0:
                await body.finish()
                break
            chunk, broken = await self._read(offset, size, head)
            if chunk is None:
                break
            self._body_read = broken is not None or body.ended or body.room(1) == 0
            after = _Turn()
            task = chunks.create_task(self._send(chunk, turn, after))
            # A callback, as a task that is cancelled before its first step never reaches a ``finally`` of its own.
            task.add_done_callback(chunk.release)
            head, turn, last = b"", after, chunk
        if self._verify is not None:
            if last is not None:
                await last.summed.wait()
            self._verify()
            verified.begun.set()
        return broken

    async def _read(self, offset: int, size: int, head: bytes) -> tuple[_Chunk | None, errors.IncompleteBody | None]:
        """Return the next chunk (None at the end) and, if the body broke off in it, the error."""
        taken = size + sum(ref.length for _, ref in self._tail)
        await self._acquire(taken)
        release, broken = partial(self._release, taken), None
        try:
            buffer = new_buffer(size)
            buffer[: len(head)] = head
            try:
                await self._body.fill(buffer[len(head) :])
            except errors.IncompleteBody as error:
                if not self._keep:
                    raise
                broken = error
        except BaseException:
            release()
            raise
        filled = len(head) + self._body.filled
        if filled == 0:
            release()
            return None, broken
        return _Chunk(offset, buffer[:filled], self._take_short_chunks(offset + filled, filled), release), broken

    def _take_short_chunks(self, end: int, length: int) -> list[Piece]:
        """Return those of the upload's last chunks that become one chunk with the next ``length`` bytes, which end at
        offset ``end``. If the new chunk is full or ends the file, these are all of them, so that a file consists of the
        same chunks however it came. Otherwise they are those that are not longer than what follows them: then few short
        chunks are left, and each byte is written a few times at most, however short the pieces are in which a client
        sends."""
        tail, self._tail = self._tail, []
        ends_file = self._body.ended if self._file_size is None else end == self._file_size
        full = ends_file or end % limits.CHUNK_BYTES == 0
        first = len(tail)
        while first and (full or tail[first - 1][1].length <= length):
            first -= 1
            length += tail[first][1].length
        return tail[first:]

    async def _acquire(self, size: int) -> None:
        await self._budget.acquire(size)
        try:
            if size > limits.BUFFERED_BODY_BYTES_MAX:  # smaller chunks overtake the queue
                await self._sender.links.admit(everywhere=self._write.ack == "all")
            await self._sender.memory.acquire(size)
        except BaseException:
            self._budget.release(size)
            raise

    def _release(self, size: int) -> None:
        self._budget.release(size)
        self._sender.memory.release(size)

    async def _send(self, chunk: _Chunk, before: _Turn, turn: _Turn) -> None:
        """Hash a chunk and put it on the members; when the chunks ``before`` it have been proposed, it is its
        ``turn``."""
        sender = self._sender
        if self._sum is not None:
            async with self._sum_lock:
                await sender.add_to(self._sum, chunk.data)
            chunk.summed.set()
        offset, data = chunk.offset, chunk.data
        if chunk.behind:
            offset = chunk.behind[0][0]
            data = memoryview(b"".join([*[await sender.get(ref) for _, ref in chunk.behind], data]))
        (digest,) = await sender.digests(data)
        ref = ChunkRef(digest, len(data))
        with sender.pinned(digest):
            copies = await sender.send({digest: data}, self._write, grouped=not self._body_read)
            del data
            chunk.release()
            await self._propose(offset, ref, copies, before, turn)

    async def _propose(self, offset: int, ref: ChunkRef, copies: Copies, before: _Turn, turn: _Turn) -> None:
        """Propose that the upload has the chunk."""
        upload, sender = await asyncio.shield(self._upload), self._sender
        await before.begun.wait()

        async def again() -> Copies:
            return await sender.send({ref.digest: await sender.get(ref)}, self._write)

        copies = await sender.renew_if_old(copies, again)
        command = UploadChunk(upload=upload, offset=offset, chunk=ref)
        # Tasks start in the order in which they are made, so the commands enter the log in the order of their offsets.
        proposal = asyncio.create_task(sender.propose(command, copies, self._write))
        turn.begun.set()
        try:
            await proposal
        except (TooFewCopies, errors.Conflict) as error:
            await before.over.wait()
            refused = isinstance(error, TooFewCopies)
            if not refused and not before.late:
                raise
            turn.late = True
            await sender.refer(command, await again() if refused else copies, again, self._write)
        turn.over.set()


class Content(NamedTuple):
    """Bytes for the upload of this name. ``upload``: its state, None if it has still to be begun."""

    name: str
    upload: UploadState | None
    data: bytes


async def put_together(
    sender: ChunkSender, contents: Sequence[Content], write: WriteOptions,
    begin: Callable[[Content], Coroutine[None, None, int]],
) -> None:  # fmt: skip
    """Put small contents of one request into uploads of their own, each as one chunk, and make them durable together.
    ``begin`` returns the id of a content's upload. Returns when they are durable. Raises as ``ChunkWriter.run``."""
    async with sender.memory.take(sum(len(content.data) for content in contents)):
        digests = await sender.digests(*(content.data for content in contents))
        with sender.pinned(*digests), sender.raise_first_error():
            chunks = {digest: content.data for digest, content in zip(digests, contents, strict=True)}
            async with asyncio.TaskGroup() as steps:
                sending = steps.create_task(sender.send(chunks, write))
                begun = [steps.create_task(begin(content)) for content in contents]
            copies = await sender.renew_if_old(sending.result(), lambda: sender.send(chunks, write))
            async with asyncio.TaskGroup() as steps:
                for upload, digest, content in zip(begun, digests, contents, strict=True):
                    command = UploadChunk(upload.result(), 0, ChunkRef(digest, len(content.data)))
                    again = partial(sender.send, {digest: content.data}, write)
                    steps.create_task(sender.refer(command, copies, again, write))


def ended_early(error: errors.RaftfsError) -> errors.Unavailable:
    """Return the error for an upload that expired, or a step of which has an unknown outcome. Its file was not
    committed in either case."""
    return errors.Unavailable(
        f"the upload was interrupted: {error.detail}",
        outcome="not_applied",
        retry_after_s=error.retry_after_s or limits.FAILOVER_S,
    )
