"""Checks on the nodes' disks that an idle cluster stores every replica, and nothing but its files and their history.

No client of the workload can resume an upload, so none may remain. Reference counts are not trusted: a chunk is needed
only if a file or an old version uses it.
"""

import asyncio
import time
from collections.abc import Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import Final

from raftfs.common.thread_pool import to_thread
from raftfs.server.chunks import is_whole
from raftfs.server.state import Reader
from raftfs.server.state.chunks.uploads import summarize_uploads
from raftfs.server.state.queries.chunk_usage import find_chunk_uses
from raftfs.server.state.reads.chunks import chunks_by_digest

_POLL_S: Final = 1.0
_PAGE_CHUNKS: Final = 1000


async def wait_until_no_leaks(data_dirs: Mapping[str, Path], timeout_s: float) -> list[str]:
    """Wait until the running nodes have deleted all garbage. On timeout, describe what remains."""
    end_s = time.monotonic() + timeout_s
    while leaks := await to_thread(_find_leaks, data_dirs):
        if time.monotonic() > end_s:
            return [f"{timeout_s:g} s after the clients have stopped, {leak}" for leak in leaks]
        await asyncio.sleep(_POLL_S)
    return []


def _find_leaks(data_dirs: Mapping[str, Path]) -> list[str]:
    return [leak for member, data_dir in data_dirs.items() for leak in _check_member(member, data_dir)]


def _check_member(member: str, data_dir: Path) -> Iterator[str]:
    with closing(Reader(data_dir / "state.db")) as reader, reader.transaction():
        if uploads := reader.run_query(summarize_uploads):
            yield f"{member} still has unfinished uploads: {[one.name or one.id for one in uploads]}"
        unused = [file.name for file in (data_dir / "chunks").glob("??/*") if not _is_used(reader, file.name)]
    if unused:
        yield f"{member} still stores {len(unused)} chunks that no file or version uses, such as {unused[0]}"
    if temporary := [file.name for file in (data_dir / "chunks" / "tmp").iterdir()]:
        yield f"{member} still has {len(temporary)} temporary chunk files, such as {temporary[0]}"


def _is_used(reader: Reader, file_name: str) -> bool:
    return any(use.kind != "upload" for use in reader.run_query(find_chunk_uses, {bytes.fromhex(file_name)}))


def find_missing_replicas(data_dirs: Mapping[str, Path]) -> list[str]:
    """Describe each missing or corrupt replica. ``data_dirs`` must cover all members, stopped at the same log index."""
    return [complaint for member, data_dir in data_dirs.items() for complaint in _check_replicas(member, data_dir)]


def _check_replicas(member: str, data_dir: Path) -> Iterator[str]:
    with closing(Reader(data_dir / "state.db")) as reader:
        table, after = reader.placement(), b""
        while page := reader.run_query(chunks_by_digest, after, _PAGE_CHUNKS):
            for chunk in page:
                is_owner = table.owns_slot(member, chunk.digest[0])
                if is_owner and not is_whole(data_dir / "chunks", chunk.digest, chunk.length, read=True):
                    yield f"{member} does not have chunk {chunk.digest.hex()}, though it should"
            after = page[-1].digest
