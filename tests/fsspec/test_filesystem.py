"""The guarantees of raftfs:// that fsspec's conformance suite does not cover."""

import gc
import json
import os
import pickle
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import fsspec
import pytest
from fsspec.asyn import sync
from fsspec.callbacks import Callback
from fsspec.implementations.local import LocalFileSystem

from raftfs import LocalCluster, errors
from raftfs.client.connections import Connection
from raftfs.common.net.tokens import make_token
from raftfs.fsspec import RaftfsFile, RaftfsFileSystem
from tests.support.repository import ROOT

TREE = ("a.csv", "b.txt", "x/c.csv", "x/y/d.csv", "x/y/z/e.txt", "x-1/f.csv", "one/two/three/g.csv")


def write_sample_tree(fs: fsspec.AbstractFileSystem, top: str) -> None:
    for path in TREE:
        fs.makedirs(os.path.dirname(f"{top}/{path}"), exist_ok=True)
        fs.pipe_file(f"{top}/{path}", path.encode())
    fs.makedirs(f"{top}/empty")


def current_revision(fs: RaftfsFileSystem) -> int:
    return int(sync(fs.loop, fs.client.list_page, "/", limit=1).revision)


@pytest.mark.parametrize("depth", [None, 1, 2, 3])
@pytest.mark.parametrize("withdirs", [False, True])
def test_find_du_glob_and_walk_match_the_local_filesystem(
    fs: RaftfsFileSystem, folder: str, tmp_path: Path, depth: int | None, withdirs: bool
) -> None:
    local = LocalFileSystem()
    write_sample_tree(local, str(tmp_path))
    write_sample_tree(fs, folder)

    def below(top: str, found: list[str]) -> list[str]:
        return [path.removeprefix(top) for path in found]

    for path in ("", "/x", "/a.csv", "/none"):
        ours, theirs = (
            below(top, one.find(top + path, maxdepth=depth, withdirs=withdirs))
            for one, top in ((fs, folder), (local, tmp_path.as_posix()))
        )
        assert ours == theirs, path
        assert fs.du(folder + path, maxdepth=depth) == local.du(f"{tmp_path}{path}", maxdepth=depth)
    for pattern in (
        "*",
        "*.csv",
        "*/*.csv",
        "**/*.csv",
        "x/**",
        "x*",
        "?.csv",
        "[ab].*",
        "x/y/d.csv",
        "none/*",
        "*/",
        "**/y/**",
        "[!a]*",
        "*/[x-z]/*.c[!x]v",
        "[]a]*",
        "**",
    ):
        ours, theirs = (
            below(top, one.glob(f"{top}/{pattern}")) for one, top in ((fs, folder), (local, tmp_path.as_posix()))
        )
        assert ours == theirs, pattern
    steps = [
        sorted(
            (path.removeprefix(top), sorted(folders), sorted(files)) for path, folders, files in one.walk(top, depth)
        )
        for one, top in ((fs, folder), (local, tmp_path.as_posix()))
    ]
    assert steps[0] == steps[1]


def test_walk_skips_directories_that_the_caller_removes_from_the_list(fs: RaftfsFileSystem, folder: str) -> None:
    for name in ("a/f", "b/f", "b/c/f"):
        fs.pipe_file(f"{folder}/{name}", b"")
    seen = []
    for path, folders, _ in fs.walk(folder):
        seen.append(path)
        folders[:] = [name for name in folders if name != "b"]
    assert seen == [folder, f"{folder}/a"]
    upwards = [path for path, _, _ in fs.walk(folder, topdown=False)]
    assert upwards == [f"{folder}/a", f"{folder}/b/c", f"{folder}/b", folder]


def test_byte_range_reads_behave_like_python_slices(fs: RaftfsFileSystem, folder: str) -> None:
    data, path = bytes(range(100)), f"{folder}/f"
    fs.pipe_file(path, data)
    slices = [(None, None), (10, 20), (-5, None), (None, -90), (-20, -10), (95, 500), (100, None), (200, 300), (20, 10)]
    for start, end in slices:
        assert fs.cat_file(path, start, end) == data[start:end], (start, end)
    assert fs.cat_ranges([path, path], [0, 50], [10, 60]) == [data[:10], data[50:60]]
    assert fs.tail(path, 7) == data[-7:]
    assert fs.read_block(path, 10, 10) == data[10:20]
    with pytest.raises(FileNotFoundError):
        fs.cat_file(f"{folder}/none", 10, 10)


