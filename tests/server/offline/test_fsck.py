"""fsck reports what is corrupt, and its repair leaves a directory that can rejoin, even if a crash interrupts it."""

import errno
import os
import re
import shutil
import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from raftfs.common.disk import fsync
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.config import MemberConfig, NodeConfig
from raftfs.errors import ConfigError, Conflict, CorruptData
from raftfs.server.chunks import ChunkStore, hash_chunk
from raftfs.server.chunks.store import chunk_path
from raftfs.server.consensus import Configuration, Journal, MemberRecord, RejoinFile
from raftfs.server.consensus.log.membership import encode_configuration
from raftfs.server.data_directory import Identity, check_identity, read_identity, write_identity
from raftfs.server.offline.fsck import Report, examine, repair
from raftfs.server.offline.recovery import survivor
from raftfs.server.service.repair.record_scrub import find_corrupt_records
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import (
    ChunkRef,
    CommitFile,
    Envelope,
    HistoryPolicy,
    MakeDirectory,
    Prune,
    Remove,
    SetHistoryPolicy,
    SetSettings,
    UploadBegin,
    UploadChunk,
    encode,
)
from tests.server.offline.stopped_nodes import REFS, build_node

APPLIED, LAST = 8, 10
MEMBERS = [
    MemberConfig(id=name, peer=f"127.0.0.1:741{at}", url=f"http://127.0.0.1:740{at}")
    for at, name in enumerate(("n1", "n2", "n3"))
]


def config_of(data_dir: Path, members: list[MemberConfig] = MEMBERS) -> NodeConfig:
    return NodeConfig(id="n1", cluster_id="c", data_dir=data_dir, members=members)


@pytest.fixture
def node(tmp_path: Path) -> Path:
    """A stopped node: ten entries in three segments, the first of them a configuration, eight applied; one chunk."""
    data_dir = tmp_path / "n1"
    data_dir.mkdir()
    own = check_identity(config_of(data_dir))
    records = tuple(MemberRecord(m.id, m.peer, m.url, own if m.id == "n1" else "other") for m in MEMBERS)
    journal = Journal(data_dir / "journal", segment_bytes=1024)
    state = StateMachine(data_dir / "state.db", version=FORMAT_VERSION)
    for index in range(1, LAST + 1):
        held = encode_configuration(Configuration(records)) if index == 1 else None
        journal.add(held or b"\x10" + bytes([index]) * 200, index, 3)
        journal.flush()
        if index <= APPLIED:
            state.apply(index, 3, [] if held else [encode(Envelope(MakeDirectory(f"/d{index}"), index))], held)
    journal.setCurrentTerm(7, "n3")
    journal.hard_state.flush()
    journal.close()
    state.wal.checkpoint()
    state.close()
    store = ChunkStore(data_dir / "chunks")
    store.put(hash_chunk(b"a chunk"), b"a chunk")
    assert len(segments(data_dir)) == 3
    return data_dir


def segments(data_dir: Path) -> list[Path]:
    return sorted((data_dir / "journal").glob("*.segment"))


def flip_bytes(path: Path, *offsets: int) -> None:
    raw = bytearray(path.read_bytes())
    for offset in offsets:
        raw[offset] ^= 0xFF
    path.write_bytes(raw)


def contents(data_dir: Path) -> dict[str, bytes]:
    """Return all files except SQLite's -shm and -wal files, which any process creates by opening the database."""
    files = (path for path in data_dir.rglob("*") if path.is_file() and not path.name.endswith(("-shm", "-wal")))
    return {str(path.relative_to(data_dir)): path.read_bytes() for path in files}


def break_journal(data_dir: Path) -> str:
    flip_bytes(segments(data_dir)[0], 100)
    return "corrupt record at offset 32"


def lose_last_segments(data_dir: Path) -> str:
    for path in segments(data_dir)[1:]:
        path.unlink()
    return "the end of the log was lost"


