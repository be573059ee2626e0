"""Builds the journal of a member that takes part in a state transfer."""

from pathlib import Path

from raftfs.server.consensus import Journal


def build_journal(data_dir: Path, entries: int, *, term: int = 1) -> None:
    journal = Journal(data_dir / "journal", commit_floor=None)
    for index in range(journal.last_index + 1, entries + 1):
        journal.add(b"\x10" + b"x" * 20, index, term)
    journal.flush()
    journal.setCurrentTerm(7, "n3")
    journal.hard_state.flush()
    journal.close()
