"""Splits the body of an upload into chunks, stores them on a write quorum, and records them in the Raft log."""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from functools import partial
from typing import Final, NamedTuple, Protocol

import msgspec

from raftfs import errors, limits
from raftfs.common.limit_waits import waits_at
from raftfs.common.net.semaphore import WeightedSemaphore
from raftfs.server.chunks import hash_chunk
from raftfs.server.service.chunk_replication.push import ChunksByDigest, PushResult
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import Buffer, ServiceContext
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.files.uploading.chunk_receiver import receive_chunk
from raftfs.server.service.files.uploading.upload_memory import ChunkReservation, UploadMemory
from raftfs.server.service.files.uploading.upload_window import needs_window
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer
from raftfs.server.state.commands import ChunkRef, Result, UploadChunk, UploadState

HASHED_ON_LOOP_BYTES_MAX: Final = 512 * 1024  # hashing this much costs no more than a call in a thread

ChunkAtOffset = tuple[int, ChunkRef]


Resend = Callable[[], Awaitable[PushResult]]


class Checksum(Protocol):
    """A running hash of ``hashlib``."""

    def update(self, data: Buffer, /) -> None: ...
    def digest(self) -> bytes: ...
    def copy(self) -> Checksum: ...


class TooFewReplicas(Exception):
    """A chunk was rejected because its replicas no longer form a quorum: the placement or membership changed."""


