"""The log is compacted by whole segments or reset by a state snapshot. A crash at any point leaves a valid log."""

import shutil
from pathlib import Path

import pytest

from raftfs.common.disk import fsync
from raftfs.errors import CorruptData
from raftfs.server.consensus.log import segments
from raftfs.server.consensus.log.journal import Journal
from tests.fault_injection.in_memory.fakes import WatchedKernel
from tests.server.consensus.log.journals import contents, fill, open_journal, segment

SEGMENT_BYTES = 1024


def long_journal(path: Path, entries: int = 60) -> Journal:
    journal = open_journal(path, segment_bytes=SEGMENT_BYTES)
    for _ in range(entries // 5):
        fill(journal, 5)
        journal.flush()
    return journal


def test_compaction_deletes_whole_segments_and_retains_the_newest(tmp_path: Path) -> None:
    journal = long_journal(tmp_path)
    before = contents(journal)
    count = journal.segment_count
    assert journal.can_compact(keep_segments=2, below=60)
    assert not journal.can_compact(keep_segments=count, below=60)
    assert not journal.can_compact(keep_segments=2, below=1)
    dropped = journal.compact(keep_segments=2, below=60)
    assert len(dropped) == count - 2
    assert not journal.can_compact(keep_segments=2, below=60)
    journal.delete_segments(dropped)
    retained = contents(journal)
    assert retained == before[-len(retained) :]
    assert journal.segment_count == 2
    fill(journal, 3, term=4)
    journal.flush()
    after = contents(journal)
    journal.close()
    journal = open_journal(tmp_path, segment_bytes=SEGMENT_BYTES, commit_floor=60)
    assert contents(journal) == after
    assert journal.first_index_of_term(journal.first_index) == journal.first_index
    journal.close()


def test_segments_are_deleted_one_by_one(tmp_path: Path) -> None:
    """A disk may reorder deletions that are synced together. A power failure could then leave the first segment but not
    the second, and a log with a gap is rejected."""
    journal = long_journal(tmp_path)
    dropped = journal.compact(keep_segments=2, below=60)
    deleted: list[int] = []
    with fsync.simulated(WatchedKernel(lambda what, path: deleted.append(sum(not one.exists() for one in dropped)))):
        journal.delete_segments(dropped)
    assert deleted == list(range(1, len(dropped) + 1))
    journal.close()


def test_compaction_retains_entries_that_the_state_machine_lacks(tmp_path: Path) -> None:
    journal = long_journal(tmp_path)
    journal.delete_segments(journal.compact(keep_segments=1, below=20))
    assert journal.first_index <= 20
    assert journal.data(20).startswith(b"20/1 ")
    journal.close()


def test_crash_while_deleting_segments_leaves_a_valid_log(tmp_path: Path) -> None:
    journal = long_journal(tmp_path)
    dropped = journal.compact(keep_segments=2, below=60)
    retained = contents(journal)
    journal.delete_segments(dropped[:2])  # crash before the other segments are deleted
    journal.close()
    journal = open_journal(tmp_path, segment_bytes=SEGMENT_BYTES, commit_floor=60)
    assert contents(journal)[-len(retained) :] == retained
    journal.close()


def test_state_that_lacks_compacted_entries_is_rejected(tmp_path: Path) -> None:
    journal = long_journal(tmp_path)
    journal.delete_segments(journal.compact(keep_segments=2, below=60))
    first = journal.first_index
    journal.close()
    with pytest.raises(
        CorruptData, match=f"begins at index {first}, but the state database has applied only up to index 3"
    ):
        open_journal(tmp_path, commit_floor=3)


def test_oldest_segment_may_start_with_superseded_entries(tmp_path: Path) -> None:
    journal = open_journal(tmp_path, segment_bytes=SEGMENT_BYTES)
    fill(journal, 40)
    journal.deleteEntriesFrom(35)
    fill(journal, 40, term=2)
    journal.flush()
    for below in range(20, 60, 5):
        copy = tmp_path / f"copy{below}"
        shutil.copytree(tmp_path / "journal", copy / "journal")
        other = open_journal(copy, segment_bytes=SEGMENT_BYTES)
        other.delete_segments(other.compact(keep_segments=1, below=below))
        retained = contents(other)
        other.close()
        other = open_journal(copy, segment_bytes=SEGMENT_BYTES, commit_floor=below)
        assert contents(other) == retained
        other.close()
    journal.close()


def test_resetting_the_log_preserves_term_and_vote(tmp_path: Path) -> None:
    journal = long_journal(tmp_path)
    journal.setCurrentTerm(9, "b")
    journal.hard_state.flush()
    journal.close()
    Journal.reset_to_entry(tmp_path / "journal", 500, 7, b"\x01")
    journal = open_journal(tmp_path, commit_floor=500)
    assert contents(journal) == [(500, 7, b"\x01")]
    assert (journal.getCurrentTerm(), journal.getVotedForNodeId()) == (9, "b")
    assert len(list((tmp_path / "journal").glob("*.segment"))) == 1
    fill(journal, 3, term=9)
    journal.flush()
    journal.close()
    journal = open_journal(tmp_path, commit_floor=501)
    assert journal.last_index == 503
    journal.close()


def test_interrupted_reset_leaves_the_log_unchanged(tmp_path: Path) -> None:
    journal = long_journal(tmp_path)
    before = contents(journal)
    last = journal._active_segment
    journal.close()
    segment(tmp_path, last + 1).with_suffix(".segment.new").write_bytes(segments.encode_header(last + 1, base=True))
    journal = open_journal(tmp_path, segment_bytes=SEGMENT_BYTES)
    assert contents(journal) == before
    journal.close()


def test_corrupt_segment_is_deleted_once_all_its_entries_are_applied(tmp_path: Path) -> None:
    journal = long_journal(tmp_path)
    (newest, _) = journal.durable_segment_files[-1]
    last = journal.last_index
    journal.schedule_corrupt_segment_removal(newest)
    assert journal.has_corrupt_segments
    fill(journal, 1, term=4)
    journal.flush()
    journal.delete_segments(journal.compact(keep_segments=100, below=last))
    assert journal.has_corrupt_segments, "the last entry in it is not applied yet"
    dropped = journal.compact(keep_segments=100, below=last + 1)
    assert (dropped[-1], journal.first_index, journal.has_corrupt_segments) == (newest, last + 1, False)
    journal.delete_segments(dropped)
    journal.close()
    journal = open_journal(tmp_path, segment_bytes=SEGMENT_BYTES, commit_floor=last + 1)
    assert journal.last_index == last + 1
    journal.close()


def test_size_of_the_entries_after_an_index_spans_segments_and_excludes_compacted_ones(tmp_path: Path) -> None:
    journal = long_journal(tmp_path)
    for _ in range(2):
        for index in range(journal.last_index + 2):
            sizes = [len(journal.data(at)) for at in range(max(index + 1, journal.first_index), journal.last_index + 1)]
            assert sum(sizes) <= journal.bytes_after(index) <= sum(sizes) + 100 * len(sizes)
        journal.delete_segments(journal.compact(keep_segments=2, below=60))
    assert journal.first_index > 1
    journal.close()
