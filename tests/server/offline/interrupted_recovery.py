"""Interrupts a recovery at a chosen fsync, and checks the recovered node."""

import os
from contextlib import closing
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.common.disk import fsync
from raftfs.errors import Conflict
from raftfs.server.consensus import Configuration, Journal, MemberRecord, decode_configuration
from raftfs.server.data_directory import read_identity
from raftfs.server.offline.recovery import Recovery, survivor
from raftfs.server.state import Reader
from tests.server.offline.stopped_nodes import TERM

LAST = 13
NEW_TERM = TERM + limits.RECOVERY_TERMS
SYNCS_TO_DECIDE = 2  # fsyncs after which recovery.json is durable


class Died(BaseException):
    """Simulates the death of the process."""


class PowerLossKernel(fsync.Kernel):
    """A kernel that kills the process at fsync number ``dies_at`` (from 0), and tracks what is durable: contents by
    inode, and names by directory."""

    def __init__(self, root: Path, dies_at: int | None) -> None:
        self.root, self.dies_at, self.syncs = root, dies_at, 0
        self._directories = [root, root / "journal"]
        self._contents: dict[int, bytes] = {}
        self._names: dict[Path, dict[str, int]] = {}
        for folder in self._directories:
            for path in folder.iterdir():
                if path.is_file():
                    self._contents[path.stat().st_ino] = path.read_bytes()
            self._record_names(folder)

    def sync_data(self, fd: int, path: Path) -> None:
        self._count()
        self._contents[os.fstat(fd).st_ino] = path.read_bytes()

    def sync_directory(self, fd: int, path: Path) -> None:
        self._count()
        self._record_names(path)

    def _count(self) -> None:
        if self.syncs == self.dies_at:
            raise Died
        self.syncs += 1

    def _record_names(self, folder: Path) -> None:
        self._names[folder] = {path.name: path.stat().st_ino for path in folder.iterdir() if path.is_file()}

    def lose_power(self) -> None:
        """Discard everything that is not durable."""
        for folder in self._directories:
            for path in folder.iterdir():
                if path.is_file():
                    path.unlink()
            for name, inode in self._names[folder].items():
                (folder / name).write_bytes(self._contents.get(inode, b""))


def recover(data_dir: Path, kernel: fsync.Kernel | None = None) -> Recovery:
    """Recover as the command does. ``kernel`` is used for the steps after the survey."""
    with survivor(data_dir) as found:
        survey = None if found.pending else found.survey()
        with fsync.simulated(kernel or fsync.Kernel()):
            return found.resume() if survey is None else found.recover(survey)


def interrupt(data_dir: Path, step: int) -> PowerLossKernel:
    """Start or resume a recovery, and kill it at fsync number ``step``."""
    kernel = PowerLossKernel(data_dir, step)
    with pytest.raises(Died):
        recover(data_dir, kernel)
    return kernel


def check_recovered(data_dir: Path) -> None:
    """Assert a single member, a new term, a complete log, and no trace of a pending recovery."""
    identity = read_identity(data_dir)
    assert identity is not None
    assert identity.uuid != "uuid-3"
    assert (identity.id, identity.cluster_id) == ("n3", "c")
    with closing(Reader(data_dir / "state.db")) as reader:
        applied = reader.applied_position().index
    with closing(Journal(data_dir / "journal", commit_floor=applied)) as journal:
        assert (journal.last_index, journal.last_term) == (LAST + 1, NEW_TERM)
        assert (journal.getCurrentTerm(), journal.getVotedForNodeId()) == (NEW_TERM, "n3")
        assert [journal.term(index) for index in range(1, LAST + 1)] == [TERM] * LAST
        assert journal.configuration is not None
        index, members = journal.configuration[0], decode_configuration(journal.configuration[1])
    assert index == LAST + 1
    assert members == Configuration((MemberRecord("n3", "127.0.0.1:7413", "http://127.0.0.1:7403", identity.uuid),))
    assert not (data_dir / "recovery.json").exists()
    with survivor(data_dir) as found:
        record = found.last_recovery
        assert found.pending is None
    assert record is not None
    assert (record.uuid, record.old_uuid, record.index) == (identity.uuid, "uuid-3", LAST + 1)
    assert [member.id for member in record.former] == ["n1", "n2", "n3"]
    with survivor(data_dir) as found:
        survey = found.survey()
        assert survey.is_only_voter
        assert survey.open_entries == 3
        with pytest.raises(Conflict, match="only voting member"):
            found.recover(survey)