class ChunkSender:
    """Stores new chunks durably on enough members, and proposes the commands that reference them in the log. ``memory``
    limits the bytes that all uploads buffer together. ``get_rejection`` returns the error for a full disk, if any."""

    def __init__(
        self,
        context: ServiceContext,
        proposer: Proposer,
        replicas: Replicas,
        get_rejection: Callable[[], errors.RaftfsError | None],
    ) -> None:
        self._proposer, self._replicas, self._get_rejection = proposer, replicas, get_rejection
        self._workers, self._clock, self._consensus = context.workers, context.clock, context.consensus
        self._grace_s = context.config.chunk_grace_s  # how long a peer retains an unreferenced chunk
        self._upload_expiry_s = context.config.upload_expiry_s
        self.peers = replicas.peers
        self.waits = replicas.waits
        self.memory = UploadMemory(self.waits)
        self.per_upload_waits = waits_at("bytes_per_upload")
        # upload id → replica transfers still in flight, each with its destination member
        self._in_flight = defaultdict[int, dict[asyncio.Task[None], str]](dict)

    def new_reservation(self, size: int, write: WriteOptions, *, is_first: bool) -> ChunkReservation:
        """Return the memory for a chunk, not acquired yet. Only the first chunk of an upload waits with a timeout."""
        timeout_s = self._proposer.timeout_s(write.timeout_s) if is_first else None
        return ChunkReservation(self.memory, size, ack_all=write.ack == "all", timeout_s=timeout_s)

    def start_chunk_timer(self) -> Callable[[], bool]:
        """Return a function that says whether the bytes received since this call must be stored, even if they do not
        fill a chunk. Only a new chunk renews an upload, so a slow sender's upload would otherwise expire."""
        due_s = self._clock.monotonic() + self._upload_expiry_s / 4
        return lambda: self._clock.monotonic() > due_s

    async def hash_chunks(self, *contents: Buffer) -> list[bytes]:
        if sum(map(len, contents)) <= HASHED_ON_LOOP_BYTES_MAX:
            return [hash_chunk(data) for data in contents]
        return await self._workers.run(lambda: [hash_chunk(data) for data in contents])

    async def update_checksum(self, checksum: Checksum, data: Buffer) -> None:
        await self._workers.run(checksum.update, data)

    async def read_chunk(self, ref: ChunkRef) -> bytes:
        return await self._replicas.get(ref)

    @contextmanager
    def pin_chunks(self, *digests: bytes) -> Iterator[None]:
        """Protect the chunks from garbage collection on this node during the ``with`` block."""
        self._replicas.store.pin(*digests)
        try:
            yield
        finally:
            self._replicas.store.unpin(*digests)

    async def send(self, chunks: ChunksByDigest, write: WriteOptions, *, grouped: bool = False) -> PushResult:
        """Store chunks durably on as many members as the write requires. Raises Unavailable or StorageFull."""
        ack_all = write.ack == "all"
        size = max(map(len, chunks.values()), default=0)
        with self.memory.window.measure_push(size) if needs_window(size, ack_all=ack_all) else nullcontext():
            return await self._replicas.pusher.put(
                chunks,
                goal="holders" if ack_all else "enough",
                retry=lambda: not ack_all and self._consensus.is_leader,
                timeout_s=self._proposer.timeout_s(write.timeout_s),
                grouped=grouped,
                origin=write.origin,
            )

    async def resend_if_old(self, copies: PushResult, resend: Resend) -> PushResult:
        """Return replicas that are recent enough to be proposed, sending the chunks again if necessary.

        A peer's garbage collector spares a chunk for the grace period after it was stored, and starts each round with a
        read barrier. Half of that period is allowed before the proposal and half for the proposal itself, so a chunk
        whose command commits in time cannot have been collected.
        """
        while self._clock.monotonic() - copies.since > self._grace_s / 2:
            copies = await resend()
        return copies

    async def propose(self, command: UploadChunk, copies: PushResult, write: WriteOptions) -> Result:
        """Propose the command that adds a stored chunk to an upload, within half the grace period of unreferenced
        chunks. Raises TooFewReplicas, and the errors of ``Proposer.propose``."""
        for task, member in copies.in_flight.items():
            self._in_flight[command.upload][task] = member
            task.add_done_callback(partial(self._on_transfer_done, command.upload))
        command = msgspec.structs.replace(
            command, held_by=self._replicas.pusher.members_with_replica(copies, command.chunk.digest)
        )
        timeout_s = min(self._proposer.timeout_s(write.timeout_s), self._grace_s / 2)
        try:
            return await self._proposer.propose(command, timeout_s=timeout_s)
        except errors.LeaseLost:
            raise
        except errors.PreconditionFailed as error:
            raise TooFewReplicas(error.detail) from error

    async def propose_with_resend(
        self, command: UploadChunk, copies: PushResult, resend: Resend, write: WriteOptions
    ) -> Result:
        """Propose a stored chunk, calling ``resend`` if its replicas are too old or no longer form a quorum."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._proposer.timeout_s(write.timeout_s)
        while True:
            copies = await self.resend_if_old(copies, resend)
            try:
                return await self.propose(command, copies, write)
            except TooFewReplicas as error:
                if loop.time() >= deadline_s:
                    raise errors.Unavailable(str(error), outcome="not_applied", retry_after_s=1.0) from error
            copies = await resend()

    def _on_transfer_done(self, upload: int, task: asyncio.Task[None]) -> None:
        if (in_flight := self._in_flight.get(upload)) is not None:
            in_flight.pop(task, None)
            if not in_flight:
                del self._in_flight[upload]

    async def wait_for_replicas(self, uploads: Iterable[int | None]) -> None:
        """Wait briefly until the chunks of these uploads are fully replicated, before they are committed to a file."""
        await self.wait_for_transfers(
            {task: member for upload in uploads for task, member in self._in_flight.get(upload or 0, {}).items()}
        )

    async def wait_for_transfers(self, in_flight: Mapping[asyncio.Task[None], str]) -> None:
        """Wait briefly for transfers to members. A member that takes longer gets no new chunks for a while, so that it
        does not also delay the next file."""
        if in_flight:
            _, late = await asyncio.wait(in_flight, timeout=self.peers.silence_timeout_s)
            for task in late:
                self.peers.record_late_replica(in_flight[task])

    @contextmanager
    def unwrap_exception_group(self) -> Iterator[None]:
        """Unwrap the exception group of an upload's tasks, and raise the error that the client should receive."""
        try:
            yield
        except BaseExceptionGroup as group:
            error: BaseException = group
            while isinstance(error, BaseExceptionGroup):
                error = error.exceptions[0]  # the first error caused the others
            reported = self.error_for_client(error)
            raise reported from None if reported is error else error

    def error_for_client(self, error: BaseException) -> BaseException:
        """Return the error to report for a write that failed with ``error`` before its file was proposed."""
        if isinstance(error, errors.UploadNotFound | errors.Conflict | errors.UnknownOutcome):
            return interrupted_upload_error(error)
        if isinstance(error, errors.StorageFull):
            return self._get_rejection() or error  # a member with free space may be about to lead
        is_rejected = isinstance(error, errors.Unavailable) and error.outcome == "not_applied"
        if is_rejected and isinstance(rejection := self._get_rejection(), errors.StorageFull):
            return rejection  # the members with free space are unreachable, so a retry cannot help
        return error

    def require_free_space(self) -> None:
        """Raise StorageFull or Unavailable (not applied) if full disks rule out new chunks."""
        if (rejection := self._get_rejection()) is not None:
            raise rejection


