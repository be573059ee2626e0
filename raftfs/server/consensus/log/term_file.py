"""The file that stores a member's current term and its vote in that term, in two slots.

A member that forgets its vote can vote twice in one term and help to elect two leaders. Each slot therefore has its own
CRC32C, the first is fsynced before the second is written, and the vote is sent only after both are durable. One
unreadable slot thus never restores an older vote:

- If the first slot is bad, the second is older only if a crash preceded its write, so the newer vote was never sent.
- If the second slot is bad, the first is at least as new.

The member does not start if both slots are bad, or if the file is missing or empty although a log exists.
"""

import os
import struct
from pathlib import Path
from typing import Final, NamedTuple

import google_crc32c
import msgspec

from raftfs.common.disk import fsync
from raftfs.common.disk.read_errors import UnreadableData, read_at
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import CorruptData

_SLOT_BYTES: Final = 4096  # one page per slot, so a torn page corrupts at most one slot
_HEADER: Final = struct.Struct("<4sIQ")  # magic, crc, length of the encoded vote
_MAGIC: Final = b"RFTV"


class TermAndVoteRecord(NamedTuple):
    """One of the two copies in the term file. ``sequence`` counts writes. ``voted_for`` is None if no vote was cast."""

    sequence: int
    term: int
    voted_for: str | None


class TermFile:
    """The term and vote stored in ``path``. A missing file is created with term 0, unless ``read_only`` is set. Raises
    CorruptData if neither slot is readable, or if the file is missing and ``may_create`` is False (a log exists)."""

    def __init__(self, path: Path, *, may_create: bool = True, read_only: bool = False) -> None:
        self._path, self._read_only = path, read_only
        self.corrupt_offsets: list[int] = []
        """offsets of the slots that could not be read when the file was opened"""
        try:
            fresh = path.stat().st_size == 0
        except FileNotFoundError:  # ``exists`` can also hide an I/O error
            fresh = True
        if fresh and not may_create:
            raise CorruptData(
                f"{path}: the Raft term and vote are missing (from offset 0 on), although this node has run before. "
                "It refuses to start, because it could vote twice in one term"
            )
        self._vote = TermAndVoteRecord(0, 0, None)
        if fresh and read_only:
            self._fd = -1
            return
        if fresh:
            # Write and rename: a power failure during an in-place write could leave no valid slot, as corruption does.
            fsync.write_durably(path, _encode_slot(self._vote) * 2)
        self._fd = os.open(path, os.O_RDONLY if read_only else os.O_RDWR)
        try:
            self._load()
        except BaseException:
            os.close(self._fd)
            raise

    def __repr__(self) -> str:
        return f"<TermFile {self._path}: {self._vote}>"

    @classmethod
    def create(cls, path: Path) -> None:
        """Durably create a missing file with term 0 and no vote. A member that has voted before must then rejoin."""
        cls(path).close()

    @property
    def term(self) -> int:
        return self._vote.term

    @property
    def voted_for(self) -> str | None:
        return self._vote.voted_for

    def set(self, term: int, voted_for: str | None) -> None:
        """Durably store a term and a vote. After an OSError, the caller must not use the new term or send the vote."""
        if (term, voted_for) == (self._vote.term, self._vote.voted_for):
            return
        if term < self._vote.term:
            raise ValueError(f"term must not go back from {self._vote.term} to {term}")
        vote = TermAndVoteRecord(self._vote.sequence + 1, term, voted_for)
        self._write(vote)
        self._vote = vote

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def _write(self, vote: TermAndVoteRecord) -> None:
        for slot in (0, 1):
            with fsync.guard_write(self._path):
                os.pwrite(self._fd, _encode_slot(vote), slot * _SLOT_BYTES)
            fsync.sync_data(self._fd, self._path)

    def _load(self) -> None:
        slots = [self._read_slot(0), self._read_slot(1)]
        good = [vote for vote in slots if vote is not None]
        if not good:
            raise CorruptData(
                f"{self._path}: both copies of the Raft term and vote are corrupt (offsets 0 and {_SLOT_BYTES}). This "
                "node refuses to start, because it could vote twice in one term"
            )
        self._vote = max(good, key=lambda vote: vote.sequence)
        self.corrupt_offsets = [at * _SLOT_BYTES for at, vote in enumerate(slots) if vote is None]
        if slots[0] != slots[1] and not self._read_only:
            # One slot is torn or corrupt, and the other may exist only in the page cache: rewrite both before use.
            self._write(self._vote)

    def _read_slot(self, slot: int) -> TermAndVoteRecord | None:
        try:
            raw = read_at(self._path, self._fd, _SLOT_BYTES, slot * _SLOT_BYTES)
        except UnreadableData:
            return None
        if len(raw) < _HEADER.size:
            return None
        magic, crc, length = _HEADER.unpack_from(raw)
        body = raw[_HEADER.size : _HEADER.size + length]
        if magic != _MAGIC or len(body) != length or google_crc32c.value(body) != crc:
            return None
        try:
            return msgspec.msgpack.decode(body, type=TermAndVoteRecord)
        except UNDECODABLE:
            return None


def _encode_slot(vote: TermAndVoteRecord) -> bytes:
    body = msgspec.msgpack.encode(vote)
    return (_HEADER.pack(_MAGIC, google_crc32c.value(body), len(body)) + body).ljust(_SLOT_BYTES, b"\0")
