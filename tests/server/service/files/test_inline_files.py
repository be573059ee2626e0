"""The log carries a file of up to 65,535 bytes."""

import os

from raftfs import limits
from raftfs.server.chunks import hash_chunk
from raftfs.server.service import WriteOptions
from raftfs.server.service.files.slices import Slice
from raftfs.server.state.commands import Append, ChunkRef, CommitFile
from raftfs.server.state.reads.exports import export_subtree
from tests.support.three_services import FakeCluster

DATA = os.urandom(limits.INLINE_FILE_BYTES_MAX)


async def test_an_export_shows_it_as_a_chunk_which_a_standby_in_any_format_accepts(three: FakeCluster) -> None:
    await three.put("/f", DATA)
    (entry,) = three.leader.reader.run_query(export_subtree, "/f", limit=1, since=0).entries
    assert entry.chunks == (ChunkRef(hash_chunk(DATA), len(DATA)),)
    assert entry.data is None


async def test_it_can_be_patched_and_extended(three: FakeCluster) -> None:
    await three.put("/f", DATA)
    parts = [Slice("/f", 0, 50_000), b"new", Slice("/f", 50_003)]
    await three.leader.composer.compose(CommitFile("/patched", 0), parts, WriteOptions())
    await three.leader.proposer.propose(Append("/f", len(DATA), DATA))
    assert await three.read("n2", "/patched") == DATA[:50_000] + b"new" + DATA[50_003:]
    assert await three.read("n2", "/f") == 2 * DATA
