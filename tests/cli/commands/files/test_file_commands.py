"""The file commands against real servers. Each test uses its own directory, named after the test."""

import filecmp
import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.common.protocol.upload_names import private_owner
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command
from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import CliResult, Raftfs
from tests.support.clusters import wait_caught_up, wait_until


@pytest.fixture
def top(request: pytest.FixtureRequest) -> str:
    """The path of a store directory for this test, which does not exist yet."""
    return f"/{request.node.name}"


def test_put_and_get_round_trip_a_file(raftfs: Raftfs, home: Path, top: str) -> None:
    data = os.urandom(200_000)
    (home / "a.bin").write_bytes(data)
    assert raftfs("put", "a.bin", f"{top}/deep/b.bin") == CliResult(0, f"sent {top}/deep/b.bin\n", "")
    done = raftfs("get", f"{top}/deep/b.bin", "new/c.bin")
    assert done == CliResult(0, f"fetched {top}/deep/b.bin\n", "")
    assert (home / "new" / "c.bin").read_bytes() == data


def test_put_and_get_resolve_targets_as_cp_does(raftfs: Raftfs, home: Path, top: str) -> None:
    (home / "a.txt").write_text("a")
    (home / "b.txt").write_text("b")
    assert raftfs("put", "a.txt", f"{top}/new/").out == f"sent {top}/new/a.txt\n"
    assert raftfs("put", "b.txt", f"{top}/new").out == f"sent {top}/new/b.txt\n"
    assert raftfs("put", "a.txt", f"{top}/new/a.txt").out == f"sent {top}/new/a.txt\n"
    done = raftfs("put", "a.txt", "b.txt", f"{top}/two")
    assert sorted(done.out.splitlines()[:2]) == [f"sent {top}/two/a.txt", f"sent {top}/two/b.txt"]
    assert done.out.splitlines()[2].startswith("2 files, 2 B in ")
    (home / "out").mkdir()
    assert raftfs("get", f"{top}/two/a.txt", "out").code == 0
    assert raftfs("get", f"{top}/two/b.txt").code == 0
    assert (home / "out" / "a.txt").read_text() == "a"
    assert (home / "b.txt").read_text() == "b"


def test_put_warns_if_the_target_also_names_a_local_file(raftfs: Raftfs, home: Path, top: str) -> None:
    name = top[1:]
    (home / "a").write_text("a")
    (home / name).write_text("b")
    done = raftfs("put", "a", name)
    assert (done.code, done.out) == (0, f"sent {top}\n")
    assert f"{name} is treated as the destination in the store; the local {name} is not uploaded" in done.err
    assert raftfs("put", "-q", "a", name) == CliResult(0, "", "")


def _create_tree(top: Path) -> None:
    (top / "sub" / "deeper").mkdir(parents=True)
    (top / "empty").mkdir()
    (top / "nothing.txt").touch()
    for number in range(20):
        (top / "sub" / f"file {number}.txt").write_text("x" * number * 100)
    (top / "sub" / "deeper" / "größe.bin").write_bytes(os.urandom(50_000))


def _trees_equal(left: Path, right: Path) -> bool:
    compared = filecmp.dircmp(left, right, ignore=[])
    names = not (compared.left_only or compared.right_only or compared.funny_files)
    _, differing, errors = filecmp.cmpfiles(left, right, compared.common_files, shallow=False)
    return (
        names and not differing and not errors and all(_trees_equal(left / d, right / d) for d in compared.common_dirs)
    )


def test_put_and_get_round_trip_a_directory_tree(raftfs: Raftfs, home: Path, cluster: LocalCluster, top: str) -> None:
    _create_tree(home / "tree")
    done = raftfs("put", "-r", "tree", top)
    assert done.code == 0, done.err
    assert len(done.out.splitlines()) == 23
    assert done.out.splitlines()[-1].startswith("22 files, ")
    for node, url in cluster.node_urls.items():
        assert raftfs("--endpoint", url, "get", "-r", top, node).code == 0
        assert _trees_equal(home / "tree", home / node)
    assert raftfs("put", "-r", "tree", top).out.startswith(f"sent {top}/tree/")
    assert raftfs("put", "-r", "tree/.", f"{top}/flat").code == 0
    (home / "here").mkdir()
    assert raftfs("get", "-r", f"{top}/flat/.", "here").code == 0
    assert sorted(path.name for path in (home / "here").iterdir()) == sorted(p.name for p in (home / "tree").iterdir())
    assert raftfs("get", "-r", f"{top}/flat", "out/").code == 0
    assert _trees_equal(home / "tree", home / "out" / "flat")


