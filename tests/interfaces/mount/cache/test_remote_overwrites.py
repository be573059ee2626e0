"""How a mount shows a file that was overwritten through another interface."""

import os
import stat

import pytest

from raftfs.client import Slice
from tests.interfaces.mount.conftest import SharedDirectory


def test_put_preserves_mode_and_owner_but_updates_mtime(place: SharedDirectory) -> None:
    file = place.here / "private"
    file.write_bytes(b"old")
    file.chmod(0o600)
    os.utime(file, (5, 5))
    place.fs.set_metadata(f"{place.path}/private", {"uid": "1000", "gid": "100"})
    written = place.fs.write(f"{place.path}/private", b"new")
    seen = (place.there / "private").stat()
    assert (seen.st_mode, seen.st_uid, seen.st_gid) == (stat.S_IFREG | 0o600, 1000, 100)
    assert seen.st_mtime_ns == written.modified_ms * 10**6


@pytest.mark.parametrize("change", ["mount", "append", "write", "compose"])
def test_open_reader_of_an_uploaded_file_sees_changes_in_place(place: SharedDirectory, change: str) -> None:
    path = f"{place.path}/log"
    uploaded = place.fs.write(path, b"one ")
    with (place.there / "log").open("rb", buffering=0) as reader:
        assert reader.read() == b"one "
        match change:
            case "mount":
                (place.here / "log").write_bytes(b"one two")
            case "append":
                place.fs.append(path, b"two")
            case "write":
                place.fs.write(path, b"one two", in_place=True)
            case "compose":
                place.fs.compose(path, [Slice(path), b"two"], in_place=True)
        assert (place.there / "log").read_bytes() == b"one two"
        assert reader.read() == b"two"
        assert os.fstat(reader.fileno()).st_nlink == 1
    assert place.fs.stat(path).file_id == uploaded.file_id
    assert [entry.file_id for entry in place.fs.list(place.path)] == [uploaded.file_id]


@pytest.mark.parametrize("change", ["write", "copy"])
def test_open_reader_keeps_a_replaced_file(place: SharedDirectory, change: str) -> None:
    """The copy has all metadata of the file that it replaces, including the mount's identity mark."""
    path = f"{place.path}/data"
    (place.here / "data").write_bytes(b"first")
    place.fs.copy(path, f"{path}.bak")
    (place.here / "data").write_bytes(b"second")
    with (place.there / "data").open("rb", buffering=0) as reader:
        if change == "write":
            place.fs.write(path, b"first")
        else:
            place.fs.copy(f"{path}.bak", path, replace=True)
        assert (place.there / "data").read_bytes() == b"first"
        assert reader.read() == b"second"
