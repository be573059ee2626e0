"""Paths, patterns and names as Windows spells them."""

import io
import os
from collections.abc import Callable
from pathlib import Path
from urllib.parse import quote
from urllib.request import Request, urlopen

import fsspec
import pytest

from raftfs import Client, errors
from raftfs_cli.shell import Shell
from raftfs_cli.terminal.exit_codes import NOT_FOUND, USAGE
from tests.windows.conftest import Run, create_files, local_files, stored_files


@pytest.mark.parametrize(
    "pattern", ["build\\cache", "\\build\\cache\\", "build\\*", "build\\**", "BUILD\\Cache", "b*\\cache", "build/cache"]
)
def test_exclude_pattern_protects_a_directory_on_both_sides(fs: Client, pattern: str) -> None:
    create_files("project/a", "project/build/cache/only-copy")
    fs.sync.put("project", "/p", exclude=[pattern])
    assert stored_files(fs, "/p") == ["a"]
    create_files("project/extra")
    assert fs.sync.get("/p", "project", delete=True, exclude=[pattern]).removed == ["extra"]
    assert local_files("project") == ["a", "build/cache/only-copy"]


@pytest.mark.parametrize(
    "pattern", [".\\build", "./build", "..\\build", "C:\\project\\build", "\\\\host\\share", "~\\build", "a\\[1\\]"]
)
def test_exclude_pattern_that_would_match_nothing_is_rejected(fs: Client, pattern: str) -> None:
    with pytest.raises(errors.InvalidRequest, match="the pattern"):
        fs.sync.get("/", ".", delete=True, exclude=[pattern])


def test_sync_command_reads_patterns_from_a_file_in_the_home_directory(fs: Client, raftfs: Run) -> None:
    create_files("p/a", "p/x/b", "p/x/c", "p/[1]")
    Path("patterns").write_text("+ x\\c\r\nx\\*\r\n", encoding="utf-16")
    raftfs("sync", "--exclude-from", "~\\patterns", "--exclude", "[[]1]", "~\\p\\", "raftfs:/p")
    assert stored_files(fs, "/p") == ["a", "x/c"]


@pytest.mark.parametrize(
    ("word", "names"),
    [
        ("report[1].pdf", ["report[1].pdf"]),
        ("photos [2024]\\*.JPG", [".b.jpg", "a.jpg"]),
        ("photos [2024]\\*.*", [".b.jpg", "a.jpg", "plain"]),
        ("report[?].pdf", ["report[1].pdf"]),
        ("~\\report?.pdf", ["report1.pdf"]),
        ("~$report.docx", ["~$report.docx"]),
        ("\\\\?\\{here}\\report1.pdf", ["report1.pdf"]),
    ],
)
def test_put_expands_only_what_windows_programs_expand(fs: Client, raftfs: Run, word: str, names: list[str]) -> None:
    create_files("report[1].pdf", "report1.pdf", "~$report.docx")
    create_files("photos [2024]/a.jpg", "photos [2024]/.b.jpg", "photos [2024]/plain")
    raftfs("put", word.format(here=Path.cwd()), "/d/")
    assert stored_files(fs, "/d") == names


def test_put_uploads_nothing_if_an_argument_is_not_what_it_seems(fs: Client, raftfs: Run) -> None:
    create_files("report1.pdf", "a.md")
    raftfs("put", "report[1].pdf", "/", code=NOT_FOUND)
    assert b"no files match" in raftfs("put", "*.txt", "/", code=NOT_FOUND).stderr
    raftfs("put", "*.pdf", "*.md", code=USAGE)
    assert not [*fs.list("/")]


def test_get_expands_the_home_directory_and_accepts_a_trailing_backslash(fs: Client, raftfs: Run) -> None:
    fs.write("/a", b"x")
    raftfs("get", "/a", "~\\new\\")
    assert local_files(".") == ["new/a"]


def write_in_transaction(fs: Client, path: str) -> None:
    with fs.transaction() as tx:
        tx.write(path, b"x", parents=True)


def rename_in_transaction(fs: Client, path: str) -> None:
    with fs.transaction() as tx:
        tx.rename("/a", path, parents=True)


def write_open_file(fs: Client, path: str, mode: str, size: int) -> None:
    with fs.open(path, mode, parents=True) as file:
        file.write(bytes(size))


CREATORS: dict[str, Callable[[Client, str], object]] = {
    "write": lambda fs, path: fs.write(path, b"x", parents=True),
    "write a stream": lambda fs, path: fs.write(path, iter([bytes(3_000_000)]), parents=True),
    "append": lambda fs, path: fs.append(path, b"x", parents=True),
    "mkdir": lambda fs, path: fs.mkdir(path, parents=True),
    "rename": lambda fs, path: fs.rename("/a", path, parents=True),
    "copy": lambda fs, path: fs.copy("/a", path, parents=True),
    "compose": lambda fs, path: fs.compose(path, ["/a"], parents=True),
    "undelete": lambda fs, path: fs.trash.restore("/a", target=path, revision=fs.revision(), parents=True),
    "open": lambda fs, path: write_open_file(fs, path, "wb", 1),
    "open a large file": lambda fs, path: write_open_file(fs, path, "wb", 20_000_000),
    "open to append": lambda fs, path: write_open_file(fs, path, "ab", 1),
    "put": lambda fs, path: fs.put(io.BytesIO(b"x"), path, parents=True),
    "put_tree": lambda fs, path: fs.put_tree(".", path),
    "sync_put": lambda fs, path: fs.sync.put(".", path),
    "sync_copy": lambda fs, path: fs.sync.copy("/docs", path),
    "transaction write": write_in_transaction,
    "transaction rename": rename_in_transaction,
    "fsspec": lambda fs, path: fsspec.filesystem("raftfs", endpoints=fs.options.endpoints).pipe(path, b"x"),
}


