"""Splits the body of an upload into chunks, stores them on a write quorum, and records them in the Raft log."""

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


Again = Callable[[], Awaitable[Copies]]
"""A callback that sends a chunk to the members again."""


class TooFewCopies(Exception):
    """The log rejected a chunk because too few of its replicas still count: the placement or membership changed."""


class ChunkSender:
    """Stores new chunks durably on enough members, and proposes the commands that reference them in the log. ``memory``
    limits the bytes that all uploads buffer together. ``get_rejection`` returns the error for a full disk, if any."""

    def __init__(
        self, context: Context, proposer: Proposer, replicas: Replicas, refusal: Callable[[], errors.RaftfsError | None]
    ) -> None:
        self._proposer, self._replicas, self._refusal = proposer, replicas, refusal
        self._workers, self._clock, self._consensus = context.workers, context.clock, context.consensus
        self._grace_s = context.config.chunk_grace_s  # how long a peer retains an unreferenced chunk
        self.links = replicas.putter.fitness.links
        self.memory = WeightedSemaphore(limits.UPLOADS_BYTES_MAX)
        # upload id → replica transfers still in flight, each with its destination member
        self._coming = defaultdict[int, dict[asyncio.Task[None], str]](dict)

    async def digests(self, *contents: Buffer) -> list[bytes]:
        return await self._workers.run(lambda: [hash_chunk(data) for data in contents])

    async def add_to(self, sum: hashlib._Hash, data: Buffer) -> None:
        await self._workers.run(sum.update, data)

    async def get(self, ref: ChunkRef) -> bytes:
        return await self._replicas.get(ref)

    @contextmanager
    def pinned(self, *digests: bytes) -> Iterator[None]:
        """Protect the chunks from garbage collection on this node during the ``with`` block."""
        self._replicas.store.pin(*digests)
        try:
            yield
        finally:
            self._replicas.store.unpin(*digests)

    async def send(self, chunks: Chunks, write: WriteOptions, *, grouped: bool = False) -> Copies:
        """Store chunks durably on as many members as the write requires. Raises Unavailable or StorageFull."""
        everywhere = write.ack == "all"
        return await self._replicas.putter.put(
            chunks,
            goal="holders" if everywhere else "enough",
            retry=lambda: not everywhere and self._consensus.is_leader,
            timeout_s=self._proposer.timeout_s(write.timeout_s),
            grouped=grouped,
        )

    async def renew_if_old(self, copies: Copies, again: Again) -> Copies:
        """Return replicas that are recent enough to be proposed, sending the chunks again if necessary.

        A peer's garbage collector spares a chunk for the grace period after it was stored, and starts each round with a
        read barrier. Half of that period is allowed before the proposal and half for the proposal itself, so a chunk
        whose command commits in time cannot have been collected.
        """
        while self._clock.monotonic() - copies.since > self._grace_s / 2:
            copies = await again()
        return copies

    async def propose(self, command: UploadChunk, copies: Copies, write: WriteOptions) -> Result:
        """Propose the chunk, with a timeout of at most half the grace period. Also raises TooFewReplicas."""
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
        """Like ``propose``, but send the chunk again if its replicas are too old or no longer count."""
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
        """Wait briefly until the chunks of these uploads are fully replicated, before they are committed to a file. A
        member that takes longer gets no new chunks for a while, so that it does not also delay the next file."""
        coming = {task: member for upload in uploads for task, member in self._coming.get(upload or 0, {}).items()}
        if coming:
            fitness = self._replicas.putter.fitness
            _, late = await asyncio.wait(coming, timeout=fitness.silence_s)
            for task in late:
                fitness.note_awaited(coming[task])

    @contextmanager
    def raise_first_error(self) -> Iterator[None]:
        """Unwrap the exception group of an upload's tasks, and raise the error that the client should receive."""
        try:
            yield
        except BaseExceptionGroup as group:
            error: BaseException = group
            while isinstance(error, BaseExceptionGroup):
                error = error.exceptions[0]  # the first error caused the others
            if isinstance(error, errors.UploadNotFound | errors.Conflict | errors.UnknownOutcome):
                raise ended_early(error) from error
            if isinstance(error, errors.StorageFull):
                raise self._refusal() or error from error  # a member with free space may be about to lead
            is_rejected = isinstance(error, errors.Unavailable) and error.outcome == "not_applied"
            if is_rejected and isinstance(refusal := self._refusal(), errors.StorageFull):
                raise refusal from error  # the members with free space are unreachable, so a retry cannot help
            raise error from None


class _Turn:
    """The state of a chunk's proposal. The next chunk waits on it, so that chunks enter the log in order."""

    def __init__(self) -> None:
        self.begun = asyncio.Event()
        self.over = asyncio.Event()
        self.late = False  # the log rejected the first proposal, and therefore those of later chunks too


