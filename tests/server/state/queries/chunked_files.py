"""Creates uploads and files from given chunks."""

from raftfs.server.state.commands import ChunkRef, CommitFile, UploadBegin, UploadChunk
from tests.server.state.driver import Driver


def upload(driver: Driver, path: str, *chunks: ChunkRef) -> int:
    """Create an unfinished upload of these chunks, and return its id."""
    started = driver.do(UploadBegin(path, 1_000_000)).upload
    assert started is not None
    offset = 0
    for ref in chunks:
        driver.do(UploadChunk(started.id, offset, ref))
        offset += ref.length
    return started.id


def put(driver: Driver, path: str, *chunks: ChunkRef) -> int:
    """Create a file from these chunks, and return its revision."""
    size = sum(ref.length for ref in chunks)
    return driver.do(CommitFile(path, size, upload=upload(driver, path, *chunks), parents=True)).revision
