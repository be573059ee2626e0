"""Tests of Windows-specific behaviour. tests/system/install/test_other_platforms.py runs this file."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import fsspec
import pytest

from raftfs import Client, connect, errors
from raftfs.testing import LocalCluster
from raftfs_cli.main import run
from raftfs_cli.shell import Shell


@pytest.fixture(scope="module")
def fs() -> Iterator[Client]:
    with LocalCluster(nodes=1) as cluster, connect(cluster.url) as client:
        yield client


@pytest.mark.parametrize("name", ["con", "NUL.txt", "com1.tar.gz", "a:b", "a\\b", "what?", "end.", "end ", "tab\there"])
def test_names_that_are_invalid_on_windows_are_rejected(fs: Client, name: str, tmp_path: Path) -> None:
    fs.write(f"/names/deep/{name}", b"x", parents=True)
    fs.write("/names/a", b"x")
    for fetch in (lambda: fs.get_tree("/names", tmp_path / "all"), lambda: fs.sync_get("/names", tmp_path / "all")):
        with pytest.raises(errors.InvalidPath, match="is not a valid file name on Windows"):
            fetch()
    assert not (tmp_path / "all").exists(), "nothing is written before"
    with pytest.raises(errors.InvalidPath):
        fs.get(f"/names/deep/{name}", tmp_path)
    with pytest.raises(errors.InvalidPath):
        fsspec.filesystem("raftfs", endpoints=fs.options.endpoints).get("/names", str(tmp_path / "all"), recursive=True)
    fs.get(f"/names/deep/{name}", tmp_path / "other")
    assert (tmp_path / "other").read_bytes() == b"x"
    fs.remove("/names", recursive=True)


def test_names_similar_to_reserved_names_are_allowed(fs: Client, tmp_path: Path) -> None:
    names = [".hidden", "a.b", "com", "com10", "console", "größe", "nul-1"]
    for name in names:
        fs.write(f"/alike/{name}", b"", parents=True)
    fs.get_tree("/alike", tmp_path)
    assert sorted(path.name for path in tmp_path.iterdir()) == names


def test_two_way_sync_is_rejected(fs: Client, tmp_path: Path) -> None:
    with pytest.raises(errors.ConfigError, match="`raftfs sync --both` needs Linux or macOS"):
        fs.sync_both(tmp_path, "/both")


def test_put_expands_local_globs_and_the_home_directory(
    fs: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("a.txt", "b.txt", "c", "[d]"):
        (tmp_path / name).write_text(name)
    monkeypatch.chdir(tmp_path)
    assert run(["-e", fs.options.endpoints[0], "put", "*.txt", "[d]", "~/c", "/patterns/"]) == 0
    assert [entry.name for entry in fs.list("/patterns")] == ["[d]", "a.txt", "b.txt", "c"]


def test_shell_keeps_backslashes_in_paths() -> None:
    lines, seen = iter([r'put C:\new\a.txt "D:\two words\b" /  # both', None]), []
    assert Shell(lambda words: seen.append(words) or 0, lambda _: next(lines), ["put"], []).run_session("") == 0
    assert seen == [["put", r"C:\new\a.txt", r"D:\two words\b", "/"]]
