"""A transfer never widens a mode, never silently turns a link into a file, and never follows a link that it created."""

import io
import os
import stat
import urllib.request
import zipfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import fsspec
import pytest

from raftfs import Client, errors, limits
from tests.support.clusters import wait_until

Transfer = Callable[..., object]
SIZES = {"small": 5, "other": 5, "large": 100_000}  # small files are transferred in batches


@pytest.fixture(autouse=True)
def usual_umask() -> Iterator[None]:
    before = os.umask(0o022)
    yield
    os.umask(before)


@pytest.fixture
def download(request: pytest.FixtureRequest, blocking: Client, server_url: str) -> Transfer:
    files = fsspec.filesystem("raftfs", endpoints=server_url)
    return {
        "tree": blocking.get_tree,
        "sync": blocking.sync.get,
        "mirror": partial(blocking.sync.get, delete=True, max_delete=100),
        "fsspec": lambda remote, local: files.get(f"{remote}/", str(local), recursive=True),
    }[request.param]


@pytest.fixture
def upload(request: pytest.FixtureRequest, blocking: Client, server_url: str) -> Transfer:
    files = fsspec.filesystem("raftfs", endpoints=server_url)

    def in_transaction(local: Path, remote: str) -> None:
        with files.transaction:
            files.put(f"{local}/", remote, recursive=True)

    return {
        "tree": blocking.put_tree,
        "sync": blocking.sync.put,
        "fsspec": lambda local, remote: files.put(f"{local}/", remote, recursive=True),
        "transaction": in_transaction,
    }[request.param]


def store_link(fs: Client, path: str, target: str) -> None:
    fs.write(path, target.encode(), content_type="inode/symlink", metadata={"mode": "0120777"}, parents=True)


def local_mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def stored_mode(fs: Client, path: str) -> int:
    return stat.S_IMODE(int(fs.stat(path).metadata.get("mode", "644"), 8))


MODES = [  # of the source, of the file that it replaces, and of the result
    (0o600, None, 0o600),
    (0o440, None, 0o440),
    (0o700, None, 0o700),
    (0o600, 0o644, 0o600),
    (0o640, 0o600, 0o600),
    (0o644, 0o600, 0o600),
    (0o644, 0o664, 0o664),
]


@pytest.mark.parametrize("download", ["tree", "sync", "fsspec"], indirect=True)
def test_download_widens_no_mode(blocking: Client, folder: str, tmp_path: Path, download: Transfer) -> None:
    expected = {"private": 0o700}
    for number, (source, old, result) in enumerate(MODES):
        for kind, size in SIZES.items():
            name = f"{kind}{number}"
            blocking.write(f"{folder}/{name}", bytes(size), metadata={"mode": f"0100{source:o}"}, parents=True)
            if old is not None:
                (tmp_path / name).touch()
                (tmp_path / name).chmod(old)
            expected[name] = result
    blocking.write(f"{folder}/private/file", b"", parents=True)
    blocking.set_metadata(f"{folder}/private", {"mode": "040700"})
    download(folder, tmp_path)
    assert {name: local_mode(tmp_path / name) for name in expected} == expected
    download(f"{folder}/private", tmp_path / "top")
    assert local_mode(tmp_path / "top") == 0o700


def test_delta_download_of_a_private_file_is_private(blocking: Client, folder: str, tmp_path: Path) -> None:
    blocking.write(f"{folder}/f", bytes(limits.CLIENT_COMPARED_BYTES_MIN), metadata={"mode": "0100600"}, parents=True)
    blocking.sync.get(folder, tmp_path)
    assert local_mode(tmp_path / "f") == 0o600


@pytest.mark.parametrize("upload", ["tree", "sync", "fsspec", "transaction"], indirect=True)
def test_upload_widens_no_mode(blocking: Client, folder: str, tmp_path: Path, upload: Transfer) -> None:
    expected = {"private": 0o700, "private/inner": 0o750}
    for name, mode in expected.items():
        (tmp_path / name).mkdir(mode)
    for number, (source, old, result) in enumerate(MODES):
        for kind, size in SIZES.items():
            name = f"{kind}{number}"
            (tmp_path / name).write_bytes(bytes(size))
            (tmp_path / name).chmod(source)
            if old is not None:
                blocking.write(f"{folder}/{name}", b"", metadata={"mode": f"0100{old:o}"}, parents=True)
            expected[name] = result
    upload(tmp_path, folder)
    assert {name: stored_mode(blocking, f"{folder}/{name}") for name in expected} == expected
    blocking.sync.copy(f"{folder}/private", f"{folder}/copy")
    assert [stored_mode(blocking, f"{folder}/{name}") for name in ("copy", "copy/inner")] == [0o700, 0o750]