def test_recursive_put_reports_unreadable_files_and_uploads_the_rest(raftfs: Raftfs, home: Path, top: str) -> None:
    (home / "tree").mkdir()
    (home / "tree" / "a").write_text("a")
    (home / "tree" / "link").symlink_to("gone")
    (home / "broken").symlink_to("gone")
    done = raftfs("put", "-r", "broken", "tree", f"{top}/")
    assert (done.code, done.out) == (exit_codes.FAILURE, f"sent {top}/tree/a\n")
    assert done.err.splitlines() == [
        "raftfs: not sent: broken: No such file or directory",
        "raftfs: not sent: tree/link: No such file or directory",
        "raftfs: 2 paths could not be uploaded; everything else was uploaded",
    ]
    done = raftfs("put", "-r", "--json", "tree", top)
    assert [skipped["local"] for skipped in json.loads(done.out)["skipped"]] == ["tree/link"]
    assert (done.code, json.loads(done.err)["code"]) == (exit_codes.FAILURE, "not_all_sent")
    assert raftfs("put", "-r", "tree", "misspelt", f"{top}/more/").code == exit_codes.NOT_FOUND
    assert raftfs("ls", f"{top}/more").code == exit_codes.NOT_FOUND


def test_put_get_and_rm_of_a_directory_require_recursive(raftfs: Raftfs, home: Path, top: str) -> None:
    _create_tree(home / "tree")
    done = raftfs("put", "tree", top)
    assert done == CliResult(exit_codes.CONFLICT, "", "raftfs: tree is a directory (use -r to copy directories)\n")
    raftfs("mkdir", top)
    done = raftfs("get", top, "out")
    assert done == CliResult(exit_codes.CONFLICT, "", f"raftfs: {top} is a directory (use -r to copy directories)\n")
    done = raftfs("rm", top)
    assert (done.code, done.out) == (exit_codes.CONFLICT, "")
    assert "use -r to delete it and its contents" in done.err


def test_ls_and_tree_list_files_and_directories(raftfs: Raftfs, home: Path, top: str) -> None:
    (home / "a.txt").write_text("12345")
    raftfs("put", "a.txt", f"{top}/sub/a.txt")
    raftfs("put", "a.txt", f"{top}/b.csv")
    raftfs("mkdir", f"{top}/void")
    assert raftfs("ls", top) == CliResult(0, "b.csv\nsub/\nvoid/\n", "")
    assert sorted(raftfs("ls", "-r", top).out.split()) == ["b.csv", "sub/", "sub/a.txt", "void/"]
    assert raftfs("ls", "--glob", "*.csv", top).out == "b.csv\n"
    assert raftfs("ls", f"{top}/b.csv").out == "b.csv\n"
    assert raftfs("ls", f"{top}/void") == CliResult(0, "", "")
    line = raftfs("ls", "-l", f"{top}/b.csv").out.split()
    assert (line[0], line[1], line[-1]) == ("-", "5", "b.csv")
    assert raftfs("tree", top).out == f"{top}\n├── b.csv\n├── sub/\n│   └── a.txt\n└── void/\n"
    assert raftfs("ls", f"{top}/gone").code == exit_codes.NOT_FOUND


def test_newline_in_a_name_is_escaped_in_listings(raftfs: Raftfs, home: Path, top: str) -> None:
    (home / "a\nb").write_text("x")
    assert raftfs("put", "a\nb", f"{top}/").code == 0
    assert raftfs("ls", top).out == "a\\nb\n"
    assert len(raftfs("ls", "-l", top).out.splitlines()) == 1
    assert raftfs("tree", top).out.splitlines() == [top, "└── a\\nb"]


