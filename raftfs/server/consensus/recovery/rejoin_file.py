"""``rejoin.json`` in the data directory: the durable mark that lets a rejoin continue after a restart.

It is written before the first corrupt file is moved away, and deleted when the member has all of its data again.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import google_crc32c
import msgspec

from raftfs.disk import fsync
from raftfs.disk.space import no_room
from raftfs.errors import CorruptData
from raftfs.net.decoding import UNDECODABLE
from raftfs.server.consensus.recovery.rejoin import STAGES, RejoinMark, Stage

log = logging.getLogger(__name__)

NAME: Final = "rejoin.json"
_NEXT: Final[dict[Stage | None, str]] = {
    "terms": "waiting for the other members to report their Raft terms",
    "log": "fetching the Raft log from the leader",
    "state": "the Raft log is complete and this member votes again; its state database is still catching up",
    None: "finished; this member has all of its data again",
}
_ROLLBACK: Final = "the data directory is an older copy (a restored snapshot or image)"
"""Prefix of an item in ``RejoinRecord.damaged``. A separate field would make older releases reject the file."""


class Content(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of the mark: the stage, when corruption was found (Unix ms), and a description of each finding."""

    stage: Stage
    since_ms: int
    damaged: list[str]


class _Stored(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The file's format. ``crc`` is the CRC32C of the content's JSON: a corrupt stage could let a member vote too
    early."""

    content: Content
    crc: int

    @classmethod
    def of(cls, content: Content) -> _Stored:
        return cls(content, google_crc32c.value(msgspec.json.encode(content)))


class RejoinFile(RejoinMark):
    """The rejoin mark stored in ``data_dir``; ``content`` is None if there is none. Raises CorruptData if the file is
    corrupt. ``reclaim_space()`` is called when the disk is full and returns True if it freed space."""

    def __init__(self, data_dir: Path, free_space: Callable[[], bool] = lambda: False) -> None:
        self._path, self._free_space = data_dir / NAME, free_space
        self.content: Content | None = None
        if self._path.exists():
            try:
                stored = msgspec.json.decode(self._path.read_bytes(), type=_Stored)
            except UNDECODABLE as error:
                raise CorruptData(f"{self._path} is corrupt at offset 0: {error}") from error
            if stored != _Stored.of(stored.content):
                raise CorruptData(f"{self._path} is corrupt at offset 0: checksum mismatch")
            self.content = stored.content
        super().__init__(None if self.content is None else self.content.stage)

    @property
    def rolled_back(self) -> bool:
        found = [] if self.content is None else self.content.damaged
        return bool(found) and all(text.startswith(_ROLLBACK) for text in found)

    def note_rollback(self, detail: str) -> None:
        self.add("terms", [f"{_ROLLBACK}: {detail}"], now_ms=time.time_ns() // 1_000_000)

    def add(self, stage: Stage, damaged: list[str], *, now_ms: int) -> None:
        """Mark the member as rejoining. If it is already marked, keep the earlier stage and append the new findings."""
        old = self.content
        if old is not None:
            stage = min(stage, old.stage, key=STAGES.index)
            damaged = [*old.damaged, *(text for text in damaged if text not in old.damaged)]
        self._write(Content(stage, now_ms if old is None else old.since_ms, damaged))

    def set_stage(self, stage: Stage | None) -> None:
        assert self.content is not None
        log.info("rejoining: %s", _NEXT[stage])
        if stage is not None:
            self._write(msgspec.structs.replace(self.content, stage=stage))
            return
        self._path.unlink(missing_ok=True)
        fsync.sync_directory(self._path.parent)
        self.content = self.stage = None

    def _write(self, content: Content) -> None:
        data = msgspec.json.format(msgspec.json.encode(_Stored.of(content)))
        while True:
            try:
                fsync.write_durably(self._path, data)
                break
            except OSError as error:
                if not no_room(error) or not self._free_space():
                    raise
        self.content, self.stage = content, content.stage
