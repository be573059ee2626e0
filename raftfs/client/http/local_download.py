"""Lets a gateway's slow path continue with the result of a local read (``raftfs.common.protocol.local_reads``)."""

from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress

from multidict import CIMultiDict

from raftfs.client.http import responses
from raftfs.client.http.download import Download, PinnedVersion
from raftfs.client.http.encoding import file_url_path
from raftfs.client.http.pending_request import entry_headers
from raftfs.client.http.stamps import record_stamps
from raftfs.client.http.transport import Transport
from raftfs.common.http import header_names
from raftfs.common.net.file_parts import LocalPart, SocketPart
from raftfs.common.protocol.headers import BUCKET_STAMP
from raftfs.common.protocol.local_reads import LocalResponse
from raftfs.common.protocol.misses import with_miss
from raftfs.common.revisions import StoreRevision
from raftfs.errors import ChunkUnavailable, NotFound
from raftfs.models import Entry


def parse_local_entry(path: str, local: LocalResponse) -> Entry:
    """Return the entry as if a node had sent it. Raises NotFound."""
    record_stamps({BUCKET_STAMP: local.bucket_stamp})
    if local.entry is None:
        raise with_miss(NotFound(f"{path} does not exist"), local.miss)
    return responses.parse_entry(path, CIMultiDict(entry_headers(local.entry)), path, local.entry.size)


class LocalDownload(Download):
    """A download whose ``as_bytes_or_stream`` reads local chunks. From the first one that is unavailable, it continues
    like any interrupted download: with a request for the rest of the same version."""

    def __init__(self, transport: Transport, path: str, local: LocalResponse) -> None:
        entry = local.entry
        assert entry is not None
        etag = header_names.etag(entry.revision)
        pinned = PinnedVersion(file_url_path(path), {}, entry.size, etag, StoreRevision(entry.read_revision))
        super().__init__(transport, pinned, entry.start, entry.start + local.length, use_permit=True)
        self._local = local
        self._first = local.body
        self._pieces: AsyncGenerator[bytes | LocalPart] | None = None  # those after ``_first``

    async def try_start(self, *, takes_sockets: bool) -> bool:
        """Read the first piece. If that fails, an ordinary request can still report an error with a status."""
        if self._local.stream is None:
            return True
        self._pieces = self._local.stream(takes_sockets)
        try:
            first = await anext(self._pieces)
        except ChunkUnavailable:
            return False
        assert isinstance(first, bytes)
        self._first = first
        return True

    def as_bytes_or_stream(self, *, takes_sockets: bool) -> bytes | AsyncGenerator[bytes | LocalPart | SocketPart]:
        if self._pieces is None:
            return self._first
        return self._stream(self._pieces, takes_sockets=takes_sockets)

    async def _stream(
        self, pieces: AsyncGenerator[bytes | LocalPart], *, takes_sockets: bool
    ) -> AsyncGenerator[bytes | LocalPart | SocketPart]:
        async with aclosing(pieces):
            self._position += len(self._first)
            yield self._first
            self._first = b""
            with suppress(ChunkUnavailable):
                async for piece in pieces:
                    yield piece
                    self._position += len(piece) if isinstance(piece, bytes) else piece.sent_bytes
        if self._position < self.stop:
            async with aclosing(self.zero_copy_parts() if takes_sockets else self.chunks()) as remote:
                async for part in remote:
                    yield part

    async def aclose(self) -> None:
        if self._pieces is not None:
            await self._pieces.aclose()
        await super().aclose()