def break_term(data_dir: Path) -> str:
    flip_bytes(data_dir / "journal" / "term", 14, 4096 + 14)
    return r"both copies of the Raft term and vote are corrupt \(offsets 0 and 4096\)"


def lose_term(data_dir: Path) -> str:
    (data_dir / "journal" / "term").unlink()
    return r"term and vote are missing \(from offset 0 on\)"


def break_state(data_dir: Path) -> str:
    flip_bytes(data_dir / "state.db", 4096 * 3 + 50)
    return "page 4, at offset 12288, is corrupt"


def lose_state(data_dir: Path) -> str:
    for path in data_dir.glob("state.db*"):
        path.unlink()
    return r"state\.db is missing \(from offset 0 on\)"


def lose_journal(data_dir: Path) -> str:
    shutil.rmtree(data_dir / "journal")
    return r"term and vote are missing \(from offset 0 on\)"


def lose_log_and_state(data_dir: Path) -> str:
    """Simulate an operator who "resets" a node, but leaves its identity and its votes."""
    for path in (*segments(data_dir), *data_dir.glob("state.db*")):
        path.unlink()
    return r"the Raft log is empty \(from index 1 on\), although this member has run before"


def empty_log_and_state(data_dir: Path) -> str:
    pattern = lose_log_and_state(data_dir)
    (data_dir / "journal" / "000000000001.segment").touch()
    return pattern


Corruptor = Callable[[Path], str]
CORRUPTIONS: list[tuple[Corruptor, str]] = [
    (break_journal, "log"),
    (lose_last_segments, "log"),
    (break_term, "terms"),
    (lose_term, "terms"),
    (lose_journal, "terms"),
    (break_state, "state"),
    (lose_state, "state"),
    (lose_log_and_state, "log"),
    (empty_log_and_state, "log"),
]


def check_repaired(data_dir: Path, stage: str, *, log_intact: bool, state_intact: bool) -> None:
    mark = RejoinFile(data_dir)
    assert mark.stage == stage
    report = examine(data_dir)
    assert not report.findings
    assert any("is rejoining the cluster" in note for note in report.notes)
    check_identity(config_of(data_dir))
    state = StateMachine(data_dir / "state.db")
    journal = Journal(data_dir / "journal", commit_floor=state.applied_index)
    assert state.applied_index == (APPLIED if state_intact else 0)
    if log_intact:
        assert (journal.first_index, journal.last_index) == (1, LAST)
    elif state_intact:
        # A new log, or the remainder after an interrupted repair: both match the state.
        assert (journal.first_index, journal.last_index, journal.last_term) in ((APPLIED, APPLIED, 3), (5, LAST, 3))
    else:
        assert journal.last_index == 0
    vote = (journal.getCurrentTerm(), journal.getVotedForNodeId())
    assert vote == ((0, None) if stage == "terms" else (7, "n3"))
    journal.close()
    state.close()


def test_intact_directory_has_no_findings_and_is_not_modified(node: Path) -> None:
    before = contents(node)
    report = examine(node, chunks=True)
    assert (report.findings, report.notes, report.log, report.chunks) == ([], [], (1, LAST), 1)
    assert report.applied is not None
    assert report.applied.index == APPLIED
    assert contents(node) == before


@pytest.mark.parametrize(("damage", "stage"), CORRUPTIONS, ids=lambda value: getattr(value, "__name__", value))
def test_examine_reports_corruption_without_changing_anything(node: Path, damage: Corruptor, stage: str) -> None:
    pattern = damage(node)
    before = contents(node)
    assert any(re.search(pattern, finding.detail) for finding in examine(node).findings)
    assert contents(node) == before


