"""Fuzz targets for a node's files on disk. See ``targets`` for the interface of a target."""

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import msgspec

from raftfs.errors import CorruptData
from raftfs.server.consensus.log.journal import Journal
from raftfs.server.consensus.log.term_file import TermFile
from raftfs.server.consensus.recovery.rejoin_file import RejoinFile, RejoinRecord
from raftfs.server.data_directory import Identity, read_identity, write_identity
from raftfs.server.offline.recovery import Recovery, Survivor
from raftfs.server.service.repair.state_snapshot_installation import verify_pending_state_snapshot
from tests.system.fuzz.seeds import (
    JOURNAL_ENTRIES,
    RECOVERY,
    REJOINS,
    SNAPSHOT_INDEX_TERM,
    STATE_SNAPSHOT,
    VOTE,
    journal_files,
)
from tests.system.fuzz.workspace import Check, in_memory_directory


def _assert_error_names_path(error: CorruptData, path: Path) -> None:
    assert str(path) in error.detail, error.detail


@contextmanager
def journal_target(open_journal: Callable[..., Journal] = Journal) -> Iterator[Check]:
    """The journal yields its original records, possibly without a torn tail, or reports corruption by file and offset.
    The first input byte selects the segment."""
    originals = dict(JOURNAL_ENTRIES)
    with in_memory_directory() as folder:
        number = 0

        def check(data: bytes) -> None:
            nonlocal number
            number += 1
            directory = folder / str(number)
            directory.mkdir()
            files = journal_files()
            names = sorted(name for name in files if name.endswith(".segment"))
            files[names[data[0] % len(names)] if data else names[0]] = data[1:]
            for name, content in files.items():
                (directory / name).write_bytes(content)
            try:
                opened = open_journal(directory, commit_floor=None)
            except CorruptData as error:
                _assert_error_names_path(error, directory)
                return
            with closing(opened):
                for index in range(opened.first_index, opened.last_index + 1):
                    found = opened.term(index), opened.data(index)
                    assert found == originals[index], f"index {index} holds other bytes"

        yield check


@contextmanager
def term_file_target(open_file: Callable[[Path], TermFile] = TermFile) -> Iterator[Check]:
    """The term file yields the original vote or is rejected."""
    with in_memory_directory() as folder:
        path = folder / "term"

        def check(data: bytes) -> None:
            path.write_bytes(data or b"\0")
            try:
                opened = open_file(path)
            except CorruptData as error:
                _assert_error_names_path(error, path)
                return
            with closing(opened):
                assert (opened.term, opened.voted_for) == VOTE

        yield check


@contextmanager
def identity_target(read: Callable[[Path], Identity | None] = read_identity) -> Iterator[Check]:
    """The identity file yields the original identity or is rejected."""
    with in_memory_directory() as folder:
        ours = Identity("6f9619ff-8b86-4d01-b42d-00cf4fc964ff", "n1", "c")
        write_identity(folder, ours)

        def check(data: bytes) -> None:
            (folder / "node.json").write_bytes(data)
            try:
                assert read(folder) == ours
            except CorruptData as error:
                _assert_error_names_path(error, folder / "node.json")

        yield check


@contextmanager
def rejoin_target(
    read: Callable[[Path], RejoinRecord | None] = lambda folder: RejoinFile(folder).content,
) -> Iterator[Check]:
    """The rejoin file yields its original stage or is rejected: a later stage could let a member vote twice."""
    with in_memory_directory() as folder:

        def check(data: bytes) -> None:
            (folder / "rejoin.json").write_bytes(data)
            try:
                found = read(folder)
            except CorruptData as error:
                _assert_error_names_path(error, folder / "rejoin.json")
                return
            assert found in REJOINS, found

        yield check


def _read_started_recovery(folder: Path) -> Recovery | None:
    return Survivor(folder, Identity("u", "n1", "c"), None).pending


@contextmanager
def recovery_target(read: Callable[[Path], Recovery | None] = _read_started_recovery) -> Iterator[Check]:
    """The recovery file yields the original recovery plan or is rejected."""
    with in_memory_directory() as folder:

        def check(data: bytes) -> None:
            (folder / "recovery.json").write_bytes(data)
            try:
                assert read(folder) == RECOVERY
            except CorruptData as error:
                _assert_error_names_path(error, folder / "recovery.json")

        yield check


@contextmanager
def state_snapshot_target(verify: Callable[[Path], bool] = verify_pending_state_snapshot) -> Iterator[Check]:
    """The manifest of a fetched state snapshot yields the correct index and term or is rejected."""
    with in_memory_directory() as folder:
        (folder / "snapshot").mkdir()
        (folder / "snapshot" / "incoming.db").write_bytes(STATE_SNAPSHOT)

        def check(data: bytes) -> None:
            (folder / "snapshot" / "ready.json").write_bytes(data)
            try:
                assert verify(folder)
            except CorruptData as error:
                _assert_error_names_path(error, folder / "snapshot")
                return
            found = msgspec.json.decode(data)
            assert (found["index"], found["term"]) == SNAPSHOT_INDEX_TERM

        yield check
