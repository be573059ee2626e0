"""A state machine that stores file contents in its database instead of packs."""

from pathlib import Path

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import CommitFile
from raftfs.server.state.storage.pack_writer import PackSizeLimits
from tests.server.state.driver import Driver


def open_without_packs(path: Path, *, verify_reads: bool = True) -> StateMachine:
    packs = PackSizeLimits(content_bytes_min=100_000)
    return StateMachine(path, version=FORMAT_VERSION, packs=packs, verify_reads=verify_reads)


def put(driver: Driver, path: str, data: bytes) -> None:
    driver.do(CommitFile(path, len(data), data=data))