class _ChunkProposalState:
    """The state of a chunk's proposal. The next chunk waits on it, so that chunks enter the log in order."""

    def __init__(self) -> None:
        self.proposed = asyncio.Event()
        self.committed = asyncio.Event()
        self.retried = False  # the log rejected the first proposal, and therefore those of later chunks too


class _PendingChunk:
    """New bytes of an upload, buffered until enough members store them. ``preceding``: the small chunks right before
    these bytes, to be merged with them. ``release`` frees the bytes and their memory reservation, at most once."""

    def __init__(
        self, offset: int, data: memoryview, preceding: list[ChunkAtOffset], release: Callable[[], None]
    ) -> None:
        self.offset, self.data, self.preceding = offset, data, preceding
        self.checksummed = asyncio.Event()  # set once the body's checksum includes these bytes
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
    ``admit`` gets the end offset of each chunk before that is stored, and may reject it.
    """

    def __init__(
        self,
        sender: ChunkSender,
        body: UploadBody,
        write: WriteOptions,
        upload: asyncio.Future[int],
        *,
        tail: list[ChunkAtOffset],
        file_size: int | None,
        keep_partial: bool,
        checksum: Checksum | None = None,
        verify: Callable[[], None] | None = None,
        admit: Callable[[int], Awaitable[None]],
    ) -> None:
        self._sender, self._body, self._write, self._upload = sender, body, write, upload
        self._file_size, self._keep_partial = file_size, keep_partial and verify is None
        self._tail = tail
        self._admit = admit
        self._checksum, self._verify = checksum, verify
        self._checksum_lock = asyncio.Lock()
        self._is_body_read = False  # no chunk follows the one being sent
        self._in_flight_bytes = WeightedSemaphore(limits.UPLOAD_BYTES_IN_FLIGHT_MAX, waits=sender.per_upload_waits)

    async def run(self) -> int:
        """Write the body, and return the upload's id once the body is durable. Raises IncompleteBody, TooLarge,
        Overloaded, StorageFull or Unavailable (all not applied), or the error of ``verify`` or ``admit``."""
        with self._sender.unwrap_exception_group():
            async with asyncio.TaskGroup() as chunks:
                broken = await self._split_and_send_body(chunks)
        if broken is not None:
            raise broken
        return await asyncio.shield(self._upload)

    async def _split_and_send_body(self, chunks: asyncio.TaskGroup) -> errors.IncompleteBody | None:
        """Split the body into chunks. If it is interrupted and ``keep_partial`` is set, return the error."""
        body, last, broken = self._body, None, None
        verified = previous = _ChunkProposalState()
        verified.committed.set()
        if self._verify is None:
            verified.proposed.set()
        while broken is None and not body.ended:
            offset = body.position
            size = body.next_read_size(limits.CHUNK_BYTES - offset % limits.CHUNK_BYTES)
            if size == 0:
                await body.require_end_of_body()
                break
            chunk, broken = await self._read_chunk(offset, size)
            if chunk is None:
                break
            self._is_body_read = broken is not None or body.ended or body.next_read_size(1) == 0
            after = _ChunkProposalState()
            task = chunks.create_task(self._replicate_and_propose_chunk(chunk, previous, after))
            # Use a callback: a task that is cancelled before it starts never runs its ``finally`` block.
            task.add_done_callback(chunk.release)
            previous = after
            last = chunk
        if self._verify is not None:
            if last is not None:
                await last.checksummed.wait()
            self._verify()
            verified.proposed.set()
        return broken

    async def _read_chunk(self, offset: int, size: int) -> tuple[_PendingChunk | None, errors.IncompleteBody | None]:
        """Return the next chunk (None at the end), and the error if the body was interrupted within it."""
        reserved = size + sum(ref.length for _, ref in self._tail)
        memory = self._sender.new_reservation(reserved, self._write, is_first=offset == 0)
        await self._in_flight_bytes.acquire(reserved)

        def release() -> None:
            self._in_flight_bytes.release(reserved)
            memory.release()

        try:
            data, broken = await receive_chunk(
                self._body, size, memory, self._sender.start_chunk_timer(), keep_partial=self._keep_partial
            )
            await self._admit(offset + len(data))
        except BaseException:
            release()
            raise
        if not data:
            release()
            return None, broken
        preceding = self._take_chunks_to_merge(offset + len(data), len(data))
        return _PendingChunk(offset, memoryview(data), preceding, release), broken

    def _take_chunks_to_merge(self, end: int, length: int) -> list[ChunkAtOffset]:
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

    async def _replicate_and_propose_chunk(
        self, chunk: _PendingChunk, previous: _ChunkProposalState, state: _ChunkProposalState
    ) -> None:
        sender = self._sender
        if self._checksum is not None:
            async with self._checksum_lock:
                await sender.update_checksum(self._checksum, chunk.data)
            chunk.checksummed.set()
        offset, data = chunk.offset, chunk.data
        if chunk.preceding:
            offset = chunk.preceding[0][0]
            data = memoryview(b"".join([*[await sender.read_chunk(ref) for _, ref in chunk.preceding], data]))
        (digest,) = await sender.hash_chunks(data)
        ref = ChunkRef(digest, len(data))
        with sender.pin_chunks(digest):
            copies = await sender.send({digest: data}, self._write, grouped=not self._is_body_read)
            del data
            chunk.release()
            await self._propose_chunk(offset, ref, copies, previous, state)

    async def _propose_chunk(
        self, offset: int, ref: ChunkRef, copies: PushResult, previous: _ChunkProposalState, state: _ChunkProposalState
    ) -> None:
        upload, sender = await asyncio.shield(self._upload), self._sender
        await previous.proposed.wait()

        async def resend() -> PushResult:
            return await sender.send({ref.digest: await sender.read_chunk(ref)}, self._write)

        # After the wait for earlier chunks, which may have used up the grace period of this one's replicas.
        copies = await sender.resend_if_old(copies, resend)
        command = UploadChunk(upload=upload, offset=offset, chunk=ref)
        # Tasks start in creation order, so the commands enter the log in offset order.
        proposal = asyncio.create_task(sender.propose(command, copies, self._write))
        state.proposed.set()
        try:
            await proposal
        except (TooFewReplicas, errors.Conflict) as error:
            await previous.committed.wait()
            rejected = isinstance(error, TooFewReplicas)
            if not rejected and not previous.retried:
                raise
            state.retried = True
            await sender.propose_with_resend(command, await resend() if rejected else copies, resend, self._write)
        state.committed.set()


class SmallUpload(NamedTuple):
    """The bytes for a named upload. ``upload`` is its state, or None if it has not been started."""

    name: str
    upload: UploadState | None
    data: bytes


async def write_small_uploads(
    sender: ChunkSender,
    contents: Sequence[SmallUpload],
    write: WriteOptions,
    start_upload: Callable[[SmallUpload], Coroutine[None, None, int]],
) -> None:
    """Write each small content to its own upload as one chunk, and make them durable in one batch. ``start_upload``
    returns the id of a content's upload. Raises the same errors as ``ChunkWriter.run``."""
    async with sender.memory.hold(sum(len(content.data) for content in contents)):
        digests = await sender.hash_chunks(*(content.data for content in contents))
        with sender.pin_chunks(*digests), sender.unwrap_exception_group():
            chunks = {digest: content.data for digest, content in zip(digests, contents, strict=True)}
            async with asyncio.TaskGroup() as steps:
                sending = steps.create_task(sender.send(chunks, write))
                started = [steps.create_task(start_upload(content)) for content in contents]
            copies = await sender.resend_if_old(sending.result(), lambda: sender.send(chunks, write))
            async with asyncio.TaskGroup() as steps:
                for upload, digest, content in zip(started, digests, contents, strict=True):
                    command = UploadChunk(upload.result(), 0, ChunkRef(digest, len(content.data)))
                    resend = partial(sender.send, {digest: content.data}, write)
                    steps.create_task(sender.propose_with_resend(command, copies, resend, write))


def interrupted_upload_error(error: errors.RaftfsError) -> errors.Unavailable:
    """Return the error for an upload that expired or had a step with an unknown outcome. Its file was not committed."""
    detail = f"the upload was interrupted: {error.detail}"
    return errors.Unavailable(detail, outcome="not_applied", retry_after_s=error.retry_after_s or limits.FAILOVER_S)
