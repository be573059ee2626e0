"""The content of a written file: a private upload that is sent in parts (see docs/design/uploads.md).

A part stays in memory until the cluster has acknowledged it, so any server can continue the upload. Must never happen:
``finish`` returns a body that lacks some of the written bytes.
"""

import asyncio
import hashlib
from collections.abc import AsyncIterator, Callable, Mapping
from functools import partial
from typing import Final, Self, cast

from raftfs import limits
from raftfs.client.http import encoding
from raftfs.client.http.body import BufferBody, Bytes, BytesBody, SeekableBody
from raftfs.client.http.pauses import retry_after_pause
from raftfs.client.http.request import Request
from raftfs.client.http.resume import ResumableUpload
from raftfs.client.http.transport import Transport
from raftfs.client.http.uploading.private_uploads import PrivateUploads, send_staging_request
from raftfs.client.http.uploading.upload_patches import PatchLog
from raftfs.client.threads import call_soon_unless_closed, to_thread
from raftfs.common.protocol.upload_names import Owner
from raftfs.errors import Unavailable, UploadNotFound

_NO_CONTENT: Final = frozenset({204})
_MISSES_MAX: Final = 3


class _Continuation(ResumableUpload):
    """An upload of which the sender no longer has the bytes before ``start``.

    The offset also reads as 0 if the query is rejected, or if an earlier attempt has committed the upload. Only the
    request itself can tell these from a lost upload, so it is sent a few more times.
    """

    def __init__(self, name: str, start: int) -> None:
        super().__init__(name)
        self.is_started = False
        self.offset = self._start = start
        self._misses = 0

    def set_offset(self, durable_bytes: int) -> None:
        if durable_bytes < self._start:
            self._misses += 1
        if self._misses > _MISSES_MAX:
            raise _lost_upload_error()
        self.offset = max(durable_bytes, self._start)


class _Part(SeekableBody):
    """The bytes of an upload from the offset ``start`` on."""

    upload: ResumableUpload

    def __init__(self, name: str, start: int, data: Bytes) -> None:
        self.upload = _Continuation(name, start)
        self.size = start + len(data)
        self._start = start
        self._view = memoryview(data)

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        if start < self._start:
            raise ValueError("this content has already been uploaded, and cannot be read again")
        for begin in range(start - self._start, len(self._view), limits.CLIENT_BLOCK_BYTES):
            yield cast("bytes", self._view[begin : begin + limits.CLIENT_BLOCK_BYTES])

    def close(self) -> None:
        self._view = memoryview(b"")  # the traceback of an error may keep this object alive


class StagedBody(_Part):
    """Content that is entirely in an upload. A request with this body only commits it."""

    def __init__(self, name: str, size: int, sha256: bytes | None) -> None:
        super().__init__(name, size, b"")
        self.sha256 = sha256


