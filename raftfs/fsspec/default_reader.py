"""The file that is opened for reading without a block size or a cache type. It reads as the client's own files do."""

import io
import os
from collections.abc import Callable, Coroutine, Iterator
from functools import partial
from operator import attrgetter
from typing import Any

from fsspec.asyn import AsyncFileSystem

from raftfs import limits
from raftfs.client.api.file_objects.readers import AsyncReader
from raftfs.client.blocking.reader import BlockingReader
from raftfs.client.blocking.standard_io import require_open
from raftfs.fsspec.event_loop import sync
from raftfs.fsspec.files import RaftfsFile, schedule_on_loop


class _RawReader(BlockingReader):
    tell = partial(attrgetter("_position"))  # without Python code, because each ``readline`` calls it

    def __init__(self, fs: AsyncFileSystem, reader: AsyncReader, path: str, options: dict[str, Any]) -> None:
        super().__init__(reader, path)
        self._fs = fs
        self._options = options  # they select the version
        self._pid = os.getpid()

    def _reopen_after_fork(self) -> None:
        if self._pid != os.getpid():
            self._replace_reader(sync(self._fs.loop, partial(self._fs.open_async, self.name, **self._options)))
            self._pid = os.getpid()

    def _wait_for[T](self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        result: T = sync(self._fs.loop, work)
        return result

    def _start(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        if self._pid == os.getpid():
            schedule_on_loop(self._fs.loop, work)


class DefaultReader(RaftfsFile):
    """Passes its reads to an ``io.BufferedReader``, instead of to one of fsspec's caches."""

    __slots__ = ("_buffered",)  # see ``RaftfsFile``

    def __init__(self, fs: AsyncFileSystem, path: str, **options: Any) -> None:
        self._buffered: io.BufferedReader | None = None
        super().__init__(fs, path, "rb", cache_type="none", **options)
        assert self._reader is not None
        self._buffered = io.BufferedReader(_RawReader(fs, self._reader, path, self.kwargs), limits.CLIENT_SEEK_BYTES)

    def __reduce__(self) -> tuple[Any, ...]:
        return _reopen, (self.fs, self.path, self.tell(), self.kwargs)

    @property
    def _file(self) -> io.BufferedReader:
        require_open(self)
        assert self._buffered is not None
        return self._buffered

    @property
    def loc(self) -> int:
        return 0 if self._buffered is None or self._buffered.closed else self._buffered.tell()

    @loc.setter
    def loc(self, position: int) -> None:
        if self._buffered is not None:
            self._buffered.seek(position)

    def read(self, length: int | None = -1) -> bytes:
        length = -1 if length is None or length < 0 else min(int(length), self.size)
        position = self._file.tell()
        try:
            return self._file.read(length)
        except BaseException:
            self._return_to(position)
            raise

    def readline(self, size: int | None = -1) -> bytes:
        buffered = self._buffered
        assert buffered is not None
        position = buffered.tell()
        try:
            return buffered.readline(size)
        except BaseException:
            self._return_to(position)
            raise

    def _return_to(self, position: int) -> None:
        """A call that fails loses no data."""
        if not self.closed:
            self._file.seek(position)

    def __iter__(self) -> Iterator[bytes]:
        """A loop over lines runs no Python code for each."""
        return self._file

    def close(self) -> None:
        super().close()
        if self.closed and self._buffered is not None:
            self._buffered.close()


def _reopen(fs: AsyncFileSystem, path: str, position: int, options: dict[str, Any]) -> DefaultReader:
    file = DefaultReader(fs, path, **options)
    file.seek(position)
    return file