@pytest.mark.parametrize("call", CREATORS)
def test_local_path_does_not_become_a_name_in_the_store(fs: Client, call: str) -> None:
    fs.write("/a", b"x")
    fs.mkdir("/docs")
    for path in (os.path.join("/docs", "a"), "C:\\a", "C:/a", "C:a", "/backup/C:/a"):
        with pytest.raises(errors.InvalidPath, match="a backslash or a drive letter"):
            CREATORS[call](fs, path)
    assert [entry.path for entry in fs.list("/", recursive=True)] == ["/a", "/docs"]


def test_commands_reject_local_paths_as_targets_in_the_store(fs: Client, raftfs: Run) -> None:
    fs.write("/a", b"x")
    create_files("b")
    for line in ("mv /a C:\\new", "cp /a C:\\new", "put b /docs\\", "cp b raftfs:\\docs"):
        raftfs(*line.split(), code=USAGE)
    assert [entry.path for entry in fs.list("/")] == ["/a"]


def write_as_another_system(fs: Client, path: str) -> None:
    request = Request(fs.options.endpoints[0] + "/v1/files" + quote(path) + "?parents=true", b"x", method="PUT")
    urlopen(request).close()


@pytest.mark.parametrize(
    "name", ["con", "NUL.txt", "com1.tar.gz", "a:b", "..\\..\\b", "what?", "end.", "end ", "tab\there"]
)
def test_name_that_is_invalid_on_windows_is_reported_and_skipped(fs: Client, name: str) -> None:
    for path in (f"/d/deep/{name}", f"/d/{name}/below", "/d/a", "/d/z"):
        write_as_another_system(fs, path)
    for fetch, local in ((fs.get_tree, "tree"), (fs.sync.get, "synced")):
        with pytest.raises(errors.InvalidPath, match=r"2 paths .* is not a valid file name on Windows"):
            fetch("/d", local)
    with pytest.raises(errors.InvalidPath):
        fs.get(f"/d/deep/{name}", ".")
    assert local_files(".") == ["synced/a", "synced/z", "tree/a", "tree/z"]
    with pytest.raises(ValueError, match=r"not a valid file name|outside the destination"):  # the latter from fsspec
        fsspec.filesystem("raftfs", endpoints=fs.options.endpoints).get("/d/deep", "fsspec", recursive=True)
    assert fs.get(f"/d/deep/{name}", "other") == 1
    fs.rename(f"/d/deep/{name}", "/d/renamed")
    fs.remove(f"/d/{name}", recursive=True)
    assert stored_files(fs, "/d") == ["a", "renamed", "z"]


def test_get_of_several_files_continues_after_an_invalid_name(fs: Client, raftfs: Run) -> None:
    for name in ("aux.txt", "b.txt"):
        fs.write(f"/{name}", b"x")
    assert b"'aux.txt' is not a valid" in raftfs("get", "/*.txt", ".", code=USAGE).stderr
    assert local_files(".") == ["b.txt"]


def test_names_similar_to_reserved_names_are_allowed(fs: Client) -> None:
    names = [".hidden", "a.b", "com", "com10", "console", "größe", "nul-1", "日本語"]
    for name in names:
        fs.write(f"/{name}", b"")
    fs.get_tree("/", ".")
    assert local_files(".") == names


def test_names_that_differ_only_in_case_are_reported_and_skipped(fs: Client) -> None:
    for name in ("README", "readme", "Docs/a", "docs/b", "other"):
        fs.write(f"/d/{name}", b"new", parents=True)
    create_files("readme")
    for fetch in (fs.get_tree, fs.sync.get):
        reported: dict[str, Exception] = {}
        fetch("/d", ".", on_error=reported.__setitem__)
        assert sorted(reported) == ["/d/Docs", "/d/README", "/d/docs", "/d/readme"]
        assert local_files(".") == ["other", "readme"]
        assert Path("readme").read_bytes() == b"readme"


def test_sync_does_not_delete_a_file_whose_name_differs_only_in_case(fs: Client) -> None:
    fs.write("/d/Docs/README", b"new", parents=True)
    create_files("docs/readme")
    done = fs.sync.get("/d", ".", delete=True, max_delete=100)
    assert (done.changed, done.removed) == (["Docs/README"], [])
    assert Path("docs/readme").read_bytes() == b"new"


def test_shell_keeps_backslashes_in_paths() -> None:
    lines, seen = iter([r'put C:\new\a.txt "D:\two words\b" /  # both', None]), []
    assert Shell(lambda words: seen.append(words) or 0, lambda _: next(lines), ["put"], []).run_session("") == 0
    assert seen == [["put", r"C:\new\a.txt", r"D:\two words\b", "/"]]
