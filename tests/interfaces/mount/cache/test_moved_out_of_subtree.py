"""A file that another client moves out of a mounted subtree still exists, so writes to it must not vanish."""

import errno
import os
from pathlib import Path

import pytest

from raftfs.interfaces.mount.content.unsaved_files import list_unsaved
from tests.interfaces.mount.conftest import MountProcess, SharedDirectory

pytestmark = pytest.mark.cluster


@pytest.mark.sample(1)
@pytest.mark.parametrize("moved", ["top/d/f", "top/d", "top"])
def test_write_to_a_file_moved_out_of_the_mount_fails_and_is_copied_locally(
    place: SharedDirectory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, moved: str
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    fs = place.fs
    fs.write(f"{place.path}/top/d/f", b"old", parents=True)
    mounted = MountProcess(tmp_path / "mount", f"{fs.options.endpoints[0]}:{place.path}/top")
    try:
        file = os.open(mounted.directory / "d/f", os.O_WRONLY)
        fs.rename(f"{place.path}/{moved}", f"{place.path}/archived")
        os.write(file, b"new")
        for call in (os.fsync, os.close):
            with pytest.raises(OSError) as rejected:
                call(file)
            assert rejected.value.errno in ((errno.ESTALE, errno.ENOENT) if moved == "top" else (errno.ESTALE,))
    finally:
        assert mounted.stop() == 0
    assert fs.read(f"{place.path}/archived{'top/d/f'.removeprefix(moved)}") == b"old"
    assert [one.file.read_bytes() for one in list_unsaved(tmp_path / "state/raftfs/unsaved")] == [b"new"]
