"""Copies the asynchronous files of a transaction, whose methods are not coroutines and so cannot read them at once."""

from collections.abc import AsyncIterator, Generator
from typing import Any

from raftfs.client import async_files
from raftfs.client.http.body import SeekableBody
from raftfs.client.http.spool import Spool, StreamCopies


class AsyncCopy(SeekableBody):
    """The contents of ``source``. Awaiting it reads them, and must precede any other use."""

    def __init__(self, source: Any, blocks: AsyncIterator[bytes], spool: Spool, streams: StreamCopies) -> None:
        self._source = source
        self._blocks = blocks
        self._spool = spool
        self._streams = streams
        self._has_started = False
        self._copy: SeekableBody | None = None
        self._is_unread_part = async_files.is_multipart_part(source) and not source.at_eof()

    def __await__(self) -> Generator[Any]:
        return self._fill().__await__()

    async def _fill(self) -> None:
        if self._copy is not None:
            return
        if self._has_started:  # the rest of the source would look like all of it
            raise ValueError("the data of this transaction is incomplete, because reading it has failed or not ended")
        self._has_started = True
        self._copy = self._streams.find(self._source) or await self._read_source()
        self.size = self._copy.size

    async def _read_source(self) -> SeekableBody:
        source = self._source
        if self._is_unread_part and source.at_eof():
            raise ValueError(
                "the multipart reader has skipped this part before the transaction could read it: use "
                "`await tx.write(...)` or `await tx.append(...)`, which reads the part at once"
            )
        self._streams.start(source)
        position = await async_files.find_position(source)
        try:
            copy = await self._spool.store_async(self._blocks)
        finally:
            if position is not None:
                await source.seek(position)  # one file object may be written to several paths
                self._streams.forget(source)
        if position is None:
            self._streams.finish(source, copy)
        return copy

    def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        assert self._copy is not None, "the commit awaits every copy first"
        return self._copy.iter_data_from_offset(start)