@pytest.mark.parametrize(("damage", "stage"), CORRUPTIONS, ids=lambda value: getattr(value, "__name__", value))
def test_node_does_not_start_on_a_corrupt_directory(node: Path, damage: Corruptor, stage: str) -> None:
    pattern = damage(node)
    if damage is lose_state:
        return  # the log is intact and rebuilds the state
    with pytest.raises(CorruptData, match=pattern):  # noqa: PT012  # the steps of Node's start that read data
        check_identity(config_of(node))
        state = StateMachine(node / "state.db")
        try:
            Journal(node / "journal", commit_floor=state.applied_index).close()
        finally:
            state.close()


@pytest.mark.parametrize(("damage", "stage"), CORRUPTIONS, ids=lambda value: getattr(value, "__name__", value))
def test_repair_leaves_a_directory_that_can_rejoin(node: Path, damage: Corruptor, stage: str) -> None:
    before = contents(node)
    damage(node)
    corrupt = contents(node)
    done = repair(examine(node), config_of(node))
    assert "rejoin.json" in done[0]
    check_repaired(
        node,
        stage,
        log_intact=damage in (break_term, lose_term, break_state, lose_state),
        state_intact=damage not in (break_state, lose_state, lose_log_and_state, empty_log_and_state),
    )
    set_aside = {Path(name).name: raw for name, raw in contents(node).items() if name.startswith("damaged-")}
    for name, raw in corrupt.items():
        if raw != before[name]:
            assert set_aside[Path(name).name] == raw, f"{name} was not kept"


def test_corrupt_state_with_a_truncated_log_discards_both(node: Path) -> None:
    segments(node)[0].unlink()
    break_state(node)
    repair(examine(node), None)
    check_repaired(node, "log", log_intact=False, state_intact=False)


@pytest.mark.parametrize(("file", "offset"), [("state.db", 20), ("state.db", 4096 * 3 + 50), ("state.db-sums", 4100)])
def test_a_flipped_bit_is_corrected_if_the_log_cannot_rebuild_the_state(node: Path, file: str, offset: int) -> None:
    segments(node)[0].unlink()
    before = contents(node)
    raw = bytearray(before[file])
    raw[offset] ^= 0x10
    (node / file).write_bytes(raw)
    (done,) = repair(examine(node), None)
    assert done.startswith("corrected a flipped bit in page")
    assert contents(node) == before


def test_corrupt_small_file_is_reported_and_left_for_the_running_node_to_repair(node: Path) -> None:
    state = StateMachine(node / "state.db")
    state.apply(APPLIED + 1, 3, [encode(Envelope(CommitFile("/small", 1000, data=bytes(1000)), 9))])
    state.close()
    flip_bytes(node / "state.db-packs" / "1.pack", 500)
    before = contents(node)
    (finding,) = examine(node).findings
    assert (finding.part, "1.pack is corrupt at offset 0: /small (file of" in finding.detail) == ("pack", True)
    repair(examine(node), config_of(node, MEMBERS[:1]))
    after = contents(node)
    assert b'"hurried":true' in after.pop("scrub.json")
    assert after == before


def test_member_with_a_corrupt_log_can_be_recovered_as_a_last_resort(node: Path) -> None:
    break_journal(node)
    repair(examine(node), None)
    with pytest.raises(Conflict, match="Corruption on all members"), survivor(node):
        pass
    (node / "rejoin.json").unlink()
    with survivor(node) as found:
        assert found.recover(found.survey()).index > APPLIED


def test_repair_handles_corrupt_state_log_and_term_at_once(node: Path) -> None:
    for damage in (break_state, break_journal, break_term):
        damage(node)
    repair(examine(node), None)
    check_repaired(node, "terms", log_intact=False, state_intact=False)


class Killed(BaseException):
    """Simulates the death of the process."""


class KillingKernel(fsync.Kernel):
    """Kills the process after ``number`` successful fsyncs."""

    def __init__(self, number: int) -> None:
        self.left = number

    def _count(self) -> None:
        self.left -= 1
        if self.left < 0:
            raise Killed

    def sync_data(self, fd: int, path: Path) -> None:
        self._count()
        super().sync_data(fd, path)

    def sync_directory(self, fd: int, path: Path) -> None:
        self._count()
        super().sync_directory(fd, path)


