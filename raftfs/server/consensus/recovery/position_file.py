"""``positions.json`` in the data directory: the known log positions of all members, persisted across restarts.

The file is overwritten in place without fsync, so it does not slow down writes. This is safe because positions are
lower bounds: if a power failure leaves the file outdated or torn, the other members supply them again.
"""

import asyncio
import logging
import os
from pathlib import Path
from typing import Final

import google_crc32c
import msgspec

from raftfs.common.disk import fsync
from raftfs.common.disk.read_errors import UnreadableData, read_file
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.common.thread_pool import start_in_thread, to_thread
from raftfs.server.consensus.messages import LogPosition
from raftfs.server.consensus.recovery.positions import KnownLogPositions

log = logging.getLogger(__name__)

FILE_NAME: Final = "positions.json"
_FILE_BYTES: Final = 4096  # padded with spaces, so that an overwrite needs no free space
_WRITE_INTERVAL_S: Final = 0.1


class _PositionFileContent(msgspec.Struct, frozen=True):
    positions: list[LogPosition] = []
    rollback_ms: int = 0


class _ChecksummedContent(msgspec.Struct, frozen=True):
    """The file's format. ``crc`` is the CRC32C of the JSON encoding of ``content``."""

    content: _PositionFileContent
    crc: int

    @classmethod
    def from_content(cls, content: _PositionFileContent) -> _ChecksummedContent:
        return cls(content, google_crc32c.value(msgspec.json.encode(content)))


class LogPositionFile:
    """Loads and saves ``known``, the log position that each member has reached. ``own`` identifies this node's data."""

    def __init__(self, data_dir: Path, own: str) -> None:
        self._path = data_dir / FILE_NAME
        content = self._read()
        self.known = KnownLogPositions(own, content.positions)
        self.known.rollback_ms = content.rollback_ms

    def _read(self) -> _PositionFileContent:
        try:
            stored = msgspec.json.decode(read_file(self._path), type=_ChecksummedContent)
        except (FileNotFoundError, UnreadableData, *UNDECODABLE):
            return _PositionFileContent()
        return stored.content if stored == _ChecksummedContent.from_content(stored.content) else _PositionFileContent()

    def encode(self) -> bytes:
        return msgspec.json.encode(
            _ChecksummedContent.from_content(_PositionFileContent(self.known.all(), self.known.rollback_ms))
        ).ljust(_FILE_BYTES)

    def write(self, data: bytes) -> None:
        """Overwrite the file (blocking). Errors are ignored, because log writes report a full or failing disk."""
        try:
            fd = os.open(self._path, os.O_WRONLY | os.O_CREAT, 0o600)
            try:
                fsync.write_all(fd, data.ljust(os.fstat(fd).st_size), 0)
            finally:
                os.close(fd)
        except OSError as error:
            log.debug("cannot write %s: %s", self._path, error)

    async def write_loop(self) -> None:
        """Write the file after each change until cancelled, and then write any remaining change."""
        changed = asyncio.Event()
        self.known.on_change = changed.set
        writing: asyncio.Future[None] | None = None
        try:
            while True:
                await changed.wait()
                changed.clear()
                writing = start_in_thread(self.write, self.encode())
                await asyncio.shield(writing)
                await asyncio.sleep(_WRITE_INTERVAL_S)
        finally:
            if writing is not None:
                await writing
            if changed.is_set():
                await to_thread(self.write, self.encode())