def test_zip_download_keeps_modes_and_links(blocking: Client, folder: str, server_url: str) -> None:
    store_link(blocking, f"{folder}/link", "key")
    blocking.write(f"{folder}/key", b"", metadata={"mode": "0104600"})
    blocking.set_metadata(folder, {"mode": "040700"})
    with urllib.request.urlopen(f"{server_url}/v1/archive{folder}") as response:
        members = zipfile.ZipFile(io.BytesIO(response.read())).infolist()
    assert [stat.filemode(one.external_attr >> 16) for one in members] == ["drwx------", "-rw-------", "lrwxr-xr-x"]


@pytest.mark.parametrize(("download", "upload"), [("tree", "tree"), ("mirror", "sync")], indirect=True)
def test_links_survive_a_round_trip(
    blocking: Client, folder: str, tmp_path: Path, download: Transfer, upload: Transfer
) -> None:
    links = {"file": "dir/data", "dir/up": "..", "broken": "missing"}
    blocking.write(f"{folder}/dir/data", b"data", parents=True)
    for name, target in links.items():
        store_link(blocking, f"{folder}/{name}", target)
    (tmp_path / "file").write_text("dir/data")  # as release 0.4.0 downloaded it
    download(folder, tmp_path)
    assert {name: os.readlink(tmp_path / name) for name in links} == links
    assert local_mode(tmp_path / "dir/data") == 0o644
    assert blocking.sync.get(folder, tmp_path).unchanged == blocking.sync.put(tmp_path, folder).unchanged == 4
    (tmp_path / "file").rename(tmp_path / "renamed")
    (tmp_path / "file").symlink_to("dir")
    upload(tmp_path, folder)
    for name, target in (links | {"renamed": "dir/data", "file": "dir"}).items():
        assert blocking.stat(f"{folder}/{name}").content_type == "inode/symlink"
        assert blocking.read_text(f"{folder}/{name}") == target


@pytest.mark.parametrize("download", ["tree", "sync", "mirror"], indirect=True)
def test_later_download_replaces_a_created_link(
    blocking: Client, folder: str, tmp_path: Path, download: Transfer
) -> None:
    blocking.write(f"{folder}/data", b"data", parents=True)
    for name in SIZES:
        store_link(blocking, f"{folder}/{name}", "data")
    download(folder, tmp_path)
    for name, size in SIZES.items():
        blocking.write(f"{folder}/{name}", bytes(size))
    download(folder, tmp_path)
    assert {path.name: path.lstat().st_size for path in tmp_path.iterdir()} == SIZES | {"data": 4}


@pytest.mark.parametrize("download", ["tree", "mirror"], indirect=True)
def test_nothing_is_written_below_a_created_link(
    blocking: Client, folder: str, tmp_path: Path, download: Transfer
) -> None:
    blocking.write(f"{folder}/dir/f", b"old", parents=True)
    store_link(blocking, f"{folder}/link", "dir")
    download(folder, tmp_path)
    blocking.remove(f"{folder}/link")
    blocking.write(f"{folder}/link/f", b"new", parents=True)
    with pytest.raises(errors.InvalidRequest, match="do not follow"):
        blocking.get(f"{folder}/link/f", tmp_path / "link/f")
    with pytest.raises(errors.InvalidRequest, match="do not follow"):
        download(f"{folder}/link", tmp_path / "link")
    with pytest.raises(errors.Conflict):
        blocking.sync.get(folder, tmp_path)
    download(folder, tmp_path)
    assert [(tmp_path / name / "f").read_bytes() for name in sorted(os.listdir(tmp_path))] == [b"old", b"new"]


@pytest.mark.parametrize("download", ["tree", "sync"], indirect=True)
def test_links_that_leave_the_tree_are_reported(
    blocking: Client, folder: str, tmp_path: Path, download: Transfer
) -> None:
    rejected = {"absolute": str(tmp_path), "up": "../x", "chain": "here/..", "empty": "", "long": "x" * 50_000}
    for name, target in (rejected | {"here": ".", "accepted": "../x"}).items():
        store_link(blocking, f"{folder}/{name}", target)
    (tmp_path / "accepted").symlink_to("../x")
    reported = set()
    download(folder, tmp_path, on_error=lambda path, _: reported.add(Path(path).name))
    assert reported == rejected.keys()
    assert sorted(os.listdir(tmp_path)) == ["accepted", "here"]


def test_get_of_a_single_link_fails_and_keeps_the_local_file(blocking: Client, folder: str, tmp_path: Path) -> None:
    blocking.write(f"{folder}/link", b"data", content_type="inode/symlink", parents=True)
    (tmp_path / "link").write_bytes(b"old")
    with pytest.raises(OSError, match="is a symbolic link"):
        blocking.get(f"{folder}/link", tmp_path)
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"old"]


@pytest.mark.parametrize("upload", ["tree", "sync"], indirect=True)
def test_upload_names_the_links_that_it_follows(
    blocking: Client, folder: str, tmp_path: Path, upload: Transfer, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "data").write_bytes(b"contents")
    (tmp_path / "mine").symlink_to("data")
    upload(tmp_path, folder)
    assert blocking.read(f"{folder}/mine") == b"contents"
    wait_until("the warning", lambda: f"{folder}/mine" in caplog.text)