@pytest.mark.parametrize(
    ("damages", "stage"),
    [
        ([break_term], "terms"),
        pytest.param([break_journal], "log", marks=pytest.mark.deep),
        pytest.param([break_state], "state", marks=pytest.mark.deep),
        pytest.param([break_state, break_journal], "log", marks=pytest.mark.deep),
        pytest.param([break_state, break_journal, break_term], "terms", marks=pytest.mark.deep),
    ],
    ids=lambda value: value if isinstance(value, str) else "+".join(damage.__name__ for damage in value),
)
def test_repair_interrupted_at_any_step_is_completed_by_the_next(
    node: Path, tmp_path: Path, damages: list[Corruptor], stage: str
) -> None:
    for damage in damages:
        damage(node)
    for number in range(60):
        again = tmp_path / f"again {number}"
        shutil.copytree(node, again)
        try:
            with fsync.simulated(KillingKernel(number)):
                repair(examine(again), None)
        except Killed:
            # Either marked as rejoining or untouched: a node started now fails to start, or does not participate.
            assert RejoinFile(again).stage == stage or contents(again).keys() - contents(node).keys() <= {
                "rejoin.json.new"
            }
            repair(examine(again), None)
            check_repaired(
                again, stage, log_intact=break_journal not in damages, state_intact=break_state not in damages
            )
            shutil.rmtree(again)
        else:
            assert number > 3, "nothing was interrupted"
            return
    pytest.fail("the repair does not end")


def test_repeated_repair_keeps_the_earliest_rejoin_stage(node: Path) -> None:
    break_term(node)
    repair(examine(node), None)
    break_state(node)
    repair(examine(node), None)
    mark = RejoinFile(node)
    assert mark.stage == "terms"
    assert mark.content is not None
    assert len(mark.content.damaged) == 2


def test_corrupt_rejoin_file_counts_as_a_lost_term(node: Path) -> None:
    (node / "rejoin.json").write_bytes(b"{}")
    report = examine(node)
    assert [finding.part for finding in report.findings] == ["mark"]
    repair(report, None)
    assert RejoinFile(node).stage == "terms"


def test_identity_is_reconstructed_from_the_log_or_the_state(node: Path) -> None:
    known = read_identity(node)
    assert known is not None
    for lost in ([], segments(node)):
        for path in lost:
            path.unlink()
        flip_bytes(node / "node.json", 0)
        with pytest.raises(ConfigError, match="--config"):
            repair(examine(node), None)
        repair(examine(node), config_of(node))
        assert read_identity(node) == known


def test_repair_fails_if_no_file_records_the_identity(node: Path) -> None:
    write_identity(node, Identity("x", "n1", "c"))
    flip_bytes(node / "node.json", 0)
    lose_state(node)
    for path in segments(node):
        path.unlink()
    with pytest.raises(ConfigError, match="raftfs cluster replace n1"):
        repair(examine(node), config_of(node))


def test_repair_fails_for_the_only_member_of_a_cluster(node: Path) -> None:
    break_journal(node)
    before = contents(node)
    with pytest.raises(ConfigError, match="only member"):
        repair(examine(node), config_of(node, MEMBERS[:1]))
    assert contents(node) == before


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux can drop a file from the page cache")
@pytest.mark.parametrize("check", [examine, find_corrupt_records])
def test_file_that_stays_cached_is_not_reported_as_intact(
    node: Path, monkeypatch: pytest.MonkeyPatch, check: Callable[[Path], object]
) -> None:
    term = (node / "journal" / "term").stat()

    def fail_for_term(file: int, *_: int) -> None:
        if os.path.samestat(os.fstat(file), term):
            raise OSError(errno.ENOSYS, "not implemented")

    monkeypatch.setattr(os, "posix_fadvise", fail_for_term)
    with pytest.raises(OSError, match=r"page cache.*journal/term"):
        check(node)


