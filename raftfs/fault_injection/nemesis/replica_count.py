"""Counts the files of chunks on the disks of stopped nodes, and does not go by what the nodes say of them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import closing
from pathlib import Path

from raftfs.server.chunks import is_whole
from raftfs.server.state import Reader

_PAGE_CHUNKS = 1000


def lacking(data_dirs: Mapping[str, Path]) -> list[str]:
    """Return complaints about chunks that a member should have and does not have whole. ``data_dirs`` are those of all
    members; they have the same state."""
    return [complaint for member, data_dir in data_dirs.items() for complaint in _lacking(member, data_dir)]


def _lacking(member: str, data_dir: Path) -> Iterator[str]:
    with closing(Reader(data_dir / "state.db")) as reader:
        table, after = reader.placement(), b""
        while page := reader.chunks(after, _PAGE_CHUNKS):
            for chunk in page:
                due = table.is_due(member, chunk.digest[0])
                if due and not is_whole(data_dir / "chunks", chunk.digest, chunk.length, read=True):
                    yield f"{member} does not have chunk {chunk.digest.hex()}, though it should"
            after = page[-1].digest
