"""The file with a member's current term and its vote in that term, each stored twice.

A member that forgets its vote can vote twice in one term, and so help to elect two leaders. So term and vote are
written to two slots, each with its own CRC32C. The first slot is written and fsynced before the second, and the vote is
sent only after both. A single slot that cannot be read, after a crash or by damage, therefore never brings back an
older vote:

- If the first slot is bad, the second is older only if a crash came before it was written. The newer vote was not sent
  then.
- If the second slot is bad, the first is at least as new.

If both slots are bad, the member refuses to start; likewise if the file is missing or empty although there is a log.
"""

from __future__ import annotations

import os
import struct
from pathlib import Path
from typing import Final, NamedTuple

import google_crc32c
import msgspec

from raftfs.disk import fsync
from raftfs.errors import CorruptData
from raftfs.net.decoding import UNDECODABLE

_SLOT_BYTES: Final = 4096  # each slot has a page of its own, so a torn page damages at most one
_HEADER: Final = struct.Struct("<4sIQ")  # magic, crc, length of the encoded vote
_MAGIC: Final = b"RFTV"


class Vote(NamedTuple):
    """The content of a slot. ``sequence`` counts the writes of the file; ``voted_for``: id of the member that got the
    vote in ``term``, None if none has got it."""

    sequence: int
    term: int
    voted_for: str | None


class TermFile:
    """The term and the vote in the file ``path``, which is created with term 0 if it is missing.

    Raises CorruptData if neither slot can be read, or if the file is missing and ``may_begin`` is False, as there is a
    log already.
    """

    def __init__(self, path: Path, *, may_begin: bool = True, read_only: bool = False) -> None:
        """``read_only``: only read the file, and change or create nothing."""
        self._path, self._read_only = path, read_only
        self.damaged_offsets: list[int] = []
        """offsets of the slots that could not be read when the file was opened"""
        fresh = not path.exists() or path.stat().st_size == 0
        if fresh and not may_begin:
            raise CorruptData(
                f"{path}: the Raft term and vote are missing (from offset 0 on), although this node has run before. "
                "It refuses to start, because it could vote twice in one term"
            )
        self._vote = Vote(0, 0, None)
        if fresh and read_only:
            self._fd = -1
            return
        if fresh:
            # Written under another name and renamed: written in place, a power failure could leave the file without a
            # good slot, which looks like damage.
            fsync.write_durably(path, _slot(self._vote) * 2)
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
        """Create the file with term 0 and no vote, durably, if it is missing. A member that has voted before may do so
        only if it rejoins (see rejoin.py)."""
        cls(path).close()

    @property
    def term(self) -> int:
        return self._vote.term

    @property
    def voted_for(self) -> str | None:
        return self._vote.voted_for

    def set(self, term: int, voted_for: str | None) -> None:
        """Store a term and a vote, durably when it returns. After an OSError, the caller must not use the new term or
        send the vote."""
        if (term, voted_for) == (self._vote.term, self._vote.voted_for):
            return
        if term < self._vote.term:
            raise ValueError(f"term must not go back from {self._vote.term} to {term}")
        vote = Vote(self._vote.sequence + 1, term, voted_for)
        self._write(vote)
        self._vote = vote

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def _write(self, vote: Vote) -> None:
        for slot in (0, 1):
            with fsync.writing(self._path):
                os.pwrite(self._fd, _slot(vote), slot * _SLOT_BYTES)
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
        self.damaged_offsets = [at * _SLOT_BYTES for at, vote in enumerate(slots) if vote is None]
        if slots[0] != slots[1] and not self._read_only:
            # A slot is unfinished or damaged, and the other may be in the page cache only: write both before any use.
            self._write(self._vote)

    def _read_slot(self, slot: int) -> Vote | None:
        raw = os.pread(self._fd, _SLOT_BYTES, slot * _SLOT_BYTES)
        if len(raw) < _HEADER.size:
            return None
        magic, crc, length = _HEADER.unpack_from(raw)
        body = raw[_HEADER.size : _HEADER.size + length]
        if magic != _MAGIC or len(body) != length or google_crc32c.value(body) != crc:
            return None
        try:
            return msgspec.msgpack.decode(body, type=Vote)
        except UNDECODABLE:
            return None


def _slot(vote: Vote) -> bytes:
    body = msgspec.msgpack.encode(vote)
    return (_HEADER.pack(_MAGIC, google_crc32c.value(body), len(body)) + body).ljust(_SLOT_BYTES, b"\0")
