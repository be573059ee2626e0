"""Recovery from a permanently lost quorum: one stopped survivor becomes a single-member cluster.

The survivor keeps its whole log. It gets a new term with its own vote, an entry that makes it the only member, and a
new UUID, so that no node of the old cluster can take part (see docs/design/membership.md). The decision is made durable
first (``recovery.json``) and all steps are idempotent, so the node's next start completes an interrupted recovery.
"""

import os
import time
import uuid
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import google_crc32c
import msgspec

from raftfs import limits
from raftfs.common.disk import fsync
from raftfs.common.disk.read_errors import read_file
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import ConfigError, Conflict, CorruptData, NotFound
from raftfs.server import chunk_disk
from raftfs.server.consensus import Configuration, Journal, MemberRecord, RejoinFile, encode_configuration
from raftfs.server.consensus.recovery.rejoin_file import FILE_NAME as REJOIN
from raftfs.server.data_directory import Identity, check_identity, offline_access, read_identity, write_identity
from raftfs.server.offline.survey import Lost, Survey, SurveyMember, UnappliedChange, choose, take_survey
from raftfs.server.service.repair.state_snapshot_installation import install_state_snapshot
lazy from raftfs.config import NodeConfig

__all__ = ["Lost", "Recovery", "Survey", "SurveyMember", "Survivor", "UnappliedChange", "choose", "finish", "survivor"]

_PENDING_FILE: Final = "recovery.json"
_COMPLETED_FILE: Final = "recovered.json"


class Recovery(msgspec.Struct, frozen=True):
    """A pending (``recovery.json``) or completed (``recovered.json``) recovery. It appends an entry with ``index`` and
    ``term`` to a log that ends in ``last_term``. The entry makes ``id`` the only member, at ``peer`` and ``url``, with
    the data directory ``uuid``."""

    time_ms: int  # when it was decided, since the epoch
    id: str
    cluster_id: str
    peer: str
    url: str
    uuid: str
    old_uuid: str  # the data directory's UUID before the recovery
    index: int
    term: int
    last_term: int
    former: list[SurveyMember]  # the members before the recovery

    @property
    def encode_configuration_entry(self) -> bytes:
        return encode_configuration(Configuration((MemberRecord(self.id, self.peer, self.url, self.uuid),)))


class _StoredRecovery(msgspec.Struct, frozen=True):
    """The on-disk form of a ``Recovery``, with the CRC32C of its JSON in ``crc``."""

    recovery: Recovery
    crc: int

    @classmethod
    def from_recovery(cls, recovery: Recovery) -> _StoredRecovery:
        return cls(recovery, google_crc32c.value(msgspec.json.encode(recovery)))


def encode_recovery(recovery: Recovery) -> bytes:
    return msgspec.json.format(msgspec.json.encode(_StoredRecovery.from_recovery(recovery)))


class Survivor:
    """The locked data directory of a stopped node from which a cluster may be recovered."""

    def __init__(self, data_dir: Path, identity: Identity, config: NodeConfig | None) -> None:
        self._data_dir, self.identity, self._config = data_dir, identity, config
        self.pending = _read_recovery(
            data_dir / _PENDING_FILE
        )  # an interrupted recovery, which must be finished before anything else is called
        self.last_recovery = recovered(data_dir)

    def survey(self, *, read_chunks: bool = False, others: Sequence[Survey] = ()) -> Survey:
        """Examine the node. Chunks that other survivors hold, according to ``others``, do not count as lost."""
        return take_survey(self._data_dir, self.identity, read_chunks=read_chunks, others=others)

    def recover(self, survey: Survey) -> Recovery:
        """Durably make this node a single-member cluster; ``survey`` describes its current state. Raises Conflict if it
        already is one, or ConfigError if neither the log nor a configuration has the node's addresses."""
        if survey.is_only_voter:
            raise Conflict(f"{survey.id} is already the only voting member of its cluster: start it")
        member = survey.own_member if self._config is None else self._config.me
        if member is None:
            raise ConfigError(
                f"the Raft log does not contain the addresses of {survey.id}: pass its configuration file"
            )
        decided = Recovery(
            time_ms=int(time.time() * 1000),
            id=survey.id,
            cluster_id=survey.cluster_id,
            peer=member.peer,
            url=member.url,
            uuid=str(uuid.uuid4()),
            old_uuid=survey.uuid,
            index=survey.last_index + 1,
            term=survey.term + limits.RECOVERY_TERMS,
            last_term=survey.last_term,
            former=survey.members,
        )
        # The decision before any change, so that an interrupted recovery resumes with the same UUID and term.
        fsync.write_durably(self._data_dir / _PENDING_FILE, encode_recovery(decided))
        return self.resume()

    def resume(self) -> Recovery:
        done = finish(self._data_dir)
        assert done is not None
        return done


