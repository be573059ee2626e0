"""The file objects of ``AsyncClient``, which ``blocking.open_files`` wraps for ``Client``.

The readers are in ``readers``. A writer streams its data, which becomes visible
atomically on close. After an exception, ``abort`` or a lost connection, nothing becomes visible.
"""

from __future__ import annotations

import asyncio
import codecs
import sys
import warnings
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator
from typing import Any, Generic, Literal, Self, TypeAlias, TypeVar, cast

from raftfs import limits
from raftfs.client.http.body import Body, Bytes, BytesBody, StreamBody
from raftfs.models import Entry

BinaryMode: TypeAlias = Literal["rb", "wb", "xb", "ab"]
TextMode: TypeAlias = Literal["r", "rt", "w", "wt", "x", "xt", "a", "at"]
ModeLetter: TypeAlias = Literal["r", "w", "x", "a"]


class OpenFile:
    """Base class of open files. ``async with`` closes the file, or aborts a writer if the block raises."""

    async def close(self) -> None:
        raise NotImplementedError

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        await (self.close() if kind is None else self._close_after_error())

    async def _close_after_error(self) -> None:
        await self.close()


class AsyncWriter(OpenFile):
    """A file opened for writing bytes. The data becomes visible in the store when the file is closed.

    Up to 1 MiB is buffered in memory and sent by ``close``, which retries a failed request. Larger contents are
    streamed as the program writes them; once more than 1 MiB has been sent, a failure cannot be retried.
    """

    def __init__(self, upload: Callable[[Body], Coroutine[Any, Any, Entry]], position: int = 0) -> None:
        self.upload = upload
        self._buffer = bytearray()  # all written data, until the upload starts
        self._queue: asyncio.Queue[bytes] = asyncio.Queue(4)  # data that the upload has not consumed yet
        self._upload_task: asyncio.Task[Entry] | None = None  # starts once more than 1 MiB is written
        self._position = position
        self._has_failed = False  # a write has failed, and neither ``close`` nor ``abort`` was called since
        self.closed = False
        self.entry: Entry | None = None
        """The new entry of the file, once it is closed."""

    def __repr__(self) -> str:
        return f"<AsyncWriter, {'closed ' if self.closed else ''}at byte {self._position}>"

    async def write(self, data: Bytes) -> int:
        """Write all of ``data`` and return its length. If the upload has already failed, raises its error."""
        if self.closed:
            raise ValueError("I/O operation on closed file")
        view = memoryview(data).cast("B")
        self._position += len(view)
        if self._upload_task is None and len(self._buffer) + len(view) <= limits.BUFFERED_BODY_BYTES_MAX:
            self._buffer += view
            return len(view)
        try:
            await self._stream(view)
        except BaseException:  # also a cancellation: a part of ``data`` is missing, so ``close`` must not commit
            self._has_failed = True
            self._cancel()
            raise
        return len(view)

    async def _stream(self, view: memoryview) -> None:
        if self._upload_task is None:
            self._upload_task = asyncio.create_task(self.upload(StreamBody(self._iter_queued_pieces())))
            if self._buffer:
                await self._enqueue(self._upload_task, bytes(self._buffer))
            self._buffer.clear()
        for start in range(0, len(view), limits.CLIENT_BLOCK_BYTES):
            await self._enqueue(self._upload_task, bytes(view[start : start + limits.CLIENT_BLOCK_BYTES]))

    async def _iter_queued_pieces(self) -> AsyncIterator[bytes]:
        while piece := await self._queue.get():
            yield piece

    async def _enqueue(self, task: asyncio.Task[Entry], piece: bytes) -> None:
        """Queue data for the upload ``task`` (``b""`` at EOF), waiting for space. Raise the upload's error, if any."""
        if self._queue.full():
            putting = asyncio.ensure_future(self._queue.put(piece))
            try:
                await asyncio.wait((putting, task), return_when=asyncio.FIRST_COMPLETED)
            finally:
                putting.cancel()
        else:
            self._queue.put_nowait(piece)
        if task.done() and piece:
            await task
            raise RuntimeError("the server responded before the upload was complete")

    def tell(self) -> int:
        """Return the position: the number of bytes written, plus the original file size in append mode."""
        return self._position

    async def close(self) -> None:
        """Close the file, which makes its new content visible. Raises the same errors as the client's ``write``.
        Raises ValueError if an earlier ``write`` has failed. Closing it again has no effect."""
        if self._has_failed:
            await self.abort()
            raise ValueError("the file was discarded, because an earlier write failed or was cancelled")
        if self.closed:
            return
        self.closed = True
        if self._upload_task is None:
            self.entry = await self.upload(BytesBody(self._buffer))
            return
        try:
            await self._enqueue(self._upload_task, b"")
            self.entry = await self._upload_task
        except BaseException:
            self._upload_task.cancel()
            raise

    async def abort(self) -> None:
        """Discard everything that was written. The file in the store is left unchanged. After a successful
        ``close``, nothing is left to discard, so this may be called in a ``finally`` clause."""
        self._has_failed = False
        self._cancel()
        if self._upload_task is not None:
            await asyncio.gather(self._upload_task, return_exceptions=True)

    def _cancel(self) -> None:
        self.closed = True
        self._buffer.clear()
        if self._upload_task is not None:
            self._upload_task.cancel()

    _close_after_error = abort

    def __del__(self) -> None:
        if not self.closed and self._buffer:
            message = "a raftfs file was never closed, so the data written to it is discarded"
            warnings.warn(message, ResourceWarning, stacklevel=2, source=self)


