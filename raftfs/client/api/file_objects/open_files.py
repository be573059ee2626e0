"""The file objects of ``AsyncClient``, which ``blocking.open_files`` wraps for ``Client``.

The readers are in ``readers``. A writer's data becomes visible atomically on close. After an exception or ``abort``,
nothing becomes visible.
"""

import asyncio
import codecs
import inspect
import sys
from collections.abc import Awaitable, Callable, Coroutine, Generator
from typing import Any, Literal, Self, TypeAlias, cast

from raftfs.client.api.file_objects.unwinding import UnclosedReport, UnwindingDetector, is_silent, raise_for_discarded
from raftfs.client.argument_types import check_type
from raftfs.client.http.body import Body, Bytes
from raftfs.client.http.uploading.buffered_upload import BufferedUpload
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


class WrittenFile(OpenFile):
    """Base class of asynchronous files that are opened for writing. It applies the rule of ``unwinding``."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._unwinding = UnwindingDetector()

    async def __aexit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        if is_silent(kind):
            self._report_unclosed()
        await super().__aexit__(kind, *rest)

    def _report_unclosed(self) -> None:
        if not self._is_closed():
            UnclosedReport(self._path).send()

    # Not ``async def``: ``gather`` and ``shield`` run the coroutine in a task that does not see the caller's exception.
    @inspect.markcoroutinefunction
    def close(self) -> Coroutine[Any, Any, None]:
        """Close the file, which makes its new content visible. Raises the same errors as the client's ``write``, and
        ValueError if an earlier ``write`` was cancelled. Closing it again has no effect.

        While an exception is being handled that was raised after the file was opened, it discards the file instead,
        and raises that exception again."""
        return self._commit_or_discard(self._unwinding.find_exception())

    async def _commit_or_discard(self, error: BaseException | None) -> None:
        try:
            if error is None or self._is_closed():
                await self._commit()
            else:
                await self.abort()
                raise_for_discarded(self._path, error)
        finally:
            del error  # its traceback refers to this frame

    def _is_closed(self) -> bool:
        raise NotImplementedError

    async def _commit(self) -> None:
        raise NotImplementedError

    async def abort(self) -> None:
        raise NotImplementedError

    async def _close_after_error(self) -> None:
        await self.abort()


class AsyncWriter(WrittenFile):
    """A file opened for writing bytes. The data becomes visible in the store when the file is closed.

    The file survives the death of any one server, and a pause of up to a day. The first error is final: later calls of
    ``write``, and ``close``, raise it again.
    """

    def __init__(
        self, content: BufferedUpload, upload: Callable[[Body], Coroutine[Any, Any, Entry]], position: int = 0
    ) -> None:
        super().__init__(content.path)
        self._content = content
        self.upload = upload
        self._start = position
        self._lock = asyncio.Lock()  # concurrent writes must not interleave, nor may ``close`` commit half of one
        self.closed = False
        self._report: UnclosedReport | None = None  # from the first ``write`` on; a blocking file has its own
        self.entry: Entry | None = None
        """The new entry of the file, once it is closed."""

    def __repr__(self) -> str:
        return f"<AsyncWriter, {'closed ' if self.closed else ''}at byte {self.tell()}>"

    async def write(self, data: Bytes) -> int:
        """Write all of ``data`` and return its length. If the upload has already failed, raises its error."""
        if self.closed:
            raise ValueError("I/O operation on closed file")
        view = memoryview(data).cast("B")
        if self._report is None:
            self._report = UnclosedReport(self._path)
        try:
            async with self._lock:
                self._content.raise_if_failed()
                await self._content.append(view)
        except BaseException as error:  # also a cancellation: a part of ``data`` is missing
            self._content.fail(error)
            self._dismiss_report()
            raise
        return len(view)

    def _dismiss_report(self) -> None:
        if self._report is not None:
            self._report.dismiss()

    def tell(self) -> int:
        """Return the position: the number of bytes written, plus the original file size in append mode."""
        return self._start + self._content.size

    def _is_closed(self) -> bool:
        return self.closed

    async def _commit(self) -> None:
        if self.closed:
            return
        self.closed = True
        self._dismiss_report()
        async with self._content, self._lock:
            self.entry = await self.upload(await self._content.finish())

    async def abort(self) -> None:
        """Discard everything that was written. The file in the store is left unchanged. After a successful
        ``close``, nothing is left to discard, so this may be called in a ``finally`` clause."""
        self.closed = True
        self._dismiss_report()
        await self._content.abort()

    def __del__(self) -> None:
        if self.closed or self._content.error is not None:
            return
        self._content.fail(ValueError(f"{self._path} was never closed"))


class AsyncTextWriter(WrittenFile):
    """A file opened for writing text. The text becomes visible in the store when the file is closed. Line endings are
    not translated."""

    def __init__(self, writer: AsyncWriter, encoding: str, errors: str) -> None:
        super().__init__(writer._path)
        self._writer = writer
        self._encoder = codecs.getincrementalencoder(encoding)(errors)
        self._has_written = False  # an empty file has no byte order mark

    async def write(self, text: str) -> int:
        """Write all of ``text``, and return its length in characters."""
        await self._writer.write(self._encoder.encode(text))
        self._has_written = True
        return len(text)

    @property
    def entry(self) -> Entry | None:
        """The new entry of the file, once it is closed."""
        return self._writer.entry

    def _is_closed(self) -> bool:
        return self._writer.closed

    async def _commit(self) -> None:
        if self._has_written and not self._writer.closed and (rest := self._encoder.encode("", final=True)):
            try:
                await self._writer.write(rest)
            except BaseException:
                self._writer.closed = True
                raise
        await self._writer._commit()

    async def abort(self) -> None:
        """Discard everything that was written. The file in the store is left unchanged."""
        await self._writer.abort()


class Opening[F: OpenFile]:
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
    """Return the main letter of an ``open`` mode. Raise ValueError for unsupported modes such as ``r+``."""
    check_type("mode", mode, str)
    kind = mode.replace("b" if "b" in mode else "t", "", 1)
    if kind not in ("r", "w", "x", "a"):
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