@contextmanager
def survivor(data_dir: Path, config: NodeConfig | None = None) -> Iterator[Survivor]:
    """Lock a stopped node's data directory and yield it. Makes only the changes that starting the node would make: a
    fetched state snapshot is installed, and a torn last write is truncated.

    Raises NotFound (never used), ConfigError (the node is running, or the data belongs to another node), Conflict (the
    node must first fetch lost data from other members), or CorruptData.
    """
    if not data_dir.is_dir() or not (data_dir / "journal").is_dir():
        raise NotFound(f"no node has ever been started on {data_dir}")
    with offline_access(data_dir):
        try:
            yield _open_survivor(data_dir, config)
        except CorruptData as error:
            raise CorruptData(
                f"{error.detail.rstrip('.')}. A cluster cannot be recovered from corrupt data: run "
                f"`raftfs cluster fsck` to list all corruption in {data_dir}, and recover from another surviving node "
                "if there is one"
            ) from error


def _open_survivor(data_dir: Path, config: NodeConfig | None) -> Survivor:
    chunk_disk.require_mounted(data_dir)  # or all large files would count as lost
    if config is not None:
        check_identity(config)
    identity = read_identity(data_dir)
    for name in ("node.json", "state.db", "journal/term"):
        if not (data_dir / name).exists():
            raise CorruptData(f"{data_dir / name} is missing (from offset 0 on)")
    assert identity is not None
    if _has_lost_data(data_dir):
        raise Conflict(
            f"{data_dir / REJOIN} shows that this node lost data and has not yet fetched it from the other members, "
            "so it may lack acknowledged writes. Recover from another surviving node; if all are in this state, see "
            "'Corruption on all members' on the Troubleshooting page"
        )
    if not (data_dir / _PENDING_FILE).exists():
        install_state_snapshot(data_dir, verify_all=True, keep_download=False)
    return Survivor(data_dir, identity, config)


def _has_lost_data(data_dir: Path) -> bool:
    """Return True if the node is rejoining after corruption. A node whose data directory reverted to an earlier state
    does not count: its data is consistent, like that of a lagging node."""
    try:
        mark = RejoinFile(data_dir)
    except CorruptData:
        return True
    return mark.stage is not None and not mark.rolled_back


def finish(data_dir: Path) -> Recovery | None:
    """Complete and return the pending recovery, if any. Call this at startup, before anything in the directory is
    opened. Raises CorruptData if the recovery was decided for a different log."""
    recovery = _read_recovery(data_dir / _PENDING_FILE)
    if recovery is None:
        return None
    with closing(Journal(data_dir / "journal", commit_floor=None)) as journal:
        _append_recovery_entry(journal, recovery, data_dir / _PENDING_FILE)
    write_identity(data_dir, Identity(recovery.uuid, recovery.id, recovery.cluster_id))
    if (data_dir / REJOIN).exists():  # after a rollback; this log is the cluster's history now
        RejoinFile(data_dir).set_stage(None)
    # Last: until this rename, each start repeats the steps above before the node can contact anyone.
    os.replace(data_dir / _PENDING_FILE, data_dir / _COMPLETED_FILE)
    fsync.sync_directory(data_dir)
    return recovery


def recovered(data_dir: Path) -> Recovery | None:
    """Return the last completed recovery of a data directory, if any. Raises CorruptData."""
    return _read_recovery(data_dir / _COMPLETED_FILE)


def _append_recovery_entry(journal: Journal, recovery: Recovery, pending_file: Path) -> None:
    if journal.last_index >= recovery.index and journal.data(recovery.index) == recovery.encode_configuration_entry:
        return
    if (journal.last_index, journal.last_term) != (recovery.index - 1, recovery.last_term):
        raise CorruptData(
            f"{pending_file} expects the Raft log to end at index {recovery.index - 1} of term {recovery.last_term}, "
            f"but it ends at index {journal.last_index} of term {journal.last_term}"
        )
    # The entry counts as written by this term's leader, which can only be this node, as it has voted for itself.
    journal.setCurrentTerm(recovery.term, recovery.id)
    journal.add(recovery.encode_configuration_entry, recovery.index, recovery.term)
    journal.flush()


def _read_recovery(path: Path) -> Recovery | None:
    try:
        stored = msgspec.json.decode(read_file(path), type=_StoredRecovery)
    except FileNotFoundError:
        return None
    except UNDECODABLE as error:
        raise CorruptData(f"{path} is corrupt at offset 0: {error}") from error
    if stored != _StoredRecovery.from_recovery(stored.recovery):
        raise CorruptData(f"{path} is corrupt at offset 0: checksum mismatch")
    return stored.recovery
