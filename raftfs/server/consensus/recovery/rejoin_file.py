"""``rejoin.json`` in the data directory: the durable mark that lets a rejoin continue after a restart.

It is written before the first corrupt file is moved away, and deleted when the member has all of its data again.
"""

import logging
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import google_crc32c
import msgspec

from raftfs.common.disk import fsync
from raftfs.common.disk.read_errors import read_file
from raftfs.common.disk.space import is_out_of_space
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import CorruptData
from raftfs.server.consensus.recovery.rejoin import REJOIN_STAGES, RejoinStage, RejoinState

log = logging.getLogger(__name__)

FILE_NAME: Final = "rejoin.json"
_STAGE_MESSAGES: Final[dict[RejoinStage | None, str]] = {
    "terms": "waiting for the other members to report their Raft terms",
    "log": "fetching the Raft log from the leader",
    "state": "the Raft log is complete and this member votes again; its state database is still catching up",
    None: "finished; this member has all of its data again",
}
_ROLLBACK_PREFIX: Final = "the data directory is an older copy (a restored snapshot or image)"
"""Prefix of an item in ``RejoinRecord.damaged``. A separate field would make older releases reject the file."""


class RejoinRecord(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of ``rejoin.json``: the stage, when corruption was found (Unix ms), and each finding as text."""

    stage: RejoinStage
    since_ms: int
    damaged: list[str]


class _ChecksummedRecord(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The file's format. ``crc`` is the CRC32C of the content's JSON: a corrupt stage could allow a premature vote."""

    content: RejoinRecord
    crc: int

    @classmethod
    def from_content(cls, content: RejoinRecord) -> _ChecksummedRecord:
        return cls(content, google_crc32c.value(msgspec.json.encode(content)))


class RejoinFile(RejoinState):
    """The rejoin state stored in ``data_dir``; ``content`` is None if no rejoin is in progress. Raises CorruptData if
    the file is corrupt. ``reclaim_space()`` is called when the disk is full and returns True if it freed space."""

    def __init__(self, data_dir: Path, reclaim_space: Callable[[], bool] = lambda: False) -> None:
        self._path, self._reclaim_space = data_dir / FILE_NAME, reclaim_space
        self.content: RejoinRecord | None = None
        with suppress(FileNotFoundError):  # ``exists`` can also hide an I/O error
            try:
                stored = msgspec.json.decode(read_file(self._path), type=_ChecksummedRecord)
            except UNDECODABLE as error:
                raise CorruptData(f"{self._path} is corrupt at offset 0: {error}") from error
            if stored != _ChecksummedRecord.from_content(stored.content):
                raise CorruptData(f"{self._path} is corrupt at offset 0: checksum mismatch")
            self.content = stored.content
        super().__init__(None if self.content is None else self.content.stage)

    @property
    def rolled_back(self) -> bool:
        found = [] if self.content is None else self.content.damaged
        return bool(found) and all(text.startswith(_ROLLBACK_PREFIX) for text in found)

    def record_rollback(self, detail: str) -> None:
        self.record_data_loss("terms", [f"{_ROLLBACK_PREFIX}: {detail}"], now_ms=time.time_ns() // 1_000_000)

    def record_data_loss(self, stage: RejoinStage, findings: list[str], *, now_ms: int) -> None:
        """Mark the member as rejoining. If it is already marked, keep the earlier stage and append the new findings."""
        old = self.content
        if old is not None:
            stage = min(stage, old.stage, key=REJOIN_STAGES.index)
            findings = [*old.damaged, *(text for text in findings if text not in old.damaged)]
        self._set_content(RejoinRecord(stage, now_ms if old is None else old.since_ms, findings))

    def set_stage(self, stage: RejoinStage | None) -> None:
        assert self.content is not None
        log.info("rejoining: %s", _STAGE_MESSAGES[stage])
        if stage is None:
            self.schedule_write(FILE_NAME, self._delete)
            self.content = self.stage = None
        else:
            self._set_content(msgspec.structs.replace(self.content, stage=stage))

    def _set_content(self, content: RejoinRecord) -> None:
        self.schedule_write(FILE_NAME, partial(self._write, content))
        self.content = content
        self.stage = content.stage

    def _delete(self) -> None:
        self._path.unlink(missing_ok=True)
        fsync.sync_directory(self._path.parent)

    def _write(self, content: RejoinRecord) -> None:
        data = msgspec.json.format(msgspec.json.encode(_ChecksummedRecord.from_content(content)))
        while True:
            try:
                fsync.write_durably(self._path, data)
                break
            except OSError as error:
                if not is_out_of_space(error) or not self._reclaim_space():
                    raise
