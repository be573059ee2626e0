"""Every command that accepts a revision also accepts a time or a snapshot name."""

import json
import time
from datetime import date, datetime
from pathlib import Path

import pytest

from raftfs_cli.commands.servers import mount
from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import Raftfs


@pytest.fixture
def then(raftfs: Raftfs, home: Path) -> str:
    """A timestamp after which one file was modified, one was deleted and one was created."""
    (home / "old").write_text("old")
    (home / "new").write_text("newer")
    for name in ("changed", "gone"):
        raftfs("put", "old", f"/then{home.name}/{name}")
    time.sleep(0.05)
    then = datetime.now().isoformat()
    time.sleep(0.05)
    raftfs("put", "new", f"/then{home.name}/changed")
    raftfs("rm", f"/then{home.name}/gone")
    raftfs("put", "new", f"/then{home.name}/made")
    return then


def test_at_option_selects_a_past_state_in_every_command(raftfs: Raftfs, home: Path, then: str) -> None:
    top = f"/then{home.name}"
    assert raftfs("ls", top, "--at", then).out == "changed\ngone\n"
    assert raftfs("ls", top, "--at", "now").out == "changed\nmade\n"
    assert raftfs("cat", f"{top}/changed", "--at", then).out == "old"
    assert raftfs("find", top, "--at", then, "--name", "gone").out == f"{top}/gone\n"
    assert raftfs("du", "-s", top, "--at", then).out.split()[0] == "6"
    assert raftfs("diff", top, "--at", then).out == "~ changed\n- gone\n+ made\n"
    assert "-old\n+newer\n" in raftfs("diff", f"{top}/changed", "--at", then).out.replace(
        "\\ No newline at end of file\n", ""
    )
    assert raftfs("diff", top, "--at", "now", "--until", then).out == "~ changed\n+ gone\n- made\n"
    assert raftfs("diff", f"{top}/gone", "--at", then, "--until", then).code == 0
    assert raftfs("get", "-r", f"{top}", "copy", "--at", then).code == 0
    assert raftfs("sync", "-q", f"raftfs:{top}", "synced", "--at", then).code == 0
    for directory in ("copy", "synced"):
        assert {path.name: path.read_text() for path in (home / directory).iterdir()} == {
            "changed": "old",
            "gone": "old",
        }
    assert len(raftfs("history", "list", f"{top}/changed", "--at", then).out.splitlines()) == 2
    assert raftfs("snapshot", "create", home.name, "--at", then).code == 0
    assert raftfs("trash", "restore", f"{top}/changed", f"{top}/again", "--at", then).code == 0
    assert raftfs("cat", f"{top}/again").out == "old"


@pytest.mark.parametrize("option", ["--at", "--revision"])
def test_snapshot_names_select_a_revision(raftfs: Raftfs, home: Path, then: str, option: str) -> None:
    top, name = f"/then{home.name}", f"before-{home.name}"
    revision = json.loads(raftfs("snapshot", "create", name, "--at", then, "--json").out)["snapshots"][0]["revision"]
    assert raftfs("ls", top, option, name).out == "changed\ngone\n"
    assert raftfs("cat", f"{top}/g*", option, name).out == "old"
    assert raftfs("du", "-s", top, option, name).out.split()[0] == "6"
    assert raftfs("diff", top, option, name).out == "~ changed\n- gone\n+ made\n"
    assert raftfs("get", "-r", top, "copy", option, name).code == 0
    assert raftfs("sync", "-q", f"raftfs:{top}", "synced", "--at", name).code == 0
    for directory in ("copy", "synced"):
        assert {path.name: path.read_text() for path in (home / directory).iterdir()} == {
            "changed": "old",
            "gone": "old",
        }
    assert len(raftfs("history", "list", f"{top}/changed", "--at", name).out.splitlines()) == 2
    assert raftfs("snapshot", "create", f"{name}-2", option, name).out.splitlines()[1].split()[1] == str(revision)
    assert raftfs("trash", "restore", f"{top}/changed", f"{top}/again", option, name).code == 0
    assert raftfs("cat", f"{top}/again").out == "old"
    assert mount._resolve_mount_revision_kwargs(name, None, {}) == {"revision": revision}