def test_ls_prints_unicode_names_unchanged(raftfs: Raftfs, home: Path, top: str) -> None:
    names = ["2.06\u202fPM.png", "全角\u3000名", "\U0001f468\u200d\U0001f469"]
    for name in names:
        (home / name).write_text("x")
    raftfs("put", *names, f"{top}/")
    assert raftfs("ls", top).out.splitlines() == sorted(names)
    assert raftfs("ls", "--glob", "*", top).out.splitlines() == sorted(names), "by the whole program, too"


def test_ls_null_option_terminates_names_with_nul(raftfs: Raftfs, home: Path, top: str) -> None:
    (home / "a\nb").write_text("x")
    raftfs("put", "a\nb", f"{top}/sub/a\nb")
    assert raftfs("ls", "-0", "-r", top).out == "sub/\0sub/a\nb\0"
    assert raftfs("ls", "-0", "-l", top).code == exit_codes.USAGE


def test_mv_cp_and_get_reject_sources_with_the_same_target(raftfs: Raftfs, home: Path, top: str) -> None:
    (home / "a").write_text("x")
    for directory in ("one", "two"):
        raftfs("put", "a", f"{top}/{directory}/a")
    for command in (["mv"], ["cp"], ["get"]):
        target = "." if command == ["get"] else f"{top}/"
        done = raftfs(*command, f"{top}/one/a", f"{top}/two/a", target)
        assert done.code == exit_codes.USAGE, done
    assert raftfs("ls", "-r", top).out.split() == ["one/", "one/a", "two/", "two/a"]


def test_get_downloads_a_file_with_a_name_of_maximum_length(raftfs: Raftfs, home: Path, top: str) -> None:
    name = "語" * 85
    (home / name).write_text("x")
    raftfs("put", name, f"{top}/")
    (home / name).unlink()
    assert raftfs("get", f"{top}/{name}", ".").code == 0
    assert (home / name).read_text() == "x"


def test_json_output_matches_the_http_api(raftfs: Raftfs, home: Path, top: str) -> None:
    (home / "a.txt").write_text("12345")
    sent = json.loads(raftfs("put", "--json", "--content-type", "text/plain", "a.txt", f"{top}/a.txt").out)
    assert (sent["files"], sent["size"]) == (1, 5)
    stat = json.loads(raftfs("stat", "--json", f"{top}/a.txt").out)
    assert sent["entries"] == [stat]
    assert {"path", "name", "type", "size", "revision", "created_ms", "modified_ms", "content_type", "metadata"} <= set(
        stat
    )
    assert (stat["path"], stat["type"], stat["content_type"]) == (f"{top}/a.txt", "file", "text/plain")
    listed = json.loads(raftfs("ls", "--json", top).out)
    assert (listed["entries"], listed["next"]) == ([stat], None)
    assert listed["revision"] >= stat["revision"]
    fetched = json.loads(raftfs("get", "--json", f"{top}/a.txt", "out.txt").out)
    assert fetched["entries"] == [{"path": f"{top}/a.txt", "local": "out.txt", "type": "file", "size": 5}]
    assert json.loads(raftfs("rm", "--json", f"{top}/a.txt").out) == {"removed": [f"{top}/a.txt"]}
    created = json.loads(raftfs("mkdir", "--json", f"{top}/d").out)
    assert created["entries"][0]["type"] == "directory"
    status = json.loads(raftfs("cluster", "status", "--json").out)
    assert [member["id"] for member in status["members"]] == ["n1", "n2", "n3"]
    assert status["quorum"] is True


def test_json_errors_are_problem_documents(raftfs: Raftfs, top: str) -> None:
    done = raftfs("stat", "--json", top)
    problem = json.loads(done.err)
    assert (done.code, problem["code"], problem["status"]) == (exit_codes.NOT_FOUND, "not_found", 404)
    done = raftfs("rm", "--json")
    assert (done.code, json.loads(done.err)["code"]) == (exit_codes.USAGE, "usage")


def test_mv_and_cp_reject_local_paths(raftfs: Raftfs, home: Path, top: str) -> None:
    (home / "a.txt").write_text("here")
    raftfs("put", "a.txt", f"{top}/a.txt")
    for command in ("mv", "cp"):
        for words in (["a.txt", f"{top}/b.txt"], [f"{top}/a.txt", "a.txt"]):
            done = raftfs(command, *words)
            assert (done.code, done.out) == (exit_codes.USAGE, "")
            assert "a.txt is a local path" in done.err
    assert raftfs("cp", f"{top}/a.txt"[1:], f"{top}/b.txt"[1:]).out == f"created {top}/b.txt\n"


