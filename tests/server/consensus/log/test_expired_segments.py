"""Segments that contain erased data are deleted, however short the log is."""

from contextlib import closing
from pathlib import Path

from raftfs.server.consensus.log.journal import Journal


def add(journal: Journal, data: bytes, term: int = 1) -> int:
    journal.add(b"\0" + data, journal.last_index + 1, term)
    journal.flush()
    return journal.last_index


def expire_and_compact(journal: Journal, below: int) -> None:
    journal.mark_segments_expired(below)
    assert journal.has_expired_segments
    journal.delete_segments(journal.compact(keep_segments=4, below=below))
    assert not journal.has_expired_segments


def test_active_segment_is_sealed_once_and_deleted_after_the_next_entry(tmp_path: Path) -> None:
    with closing(Journal(tmp_path)) as journal:
        index = add(journal, b"swordfish")
        assert journal.seal_segment_containing(index) is None
        for _ in range(3):
            add(journal, b"later")
            assert journal.seal_segment_containing(index) == index + 1
        assert journal.segment_count == 2
        expire_and_compact(journal, index + 1)
    assert not any(b"swordfish" in path.read_bytes() for path in tmp_path.iterdir())
    with closing(Journal(tmp_path, commit_floor=index + 1)) as journal:
        assert (journal.first_index, journal.last_index) == (index + 1, index + 3)


def test_segment_with_only_superseded_entries_leaves_no_gap(tmp_path: Path) -> None:
    with closing(Journal(tmp_path)) as journal:
        journal.seal_segment_containing(add(journal, b"first"))
        journal.seal_segment_containing(add(journal, b"never committed"))
        journal.deleteEntriesFrom(1)
        second = add(journal, b"second", term=2)
        journal.delete_segments(journal.compact(keep_segments=2, below=second))
        journal.seal_segment_containing(second)
        third = add(journal, b"third", term=2)
        expire_and_compact(journal, third)
    with closing(Journal(tmp_path, commit_floor=third)) as journal:
        assert journal.first_index == third