def test_snapshot_named_like_a_date_is_not_read_as_midnight(raftfs: Raftfs, home: Path, then: str) -> None:
    top, name = f"/then{home.name}", date.today().isoformat()
    revision = json.loads(raftfs("snapshot", "create", name, "--at", then, "--json").out)["snapshots"][0]["revision"]
    try:
        for words in (("--at", name), ("--revision", name), ("--at", f"revision:{revision}")):
            assert raftfs("ls", top, *words).out == "changed\ngone\n"
        assert raftfs("ls", top, "--revision", name, "--consistency", "stale").out == "changed\ngone\n"
        assert raftfs("snapshot", "restore", top, "--at", name).code == 0
        assert raftfs("cat", f"{top}/changed", f"{top}/gone").out == "oldold"
    finally:
        raftfs("snapshot", "delete", name)


def test_root_directory_has_no_creation_time(raftfs: Raftfs, then: str) -> None:
    shown = dict(line.split(maxsplit=1) for line in raftfs("stat", "/").out.splitlines())
    assert shown["created"] == "-"
    assert json.loads(raftfs("stat", "/", "--json").out)["created_ms"] == 0
    assert "1970-" not in raftfs("history", "list", "/").out + raftfs("ls", "-l", "/").out


def test_ls_deleted_lists_deleted_entries_recursively(raftfs: Raftfs, home: Path) -> None:
    top = f"/deleted{home.name}"
    (home / "file").write_text("12345")
    for name in ("a/first", "b/c/second.txt", "b/d/third"):
        raftfs("put", "file", f"{top}/{name}")
    for name in ("a/first", "b/c/second.txt", "b/d"):
        raftfs("rm", "-r", f"{top}/{name}")
    done = raftfs("trash", "list", top)
    heads, *rows = (line.split() for line in done.out.splitlines())
    assert heads == ["DELETED", "SIZE", "REVISION", "PATH"]
    assert [(row[-3], row[-1]) for row in rows] == [
        ("-", f"{top}/b/d/"),
        ("5", f"{top}/b/c/second.txt"),
        ("5", f"{top}/a/first"),
    ]
    assert done.err == "to restore an entry, run `raftfs trash restore PATH`\n"
    assert raftfs("trash", "list", "-0", "--glob", "*.txt", top).out == f"{top}/b/c/second.txt\0"
    (found,) = json.loads(raftfs("trash", "list", "--json", f"{top}/a").out)["entries"]
    assert (found["path"], found["removed"]) == (f"{top}/a/first", True)
    assert raftfs("trash", "restore", f"{top}/b/d").code == 0
    assert f"{top}/b/d" not in raftfs("trash", "list", top).out
    assert raftfs("trash", "list", "--at", "1h", top).code == exit_codes.USAGE
    assert raftfs("trash", "list", "/nothing").code == exit_codes.NOT_FOUND


def test_invalid_at_and_revision_values_are_usage_errors(raftfs: Raftfs) -> None:
    done = raftfs("ls", "--at", "soon")
    assert done.code == exit_codes.USAGE
    assert done.err.startswith("raftfs: 'soon' is neither a time nor the name of a snapshot: use a time such as ")
    done = raftfs("ls", "--revision", "soon")
    assert done.code == exit_codes.USAGE
    assert done.err.startswith("raftfs: --revision 'soon' is neither a revision number nor a snapshot name (")
    assert raftfs("ls", "--at", "1h", "--revision", "1").code == exit_codes.USAGE
    assert raftfs("sync", "--at", "1h", ".", "raftfs:/x").code == exit_codes.USAGE


def test_own_revision_of_a_file_never_selects_the_file_that_it_replaced(raftfs: Raftfs, home: Path) -> None:
    path = f"/saved{home.name}/f"
    for content, target in (("old", path), ("new", f"{path}.tmp")):
        (home / "file").write_text(content)
        raftfs("put", "file", target)
    raftfs("snapshot", "create", f"saving-{home.name}")
    raftfs("mv", f"{path}.tmp", path)
    revision = str(json.loads(raftfs("stat", path, "--json").out)["revision"])
    for command in ("cat", "stat", "ls", "get", "diff", "history restore", "history delete"):
        done = raftfs(*command.split(), path, "--revision", revision)
        assert done.code != 0, command
        assert "ambiguous" in done.err, command
    for words in (("--at", f"revision:{revision}"), ("--revision", f"saving-{home.name}")):
        assert raftfs("cat", path, *words).out == "old"
        assert raftfs("stat", path, *words).code == 0
    listed = [line.split()[0] for line in raftfs("history", "list", path).out.splitlines()[1:]]
    assert [raftfs("cat", path, "--revision", one).out for one in listed] == ["new", "old"]
