"""Adds many distinct chunked files to a stopped local cluster, much faster than clients could write them.

The commands of real puts are applied to one member's state machine. The other members get a copy of its database and
hard links to its chunks, and each Raft log then starts at the last entry, as after the installation of a snapshot.
"""

import os
import shutil
import time
from collections.abc import Iterable, Sequence
from contextlib import closing
from pathlib import Path
from typing import Final

from blake3 import blake3

from bench.run import verify
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.server.chunks.store import chunk_path
from raftfs.server.consensus.log.entries import NO_OP
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.state import commands
from raftfs.server.state.machine import StateMachine
from raftfs.testing import LocalCluster

TREES: Final = 10
"""The files are spread evenly over this many top-level directories."""

_DIRECTORY_FILES: Final = 1000
_ENTRY_COMMANDS: Final = 20_000  # large entries rewrite the pages of the chunk table less often
_READ_BYTES: Final = 1024 * 1024
_CHUNK_BYTES: Final = 64  # a chunk needs the same bookkeeping at any size


def tree(number: int) -> str:
    return f"/files/{number % TREES}"


def path(number: int) -> str:
    return f"{tree(number)}/{number // (TREES * _DIRECTORY_FILES):06}/file-{number:09}.bin"


def content(number: int) -> bytes:
    return b"%0*d" % (_CHUNK_BYTES, number)


def digest(number: int) -> bytes:
    return blake3(content(number)).digest()


def add_files(cluster: LocalCluster, files: int) -> None:
    """Add the files with the numbers below ``files``. The members must have caught up before they were stopped."""
    first, *others = (cluster.data_dir(node) for node in cluster.nodes)
    index, term = _apply_puts(first, files, cluster.nodes)
    _write_chunks(first, others, files)
    for other in others:
        _copy_database(first, other)
    for data_dir in (first, *others):
        Journal.reset_to_entry(data_dir / "journal", index, term, NO_OP)
    os.sync()


def drop_from_page_cache(data_dir: Path, numbers: Iterable[int]) -> None:
    """Make a member read the chunks of these files from the disk the next time."""
    for number in numbers:
        with chunk_path(data_dir / "chunks", digest(number)).open("rb", buffering=0) as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def load_database_into_page_cache(data_dir: Path) -> None:
    with (data_dir / "state.db").open("rb", buffering=0) as file:
        while file.read(_READ_BYTES):
            pass


def _apply_puts(data_dir: Path, files: int, members: list[str]) -> tuple[int, int]:
    """Return the index and term of the last entry, which has no commands."""
    with closing(StateMachine(data_dir / "state.db", verify_reads=False)) as state:
        verify(state.active_format == FORMAT_VERSION, "the cluster has not switched to the newest data format")
        for start in range(0, files, _ENTRY_COMMANDS):
            numbers = range(start, min(files, start + _ENTRY_COMMANDS))
            puts = [_encode_put(number, members) for number in numbers]
            results = state.apply(state.applied_index + 1, state.applied_term, puts)
            verify(all(result.code == commands.Code.CREATED for result in results), f"a put failed: {results[0]}")
            state.pacer.empty_if_too_large()
        state.apply(state.applied_index + 1, state.applied_term, [])
        state.wal.checkpoint()
        return state.applied_index, state.applied_term


def _encode_put(number: int, members: list[str]) -> bytes:
    file = commands.CommitFile(path(number), _CHUNK_BYTES, parents=True)
    command = commands.CommitChunk(file, commands.ChunkRef(digest(number), _CHUNK_BYTES), members)
    return commands.encode(commands.Envelope(command, int(time.time() * 1000), format=FORMAT_VERSION))


def _write_chunks(first: Path, others: Sequence[Path], files: int) -> None:
    for number in range(files):
        name = digest(number).hex()
        relative = f"chunks/{name[:2]}/{name}"
        original = f"{first}/{relative}"
        descriptor = os.open(original, os.O_WRONLY | os.O_CREAT, 0o600)
        os.write(descriptor, content(number))
        os.close(descriptor)
        for other in others:
            os.link(original, f"{other}/{relative}")


def _copy_database(source: Path, target: Path) -> None:
    for old in target.glob("state.db*"):
        if old.is_dir():
            shutil.rmtree(old)
        else:
            old.unlink()
    for new in source.glob("state.db*"):
        if new.is_dir():
            shutil.copytree(new, target / new.name)
        else:
            shutil.copy(new, target / new.name)
