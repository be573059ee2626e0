"""Rule 1: no entry or vote is acknowledged or counted before it is durable on this node."""

import mmap
import os
import signal
import struct
import subprocess
import sys
from pathlib import Path
from typing import Any

import pysyncobj.journal
import pytest
from pysyncobj.journal import FIRST_RECORD_OFFSET, FileJournal

from raftfs.server.consensus.log.journal import Journal
from tests.server.consensus.harness.cluster import ELECTION_WAIT_S
from tests.server.consensus.harness.guarded_cluster import GuardedCluster, GuardedFactory
from tests.server.consensus.harness.plain_cluster import PySyncObjFactory


def test_pysyncobj_never_calls_fsync(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """This justifies the disk model: a power failure loses whatever the kernel has not written back by itself."""
    synced: list[str] = []

    class RecordingMmap(mmap.mmap):
        def flush(self, *args: Any) -> None:
            synced.append("msync")

    monkeypatch.setattr(pysyncobj.journal.mmap, "mmap", RecordingMmap)
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append("fsync"))
    monkeypatch.setattr(os, "fdatasync", lambda fd: synced.append("fdatasync"))
    journal = FileJournal(str(tmp_path / "journal"))
    for number in range(2, 200):
        journal.add(b"\x00" * 100, number, 1)
    journal.setCurrentTerm(7, "b")
    journal.setRaftCommitIndex(100)
    journal.onOneSecondTimer()
    assert synced == []
    journal._destroy()


def test_pysyncobj_votes_twice_in_a_term_after_a_power_failure(plain: PySyncObjFactory) -> None:
    cluster = plain()
    network = cluster.network
    for disk in cluster.disks.values():
        disk.write_back()
    network.isolate("b")
    cluster.elect("a")
    term = cluster.term("a")
    network.isolate("a")
    cluster.crash("c", power=True)  # its vote for a is lost
    cluster.start("c")
    network.connect("b", "c")
    cluster.elect("b")
    assert cluster.is_leader("a")
    assert cluster.is_leader("b")
    assert cluster.term("b") == term


def test_pysyncobj_loses_acknowledged_writes_when_a_majority_loses_power(plain: PySyncObjFactory) -> None:
    cluster = plain()
    cluster.elect("a")
    cluster.run(0.5)
    for disk in cluster.disks.values():
        disk.write_back()
    cluster.network.isolate("c")
    write = cluster.put("a", "acknowledged")
    cluster.run(0.5)
    assert write.acknowledged
    for name in "ab":
        cluster.crash(name, power=True)
    for name in "ab":
        cluster.restart(name)
    cluster.elect("b")
    cluster.run(1.0)
    assert {name: cluster.values(name) for name in "abc"} == {"a": [], "b": [], "c": []}


def test_pysyncobj_commits_alone_when_its_commit_index_exceeds_its_log(plain: PySyncObjFactory) -> None:
    """The commit index is stored in a separate file, which may be newer than the log after a power failure."""
    cluster = plain()
    cluster.elect("a")
    cluster.run(0.5)
    for disk in cluster.disks.values():
        disk.write_back()
    for number in range(6):
        cluster.put("a", number)
    cluster.run(2.0)
    for name in "abc":
        cluster.disks[name].write_back_meta()
        cluster.crash(name, power=True)
    for name in "abc":
        cluster.restart(name)
    cluster.elect("a")
    cluster.network.isolate("a")
    alone = cluster.put("a", "on one node only")
    cluster.clock.advance(0.2)
    cluster.tick("a")
    cluster.tick("a")
    assert alone.acknowledged

    cluster.crash("a")
    cluster.elect("b")
    cluster.run(1.0)
    assert alone.value not in cluster.values("b")
    assert alone.value not in cluster.values("c")


COMPACTION_SCRIPT = """
import os, signal, sys
from pysyncobj.journal import FileJournal
journal = FileJournal(sys.argv[1])
for number in range(1, 2001):
    journal.add(b"%d" % number, number, 1)
add, added = journal.add, 0
def add_and_die(*entry):
    global added
    add(*entry)
    added += 1
    if added == 100:
        os.kill(os.getpid(), signal.SIGKILL)
journal.add = add_and_die
journal.deleteEntriesTo(500)
"""


