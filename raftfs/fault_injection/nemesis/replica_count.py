"""Verifies the chunk replicas on the disks of stopped nodes, without relying on what the nodes report."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import closing
from pathlib import Path

from raftfs.server.chunks import is_whole
from raftfs.server.state import Reader

_PAGE_CHUNKS = 1000


def find_missing_replicas(data_dirs: Mapping[str, Path]) -> list[str]:
    """Describe each missing or corrupt replica. ``data_dirs`` must cover all members, all at the same log index."""
    return [complaint for member, data_dir in data_dirs.items() for complaint in _check_member(member, data_dir)]


def _check_member(member: str, data_dir: Path) -> Iterator[str]:
    with closing(Reader(data_dir / "state.db")) as reader:
        table, after = reader.placement(), b""
        while page := reader.chunks_by_digest(after, _PAGE_CHUNKS):
            for chunk in page:
                is_owner = table.owns_slot(member, chunk.digest[0])
                if is_owner and not is_whole(data_dir / "chunks", chunk.digest, chunk.length, read=True):
                    yield f"{member} does not have chunk {chunk.digest.hex()}, though it should"
            after = page[-1].digest