def test_compose_concatenates_files_and_byte_ranges(raftfs: Raftfs, home: Path, top: str) -> None:
    (home / "digits").write_text("0123456789")
    for name in ("a", "b@5"):
        raftfs("put", "digits", f"{top}/{name}")
    parts = [f"{top}/a@2+3", f"{top}/b@5@0", f"{top}/b@5@8", f"{top}/a"]
    assert raftfs("compose", f"{top}/made", *parts) == CliResult(0, f"created {top}/made\n", "")
    assert raftfs("cat", f"{top}/made").out == "234" + "0123456789" + "89" + "0123456789"
    assert raftfs("compose", f"{top}/made", f"{top}/a@11").code == exit_codes.USAGE
    assert raftfs("compose", f"{top}/made", f"{top}/b@5").code == exit_codes.NOT_FOUND


def test_cp_with_a_trailing_dot_copies_the_directory_contents(raftfs: Raftfs, home: Path, top: str) -> None:
    (home / "a").write_text("new")
    raftfs("put", "a", f"{top}/site/css/a")
    raftfs("put", "a", f"{top}/site/b")
    assert raftfs("cp", f"{top}/site/.", f"{top}/copy").code == exit_codes.CONFLICT
    assert raftfs("cp", "-r", f"{top}/site/.", f"{top}/copy") == CliResult(0, f"created {top}/copy\n", "")
    raftfs("mv", f"{top}/copy/css/a", f"{top}/copy/css/old")
    assert raftfs("cp", "-r", f"{top}/site/.", f"{top}/copy").code == 0
    assert raftfs("ls", "-r", f"{top}/copy").out.split() == ["b", "css/", "css/a", "css/old"]
    assert raftfs("cp", "-r", f"{top}/site/b/.", f"{top}/c").code == exit_codes.CONFLICT


def test_cp_merges_directories_and_mv_replaces_only_an_empty_one(raftfs: Raftfs, home: Path, top: str) -> None:
    for content, path in (("today", "new/photos/a"), ("earlier", "archive/photos/a"), ("wedding", "archive/photos/b")):
        (home / "f").write_text(content)
        raftfs("put", "f", f"{top}/{path}")
    operands = (f"{top}/new/photos", f"{top}/archive")
    moved = raftfs("mv", *operands)
    assert moved.code == exit_codes.CONFLICT
    assert "merge with `raftfs cp -r`" in moved.err
    assert raftfs("cp", "-rn", *operands).code == exit_codes.CONFLICT
    assert raftfs("cat", f"{top}/archive/photos/*").out == "earlierwedding"
    assert raftfs("cp", "-r", *operands) == CliResult(0, f"created {top}/archive/photos\n", "")
    assert raftfs("cat", f"{top}/archive/photos/*").out == "todaywedding"
    raftfs("rm", f"{top}/archive/photos/*")
    assert raftfs("mv", *operands) == CliResult(0, f"moved to {top}/archive/photos\n", "")
    assert raftfs("ls", "-r", top).out.split() == ["archive/", "archive/photos/", "archive/photos/a", "new/"]


def test_mv_does_not_replace_an_empty_bucket_that_has_settings(raftfs: Raftfs, cluster: LocalCluster) -> None:
    with cluster.client() as fs:
        fs.write("/stage/site/index.html", b"new", parents=True)
        fs.mkdir("/site")
        fs.buckets.set("site", versioning="Enabled")
        settings = fs.stat("/site").metadata
        moved = raftfs("mv", "/stage/site", "/")
        assert (moved.code, "a bucket with settings" in moved.err) == (exit_codes.CONFLICT, True)
        assert raftfs("cp", "-r", "/stage/site", "/").code == 0
        assert (fs.stat("/site").metadata, fs.read("/site/index.html")) == (settings, b"new")


