"""The journal keeps durable entries, truncates torn writes and rejects corruption."""

import os
import resource
import shutil
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftfs.common.disk import fsync
from raftfs.errors import CorruptData
from raftfs.server.consensus.log import segments
from raftfs.server.consensus.log.journal import BEGUN_FILE_NAME, Journal
from tests.fault_injection.in_memory.fakes import WatchedKernel
from tests.server.consensus.log.journals import contents, fill, open_journal, segment


def records_end(path: Path) -> int:
    """Return the offset where a segment's last record ends, ignoring the padding."""
    return len(path.read_bytes().rstrip(b"\0"))


def test_entries_survive_a_restart(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    fill(journal, 5)
    fill(journal, 5, term=3)
    journal.flush()
    before = contents(journal)
    journal.close()
    journal = open_journal(tmp_path)
    assert contents(journal) == before
    assert (journal.last_index, journal.last_term, journal.durable_index) == (10, 3, 10)
    assert journal.first_index_of_term(9) == 6
    assert repr(journal) == f"<Journal {tmp_path / 'journal'}: entries 1 to 10, durable to 10>"
    journal.close()


def test_small_entries_overwrite_padding_that_is_not_part_of_the_log(tmp_path: Path) -> None:
    journal = open_journal(tmp_path, segment_bytes=8 * 1024)
    fill(journal, 1)
    journal.flush()
    size = segment(tmp_path).stat().st_size
    fill(journal, 10)
    journal.flush()
    assert size == segment(tmp_path).stat().st_size == 8 * 1024
    fill(journal, 100)
    journal.flush()
    shutil.copytree(tmp_path / "journal", tmp_path / "killed" / "journal")
    *closed, newest = sorted((tmp_path / "killed" / "journal").glob("*.segment"))
    assert [path.stat().st_size - records_end(path) for path in closed] == [0] * len(closed)
    assert newest.stat().st_size > records_end(newest)
    again = open_journal(tmp_path / "killed")
    assert contents(again) == contents(journal)
    again.close()
    journal.close()


def test_records_that_may_not_be_durable_are_rewritten_on_open(tmp_path: Path) -> None:
    """A successful fsync after a failed one proves nothing about the data written earlier."""

    def written_bytes() -> int:
        return int(Path("/proc/self/io").read_text().partition("wchar:")[2].split()[0])

    journal = open_journal(tmp_path)
    fill(journal, 100)
    journal.flush()
    durable_end = records_end(segment(tmp_path))
    fill(journal, 50)
    journal.flush()
    journal.close()
    tail, before = records_end(segment(tmp_path)) - durable_end, written_bytes()
    journal = open_journal(tmp_path)
    assert tail <= written_bytes() - before < durable_end
    assert journal.durable_index == 150
    journal.close()


def test_entries_count_as_durable_only_after_their_write_is_completed(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    fill(journal, 3)
    assert journal.durable_index == 0
    flush = journal.take()
    assert flush is not None
    assert journal.take() is None, "one write at a time"
    fill(journal, 2)
    journal.write(flush)
    assert journal.durable_index == 0
    journal.mark_durable(flush)
    assert journal.durable_index == 3, "what came during the write waits for the next one"
    journal.flush()
    assert journal.durable_index == 5
    journal.close()


def test_entries_truncated_during_a_write_do_not_become_durable(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    fill(journal, 10)
    flush = journal.take()
    assert flush is not None
    journal.deleteEntriesFrom(4)  # position 4 is index 5
    fill(journal, 2, term=2)
    journal.write(flush)
    journal.mark_durable(flush)
    assert journal.durable_index == 4, "entries 5 and 6 of term 2 are not on the disk yet"
    journal.flush()
    assert journal.durable_index == 6
    before = contents(journal)
    journal.close()
    journal = open_journal(tmp_path)
    assert contents(journal) == before
    assert [term for _, term, _ in before] == [1, 1, 1, 1, 2, 2]
    journal.close()


def test_old_entries_are_read_from_disk_and_memory_is_bounded(tmp_path: Path) -> None:
    journal = open_journal(tmp_path, segment_bytes=64 * 1024, tail_bytes_max=32 * 1024)
    for _ in range(20):
        fill(journal, 50, size=1000)
        journal.flush()
    assert journal._tail_bytes <= 32 * 1024 + 1000
    assert len(list((tmp_path / "journal").glob("*.segment"))) > 5
    assert journal.data(1).startswith(b"1/1 ")
    assert journal.data(1000).startswith(b"1000/1 ")
    assert bytes(journal[500:][0][0]).startswith(b"501/1 ")
    assert len(journal[500:]) == 500
    journal.close()


@pytest.mark.parametrize("cut", [1, 10, segments.RECORD_HEADER_BYTES, segments.RECORD_HEADER_BYTES + 50])
def test_torn_tail_is_truncated(tmp_path: Path, cut: int) -> None:
    journal = open_journal(tmp_path)
    fill(journal, 9)
    journal.flush()
    before = contents(journal)
    fill(journal, 1)
    journal.flush()
    journal.close()
    size = segment(tmp_path).stat().st_size
    os.truncate(segment(tmp_path), size - cut)
    journal = open_journal(tmp_path)
    assert contents(journal) == before
    fill(journal, 1, term=2)
    journal.flush()
    journal.close()
    journal = open_journal(tmp_path)
    assert journal.last_term == 2
    journal.close()


def test_torn_group_commit_is_truncated_at_its_first_missing_page(tmp_path: Path) -> None:
    """Pages reach the disk in any order: a good record may follow a bad one in a write that was never acknowledged."""
    journal = open_journal(tmp_path)
    fill(journal, 3)
    journal.flush()
    good = records_end(segment(tmp_path))
    before = contents(journal)
    fill(journal, 3)
    journal.flush()
    journal.close()
    flip_byte(segment(tmp_path), good + 40)
    journal = open_journal(tmp_path)
    assert contents(journal) == before
    journal.close()


def flip_byte(path: Path, offset: int) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        byte = file.read(1)
        file.seek(offset)
        file.write(bytes([byte[0] ^ 0xFF]))


def test_corruption_before_the_tail_is_reported_with_file_and_offset(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    for _ in range(4):
        fill(journal, 2)
        journal.flush()
    journal.close()
    record = segments.SEGMENT_HEADER_BYTES + segments.RECORD_HEADER_BYTES + 100
    flip_byte(segment(tmp_path), record + 50)
    with pytest.raises(CorruptData, match=rf"{segment(tmp_path).name}: corrupt record at offset {record};"):
        open_journal(tmp_path)


def test_records_embedded_in_an_entry_are_not_proof_of_corruption(tmp_path: Path) -> None:
    """The entry holds another log's segment, whose intact records claim that the data before them was durable."""
    stored = open_journal(tmp_path / "stored")
    for _ in range(4):
        fill(stored, 2)
        stored.flush()
    stored.close()
    journal = open_journal(tmp_path)
    fill(journal, 1)
    journal.flush()
    before, end = contents(journal), records_end(segment(tmp_path))
    journal.add(segment(tmp_path / "stored").read_bytes(), 2, 1)
    journal.flush()
    journal.close()
    flip_byte(segment(tmp_path), end + segments.RECORD_HEADER_BYTES)
    journal = open_journal(tmp_path)
    assert contents(journal) == before, "its write was torn"
    journal.close()


def test_corruption_in_an_old_segment_is_rejected(tmp_path: Path) -> None:
    journal = open_journal(tmp_path, segment_bytes=1024)
    fill(journal, 30)
    journal.flush()
    journal.close()
    flip_byte(segment(tmp_path, 1), 60)
    with pytest.raises(CorruptData, match="newer segments exist"):
        open_journal(tmp_path)


def test_missing_segment_is_rejected(tmp_path: Path) -> None:
    journal = open_journal(tmp_path, segment_bytes=1024)
    fill(journal, 30)
    journal.flush()
    journal.close()
    segment(tmp_path, 2).unlink()
    with pytest.raises(CorruptData, match="segment 2 is missing"):
        open_journal(tmp_path)


def test_log_that_ends_before_the_applied_index_is_rejected(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    fill(journal, 5)
    journal.flush()
    journal.close()
    with pytest.raises(CorruptData, match="ends at index 5, but the state database has applied index 6"):
        open_journal(tmp_path, commit_floor=6)


def test_corruption_of_an_open_journal_is_detected_on_read(tmp_path: Path) -> None:
    journal = open_journal(tmp_path, tail_bytes_max=0)
    fill(journal, 3)
    journal.flush()
    flip_byte(segment(tmp_path), segments.SEGMENT_HEADER_BYTES + segments.RECORD_HEADER_BYTES + 5)
    with pytest.raises(CorruptData, match="index 1"):
        journal.data(1)
    journal.close()


def test_segment_with_a_torn_header_is_reused(tmp_path: Path) -> None:
    journal = open_journal(tmp_path, segment_bytes=1024)
    fill(journal, 30)
    journal.flush()
    before = contents(journal)
    last = journal._active_segment
    journal.close()
    segment(tmp_path, last + 1).write_bytes(b"RAFT")  # a crash right after the file was created
    journal = open_journal(tmp_path, segment_bytes=1024)
    assert contents(journal) == before
    fill(journal, 1)
    journal.flush()
    journal.close()
    journal = open_journal(tmp_path)
    assert journal.last_index == 31
    journal.close()


def test_term_file_survives_one_corrupt_slot_but_not_two(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    journal.setCurrentTerm(7, "n2")
    journal.hard_state.flush()
    journal.close()
    term = tmp_path / "journal" / "term"
    flip_byte(term, 14)
    journal = open_journal(tmp_path)
    assert (journal.getCurrentTerm(), journal.getVotedForNodeId()) == (7, "n2")
    journal.close()
    flip_byte(term, 14)
    flip_byte(term, 4096 + 14)
    with pytest.raises(CorruptData, match="both copies of the Raft term and vote are corrupt"):
        open_journal(tmp_path)


def test_new_journal_creates_its_directory_and_term_file_durably(tmp_path: Path) -> None:
    """Regression: a power failure during the first start left a term file without a slot, which looked like corruption.
    The directory entry was not synced either, so log and votes could vanish before the first checkpoint."""
    seen: list[tuple[str, Path]] = []
    term = tmp_path / "journal" / "term"

    def on_disk_operation(what: str, path: Path) -> None:
        seen.append((what, path))
        assert not term.exists() or len(term.read_bytes()) == 2 * 4096

    with fsync.simulated(WatchedKernel(on_disk_operation)):
        open_journal(tmp_path).close()
    assert seen[0] == ("directory", tmp_path)
    assert seen[-2:] == [("replace", term), ("directory", term.parent)]
    journal = open_journal(tmp_path)
    assert (journal.getCurrentTerm(), journal.getVotedForNodeId()) == (0, None)
    journal.close()


@pytest.mark.parametrize("slot", [0, 1])
def test_corrupt_slot_never_restores_an_older_vote(tmp_path: Path, slot: int) -> None:
    journal = open_journal(tmp_path)
    for term in range(1, 9):
        journal.setCurrentTerm(term, "n1")
        journal.hard_state.flush()
    journal.close()
    path = tmp_path / "journal" / "term"
    for offset in range(40):  # every meaningful byte, and some padding
        flip_byte(path, slot * 4096 + offset)
        journal = open_journal(tmp_path)
        assert (journal.getCurrentTerm(), journal.getVotedForNodeId()) == (8, "n1")
        journal.close()


@pytest.mark.parametrize("lost", ["missing", "empty"])
def test_lost_term_file_is_rejected_if_a_log_exists(tmp_path: Path, lost: str) -> None:
    journal = open_journal(tmp_path)
    fill(journal, 3)
    journal.flush()
    journal.setCurrentTerm(7, "n2")
    journal.hard_state.flush()
    journal.close()
    term = tmp_path / "journal" / "term"
    term.unlink()
    if lost == "empty":
        term.touch()
    with pytest.raises(CorruptData, match=r"term and vote are missing \(from offset 0 on\)"):
        open_journal(tmp_path)


def test_term_never_decreases(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    journal.setCurrentTerm(7, None)
    with pytest.raises(ValueError, match="go back"):
        journal.setCurrentTerm(6, None)
    journal.close()


@settings(max_examples=60, deadline=None)
@given(
    steps=st.lists(
        st.one_of(
            st.tuples(st.just("add"), st.integers(1, 5)),
            st.tuples(st.just("truncate"), st.integers(1, 5)),
            st.just(("flush", 0)),
            st.just(("restart", 0)),
            st.tuples(st.just("tear"), st.integers(0, 300)),
        ),
        max_size=30,
    )
)
def test_durable_entries_survive_any_sequence_of_operations(
    tmp_path_factory: pytest.TempPathFactory, steps: list[tuple[str, int]]
) -> None:
    """Compare the journal with a model: flushed entries survive, whatever else happens and wherever the tail is
    torn."""
    path = tmp_path_factory.mktemp("journal")
    journal, model, durable, term = open_journal(path, segment_bytes=700, tail_bytes_max=500), [], 0, 1
    history: dict[tuple[int, int], bytes] = {}
    for step, amount in steps:
        if step == "add":
            for _ in range(amount):
                data = f"{len(model) + 1}/{term}".encode() * 3
                journal.add(data, len(model) + 1, term)
                model.append((len(model) + 1, term, data))
                history[(len(model), term)] = data
        elif step == "truncate":
            keep = max(0, len(model) - amount)
            journal.deleteEntriesFrom(keep)
            del model[keep:]
            durable, term = min(durable, keep), term + 1
        elif step == "flush":
            journal.flush()
            durable = len(model)
        else:
            journal.close()
            if step == "tear":
                tear_last_segment(path, amount, journal)
            journal = open_journal(path, segment_bytes=700, tail_bytes_max=500)
            found = contents(journal)
            if step == "restart":
                assert found[:durable] == model[:durable]
            # Truncated or unflushed entries may reappear, but only with their original data.
            assert all(history[(index, found_term)] == data for index, found_term, data in found)
            model, durable = found, len(found)
            term = max([term, *(entry[1] for entry in found)])
    journal.close()


def tear_last_segment(path: Path, amount: int, journal: Journal) -> None:
    """Simulate a torn write by truncating the newest segment, at most down to its header."""
    paths = sorted((path / "journal").glob("*.segment"))
    if paths:
        size = paths[-1].stat().st_size
        os.truncate(paths[-1], max(min(size, segments.SEGMENT_HEADER_BYTES), size - amount))
        if len(paths) == 1:
            (path / "journal" / BEGUN_FILE_NAME).unlink(missing_ok=True)  # it is created only after the first write


def test_segments_are_verified_while_the_log_is_written(tmp_path: Path) -> None:
    def verify() -> int:
        return sum(segments.verify_segment(path, last) for path, last in journal.durable_segment_files)

    journal = open_journal(tmp_path, segment_bytes=1000)
    assert verify() == 0
    fill(journal, 20)
    journal.flush()
    size = sum(records_end(path) for path in (tmp_path / "journal").glob("*.segment"))
    assert verify() == size
    fill(journal, 3)
    assert verify() == size, "what waits to be written is not looked at"
    journal.flush()
    for path, last in journal.durable_segment_files:
        whole, end = path.read_bytes(), records_end(path)
        for at in (3, 40, 90, end - 1):  # the segment header; a record's header, data and last byte
            corrupt = bytearray(whole)
            corrupt[at] ^= 4
            path.write_bytes(corrupt)
            with pytest.raises(CorruptData, match="at offset"):
                segments.verify_segment(path, last)
        path.write_bytes(whole[: end - 5])
        with pytest.raises(CorruptData, match="at offset"):
            segments.verify_segment(path, last)
        path.write_bytes(whole)
    journal.close()


def test_vote_on_a_full_disk_reclaims_space(tmp_path: Path) -> None:
    """btrfs and ZFS need free space even to overwrite data. A file size limit simulates the full disk."""
    journal = open_journal(tmp_path)
    before = resource.getrlimit(resource.RLIMIT_FSIZE)

    def reclaim_space() -> bool:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
        return True

    journal.reclaim_space = reclaim_space
    resource.setrlimit(resource.RLIMIT_FSIZE, (4096, before[1]))
    try:
        journal.setCurrentTerm(1, "a")
        journal.hard_state.flush()
        assert resource.getrlimit(resource.RLIMIT_FSIZE) == before, "it must have been asked"
    finally:
        reclaim_space()
    journal.close()
    again = open_journal(tmp_path)
    assert (again.getCurrentTerm(), again.getVotedForNodeId()) == (1, "a")
    again.close()
