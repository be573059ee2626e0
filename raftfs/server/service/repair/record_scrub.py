"""The scrub's step over the records that a node reads only when it starts: its identity, and its term and vote."""

from contextlib import closing
from pathlib import Path
from typing import Final

from raftfs.common.disk.folios import drop_cached_file
from raftfs.errors import CorruptData
from raftfs.server.consensus import TermFile
from raftfs.server.data_directory import read_identity

_OFFLINE_REPAIR: Final = "stop this node and run raftfs cluster fsck --repair"


def find_corrupt_records(data_dir: Path) -> list[str]:
    """Verify the records on the disk, and describe each corrupt one with its remedy. Blocks, and raises OSError."""
    problems = [_check_identity(data_dir)]
    term = data_dir / "journal" / "term"
    if _check_term(term) is not None:  # the first read may have met a vote that was being written
        problems.append(_check_term(term))
    return [problem for problem in problems if problem is not None]


def _check_identity(data_dir: Path) -> str | None:
    path = data_dir / "node.json"
    if not path.exists():
        return None
    drop_cached_file(path)
    try:
        read_identity(data_dir)
    except CorruptData as error:
        return f"{error.detail}; {_OFFLINE_REPAIR}"
    return None


def _check_term(path: Path) -> str | None:
    drop_cached_file(path)
    try:
        with closing(TermFile(path, read_only=True)) as term:
            offsets = term.corrupt_offsets
    except CorruptData:
        return f"{path} is corrupt in both copies; the next election rewrites it, or else {_OFFLINE_REPAIR}"
    if offsets:
        return f"{path} is corrupt at offset {offsets[0]}; the next election or restart repairs it"
    return None
