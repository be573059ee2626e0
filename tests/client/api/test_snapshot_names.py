"""``at`` takes the name of a snapshot, as ``--at`` does."""

from pathlib import Path

import pytest

from raftfs import Client, errors


def test_methods_read_the_named_snapshot(blocking: Client, folder: str, tmp_path: Path) -> None:
    path = f"{folder}/a"
    at = "before-import"
    blocking.write(path, b"old", parents=True)
    snapshot = blocking.snapshots.create(at)
    try:
        blocking.remove(path)
        assert blocking.history.revision_at(at) == snapshot.revision
        assert blocking.read(path, at=at) == b"old"
        assert blocking.stat(path, at=at).size == 3
        assert [entry.path for entry in blocking.list(folder, at=at)] == [path]
        assert [entry.path for entry in blocking.glob(f"{folder}/*", at=at)] == [path]
        assert list(blocking.walk(folder, at=at)) == [(folder, [], ["a"])]
        with blocking.open(path, at=at) as file:
            assert file.read() == "old"
        blocking.get_tree(folder, tmp_path, at=at)
        assert (tmp_path / "a").read_bytes() == b"old"
        assert blocking.trash.restore(path, at=at).size == 3
    finally:
        blocking.snapshots.delete(at)
    with pytest.raises(errors.InvalidRequest, match="neither a time nor the name of a snapshot"):
        list(blocking.glob(f"{folder}/*", at=at))


def test_name_that_is_also_a_duration_is_rejected(blocking: Client) -> None:
    blocking.snapshots.create("0.001s")
    try:
        with pytest.raises(errors.InvalidRequest, match="both a time and the name of a snapshot"):
            blocking.stat("/", at="0.001s")
        assert blocking.stat("/", at="0.001s ago").type == "directory"
    finally:
        blocking.snapshots.delete("0.001s")