def test_contents_of_a_directory_share_no_target_with_another_source(raftfs: Raftfs, home: Path, top: str) -> None:
    for directory in ("one", "two"):
        (home / directory).mkdir()
        (home / directory / "a").write_text(directory)
    raftfs("put", "-r", "one", "two", top)
    stored = (f"{top}/one/.", f"{top}/two/a")
    for words in (("put", "one/.", "two/a", f"{top}/both"), ("cp", *stored, f"{top}/both"), ("get", *stored, "both")):
        done = raftfs(*words, "-r")
        assert (done.code, "the same destination" in done.err) == (exit_codes.USAGE, True), done
    assert raftfs("ls", top).out.split() == ["one/", "two/"]
    assert not (home / "both").exists()


def test_mv_cp_and_rm_handle_files_and_directories(raftfs: Raftfs, home: Path, top: str) -> None:
    (home / "a.txt").write_text("a")
    (home / "b.txt").write_text("b")
    raftfs("put", "a.txt", "b.txt", top)
    assert raftfs("mv", f"{top}/a.txt", f"{top}/new/dir/").out == f"moved to {top}/new/dir/a.txt\n"
    assert raftfs("mv", f"{top}/new/dir", f"{top}/dir").out == f"moved to {top}/dir\n"
    assert raftfs("cp", f"{top}/dir/a.txt", f"{top}/b.txt", f"{top}/copies").code == 0
    assert raftfs("cat", f"{top}/copies/a.txt", f"{top}/copies/b.txt").out == "ab"
    assert raftfs("mv", f"{top}/copies/a.txt", f"{top}/b.txt").code == 0
    assert raftfs("cat", f"{top}/b.txt").out == "a"
    assert raftfs("mv", "-n", f"{top}/copies/b.txt", f"{top}/b.txt").code == exit_codes.CONFLICT
    assert raftfs("cp", f"{top}/dir", f"{top}/dir2").code == exit_codes.CONFLICT
    assert raftfs("cp", "-r", f"{top}/dir", f"{top}/dir2").code == 0
    assert raftfs("ls", f"{top}/dir2").out == "a.txt\n"
    assert raftfs("rm", f"{top}/b.txt", f"{top}/dir2/a.txt").out == f"removed {top}/b.txt\nremoved {top}/dir2/a.txt\n"
    assert raftfs("rm", "-r", top).code == 0
    assert raftfs("rm", top).code == exit_codes.NOT_FOUND
    assert raftfs("rm", "-f", top) == CliResult(0, "", "")


def test_append_creates_and_extends_a_file_and_checks_the_offset(
    raftfs: Raftfs, process: Callable[..., CliResult], home: Path, top: str
) -> None:
    (home / "a.txt").write_text("one")
    assert raftfs("append", "a.txt", f"{top}/new/log") == CliResult(0, f"appended to {top}/new/log, now 3 bytes\n", "")
    assert process("append", "--offset", "3", "-", f"{top}/new/log", stdin="two").code == 0
    assert raftfs("append", "--offset", "3", "a.txt", f"{top}/new/log").code == exit_codes.CONFLICT
    assert raftfs("cat", f"{top}/new/log").out == "onetwo"
    assert json.loads(raftfs("append", "--json", "a.txt", f"{top}/new/log").out)["size"] == 9


def test_changes_completed_before_an_error_are_printed(raftfs: Raftfs, home: Path, top: str) -> None:
    raftfs("mkdir", "-p", f"{top}/d")
    (home / "d").write_text("a file")
    message = f"raftfs: {top}/d is a directory (a file cannot replace a directory: specify a path inside it)\n"
    assert raftfs("put", "d", f"{top}/") == CliResult(exit_codes.CONFLICT, "", message)
    done = raftfs("mkdir", f"{top}/new", f"{top}/d")
    assert (done.code, done.out) == (exit_codes.CONFLICT, f"created {top}/new\n")
    done = raftfs("--json", "rm", "-r", f"{top}/new", f"{top}/none", f"{top}/d")
    assert (done.code, json.loads(done.out)) == (exit_codes.NOT_FOUND, {"removed": [f"{top}/new"]})


def test_mkdir_needs_parents_option_for_missing_parents_or_existing_paths(raftfs: Raftfs, top: str) -> None:
    assert raftfs("mkdir", f"{top}/a/b").code == exit_codes.NOT_FOUND
    assert raftfs("mkdir", "-p", f"{top}/a/b") == CliResult(0, f"created {top}/a/b\n", "")
    assert raftfs("mkdir", f"{top}/a/b").code == exit_codes.CONFLICT
    assert raftfs("mkdir", "-p", f"{top}/a/b").code == 0