class AsyncTextWriter(OpenFile):
    """A file opened for writing text. The text becomes visible in the store when the file is closed. Line endings are
    not translated."""

    def __init__(self, writer: AsyncWriter, encoding: str, errors: str) -> None:
        self._writer = writer
        self._encoder = codecs.getincrementalencoder(encoding)(errors)

    async def write(self, text: str) -> int:
        """Write all of ``text``, and return its length in characters."""
        await self._writer.write(self._encoder.encode(text))
        return len(text)

    @property
    def entry(self) -> Entry | None:
        """The new entry of the file, once it is closed."""
        return self._writer.entry

    async def close(self) -> None:
        """Close the file, which makes its new content visible. Raises the same errors as the client's ``write``."""
        if not self._writer.closed:
            await self._writer.write(self._encoder.encode("", final=True))
        await self._writer.close()

    async def abort(self) -> None:
        """Discard everything that was written. The file in the store is left unchanged."""
        await self._writer.abort()

    _close_after_error = abort


F = TypeVar("F", bound=OpenFile)


class Opening(Generic[F]):
    """The result of ``AsyncClient.open``, for ``async with fs.open(...) as file`` or ``file = await fs.open(...)``."""

    def __init__(self, open_file: Callable[[], Awaitable[F]]) -> None:
        self._open_file = open_file
        self._file: F | None = None

    def __await__(self) -> Generator[Any, None, F]:
        return self._open_file().__await__()

    async def __aenter__(self) -> F:
        self._file = await self._open_file()
        return self._file

    async def __aexit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        if self._file is not None:
            await self._file.__aexit__(kind, *rest)


def parse_mode(mode: str) -> ModeLetter:
    """Return the first letter of an ``open`` mode. Raise ValueError for unsupported modes such as ``r+``."""
    kind, rest = mode[:1], mode[1:]
    if kind not in ("r", "w", "x", "a") or rest not in ("", "b", "t"):
        raise ValueError(
            f"mode must be one of rb wb xb ab r w x a, not {mode!r}: a file can be read, appended to or replaced, "
            "but not modified in place"
        )
    return cast("ModeLetter", kind)


def encoding_for_append(encoding: str) -> str:
    """Return the variant of ``encoding`` that writes no byte order mark, for appending to existing text."""
    order = "le" if sys.byteorder == "little" else "be"
    without_bom = {"utf-8-sig": "utf-8", "utf-16": f"utf-16-{order}", "utf-32": f"utf-32-{order}"}
    return without_bom.get(codecs.lookup(encoding).name, encoding)
