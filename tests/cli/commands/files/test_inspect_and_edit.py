"""``find``, ``du``, ``diff`` and ``edit``, glob patterns, and the ``raftfs:`` prefix of store paths."""

import json
import shlex
from pathlib import Path

import pytest

from raftfs.testing.processes import raftfs_command
from raftfs_cli.commands.servers.mount import _parse_urls_and_path
from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import CliResult, Raftfs


@pytest.fixture
def top(raftfs: Raftfs, home: Path) -> str:
    """A store directory with files of different sizes, whose names are tricky to sort and to match."""
    local = home / "made"
    for name, size in (
        ("a/x.txt", 3),
        ("a/deep/y.txt", 2000),
        ("a.txt", 1),
        ("a b", 5),
        ("d[1].csv", 7),
        ("d1.csv", 9),
    ):
        (local / name).parent.mkdir(parents=True, exist_ok=True)
        (local / name).write_text("x" * size)
    top = f"/{home.name}"
    assert raftfs("put", "-r", "made", top).code == 0
    return top


@pytest.mark.deep
def test_store_paths_accept_the_raftfs_prefix(raftfs: Raftfs, home: Path, top: str) -> None:
    bare, prefixed = f"{top}/a.txt", f"raftfs:{top}/a.txt"
    for words in (["cat"], ["ls"], ["stat"], ["history", "list"], ["meta"], ["du"], ["find"]):
        assert raftfs(*words, prefixed) == raftfs(*words, bare)
        assert raftfs(*words, f"raftfs://{top}/a.txt") == raftfs(*words, bare), "as programs that use fsspec have it"
    assert raftfs("cat", "raftfs://server:7400/a").code == exit_codes.USAGE
    assert raftfs("get", prefixed, "b.txt").code == 0
    assert raftfs("put", "b.txt", f"raftfs:{top}/b.txt").out == f"sent {top}/b.txt\n"
    assert raftfs("cp", "b.txt", f"raftfs:{top}/c/").out == f"sent {top}/c/b.txt\n"
    assert raftfs("cp", "-r", f"raftfs:{top}/c", "here").out == f"fetched {top}/c/b.txt\n"
    assert raftfs("cp", f"raftfs:{top}/b.txt", f"raftfs:{top}/d.txt").out == f"created {top}/d.txt\n"
    assert raftfs("mv", f"raftfs:{top}/b.txt", "b.txt").code == exit_codes.USAGE
    assert raftfs("put", prefixed, "/x").code == exit_codes.USAGE
    assert raftfs("rm", f"raftfs:{top}/d.txt").out == f"removed {top}/d.txt\n"


@pytest.mark.parametrize(
    ("word", "meant"),
    [
        ("raftfs:/team", ("", "/team")),
        (":/team", ("", "/team")),
        ("http://a:1,http://b:2:/team", ("http://a:1,http://b:2", "/team")),
        ("https://a/store", ("https://a/store", "/")),
    ],
)
def test_mount_source_is_split_into_urls_and_path(word: str, meant: tuple[str, str]) -> None:
    assert _parse_urls_and_path(word) == meant


def test_globs_expand_unless_a_file_has_that_exact_name(raftfs: Raftfs, home: Path, top: str) -> None:
    assert raftfs("cat", f"{top}/d*.csv").out == "x" * 16
    assert raftfs("get", f"{top}/**/*.txt", "out").code == 0
    assert sorted(path.name for path in (home / "out").iterdir()) == ["a.txt", "x.txt", "y.txt"]
    assert raftfs("rm", f"{top}/d[1].csv").out == f"removed {top}/d[1].csv\n"
    assert raftfs("rm", f"{top}/d[1].csv").code == exit_codes.NOT_FOUND, "and not d1.csv"
    (home / "star").write_text("a star")
    raftfs("put", "star", f"{top}/*.csv")
    assert raftfs("cat", f"{top}/*.csv").out == "a star"
    assert raftfs("rm", f"{top}/*.csv").out == f"removed {top}/*.csv\n"
    assert raftfs("rm", f"{top}/a*").code == exit_codes.CONFLICT, "one of them is a directory"
    assert raftfs("rm", f"{top}/*.csv") == CliResult(0, f"removed {top}/d1.csv\n", "")
    assert raftfs("rm", f"{top}/*.csv").code == exit_codes.NOT_FOUND
    assert raftfs("rm", "-f", f"{top}/*.csv") == CliResult(0, "", "")
    assert raftfs("ls", top).out.splitlines() == ["a/", "a b", "a.txt"]


def test_ls_lists_several_paths_by_time_with_readable_sizes(raftfs: Raftfs, home: Path, top: str) -> None:
    raftfs("put", "made/a.txt", f"{top}/a/newest")
    done = raftfs("ls", "-lht", f"{top}/a", f"{top}/a.txt")
    lines = [line.split("  ") for line in done.out.splitlines()]
    assert lines[0][-1] == f"{top}/a.txt"
    assert lines[1:3] == [[""], [f"{top}/a:"]]
    assert lines[3][-1] == "newest"
    assert "2.0 KiB" in raftfs("ls", "-lh", f"{top}/a/deep").out
    assert len(json.loads(raftfs("ls", "--json", f"{top}/a", f"{top}/a.txt").out)["entries"]) == 4


