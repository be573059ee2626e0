"""Commands on many files: their cost, the errors of single files, ``rm --dry-run``, and restores from the trash."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftfs import Client
from raftfs.testing import LocalCluster
from tests.cli.conftest import CliResult, Raftfs
from tests.support.counting_relay import CountingRelay
from tests.support.request_counts import counting

_NAMES = [f"{number:03}.txt" for number in range(120)]


@pytest.fixture
def top(request: pytest.FixtureRequest) -> str:
    return f"/{request.node.name}"


@pytest.fixture
def fs(cluster: LocalCluster) -> Iterator[Client]:
    with Client(cluster.url) as client:
        yield client


def create(fs: Client, directory: str, *names: str) -> None:
    with fs.transaction() as tx:
        for name in names:
            tx.write(f"{directory}/{name}", name.encode(), parents=True)


def files_below(fs: Client, directory: str) -> list[str]:
    found = fs.list(directory, recursive=True)
    return sorted(entry.path.removeprefix(f"{directory}/") for entry in found if entry.type == "file")


def test_patterns_take_few_requests(raftfs: Raftfs, fs: Client, cluster: LocalCluster, home: Path, top: str) -> None:
    def run(*words: str) -> list[str]:
        with counting(*cluster.node_urls.values()) as cost:
            done = raftfs(*words)
        assert done.code == 0, done.err
        assert 0 < cost.requests <= 20, words
        assert cost.entries <= 10, words
        return done.out.splitlines()

    contents = {name: f"{name}\n" for name in _NAMES} | {"007.txt": "", "050.txt": "large" * 20_000 + "\n"}
    for name, text in contents.items():
        (home / name).write_text(text)
    assert sorted(run("put", *_NAMES, f"{top}/a/")[:-1]) == [f"sent {top}/a/{name}" for name in _NAMES]
    assert run("cp", f"{top}/a/*", f"{top}/b/") == [f"created {top}/b/{name}" for name in _NAMES]
    assert run("mv", f"{top}/b/*", f"{top}/a/") == [f"moved to {top}/a/{name}" for name in _NAMES]
    assert run("ls", f"{top}/a/*") == [f"{top}/a/{name}" for name in _NAMES]
    assert len(json.loads("".join(run("ls", "--json", f"{top}/a/*")))["entries"]) == len(_NAMES)
    assert run("du", f"{top}/a/*") == [f"{len(text)}\t{top}/a/{name}" for name, text in contents.items()]
    assert run("cat", f"{top}/a/*") == "".join(contents.values()).splitlines()
    assert sorted(run("get", f"{top}/a/*", "back")[:-1]) == [f"fetched {top}/a/{name}" for name in _NAMES]
    assert {path.name: path.read_text() for path in (home / "back").iterdir()} == contents
    assert run("rm", f"{top}/a/*") == [f"removed {top}/a/{name}" for name in _NAMES]
    assert files_below(fs, top) == []


def test_json_of_batches_has_the_entries_of_single_writes(
    raftfs: Raftfs, fs: Client, cluster: LocalCluster, home: Path
) -> None:
    def run(*words: str) -> list[dict[str, object]]:
        with counting(*cluster.node_urls.values()) as cost:
            done = raftfs(*words, "--json")
        assert done.code == 0, done.err
        assert cost.requests <= 20, words
        assert cost.entries <= 10, words
        return json.loads(done.out)["entries"]

    def stored(directory: str) -> list[dict[str, object]]:
        return [fs.stat(f"{directory}/{name}").model_dump(mode="json") for name in _NAMES]

    fs.buckets.create("json-batches", versioning="Enabled")
    for name in _NAMES:
        (home / name).write_text(name)
    [single] = run("put", _NAMES[0], "/json-batches/single/")
    assert single == fs.stat(f"/json-batches/single/{_NAMES[0]}").model_dump(mode="json")
    assert run("put", *_NAMES, "/json-batches/a/") == stored("/json-batches/a")
    assert run("cp", "/json-batches/a/*", "/json-batches/b/") == stored("/json-batches/b")
    fs.append(f"/json-batches/b/{_NAMES[1]}", b"keeps its file_id")
    assert run("mv", "/json-batches/b/*", "/json-batches/a/") == stored("/json-batches/a")


def test_json_says_that_uploaded_files_could_not_be_looked_up(
    raftfs: Raftfs, fs: Client, cluster: LocalCluster, home: Path
) -> None:
    for name in "ab":
        (home / name).write_text(name)
    with CountingRelay(cluster.url) as relay:
        relay.hold_requests(b"GET /v1/export/entries?paths=%2Fno-lookup%2Fa%2F%2F")
        done = raftfs("put", "a", "b", "/no-lookup/", "--json", "--endpoint", relay.url, "--timeout", "6")
    assert done.code == 0
    assert "2 changed files, such as /no-lookup/a, could not be looked up" in done.err
    reported = {entry["path"]: entry["revision"] for entry in json.loads(done.out)["entries"]}
    assert reported == {entry.path: entry.revision for entry in fs.list("/no-lookup")}


@pytest.mark.parametrize("command", ["mv", "cp", "trash restore"])
def test_json_has_only_paths_and_says_so_if_the_lookup_fails(
    raftfs: Raftfs, fs: Client, cluster: LocalCluster, command: str
) -> None:
    name = f"unknown-{command[:2]}"
    changed = [f"/{name}/a", f"/{name}/b"]
    if command == "trash restore":
        create(fs, f"/{name}", "a", "b")
        for path in changed:
            fs.remove(path)
        arguments = [f"/{name}"]
    else:
        create(fs, f"/{name}-source", "a", "b")
        arguments = [f"/{name}-source/*", f"/{name}/"]
    with CountingRelay(cluster.url) as relay:
        route = "GET /v1/export/entries"
        relay.hold_requests(f"{route}?paths=%2F{name}%2Fa%2F%2F".encode(), f"{route}?revision=".encode())
        done = raftfs(*command.split(), *arguments, "--json", "--endpoint", relay.url, "--timeout", "4")
    assert done.code == 0
    assert f"2 changed files, such as {changed[0]}, could not be looked up" in done.err
    assert json.loads(done.out)["entries"] == changed
    assert [entry.path for entry in fs.list(f"/{name}")] == changed


def test_failed_matches_are_named_and_the_others_are_moved(raftfs: Raftfs, fs: Client, top: str) -> None:
    create(fs, top, "from/a", "from/b", "from/c", "from/d", "to/a/kept", "to/c/kept")
    done = raftfs("mv", f"{top}/from/*", f"{top}/to/")
    assert done.code != 0
    assert done.out == f"moved to {top}/to/b\nmoved to {top}/to/d\n"
    first, second = done.err.splitlines()
    assert f"{top}/to/a" in first
    assert f"{top}/to/c" in second
    assert files_below(fs, top) == ["from/a", "from/c", "to/a/kept", "to/b", "to/c/kept", "to/d"]


def test_copy_without_replacing_keeps_the_existing_match(raftfs: Raftfs, fs: Client, top: str) -> None:
    create(fs, top, "from/a", "from/b", "to/a")
    assert raftfs("cp", "-n", f"{top}/from/*", f"{top}/to/").code != 0
    assert (fs.read(f"{top}/to/a"), fs.read(f"{top}/to/b")) == (b"to/a", b"from/b")


def test_download_names_the_match_that_it_cannot_write(raftfs: Raftfs, fs: Client, home: Path, top: str) -> None:
    create(fs, top, "a", "b", "c")
    (home / "b").mkdir()
    done = raftfs("get", f"{top}/*", ".")
    assert (done.code, f"{top}/b" in done.err) == (1, True)
    assert [(home / name).read_text() for name in "ac"] == ["a", "c"]


def test_dry_run_lists_what_rm_deletes(raftfs: Raftfs, fs: Client, top: str) -> None:
    create(fs, top, "a", "b", "d/c")
    assert raftfs("rm", "--dry-run", f"{top}/d").code != 0
    assert raftfs("rm", "--dry-run", f"{top}/missing").code != 0
    assert raftfs("rm", "--dry-run", "--if-match", "999999", f"{top}/a").code != 0
    assert raftfs("rm", "--dry-run", "-f", f"{top}/missing") == CliResult(0, "", "")
    preview = raftfs("rm", "--dry-run", "-r", f"{top}/**/*")
    assert preview.out == "".join(f"would remove {top}/{name}\n" for name in "abd")
    assert files_below(fs, top) == ["a", "b", "d/c"]
    assert raftfs("rm", "-r", f"{top}/**/*") == CliResult(0, preview.out.replace("would remove", "removed"), "")


def test_restore_takes_the_pattern_of_rm(raftfs: Raftfs, fs: Client, top: str) -> None:
    create(fs, top, "a.py", "b.py", "c.py", "d.txt", "sub/e.py", "sub/f.txt")
    assert raftfs("rm", "-r", f"{top}/*").code == 0
    fs.write(f"{top}/c.py", b"new")
    assert raftfs("trash", "restore", "--replace", f"{top}/*.py").code != 0
    done = raftfs("trash", "restore", f"{top}/**/*.py")
    assert (done.code, done.out) == (0, "".join(f"restored {top}/{name}\n" for name in ("a.py", "b.py", "sub/e.py")))
    assert f"{top}/c.py" in done.err
    assert files_below(fs, top) == ["a.py", "b.py", "c.py", "sub/e.py"]
    assert fs.read(f"{top}/c.py") == b"new"
    assert "nothing was restored" in raftfs("trash", "restore", f"{top}/*.py").err
    assert "no deleted files match" in raftfs("trash", "restore", f"{top}/*.rs").err


def test_restore_takes_a_deleted_name_literally(raftfs: Raftfs, fs: Client, top: str) -> None:
    create(fs, top, "a*", "ab")
    assert raftfs("rm", f"{top}/*").code == 0
    assert raftfs("trash", "restore", f"{top}/a*").code == 0
    assert files_below(fs, top) == ["a*"]


def test_restore_of_an_existing_directory_restores_its_trash(raftfs: Raftfs, fs: Client, top: str) -> None:
    create(fs, top, "d/a", "d/kept", "d/sub/early", "d/sub/late", "outside")
    assert raftfs("rm", f"{top}/d/a", f"{top}/d/sub/early", f"{top}/outside").code == 0
    fs.write(f"{top}/d/a", b"last")
    fs.write(f"{top}/d/sub/late", b"changed")
    assert raftfs("rm", "-r", f"{top}/d/a", f"{top}/d/sub").code == 0
    done = raftfs("trash", "restore", f"{top}/d")
    assert (done.code, done.err) == (0, "")
    assert files_below(fs, top) == ["d/a", "d/kept", "d/sub/early", "d/sub/late"]
    assert fs.read(f"{top}/d/a") == b"last"


def test_restore_shares_transactions_and_replaces_nothing(
    raftfs: Raftfs, fs: Client, cluster: LocalCluster, top: str
) -> None:
    create(fs, top, *_NAMES)
    assert raftfs("rm", f"{top}/*").code == 0
    *free, reused = _NAMES
    fs.write(f"{top}/{reused}", b"new")
    with counting(*cluster.node_urls.values()) as cost:
        done = raftfs("trash", "restore", top, "--json")
    outcome = json.loads(done.out)
    assert outcome["entries"] == [fs.stat(f"{top}/{name}").model_dump(mode="json") for name in free]
    assert outcome["in_use"] == [f"{top}/{reused}"]
    assert [fs.read(f"{top}/{name}") for name in _NAMES] == [*map(str.encode, free), b"new"]
    assert cost.entries <= 30  # the batch with the reused path is repeated file by file


def test_trash_is_emptied_in_batches_except_for_long_histories_and_locked_files(
    raftfs: Raftfs, fs: Client, cluster: LocalCluster
) -> None:
    files = [f"/emptied/{name}" for name in _NAMES]
    long, held = files[50:52]
    assert raftfs("mb", "emptied", "--object-lock").code == 0
    for _ in range(60):
        fs.write(long, b"old")
    create(fs, "/emptied", *_NAMES)
    assert len(fs.history.list(long).versions) == 61
    assert raftfs("retention", "hold", held).code == raftfs("rm", "/emptied/*").code == 0
    with counting(*cluster.node_urls.values()) as cost:
        done = raftfs("trash", "empty", "/emptied", "--yes", "--json")
    assert done.code != 0
    outcome = json.loads(done.out)
    assert outcome["deleted"] == [path for path in files if path != held]
    assert list(outcome["locked"]) == [path for path in files if fs.history.list(path).versions] == [held]
    assert cost.requests <= 15
    assert cost.entries <= 30