class _Chunk:
    """New bytes of an upload, buffered until enough members store them. ``preceding``: the small chunks right before
    these bytes, to be merged with them. ``release`` frees the bytes and their memory reservation, at most once."""

    def __init__(self, offset: int, data: memoryview, behind: list[Piece], release: Callable[[], None]) -> None:
        self.offset, self.data, self.behind = offset, data, behind
        self.summed = asyncio.Event()  # set once the body's checksum includes these bytes
        self._release: Callable[[], None] | None = release

    def release(self, _: object = None) -> None:
        if self._release is not None:
            self._release()
            self._release, self.data = None, memoryview(b"")


class ChunkWriter:
    """Writes one request body to an upload. It reads the next chunk while earlier ones are being replicated, and
    proposes the chunks in offset order.

    ``upload``: the upload's id, once known. ``tail``: its chunks after the last multiple of CHUNK_BYTES. ``file_size``:
    None if the file ends with the body. ``keep_partial``: retain the received bytes if the body is interrupted.
    ``checksum`` is fed all bytes in order; then ``verify`` is called, and nothing enters the log before it returns.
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
        self._body_read = False  # no chunk follows the one being sent
        self._budget = WeightedSemaphore(limits.UPLOAD_BYTES_IN_FLIGHT_MAX)

    async def run(self, head: bytes = b"") -> int:
        """Write the body, and return the upload's id once the body is durable. ``head``: bytes already read from it.
        Raises IncompleteBody, TooLarge, StorageFull or Unavailable (all not applied), or the error of ``verify``."""
        with self._sender.raise_first_error():
            async with asyncio.TaskGroup() as chunks:
                broken = await self._split(chunks, head)
        if broken is not None:
            raise broken
        return await asyncio.shield(self._upload)

    async def _split(self, chunks: asyncio.TaskGroup, head: bytes) -> errors.IncompleteBody | None:
        """Split the body into chunks. If it is interrupted and ``keep_partial`` is set, return the error."""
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
            # Use a callback: a task that is cancelled before it starts never runs its ``finally`` block.
            task.add_done_callback(chunk.release)
            head, turn, last = b"", after, chunk
        if self._verify is not None:
            if last is not None:
                await last.summed.wait()
            self._verify()
            verified.begun.set()
        return broken

    async def _read(self, offset: int, size: int, head: bytes) -> tuple[_Chunk | None, errors.IncompleteBody | None]:
        """Return the next chunk (None at the end), and the error if the body was interrupted within it."""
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
        """Return the upload's trailing chunks to merge with the next ``length`` bytes, which end at offset ``end``.

        If the new chunk is full or ends the file, merge all of them, so that a file has the same chunks however it was
        sent. Otherwise merge only chunks that are no longer than the data after them. This leaves few small chunks and
        rewrites each byte only a few times, however small the client's requests are.
        """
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
            if size > limits.BUFFERED_BODY_BYTES_MAX:  # smaller chunks bypass the queue
                await self._sender.links.admit(everywhere=self._write.ack == "all")
            await self._sender.memory.acquire(size)
        except BaseException:
            self._budget.release(size)
            raise

    def _release(self, size: int) -> None:
        self._budget.release(size)
        self._sender.memory.release(size)

    async def _send(self, chunk: _Chunk, before: _Turn, turn: _Turn) -> None:
        """Hash and replicate a chunk, then propose it after the ``previous`` chunk."""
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
        upload, sender = await asyncio.shield(self._upload), self._sender
        await before.begun.wait()

        async def again() -> Copies:
            return await sender.send({ref.digest: await sender.get(ref)}, self._write)

        copies = await sender.renew_if_old(copies, again)
        command = UploadChunk(upload=upload, offset=offset, chunk=ref)
        # Tasks start in creation order, so the commands enter the log in offset order.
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
    """The bytes for a named upload. ``upload`` is its state, or None if it has not been started."""

    name: str
    upload: UploadState | None
    data: bytes


async def put_together(
    sender: ChunkSender, contents: Sequence[Content], write: WriteOptions,
    begin: Callable[[Content], Coroutine[None, None, int]],
) -> None:  # fmt: skip
    """Write each small content to its own upload as one chunk, and make them durable in one batch. ``start_upload``
    returns the id of a content's upload. Raises the same errors as ``ChunkWriter.run``."""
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
    """Return the error for an upload that expired or had a step with an unknown outcome. Its file was not committed."""
    return errors.Unavailable(
        f"the upload was interrupted: {error.detail}",
        outcome="not_applied",
        retry_after_s=error.retry_after_s or limits.FAILOVER_S,
    )