class BufferedUpload:
    """The first ``sent_bytes`` of the file belong to the upload, and the rest is in the buffer. Writes into sent bytes
    are recorded as patches. If ``size`` is less than ``sent_bytes``, the file was truncated and the buffer is empty.

    ``write_blocking``, ``truncate`` and ``fail`` may be used on any one thread, the rest only on the event
    loop. ``async with`` ends the upload; the block must commit the result of ``finish``, or raise.
    """

    def __init__(
        self,
        transport: Transport,
        path: str,
        *,
        ack: encoding.Ack = "quorum",
        checksum: bool = False,
        lease: encoding.FencingLease | None = None,
        timeout: float | None = None,
    ) -> None:
        transport.open()  # a closed client fails here, and a new event loop gets its own pool
        self.path = path
        self._transport = transport
        self._pool = transport.channel.write_buffers
        self._loop = asyncio.get_running_loop()
        self._query = {"path": path} | encoding.ack_query_params(ack)
        self._sha256 = hashlib.sha256() if checksum else None  # of the sent bytes
        self._lease = lease
        self._timeout_s = timeout
        self._uploads = PrivateUploads(transport, Owner.make(transport.written_file_idle_s), persistent=True)
        self._name: str | None = None  # None until the first part
        self._buffer = bytearray()
        self._patches = PatchLog()
        self._sending: asyncio.Task[None] | None = None
        self.size = 0
        self.sent_bytes = 0
        self.in_flight_bytes = 0
        self.error: Exception | None = None  # the first failure, which is final
        with self._pool.lock:
            self._pool.files.add(self)

    @property
    def has_checksum(self) -> bool:
        return self._sha256 is not None

    @property
    def unsent_bytes(self) -> int:
        return len(self._buffer)

    @property
    def _must_wait(self) -> bool:
        return len(self._buffer) >= limits.WRITTEN_PART_BYTES or self._pool.is_full

    def raise_if_failed(self) -> None:
        if self.error is not None:
            raise self.error

    async def wait_for_space(self) -> None:
        while self._must_wait and self.error is None:
            if len(self._buffer) >= limits.WRITTEN_PART_BYTES and not self.in_flight_bytes:
                self.start_part()
                await asyncio.sleep(0)
                continue
            if self._pool.is_full:
                self._pool.send_largest_buffers()
            await self._pool.wait_for_release()
        self.raise_if_failed()

    async def append(self, data: Bytes) -> None:
        view = memoryview(data)
        for start in range(0, len(view), limits.CLIENT_BLOCK_BYTES):
            await self.wait_for_space()
            self._write_at(self.size, view[start : start + limits.CLIENT_BLOCK_BYTES])

    def write_blocking(self, offset: int, data: memoryview, wait_for_space: Callable[[], object]) -> None:
        """Write on the calling thread, which is much faster than a call on the event loop. Any failure is final."""
        try:
            for start in range(0, len(data), limits.CLIENT_BLOCK_BYTES):
                if self._must_wait:
                    wait_for_space()
                self._write_at(offset + start, data[start : start + limits.CLIENT_BLOCK_BYTES])
        except BaseException as error:
            self.fail(error)
            raise

    def _write_at(self, offset: int, data: memoryview) -> None:
        """Write a block at an offset of at most ``size``. Raises OSError if a patch cannot be stored."""
        with self._pool.lock:
            self.raise_if_failed()
            patch = data[: max(0, self.sent_bytes - offset)]
            unsent = data[len(patch) :]
            start = max(0, offset - self.sent_bytes)
            before = len(self._buffer)
            if start == before:
                self._buffer += unsent  # unlike the assignment, this makes no temporary copy
            else:
                self._buffer[start : start + len(unsent)] = unsent
            self._pool.used_bytes += len(self._buffer) - before
            self.size = max(self.size, offset + len(data))
        if patch:
            self._patches.add(offset, patch)

    def truncate(self, size: int) -> None:
        """Shorten the file."""
        with self._pool.lock:
            before = len(self._buffer)
            del self._buffer[max(0, size - self.sent_bytes) :]
            removed = before - len(self._buffer)
            self.size = size
        self._loop.call_soon_threadsafe(self._pool.release, removed)

    def start_part(self) -> None:
        """Send the buffer in the background. No other part may be in flight."""
        with self._pool.lock:
            data = self._buffer
            start = self.sent_bytes
            # A server must rewrite a chunk that arrives in pieces, so end at a chunk boundary if there is one.
            beyond_boundary = (start + len(data)) % limits.CHUNK_BYTES
            length = len(data) - beyond_boundary if beyond_boundary < len(data) else len(data)
            self._buffer = data[length:]
            del data[length:]
            self.sent_bytes += length
        if not data:  # another thread has just truncated the file
            self._loop.call_soon(self._pool.release, 0)
            return
        self._name = self._name or self._uploads.add()
        self.in_flight_bytes = length
        if self._sha256 is not None:
            self._sha256.update(data)
        part = _Part(self._name, start, data)
        self._sending = self._transport.channel.start_background_task(self._stage({}, part))
        self._sending.add_done_callback(lambda task: self._end_part(task, part))

    def _end_part(self, task: asyncio.Task[None], part: _Part) -> None:
        part.close()
        self._sending = None
        self._pool.release(self.in_flight_bytes)
        self.in_flight_bytes = 0
        if task.cancelled():
            self.discard()
        elif (error := task.exception()) is not None:
            self.fail(error)

    async def _stage(self, query: Mapping[str, str], body: SeekableBody) -> None:
        request = Request(
            "PUT",
            "/v1/uploads",
            _NO_CONTENT,
            query={**self._query, **query},
            headers=encoding.condition_headers(None, lease=self._lease),
            body=body,
            mutation=True,
            is_transfer=True,
            timeout_s=self._timeout_s,
            upload=body.upload,
        )
        send = partial(send_staging_request, self._transport, request)
        await retry_after_pause(request, send, self._transport.options.deadline_s)

    async def finish(self, *, in_memory_bytes_max: float = float("inf")) -> SeekableBody:
        """Return the body that commits the file. If nothing was sent yet, it is the buffer itself, unless that exceeds
        ``in_memory_bytes_max``."""
        self.raise_if_failed()
        if not self.size:
            self.discard()  # a truncated file may have an upload
            return BytesBody(b"")
        if self._name is None and self.size <= in_memory_bytes_max:
            data, self._buffer = self._buffer, bytearray()
            self.in_flight_bytes = len(data)
            return BytesBody(data) if len(data) <= limits.BUFFERED_BODY_BYTES_MAX else BufferBody(data)
        while self._buffer or self.in_flight_bytes:
            if not self.in_flight_bytes:
                self.start_part()
            await self._pool.wait_for_release()
            self.raise_if_failed()
        self.raise_if_failed()
        assert self._name is not None, "the file is not empty, and its buffer is"
        if self._patches or self.size < self.sent_bytes:
            return StagedBody(await self._apply_patches(self._name), self.size, None)
        return StagedBody(self._name, self.size, None if self._sha256 is None else self._sha256.digest())

    async def _apply_patches(self, source: str) -> str:
        """Have the cluster build a second upload from the first and the patches, and return its name."""
        name = self._uploads.add()
        start = 0
        batches = self._patches.encode_batches(self.size)
        while batch := await to_thread(next, batches, None):
            stop, patches = batch
            query = {"upload": name, "offset": str(start), "source_upload": source, "source_length": str(stop - start)}
            try:
                await self._stage(query, BytesBody(patches))
            except UploadNotFound as error:
                raise _lost_upload_error() from error
            start = stop
        self._uploads.discard(needed=[name])
        return name

    def fail(self, cause: BaseException) -> None:
        """Make sure that the file is never stored, and discard its data soon."""
        if self.error is None:
            is_interruption = not isinstance(cause, Exception)
            cancelled = ValueError("the file was discarded, because an earlier write was cancelled")
            self.error = cancelled if is_interruption else cast("Exception", cause)
        call_soon_unless_closed(self._loop, self.discard)

    def discard(self) -> asyncio.Task[None] | None:
        """Free the memory, and return the task that deletes the upload, if there is one."""
        if self.error is None:
            self.error = RuntimeError("the file was discarded, because it or its raftfs client is closed")
        with self._pool.lock:
            self._pool.files.discard(self)
            size = len(self._buffer)
            self._buffer = bytearray()
        if self._sending is None:
            size += self.in_flight_bytes
            self.in_flight_bytes = 0
        else:
            self._sending.cancel()
        self._pool.release(size)
        self._patches.close()
        return self._uploads.discard()

    async def abort(self) -> None:
        if (deletion := self.discard()) is not None:
            await asyncio.wait([deletion], timeout=limits.UPLOAD_DISCARD_WAIT_S)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        if error is None:
            self._uploads.release_all()
        if isinstance(error, Exception):
            await self.abort()
        else:  # a cancellation must not be delayed
            self.discard()


def _lost_upload_error() -> Unavailable:
    return Unavailable(
        "the data written so far is gone, because its upload has expired or was aborted: write the file again",
        outcome="not_applied",
    )