def test_du_totals_directories_to_the_requested_depth(raftfs: Raftfs, top: str) -> None:
    assert raftfs("du", top).out == f"2000\t{top}/a/deep\n2003\t{top}/a\n2025\t{top}\n"
    assert raftfs("du", "-d", "1", top).out == f"2003\t{top}/a\n2025\t{top}\n"
    assert raftfs("du", "-sh", top, f"{top}/a.txt").out == f"2.0 KiB\t{top}\n1 B\t{top}/a.txt\n"
    assert json.loads(raftfs("du", "-s", "--json", top).out)["entries"] == [{"path": top, "files": 6, "bytes": 2025}]


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    ("words", "found"),
    [
        (["-name", "*.txt"], ["a.txt", "a/deep/y.txt", "a/x.txt"]),
        (["--type", "d"], ["a", "a/deep"]),
        (["-size", "+1K"], ["a/deep/y.txt"]),
        (["--size", "-4", "--name", "a*"], ["a.txt"]),
        (["--size", "7"], ["d[1].csv"]),
        (["--age", "+1h"], []),
        (["-mtime", "-1", "-type", "f", "-name", "?.txt"], ["a.txt", "a/deep/y.txt", "a/x.txt"]),
    ],
)
def test_find_filters_by_name_type_size_and_age(raftfs: Raftfs, top: str, words: list[str], found: list[str]) -> None:
    done = raftfs("find", top, *words)
    assert (done.code, sorted(done.out.splitlines())) == (0, [f"{top}/{name}" for name in found])


def test_find_combines_repeated_tests(raftfs: Raftfs, top: str) -> None:
    assert raftfs("find", top, "-size", "+6", "-size", "-8").out.split() == [f"{top}/d[1].csv"]
    assert raftfs("find", top, "-name", "*.txt", "-name", "a*").out.split() == [f"{top}/a.txt"]
    for tests in (["-mtime", "+30", "-mtime", "-60"], ["-type", "f", "-type", "d"]):
        done = raftfs("find", top, *tests)
        assert (done.code, done.out) == (0, "")


def test_diff_compares_versions_stored_files_and_local_files(raftfs: Raftfs, home: Path, top: str) -> None:
    (home / "new.txt").write_text("new\n")
    assert raftfs("diff", f"{top}/a.txt").code == exit_codes.NOT_FOUND
    raftfs("put", "new.txt", f"{top}/a.txt")
    done = raftfs("diff", f"{top}/a.txt")
    assert done.code == 1
    assert done.out.splitlines()[3:] == ["-x", "\\ No newline at end of file", "+new"]
    revision = json.loads(raftfs("history", "list", "--json", f"{top}/a.txt").out)["versions"][1]["at"]
    assert raftfs("diff", "--revision", str(revision), f"{top}/a.txt").out == done.out
    assert raftfs("diff", f"raftfs:{top}/a.txt", "new.txt") == CliResult(0, "", "")
    assert raftfs("diff", f"{top}/a.txt", f"{top}/a b").code == 1


@pytest.mark.parametrize("name", ["a.txt", "free"])
def test_edit_opens_a_renamed_file(
    raftfs: Raftfs, home: Path, top: str, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    monkeypatch.setenv("VISUAL", "sed -i s/draft/final/")
    monkeypatch.setenv("XDG_STATE_HOME", str(home / "state"))
    (home / "draft").write_text("draft\n")
    raftfs("put", str(home / "draft"), f"{top}/draft")
    assert raftfs("mv", f"{top}/draft", f"{top}/{name}").code == 0
    at = json.loads(raftfs("--json", "ls", f"{top}/{name}").out)["revision"]
    assert raftfs("cat", f"{top}/{name}", "--revision", str(at)).out == "draft\n"
    assert raftfs("edit", f"{top}/{name}").code == 0
    assert raftfs("cat", f"{top}/{name}").out == "final\n"


def test_edit_saves_changes_and_keeps_a_local_copy_on_conflict(
    raftfs: Raftfs, home: Path, top: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    editor = home / "editor"
    editor.write_text('#!/bin/sh\nfor file; do :; done\necho typed >> "$file"\neval "$MEANWHILE"\n')
    editor.chmod(0o755)
    monkeypatch.setenv("EDITOR", str(editor))
    monkeypatch.setenv("XDG_STATE_HOME", str(home / "state"))
    monkeypatch.delenv("VISUAL", raising=False)
    raftfs("meta", f"{top}/a.txt", "owner=ada", "s3:sums=1 9dd4e461268c8034f5c8564e155c67a6")  # the S3 checksum of "x"
    assert raftfs("edit", f"{top}/a.txt") == CliResult(0, f"saved {top}/a.txt\n", "")
    assert raftfs("cat", f"{top}/a.txt").out == "xtyped\n"
    assert raftfs("meta", f"{top}/a.txt").out == "owner=ada\n"
    assert raftfs("edit", f"{top}/new/file").code == 0
    assert list((home / "state" / "raftfs" / "edits").iterdir()) == []

    monkeypatch.setenv("MEANWHILE", f"echo faster | {shlex.join(raftfs_command())} put -q - {top}/a.txt")
    done = raftfs("edit", f"{top}/a.txt")
    assert done.code == exit_codes.CONFLICT
    (local_copy,) = (home / "state" / "raftfs" / "edits").glob("*/a.txt")
    assert str(local_copy) in done.err
    assert local_copy.read_text() == "xtyped\ntyped\n"
    assert raftfs("cat", f"{top}/a.txt").out == "faster\n"
    monkeypatch.setenv("EDITOR", "no-such-editor")
    assert "set EDITOR" in raftfs("edit", f"{top}/a.txt").err
