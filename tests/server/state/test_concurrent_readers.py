"""Readers that run concurrently with the writer see whole entries, in order, and never block or fail."""

import threading
from pathlib import Path

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.server.state import Reader, StateMachine
from raftfs.server.state.commands import CommitFile, Envelope, encode
from raftfs.server.state.reads.entries import open_version
from raftfs.server.state.reads.listings import list_entries

ENTRIES = 300


def read_until_last_entry(path: Path, failures: list[str], seen: list[int]) -> None:
    reader = Reader(path)
    try:
        revision = -1
        while revision < 2 * ENTRIES:
            with reader.transaction():
                applied = reader.applied_position()
                first, second = reader.run_query(open_version, "/one"), reader.run_query(open_version, "/two")
            if applied.revision < revision:
                failures.append(f"went back from {revision} to {applied.revision}")
            revision = applied.revision
            contents = {file.data if file else None for file in (first, second)}
            expected = None if applied.index == 0 else b"%d" % applied.index
            if contents != {expected}:
                failures.append(f"at entry {applied.index}: {contents}")
            page = reader.run_query(list_entries, "/", limit=10)
            if len(page.entries) != (2 if page.revision else 0):
                failures.append(f"half an entry in {page}")
            seen.append(applied.index)
    except Exception as error:
        failures.append(repr(error))
    finally:
        reader.close()


def test_concurrent_readers_see_only_whole_entries(tmp_path: Path) -> None:
    machine = StateMachine(tmp_path / "state.db", version=FORMAT_VERSION)
    failures: list[str] = []
    seen: list[list[int]] = [[], []]
    threads = [threading.Thread(target=read_until_last_entry, args=(tmp_path / "state.db", failures, s)) for s in seen]
    for thread in threads:
        thread.start()
    for index in range(1, ENTRIES + 1):
        data = b"%d" % index
        commands = [encode(Envelope(CommitFile(path, len(data), data=data), index)) for path in ("/one", "/two")]
        machine.apply(index, 1, commands)
        if index % 100 == 0:
            machine.wal.checkpoint()
    for thread in threads:
        thread.join()
    machine.close()
    assert failures == []
    assert all(indexes[-1] == ENTRIES for indexes in seen)