def test_failed_preconditions_exit_as_conflict(raftfs: Raftfs, home: Path, top: str) -> None:
    (home / "a.txt").write_text("a")
    assert raftfs("put", "--if-absent", "a.txt", f"{top}/a").code == 0
    assert raftfs("put", "--if-absent", "a.txt", f"{top}/a").code == exit_codes.CONFLICT
    revision = json.loads(raftfs("stat", "--json", f"{top}/a").out)["revision"]
    assert raftfs("put", "--if-match", str(revision), "a.txt", f"{top}/a").code == 0
    assert raftfs("put", "--if-match", str(revision), "a.txt", f"{top}/a").code == exit_codes.CONFLICT
    assert raftfs("rm", "--if-match", str(revision), f"{top}/a").code == exit_codes.CONFLICT


def test_cat_accepts_revision_and_consistency_options(raftfs, cluster, home, top):
    (home / "a.txt").write_text("old")
    raftfs("put", "a.txt", f"{top}/a")
    revision = str(json.loads(raftfs("stat", "--json", f"{top}/a").out)["revision"])
    (home / "a.txt").write_text("new")
    raftfs("put", "a.txt", f"{top}/a")
    assert raftfs("cat", "--revision", revision, f"{top}/a").out == "old"
    wait_caught_up(cluster)  # any node may serve these reads, even one that has applied neither write
    assert raftfs("cat", "--consistency", "bounded", "--max-staleness", "60", f"{top}/a").out == "new"
    assert raftfs("cat", "--consistency", "stale", f"{top}/a").out == "new"
    assert raftfs("cat", "--consistency", "fresh", f"{top}/a").code == exit_codes.USAGE


def test_binary_data_round_trips_through_stdin_and_stdout(home: Path, top: str) -> None:
    data = os.urandom(3_000_000)
    sent = subprocess.run([*raftfs_command(), "put", "-", f"{top}/a"], input=data, capture_output=True, check=True)
    assert sent.stdout == f"sent {top}/a\n".encode()
    for words in (["cat", f"{top}/a"], ["get", f"{top}/a", "-"], ["get", f"{top}/a", "/dev/stdout"]):
        done = subprocess.run([*raftfs_command(), *words], capture_output=True, check=True)
        assert done.stdout == data
        assert done.stderr == b""


def test_upload_of_a_killed_put_from_stdin_expires_within_minutes(cluster: LocalCluster, home: Path, top: str) -> None:
    command = [*raftfs_command(), "put", "-", f"{top}/a"]
    with cluster.client() as fs, subprocess.Popen(command, stdin=subprocess.PIPE) as child:
        assert child.stdin is not None
        child.stdin.write(bytes(2 * limits.WRITTEN_PART_BYTES))
        child.stdin.flush()
        (upload,) = wait_until("the upload", lambda: fs.admin.uploads.list(top))
        child.kill()
        child.wait()
        fs.admin.uploads.abort([upload])
    assert private_owner(upload.names[0]).idle_s == limits.PRIVATE_UPLOAD_IDLE_S


def test_cat_exits_quietly_on_a_broken_pipe(home: Path, top: str) -> None:
    (home / "a.bin").write_bytes(bytes(5_000_000))
    subprocess.run([*raftfs_command(), "put", "-q", "a.bin", f"{top}/a"], check=True)
    with subprocess.Popen(
        [*raftfs_command(), "cat", f"{top}/a"], stdout=subprocess.PIPE, stderr=subprocess.PIPE
    ) as child:
        assert child.stdout is not None
        assert child.stderr is not None
        child.stdout.read(10)
        child.stdout.close()
        assert child.wait(timeout=60) == exit_codes.BROKEN_PIPE
        assert child.stderr.read() == b""


