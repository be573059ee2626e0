"""A path built from an empty variable must not remove or move its parent directory."""

import pytest

from raftfs.errors import InvalidPath
from raftfs.fsspec import RaftfsFileSystem


@pytest.mark.parametrize("form", ["{}/users//", "raftfs://{}/users//", "{}/users//*", "{}/users/*//", "/{}/*"])
def test_rm_and_mv_reject_paths_with_empty_components(fs: RaftfsFileSystem, folder: str, form: str) -> None:
    fs.pipe_file(f"{folder}/users/1/photo", b"kept")
    path = form.format(folder)
    for given in (path, [path]):
        with pytest.raises(InvalidPath, match="empty component"):
            fs.rm(given, recursive=True)
    with pytest.raises(InvalidPath, match="empty component"):
        fs.mv(path, f"{folder}/moved", recursive=True)
    assert fs.find(folder) == [f"{folder}/users/1/photo"]
    assert fs.glob(f"{folder}/users//*") == []
