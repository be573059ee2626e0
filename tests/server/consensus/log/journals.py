"""Opens, fills and reads journals."""

from pathlib import Path

from raftfs.server.consensus.log import segments
from raftfs.server.consensus.log.journal import Journal


def open_journal(path: Path, **options: int) -> Journal:
    return Journal(path / "journal", **options)


def fill(journal: Journal, count: int, *, term: int = 1, size: int = 100) -> None:
    for index in range(journal.last_index + 1, journal.last_index + 1 + count):
        journal.add(f"{index}/{term} ".encode().ljust(size, b"."), index, term)


def contents(journal: Journal) -> list[tuple[int, int, bytes]]:
    return [
        (index, journal.term(index), journal.data(index))
        for index in range(journal.first_index, journal.last_index + 1)
    ]


def segment(path: Path, number: int = 1) -> Path:
    return segments.segment_path(path / "journal", number)
