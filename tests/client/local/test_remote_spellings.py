"""The library writes no local files to a path that looks like a remote location."""

from pathlib import Path

import fsspec
import pytest

from raftfs import AsyncClient, Client
from raftfs.copying import backup
from raftfs.errors import InvalidPath

pytestmark = pytest.mark.usefixtures("in_tmp_path")


@pytest.fixture
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("local", ["s3://bucket/key", "host:dir", Path("s3://bucket/key")])
def test_downloads_reject_it(blocking: Client, server_url: str, folder: str, local: str | Path) -> None:
    file = blocking.write(f"{folder}/a", b"a", parents=True).path
    other = fsspec.filesystem("raftfs", endpoints=server_url)
    for download in (
        lambda: blocking.get(file, local),
        lambda: blocking.get_tree(folder, local),
        lambda: blocking.sync.get(folder, local),
        lambda: blocking.sync.both(local, folder),
        lambda: other.get(folder, local, recursive=True),
        lambda: other.get([file], [local]),
        lambda: other.get_file(file, local),
    ):
        with pytest.raises(InvalidPath, match="looks like a remote location"):
            download()
    assert [*Path().iterdir()] == []


def test_a_path_object_may_have_the_name_of_a_stored_file(blocking: Client, folder: str) -> None:
    entry = blocking.write(f"{folder}/notes:v2.txt", b"a", parents=True)
    blocking.get(entry.path, Path() / entry.name)
    blocking.get_tree(folder, "./s3://bucket")
    assert Path(entry.name).read_bytes() == Path("s3:/bucket", entry.name).read_bytes() == b"a"


@pytest.mark.parametrize("path", [Path("s3://backups/nightly"), Path("nas:backups")])
async def test_backups_reject_it(fs: AsyncClient, path: Path) -> None:
    for create in (backup.create, backup.create_tar_file):
        with pytest.raises(InvalidPath, match="off site"):
            await create(fs, path)
    for use in (backup.open_source, backup.list_backups, lambda path: backup.prune(path, backup.Policy(1))):
        with pytest.raises(InvalidPath, match="off site"):
            use(path)
