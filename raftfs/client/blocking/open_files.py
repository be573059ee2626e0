"""The file objects of ``Client``: Python's buffered and text I/O classes on top of the asynchronous files.

Written data becomes visible on close. It is discarded if the file is closed while an exception unwinds, or is garbage
collected without ``close``, so that a bug in a program cannot leave a partial file.
"""

import io
from typing import Any, cast

from raftfs.client.api.file_objects.open_files import AsyncWriter
from raftfs.client.api.file_objects.unwinding import OutlivesDroppedWrapper, UnclosedReport, is_silent
from raftfs.client.blocking.local_copy import LocalCopy
from raftfs.client.blocking.runtime import ClientRuntime
from raftfs.client.blocking.standard_io import FileMode
from raftfs.client.blocking.upload_stream import WRITE_BUFFER_BYTES, UploadStream
from raftfs.client.threads import to_thread
from raftfs.models import Entry


class RawWriter(UploadStream):
    """The raw stream under ``WritableFile``. ``close`` commits the data and ``abort`` discards it."""

    def __init__(
        self,
        client: object,
        runtime: ClientRuntime,
        writer: AsyncWriter,
        name: str,
        mode: FileMode,
        *,
        seekable: bool | None,
    ) -> None:
        upload = writer._content
        super().__init__(
            upload,
            lambda: runtime.run(upload.wait_for_space()),
            name,
            mode,
            start=writer.tell(),
            seekable=seekable,
        )
        self._client = client  # its finalizer would stop the thread
        self._runtime = runtime
        self._thread = runtime.thread
        self._writer = writer
        self.entry: Entry | None = None
        self.report = UnclosedReport(name)

    def close(self) -> None:
        if self.closed:
            return
        self.discard_if_unwinding(self.abort)
        try:
            self.entry = self._runtime.run(self._commit())
        finally:
            self.abort(wait=False)  # in case the call was interrupted before it began

    async def _commit(self) -> Entry | None:
        if not isinstance(self._target, LocalCopy):
            await self._writer._commit()
            return self._writer.entry
        self._upload.raise_if_failed()
        await self._writer.abort()
        return await self._writer.upload(await to_thread(self._target.to_body))

    def abort(self, *, wait: bool = True) -> None:
        """Discard everything that was written. ``wait``: block until the upload has stopped."""
        self.report.dismiss()
        if self.closed:
            return
        super().close()
        self._writer.closed = True
        if wait and not self._thread.is_inherited:  # a forked child leaves the upload to its parent
            self._thread.run(self._writer.abort())
        else:
            self._thread.spawn(self._writer.abort())

    def __del__(self) -> None:
        _discard_unclosed(self)


def _discard_unclosed(raw: Any) -> None:
    """Report and abort a writable file that is garbage collected without ``close``."""
    if isinstance(raw, RawWriter) and not raw.closed:
        raw.report.send()
        raw.abort(wait=False)


class _AtomicWriteMixin(OutlivesDroppedWrapper, io.IOBase):
    """A mixin for Python's writable file classes that prevents an incomplete file from becoming visible."""

    _stream: RawWriter

    @property
    def entry(self) -> Entry | None:
        """The new entry of the file, once it is closed."""
        return self._stream.entry

    def close(self) -> None:
        if self._should_ignore_close() or self.closed:
            return
        self._stream.discard_if_unwinding(self.abort)  # before a flush that may block or fail
        try:
            self.flush()
        except BaseException:
            self.abort()  # some data was not sent, so closing would commit a truncated file
            raise
        super().close()

    def abort(self) -> None:
        """Discard everything that was written. The file in the store is left unchanged. After a successful
        ``close``, nothing is left to discard, so this may be called in a ``finally`` clause."""
        self._stream.abort()

    def __exit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        if is_silent(kind):
            self._stream.report.send()
        if kind is not None:
            self.abort()
        self.close()

    def __del__(self) -> None:
        _discard_unclosed(getattr(self, "_stream", None))  # missing if ``__init__`` failed


class WritableFile(_AtomicWriteMixin, io.BufferedWriter):
    """A file opened with "wb", "xb" or "ab". Use it as a context manager: the data becomes visible when the file is
    closed, and ``entry`` then holds the new entry. ``abort()`` discards everything that was written."""

    def __init__(self, raw: RawWriter, buffering: int = -1) -> None:
        super().__init__(raw, max(buffering, WRITE_BUFFER_BYTES))
        self._stream = raw


class ReadWriteFile(_AtomicWriteMixin, io.BufferedRandom):
    """A file opened with "w+b". It is like a ``WritableFile``, but can also read what it has written."""

    def __init__(self, raw: RawWriter, buffering: int = -1) -> None:
        super().__init__(raw, max(buffering, WRITE_BUFFER_BYTES))
        self._stream = raw


class WritableTextFile(_AtomicWriteMixin, io.TextIOWrapper):
    """A file opened with "w", "x" or "a". Use it as a context manager: the text becomes visible when the file is
    closed, and ``entry`` then holds the new entry. ``abort()`` discards everything that was written."""

    def __init__(self, file: WritableFile | ReadWriteFile, mode: FileMode) -> None:
        self._stream = cast("RawWriter", file.raw)
        self._stream.has_text_layer = True
        super().__init__(file, **mode.text_options)
        self.mode = mode.name  # type: ignore[misc]

    def seekable(self) -> bool:
        return super().seekable() and self._stream.may_seek