def test_corrupt_chunk_is_found_and_moved_aside(node: Path) -> None:
    path = node / "chunks" / hash_chunk(b"a chunk").hex()[:2] / hash_chunk(b"a chunk").hex()
    flip_bytes(path, 3)
    assert not examine(node).findings  # chunk data is read only on request
    report = examine(node, chunks=True)
    assert [(finding.part, finding.path) for finding in report.findings] == [("chunk", path)]
    repair(report, None)
    assert not path.exists()
    assert RejoinFile(node).stage is None  # backfill restores it; no guarantee of the log is affected


def test_files_that_are_not_chunks_are_ignored(node: Path) -> None:
    (node / "chunks" / "00" / "notes.txt").write_text("left by an operator")
    report = examine(node, chunks=True)
    assert (report.findings, report.chunks) == ([], 1)


def test_missing_chunks_are_reported_as_a_note(node: Path) -> None:
    state = StateMachine(node / "state.db")
    (begun,) = state.apply(APPLIED + 1, 3, [encode(Envelope(UploadBegin("/f", 10**9), 9))])
    assert begun.upload is not None
    chunk = UploadChunk(begun.upload.id, 0, ChunkRef(hash_chunk(b"gone"), 4))
    state.apply(APPLIED + 2, 3, [encode(Envelope(chunk, 9))])
    state.close()
    report = examine(node, chunks=True)
    assert (report.findings, report.chunks) == ([], 1)
    assert report.notes == [
        "1 missing chunk (4 bytes), which the node will fetch from other members",
        "/f (upload of revision 0) lacks chunks",
    ]


def test_missing_chunk_names_a_version_that_only_a_history_policy_keeps(tmp_path: Path) -> None:
    with closing(build_node(tmp_path / "node")) as log:
        log.add(SetHistoryPolicy("/", HistoryPolicy()), SetSettings({"history_age_s": 0}))
        log.add(Remove("/big"))
        log.add(Prune())
    chunk_path(log.data_dir / "chunks", REFS[2].digest).unlink()
    report = examine(log.data_dir, chunks=True)
    assert report.notes[-1] == "/big (version of revision 2) lacks chunks"


def test_state_snapshot_with_a_corrupt_ready_file_is_moved_aside(node: Path) -> None:
    (node / "snapshot").mkdir()
    (node / "snapshot" / "ready.json").write_bytes(msgspec.json.encode({"index": "nine"}))
    report = examine(node)
    assert [finding.part for finding in report.findings] == ["snapshot"]
    repair(report, None)
    assert not (node / "snapshot").exists()
    assert RejoinFile(node).stage is None


def test_one_corrupt_copy_of_the_term_is_only_a_note(node: Path) -> None:
    flip_bytes(node / "journal" / "term", 14)
    report: Report = examine(node)
    assert not report.findings
    assert "the copy at offset 0 cannot be read" in report.notes[0]


@pytest.mark.parametrize("directory", [None, "chunks/quarantine", "damaged-20260101T000000Z"])
def test_overlong_chunk_is_truncated_and_restored(tmp_path: Path, directory: str | None) -> None:
    with closing(build_node(tmp_path / "node")) as log:
        found = path = chunk_path(log.data_dir / "chunks", REFS[2].digest)
    data = path.read_bytes()
    path.write_bytes(data + b"surplus")
    if directory is not None:
        (log.data_dir / directory).mkdir(exist_ok=True)
        found = path.rename(log.data_dir / directory / path.name)
    report = examine(log.data_dir, chunks=True)
    assert [finding.path for finding in report.findings] == [path]
    assert found.read_bytes() == data + b"surplus", "a check changes nothing"
    repair(report, None)
    assert path.read_bytes() == data
    assert not examine(log.data_dir, chunks=True).findings