def test_pysyncobj_loses_entries_when_killed_during_compaction(tmp_path: Path) -> None:
    path = str(tmp_path / "journal")
    killed = subprocess.run([sys.executable, "-c", COMPACTION_SCRIPT, path], timeout=60, check=False)
    assert killed.returncode == -signal.SIGKILL
    journal = FileJournal(path)
    assert len(journal) == 100  # compaction should have retained 1,500
    assert journal[-1][1] == 600
    journal._destroy()


@pytest.fixture
def journal_file(tmp_path: Path) -> Path:
    """A journal of 100 entries whose commands are 100 bytes each."""
    path = tmp_path / "journal"
    journal = FileJournal(str(path))
    for number in range(1, 101):
        journal.add(b"%03d" % number + b"." * 97, number, 1)
    journal._destroy()
    return path


RECORD_BYTES = 4 + 16 + 100 + 4


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # it also leaks its file
def test_pysyncobj_fails_to_start_with_a_torn_tail(journal_file: Path) -> None:
    os.truncate(journal_file, FIRST_RECORD_OFFSET + 99 * RECORD_BYTES + 10)
    with pytest.raises(struct.error):
        FileJournal(str(journal_file))


def test_pysyncobj_accepts_a_corrupt_record(journal_file: Path) -> None:
    corrupt = bytearray(journal_file.read_bytes())
    corrupt[FIRST_RECORD_OFFSET + 50 * RECORD_BYTES + 4 + 16] ^= 0xFF
    journal_file.write_bytes(corrupt)
    journal = FileJournal(str(journal_file))
    assert len(journal) == 100
    assert journal[50][0] == bytes([ord("0") ^ 0xFF]) + b"51" + b"." * 97
    journal._destroy()


def test_pysyncobj_accepts_a_gap_in_its_log(journal_file: Path) -> None:
    """Pages written back at different times can leave an older record in the middle of the file."""
    corrupt = bytearray(journal_file.read_bytes())
    at = FIRST_RECORD_OFFSET + 50 * RECORD_BYTES + 4
    corrupt[at : at + 16] = struct.pack("<QQ", 7, 9)
    journal_file.write_bytes(corrupt)
    journal = FileJournal(str(journal_file))
    assert [entry[1:] for entry in journal[49:52]] == [(50, 1), (7, 9), (52, 1)]
    journal._destroy()


def test_pysyncobj_keeps_an_unwritten_entry_in_memory_beyond_4_gib(tmp_path: Path) -> None:
    journal = FileJournal(str(tmp_path / "journal"))

    class DiscardingFile:
        def write(self, offset: int, values: bytes) -> None:
            pass

    file = journal._FileJournal__journalFile
    journal._FileJournal__journalFile = DiscardingFile()
    journal._FileJournal__currentOffset = 2**32 - 10
    with pytest.raises(struct.error):
        journal.add(b"\x00command", 1, 1)
    assert len(journal) == 1
    file._destroy()


def request_votes_around_a_power_failure(cluster: GuardedCluster) -> None:
    network = cluster.network
    network.isolate("b")
    cluster.stalled_disks = {"c"}
    cluster.elect("a")
    term = cluster.term("a")
    network.isolate("a")
    cluster.crash("c", power=True)  # the entries from a are lost; the vote must survive
    cluster.start("c")
    network.connect("b", "c")
    cluster.clock.advance(ELECTION_WAIT_S)
    for _ in range(2):  # pre-votes, then votes
        cluster.tick("b")
        network.drain()
    assert cluster.is_leader("a")
    assert cluster.term("a") == cluster.term("b") == term


def test_raftfs_votes_once_per_term_despite_a_power_failure(guarded: GuardedFactory) -> None:
    cluster = guarded()
    request_votes_around_a_power_failure(cluster)
    assert not cluster.is_leader("b")