PATTERN_LIKE_NAMES = ("d[1].csv", "a?b", "a*b")
MATCHING_NAMES = ("d1.csv", "a b", "a-b")


@pytest.mark.parametrize("name", PATTERN_LIKE_NAMES)
def test_existing_path_with_glob_characters_is_taken_literally(
    fs: RaftfsFileSystem, folder: str, tmp_path: Path, name: str
) -> None:
    def all_but(*gone: str) -> list[str]:
        return sorted(f"{folder}/{one}" for one in PATTERN_LIKE_NAMES + MATCHING_NAMES if one not in gone)

    for one in PATTERN_LIKE_NAMES + MATCHING_NAMES:
        fs.pipe_file(f"{folder}/{one}", one.encode())
    path, moved = f"{folder}/{name}", f"{folder}-moved"
    assert fs.cat(path) == name.encode()
    assert fs.cat([path, f"{folder}/d1.csv"]) == {path: name.encode(), f"{folder}/d1.csv": b"d1.csv"}
    assert fs.expand_path(path) == [path]
    fs.get(path, f"{tmp_path}/here")
    fs.get(path, f"{tmp_path}/")
    assert {one.name: one.read_text() for one in tmp_path.iterdir()} == {"here": name, name: name}
    fs.cp(path, f"{moved}/copy")
    fs.cp(path, f"{moved}/")
    assert fs.cat(f"{moved}/*") == {f"{moved}/{one}": name.encode() for one in ("copy", name)}
    fs.mv(path, f"{moved}/plain")
    assert fs.find(folder) == all_but(name)
    fs.mv(f"{moved}/plain", path)
    fs.rm(path)
    assert fs.find(folder) == all_but(name)
    fs.rm(moved, recursive=True)


