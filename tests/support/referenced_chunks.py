"""Compares a node's chunk files with the chunks that its state references."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from raftfs.server.chunks import hash_chunk
from raftfs.server.state import Reader
from raftfs.server.state.commands import ChunkRef
from raftfs.server.state.reads.chunks import chunks_by_digest
from tests.support.host_resources import chunk_files

_PAGE_CHUNKS = 1000


def _referenced_chunks(data_dir: Path) -> Iterator[ChunkRef]:
    after = b""
    with closing(Reader(data_dir / "state.db")) as reader:
        while page := reader.run_query(chunks_by_digest, after, _PAGE_CHUNKS):
            yield from page
            after = page[-1].digest


def check_chunks(data_dir: Path) -> int:
    """Assert that a node's disk holds every chunk that its state references, intact. Return the number of chunks."""
    files, number = chunk_files(data_dir), 0
    for ref in _referenced_chunks(data_dir):
        path = files.get(ref.digest.hex())
        assert path is not None, f"{data_dir} lacks chunk {ref.digest.hex()}"
        data = path.read_bytes()
        assert len(data) == ref.length, f"{path} has {len(data)} bytes instead of {ref.length}"
        assert hash_chunk(data) == ref.digest, f"{path} is damaged"
        number += 1
    return number


def orphaned_chunks(data_dir: Path) -> set[str]:
    """Return the names of a node's unreferenced chunk files."""
    return set(chunk_files(data_dir)) - {ref.digest.hex() for ref in _referenced_chunks(data_dir)}