def test_without_a_durable_vote_a_term_has_two_leaders(guarded: GuardedFactory) -> None:
    cluster = guarded(forget_votes=True)
    request_votes_around_a_power_failure(cluster)
    assert cluster.is_leader("b")


def test_raftfs_acknowledges_only_writes_that_are_durable_on_a_majority(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.5)
    cluster.network.isolate("c")
    cluster.stalled_disks = {"b"}
    write = cluster.put("a", "acknowledged")
    cluster.run(0.5)
    assert cluster.log("b") == cluster.log("a")
    assert not write.acknowledged  # b has the entry, but not on disk
    cluster.stalled_disks = {"a"}
    second = cluster.put("a", "acknowledged too")
    cluster.flush_disk("b")
    cluster.run(0.2)
    assert write.acknowledged
    assert not second.acknowledged  # now the leader's own disk lags
    assert cluster.nodes["a"].raft.state.commit_index == cluster.log("a")[-2][0]
    cluster.stalled_disks = set()
    cluster.run(0.2)
    assert second.acknowledged

    for name in "ab":
        cluster.crash(name, power=True)
    for name in "ab":
        cluster.restart(name)
    cluster.elect("b")
    cluster.run(1.0)
    assert cluster.values("a") == cluster.values("b") == cluster.values("c") == ["acknowledged", "acknowledged too"]


def test_raftfs_relearns_its_commit_index_after_a_restart(guarded: GuardedFactory) -> None:
    cluster = guarded()
    cluster.elect("a")
    cluster.run(0.5)
    writes = [cluster.put("a", f"{number}") for number in range(6)]
    cluster.run(1.0)
    assert all(write.acknowledged for write in writes)
    for name in "abc":
        cluster.crash(name, power=True)  # the state machine loses what it applied; the log does not
    for name in "abc":
        cluster.restart(name)
    assert [cluster.nodes[name].raft.state.commit_index for name in "abc"] == [1, 1, 1]
    cluster.elect("a")
    cluster.network.isolate("a")
    alone = cluster.put("a", "on one node only")
    cluster.run_only("a", 0.4)
    assert not alone.acknowledged
    cluster.crash("a")
    cluster.elect("b")
    cluster.run(1.0)
    assert cluster.values("b") == cluster.values("c") == [write.value for write in writes]


GROUP_COMMIT_SCRIPT = """
import os, signal, sys
from pathlib import Path
from raftfs.common.disk import fsync
from raftfs.server.consensus.log.journal import Journal
journal = Journal(Path(sys.argv[1]), segment_bytes=8192)
for number in range(1, 1001):
    journal.add(b"%d" % number, number, 1)
    if number % 100 == 0:
        journal.flush()
for number in range(501, 2001):
    if number == 501:
        journal.deleteEntriesFrom(500)
    journal.add(b"%d again" % number, number, 2)
flush = journal.take()
del flush.parts[len(flush.parts) // 2 :]  # half of it is written; then
journal.write(flush)
os.kill(os.getpid(), signal.SIGKILL)
"""


def test_raftfs_keeps_durable_entries_when_killed_during_a_group_commit(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    killed = subprocess.run([sys.executable, "-c", GROUP_COMMIT_SCRIPT, str(path)], timeout=60, check=False)
    assert killed.returncode == -signal.SIGKILL
    journal = Journal(path, segment_bytes=8192)
    assert 501 < journal.last_index < 2000
    assert [journal.data(index) for index in (1, 500, 501)] == [b"1", b"500", b"501 again"]
    assert [journal.term(index) for index in (500, 501, journal.last_index)] == [1, 2, 2]
    journal.close()


def test_raftfs_never_rewrites_its_journal(tmp_path: Path) -> None:
    """PySyncObj's compaction calls are rejected, because raftfs compacts by deleting whole segments."""
    journal = Journal(tmp_path / "journal")
    journal.add(b"entry", 1, 1)
    with pytest.raises(NotImplementedError):
        journal.deleteEntriesTo(1)
    with pytest.raises(NotImplementedError):
        journal.clear()
    journal.close()