def test_existing_local_path_with_glob_characters_is_taken_literally(
    fs: RaftfsFileSystem, folder: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = tmp_path / "data [1]"
    (home / "in?").mkdir(parents=True)
    monkeypatch.chdir(home)
    for name in ("in[1].csv", "in1.csv", "in?/deep"):
        Path(name).write_text(name)
    fs.put("in[1].csv", f"{folder}/one")
    fs.put("in[1].csv", f"{folder}/")
    fs.put(["in[1].csv", "in1.csv"], f"{folder}/list")
    fs.put("in?", f"{folder}/tree", recursive=True)
    fs.put("*.csv", f"{folder}/pattern/")
    sent = {path.removeprefix(folder): fs.read_text(path) for path in fs.find(folder)}
    assert sent == {
        "/one": "in[1].csv",
        "/in[1].csv": "in[1].csv",
        "/list/in[1].csv": "in[1].csv",
        "/list/in1.csv": "in1.csv",
        "/tree/deep": "in?/deep",
        "/pattern/in[1].csv": "in[1].csv",
        "/pattern/in1.csv": "in1.csv",
    }


def test_glob_takes_existing_directories_before_the_wildcard_literally(
    fs: RaftfsFileSystem, folder: str, tmp_path: Path
) -> None:
    """dask and duckdb pass the paths that they read to ``glob``."""
    for path in ("d [1]/a.csv", "d [1]/b.txt", "d 1/a.csv", "x[1].csv", "x1.csv", "*", "y"):
        fs.pipe_file(f"{folder}/{path}", path.encode())
    assert fs.glob(f"{folder}/d [1]/*.csv") == [f"{folder}/d [1]/a.csv"]
    assert fs.glob(f"{folder}/x[1].csv") == [f"{folder}/x[1].csv"]
    assert fs.glob(f"{folder}/x[0-9].csv") == [f"{folder}/x1.csv"]
    assert len(fs.glob(f"{folder}/*")) == 6, "the file * does not hide the others"
    for url in (f"raftfs://{folder}", fs.client.options.endpoints[0].replace("http", "raftfs") + folder):
        assert fs.glob(f"{url}/x[0-9].csv") == [f"{folder}/x1.csv"]
        assert len(fs.glob(f"{url}/*")) == 6
    fs.cp(f"{folder}/d [1]", f"{folder}/copy", recursive=True)
    fs.get(f"{folder}/d [1]", str(tmp_path), recursive=True)
    assert fs.find(f"{folder}/copy") == [f"{folder}/copy/a.csv", f"{folder}/copy/b.txt"]
    assert sorted(os.listdir(tmp_path / "d [1]")) == ["a.csv", "b.txt"]


def test_invalid_path_is_reported_as_missing(fs: RaftfsFileSystem, folder: str) -> None:
    wrong = f"{folder}//b"
    assert not any(look(wrong) for look in (fs.exists, fs.isfile, fs.isdir, fs.find, fs.glob))
    assert list(fs.walk(wrong)) == [(wrong, [], [])]
    for look in (fs.info, fs.ls):
        with pytest.raises(FileNotFoundError):
            look(wrong)


def test_patterns_match_as_in_a_shell(fs: RaftfsFileSystem, folder: str, tmp_path: Path) -> None:
    for name in ("keep", "old", "7up"):
        (tmp_path / name).write_text(name)
    fs.put(f"{tmp_path}/[^o]*", f"{folder}/")
    fs.put([f"{tmp_path}/[^[:digit:]k]*"], f"{folder}/sub/")
    assert fs.find(folder) == [f"{folder}/7up", f"{folder}/keep", f"{folder}/sub/old"]
    assert fs.glob(f"{folder}/[[:digit:]]*") == [f"{folder}/7up"]
    assert fs.glob(f"{folder}/**/[^k7s]*", maxdepth=2) == [f"{folder}/sub/old"]
    fs.rm(f"{folder}/*/", recursive=True)
    assert fs.find(folder) == [f"{folder}/7up", f"{folder}/keep"]
    fs.rm(f"{folder}/[^k]*")
    assert fs.find(folder) == [f"{folder}/keep"]


def test_mv_is_atomic_and_supports_files_directories_globs_and_lists(fs: RaftfsFileSystem, folder: str) -> None:
    write_sample_tree(fs, f"{folder}/old")
    before = current_revision(fs)
    fs.mv(f"{folder}/old", f"{folder}/new")
    assert current_revision(fs) == before + 1
    assert fs.cat_file(f"{folder}/new/x/y/d.csv") == b"x/y/d.csv"
    assert not fs.exists(f"{folder}/old")
    fs.mv(f"{folder}/new/a.csv", f"{folder}/new/b.txt")  # over a file
    assert fs.cat_file(f"{folder}/new/b.txt") == b"a.csv"
    fs.mv(f"{folder}/new/b.txt", f"{folder}/new/x")  # into a directory
    fs.mv(f"{folder}/new/x/*.csv", f"{folder}/sorted")
    fs.mv([f"{folder}/new/x/b.txt"], [f"{folder}/sorted/first"])
    assert fs.ls(f"{folder}/sorted", detail=False) == [f"{folder}/sorted/c.csv", f"{folder}/sorted/first"]
    with pytest.raises(FileNotFoundError):
        fs.mv(f"{folder}/none", f"{folder}/new")


def test_transaction_applies_all_changes_atomically_or_none(fs: RaftfsFileSystem, folder: str) -> None:
    big = os.urandom(3_000_000)
    fs.pipe_file(f"{folder}/log", b"one,")
    with fs.transaction:
        with fs.open(f"{folder}/big", "wb") as file:
            file.write(big)
        fs.pipe_file(f"{folder}/deep/small", b"small")
        with fs.open(f"{folder}/log", "a") as text:
            text.write("two")
        fs.mv(f"{folder}/log", f"{folder}/deep/log")
        with ThreadPoolExecutor(1) as elsewhere:  # another thread is not part of the transaction
            elsewhere.submit(fs.pipe_file, f"{folder}/aside", b"at once").result()
        assert fs.find(folder) == [f"{folder}/aside", f"{folder}/log"]
    at = fs.checksum(f"{folder}/big")
    assert fs.find(folder, revision=at - 1) == [f"{folder}/aside", f"{folder}/log"]
    done = [f"{folder}/{name}" for name in ("aside", "big", "deep/log", "deep/small")]
    assert fs.find(folder, revision=at) == done
    assert fs.cat(f"{folder}/deep/*") == {f"{folder}/deep/log": b"one,two", f"{folder}/deep/small": b"small"}
    assert fs.cat_file(f"{folder}/big") == big

    def change(*, then: str) -> None:
        with fs.transaction:
            fs.rm(f"{folder}/deep", recursive=True)
            file = fs.open(f"{folder}/new", "wb")
            file.write(b"new")
            if then == "forget to close":
                return
            file.close()
            if then == "find it there":
                fs.pipe_file(f"{folder}/big", b"", mode="create")
            else:
                raise ZeroDivisionError

    for then, error in (
        ("fail", ZeroDivisionError),
        ("forget to close", ValueError),
        ("find it there", FileExistsError),
    ):
        with pytest.raises(error):
            change(then=then)
        assert fs.find(folder) == done
    with fs.transaction:
        fs.rm(f"{folder}/deep", recursive=True)
        with fs.open(f"{folder}/deep", "wb") as file:
            file.write(b"a file now")
    assert fs.cat_file(f"{folder}/deep") == b"a file now"
    fs.start_transaction()
    fs.pipe_file(f"{folder}/last", b"")
    fs.end_transaction()
    assert fs.exists(f"{folder}/last")


def test_nested_transaction_joins_the_outer_one(fs: RaftfsFileSystem, folder: str) -> None:
    path = f"{folder}/log"

    def log(line: str) -> None:
        with fs.transaction, fs.open(path, "a") as text:
            text.write(line)

    with fs.transaction:
        log("one,")
        assert not fs.exists(path)
        log("two")
    assert fs.cat_file(path) == b"one,two"

    def abort_nested() -> None:
        with fs.transaction:
            fs.rm_file(path)
            raise ZeroDivisionError

    def continue_after_abort() -> None:
        with fs.transaction:
            log("three")
            with suppress(ZeroDivisionError):
                abort_nested()

    with pytest.raises(ValueError, match="was aborted"):
        continue_after_abort()
    assert fs.cat_file(path) == b"one,two"


def test_rm_and_rmdir_respect_recursive_and_maxdepth(fs: RaftfsFileSystem, folder: str) -> None:
    write_sample_tree(fs, folder)
    with pytest.raises(IsADirectoryError):
        fs.rm(f"{folder}/x")
    with pytest.raises(OSError, match="not empty"):
        fs.rmdir(f"{folder}/x")
    fs.rm([f"{folder}/x", f"{folder}/x/y/d.csv", f"{folder}/x-1/f.csv"], recursive=True)
    assert fs.ls(f"{folder}/x-1") == []
    fs.rmdir(f"{folder}/x-1")
    fs.rm(f"{folder}/one", recursive=True, maxdepth=2)  # one/two has deeper entries
    assert fs.find(folder) == [f"{folder}/a.csv", f"{folder}/b.txt", f"{folder}/one/two/three/g.csv"]
    with pytest.raises(FileNotFoundError):
        fs.rm(f"{folder}/x", recursive=True)


@pytest.mark.parametrize("size", [10, 12_000_000])
def test_written_data_becomes_visible_only_on_a_successful_close(
    fs: RaftfsFileSystem, folder: str, size: int, capsys: pytest.CaptureFixture[str]
) -> None:
    path, data = f"{folder}/deep/f", os.urandom(size)
    with fs.open(path, "wb") as file:
        file.write(data)
        assert not fs.exists(path)
    assert fs.cat_file(path) == data
    assert file.entry.revision == fs.checksum(path)

    def fail(mode: str, **options: str) -> None:
        with fs.open(path, mode, **options) as file:
            file.write(data.hex() if mode == "w" else data)
            raise ZeroDivisionError

    for mode, options in (("wb", {}), ("ab", {}), ("w", {}), ("wb", {"compression": "gzip"})):
        with pytest.raises(ZeroDivisionError):
            fail(mode, **options)

    def write_without_closing(mode: str, **options: str) -> None:
        fs.open(path, mode, **options).write(data.hex() if mode == "w" else data)
        gc.collect()

    for mode, options in (("wb", {}), ("w", {}), ("wb", {"compression": "gzip"})):
        write_without_closing(mode, **options)
        assert f"{path} was never closed" in capsys.readouterr().err
    assert fs.cat_file(path) == data
    assert fs.checksum(path) == file.entry.revision


def test_append_exclusive_and_compressed_open_modes_and_touch(fs: RaftfsFileSystem, folder: str) -> None:
    path = f"{folder}/f"
    with fs.open(path, "a", encoding="utf-8-sig") as text:
        text.write("ä\n")
    with fs.open(path, "a", encoding="utf-8-sig") as text:
        text.write("ö\n")
    assert fs.read_text(path, encoding="utf-8-sig") == "ä\nö\n"
    assert fs.cat_file(path).count(b"\xef\xbb\xbf") == 1
    with fs.open(path, "ab") as file:
        assert file.tell() == fs.size(path) == 9
        file.write(b"more")
    assert fs.size(path) == 13
    with pytest.raises(FileExistsError):
        fs.open(path, "x")
    late = fs.open(f"{folder}/g", "xb")
    late.write(b"late")
    fs.pipe_file(f"{folder}/g", b"first")
    with pytest.raises(FileExistsError):
        late.close()
    assert fs.cat_file(f"{folder}/g") == b"first"
    with pytest.raises(ValueError, match="mode must be"):
        fs.open(path, "r+b")
    with fs.open(f"{folder}/t.gz", "w", compression="infer") as text:
        text.write("squeezed\n" * 1000)
    with fs.open(f"{folder}/t.gz", "r", compression="infer") as text:
        assert text.read() == "squeezed\n" * 1000
    assert fs.size(f"{folder}/t.gz") < 1000
    with pytest.raises(NotImplementedError, match="cannot be updated without changing"):
        fs.touch(path, truncate=False)
    assert fs.size(path) == 13
    fs.touch(path)
    assert fs.size(path) == 0


def test_open_file_reads_its_original_version_even_after_pickling(
    fs: RaftfsFileSystem, folder: str, raftfs_cluster: LocalCluster
) -> None:
    path = f"{folder}/f"
    fs.pipe_file(path, b"old")
    known = fs.ukey(path)
    with raftfs_cluster.client() as client:
        client.set_metadata(path, {"by": "me"})
    with fs.open(path) as file:
        assert fs.ukey(path) == known
        fs.pipe_file(path, b"newer")
        fs.mv(folder, f"{folder}-moved")
        fs.mv(f"{folder}-moved", folder)
        assert fs.ukey(path) != known
        copy = pickle.loads(pickle.dumps(file))
        assert isinstance(copy, RaftfsFile)
        assert file.read() == copy.read() == b"old"
        assert file.info()["size"] == 3
        with fs.open(path, at=file.kwargs["at"]) as again:
            assert again.read() == b"old"
    assert fs.cat_file(path) == b"newer"
    assert fs.created(path) <= fs.modified(path)


def test_root_directory_reports_a_recent_time_instead_of_1970(fs: RaftfsFileSystem) -> None:
    assert min(fs.created("/"), fs.modified("/")).year > 1970


def test_put_file_and_get_file_report_progress(fs: RaftfsFileSystem, folder: str, tmp_path: Path) -> None:
    (tmp_path / "up").write_bytes(os.urandom(3_000_000))
    sent, fetched = Callback(), Callback()
    fs.put_file(str(tmp_path / "up"), f"{folder}/f", callback=sent)
    fs.get_file(f"{folder}/f", str(tmp_path / "new" / "down"), callback=fetched)
    assert (sent.size, sent.value) == (fetched.size, fetched.value) == (3_000_000, 3_000_000)
    assert (tmp_path / "new" / "down").read_bytes() == (tmp_path / "up").read_bytes()
    with pytest.raises(FileExistsError):
        fs.put_file(str(tmp_path / "up"), f"{folder}/f", mode="create")


def test_put_reads_proc_files_to_eof(fs: RaftfsFileSystem, folder: str) -> None:
    expected = Path("/proc/version").read_bytes()
    fs.put("/proc/version", f"{folder}/put")
    fs.put_file("/proc/version", f"{folder}/put_file")
    with fs.transaction:
        fs.put("/proc/version", f"{folder}/together")
    assert fs.cat(f"{folder}/*") == {f"{folder}/{name}": expected for name in ("put", "put_file", "together")}


async def test_async_filesystem_works_on_the_callers_event_loop(raftfs_cluster: LocalCluster, folder: str) -> None:
    fs = fsspec.filesystem("raftfs", endpoints=raftfs_cluster.url, asynchronous=True, skip_instance_cache=True)
    await fs._pipe_file(f"{folder}/f", b"hello")
    assert await fs._cat_file(f"{folder}/f") == b"hello"
    async with await fs.open_async(f"{folder}/f", "ab") as file:
        await file.write(b" world")
    async with await fs.open_async(f"{folder}/f", "rb") as file:
        assert await file.read() == b"hello world"
    with pytest.raises(ValueError, match="asynchronous text"):
        await fs.open_async(f"{folder}/f", "r")
    await fs.client.close()


def test_endpoints_come_from_the_url_the_options_or_the_environment(
    raftfs_cluster: LocalCluster, fs: RaftfsFileSystem, folder: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    fs.pipe_file(f"{folder}/f", b"here")
    monkeypatch.setenv("RAFTFS_ENDPOINTS", "http://127.0.0.1:1")
    assert fsspec.url_to_fs("raftfs:///f")[0].client.options.endpoints == ("http://127.0.0.1:1",)
    monkeypatch.setenv("RAFTFS_ENDPOINTS", raftfs_cluster.url)
    host = raftfs_cluster.url.removeprefix("http://")
    for url in (f"raftfs://{folder}/f", f"raftfs://{host}{folder}/f", f"raftfs://127.0.0.1:1,{host}{folder}/f"):
        with fsspec.open(url) as file:
            assert file.read() == b"here"
        found, path = fsspec.url_to_fs(url)
        assert found.unstrip_protocol(path) == url
        elsewhere = pickle.loads(pickle.dumps(found))
        assert elsewhere == found
        assert json.loads(found.to_json())["protocol"] == "raftfs"
    with pytest.raises(errors.ConfigError, match="use only one of them"):
        fsspec.open("raftfs://other/f", endpoints=raftfs_cluster.url)
    with pytest.raises(TypeError, match="no storage option endpoint"):
        fsspec.open("raftfs:///f", endpoint=raftfs_cluster.url)
    assert fsspec.url_to_fs("raftfs://a/f", ca="/ca.crt")[0].client.options.endpoints == ("https://a:7400",)


def test_unreachable_server_raises_instead_of_looking_empty() -> None:
    fs = fsspec.filesystem("raftfs", endpoints="http://127.0.0.1:1", deadline_s=0.1)
    for look in (fs.exists, fs.isdir, fs.isfile, fs.find, fs.ls, fs.glob, lambda path: list(fs.walk(path))):
        with pytest.raises(OSError):
            look("/d/*" if look == fs.glob else "/d")


FORK_SCRIPT = """
import os, sys, fsspec
fs = fsspec.filesystem("raftfs", endpoints=sys.argv[1])
fs.pipe_file(sys.argv[2], b"parent")
child = os.fork()
if child == 0:
    assert fs.cat_file(sys.argv[2]) == b"parent"
    with fs.open(sys.argv[2], "wb") as file:
        file.write(b"child")
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0
print(fs.cat_file(sys.argv[2]).decode())
"""


def test_filesystem_works_after_fork_and_exits_cleanly_without_close(raftfs_cluster: LocalCluster, folder: str) -> None:
    command = [sys.executable, "-W", "error", "-W", "ignore::DeprecationWarning", "-c", FORK_SCRIPT]
    done = subprocess.run(
        [*command, raftfs_cluster.url, f"{folder}/f"], capture_output=True, text=True, cwd=ROOT, check=False
    )
    assert (done.returncode, done.stdout, done.stderr) == (0, "child\n", "")


def test_token_is_serialized_only_on_request(raftfs_cluster: LocalCluster) -> None:
    token = make_token()
    direct = fsspec.filesystem("raftfs", endpoints=raftfs_cluster.url, token=token)
    saved = fsspec.filesystem("raftfs", connection=Connection("prod", (raftfs_cluster.url,), token=token))
    for fs in (direct, saved, pickle.loads(pickle.dumps(saved))):
        public = fs.to_json(include_password=False)
        assert token not in f"{public} {fs!r} {fs.client!r} {fs.client.options!r} {fs.__dask_tokenize__()}"
        assert fsspec.AbstractFileSystem.from_json(public).client.options.endpoints == (raftfs_cluster.url,)
    assert fsspec.AbstractFileSystem.from_json(direct.to_json()).client.options.token == token


@pytest.mark.parametrize("source", ["site", "site/*", "site/**", ["site"]], ids=str)
def test_recursive_put_follows_no_link_out_of_the_directory(
    fs: RaftfsFileSystem, folder: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str | list[str]
) -> None:
    def stored() -> set[bytes]:
        return {fs.cat_file(path) for path in fs.find(folder)}

    monkeypatch.chdir(tmp_path)
    for name in ("site/page", "private/secret"):
        Path(name).parent.mkdir()
        Path(name).write_text(name)
    Path("site/inside").symlink_to("page")
    Path("site/file").symlink_to("../private/secret")
    Path("site/directory").symlink_to("../private")
    with pytest.raises(OSError, match="leads out of the directory"):
        fs.put(source, f"{folder}/", recursive=True)
    assert stored() == {b"site/page"}
    fs.put(source, f"{folder}/", recursive=True, follow_links=True)
    assert stored() == {b"site/page", b"private/secret"}
