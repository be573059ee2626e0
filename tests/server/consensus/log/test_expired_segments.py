"""Segments that contain erased data are deleted, however short the log is."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from raftfs.server.consensus.log.journal import Journal


def add(journal: Journal, data: bytes, term: int = 1) -> int:
    journal.add(b"\0" + data, journal.last_index + 1, term)
    journal.flush()
    return journal.last_index


def cut(journal: Journal, below: int) -> None:
    journal.expire(below)
    assert journal.has_expired
    journal.unlink(journal.cut(keep_segments=4, below=below))
    assert not journal.has_expired


def test_the_present_segment_is_ended_once_and_cut_after_the_next_entry(tmp_path: Path) -> None:
    with closing(Journal(tmp_path)) as journal:
        index = add(journal, b"swordfish")
        assert journal.end_segment_of(index) is None
        for _ in range(3):
            add(journal, b"later")
            assert journal.end_segment_of(index) == index + 1
        assert journal.segment_count == 2
        cut(journal, index + 1)
    assert not any(b"swordfish" in path.read_bytes() for path in tmp_path.iterdir())
    with closing(Journal(tmp_path, commit_floor=index + 1)) as journal:
        assert (journal.first_index, journal.last_index) == (index + 1, index + 3)


def test_a_segment_with_only_replaced_entries_leaves_no_gap(tmp_path: Path) -> None:
    with closing(Journal(tmp_path)) as journal:
        journal.end_segment_of(add(journal, b"first"))
        journal.end_segment_of(add(journal, b"never committed"))
        journal.deleteEntriesFrom(1)
        second = add(journal, b"second", term=2)
        journal.unlink(journal.cut(keep_segments=2, below=second))
        journal.end_segment_of(second)
        third = add(journal, b"third", term=2)
        cut(journal, third)
    with closing(Journal(tmp_path, commit_floor=third)) as journal:
        assert journal.first_index == third