def test_progress_bar_is_shown_only_on_the_terminal(home: Path, top: str) -> None:
    """The bar goes to standard error, which is a terminal, and the result line to standard output, a pipe."""
    (home / "a.bin").write_bytes(os.urandom(8_000_000))
    ours, theirs = os.openpty()
    with subprocess.Popen(
        [*raftfs_command(), "put", "a.bin", f"{top}/a.bin"],
        env=os.environ | {"TERM": "xterm", "COLUMNS": "100"},
        stdout=subprocess.PIPE,
        stderr=theirs,
    ) as child:
        os.close(theirs)
        shown = _read_terminal(ours)
        assert child.stdout is not None
        assert child.stdout.read() == f"sent {top}/a.bin\n".encode()
    assert child.returncode == 0
    assert "a.bin" in shown
    assert "8.0/8.0 MB" in shown


def _read_terminal(fd: int) -> str:
    shown = b""
    while True:
        try:
            block = os.read(fd, 65536)
        except OSError:  # the other end of the terminal was closed
            block = b""
        if not block:
            os.close(fd)
            return shown.decode()
        shown += block


def test_shell_runs_commands_from_a_pipe(process: Callable[..., CliResult], home: Path, top: str) -> None:
    name = top.removeprefix("/")
    (home / f"{name}.txt").write_text("hello")
    script = f"CONN\nUPLD\n{name}.txt\nUPLD+ {name}.txt /{name}2.txt\nLIST\nls -l {top}.txt\ncat {top}.txt\nQUIT\n"
    done = process("shell", stdin=script)
    assert (done.code, done.err) == (0, "")
    assert f"\n{name}.txt\n{name}2.txt\n" in done.out
    assert "raftfs>" not in done.out
    (home / f"{name}.txt").unlink()
    done = process("shell", stdin=f"dwld\n{name}.txt\ndelf\n{name}.txt\nNo\nDELF\n/{name}.txt\nYes\n")
    assert done.code == 0, done.err
    assert (home / f"{name}.txt").read_text() == "hello"
    done = process("shell", stdin=f"DWLD\n{name}.txt\nLIST\n")
    assert done.code == exit_codes.NOT_FOUND
    assert f"{name}2.txt" in done.out


def test_shell_prompts_on_a_terminal(home: Path) -> None:
    ours, theirs = os.openpty()
    with subprocess.Popen(
        [*raftfs_command(), "shell"], env=os.environ | {"TERM": "dumb"}, stdin=theirs, stdout=theirs, stderr=theirs
    ) as child:
        os.close(theirs)
        os.write(ours, b"FROB\nQUIT\n")
        shown = _read_terminal(ours)
    assert "raftfs> " in shown
    assert "unknown command 'FROB'. Type HELP to list the commands" in shown
    assert child.returncode == exit_codes.USAGE


def test_ls_exits_as_unavailable_if_no_server_responds(raftfs: Raftfs) -> None:
    done = raftfs("ls", "--endpoint", "http://127.0.0.1:9", "--timeout", "3")
    assert (done.code, done.out) == (exit_codes.UNAVAILABLE, "")
    assert done.err.count("\n") == 1
    assert "RAFTFS_ENDPOINTS" in done.err


@pytest.mark.parametrize(
    "words",
    [
        ["frob"],
        ["put"],
        ["mv", "/a"],
        ["put", "--ack", "some", "a", "/a"],
        ["get", "-r", "/a", "-"],
        ["--endpoint", "ftp://x", "ls"],
        ["cat", "/a/../b"],
        ["dev", "kill", "n1", "--signal", "FROB"],
        ["frontend", "run"],
        ["node", "run", "--config", "no-such-file.toml"],
    ],
)
def test_invalid_arguments_print_a_one_line_usage_error(raftfs: Raftfs, words: list[str]) -> None:
    done = raftfs(*words)
    assert (done.code, done.out) == (exit_codes.USAGE, "")
    assert done.err.startswith("raftfs: ")
    assert done.err.count("\n") == 1


def test_put_reports_a_missing_local_file(raftfs: Raftfs, top: str) -> None:
    done = raftfs("put", "gone.txt", top)
    assert done == CliResult(exit_codes.NOT_FOUND, "", "raftfs: gone.txt: No such file or directory\n")


def test_importing_raftfs_does_not_import_client_dependencies(home: Path) -> None:
    code = "import sys, raftfs; assert not {'aiohttp', 'pydantic'} & sys.modules.keys(); raftfs.connect; raftfs.Client"
    subprocess.run([sys.executable, "-c", code], check=True)
