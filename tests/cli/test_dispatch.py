"""Command dispatch: command names, global options, help and the fast path."""

import io
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import typer

from raftfs.testing.processes import raftfs_command
from raftfs_cli.arguments import connection
from raftfs_cli.dispatch import app
from raftfs_cli.main import run
from raftfs_cli.terminal import exit_codes, help_text
from tests.cli.conftest import Raftfs


def test_commands_are_registered_under_their_names_in_help_order() -> None:
    commands = typer.main.get_group(app).commands
    assert list(commands)[:6] == ["ls", "put", "get", "cat", "cp", "mv"]
    assert [command.name for command in commands.values()] == list(commands)
    assert "lss" not in commands


@pytest.mark.parametrize(
    ("word", "meant"),
    [
        ("delete", ": use `raftfs rm`"),
        ("upload", ": use `raftfs put`"),
        ("download", ": use `raftfs get`"),
        ("copy", ": use `raftfs cp`"),
        ("move", ": use `raftfs mv`"),
        ("list", ": use `raftfs ls`"),
        ("STATUS", ": use `raftfs cluster status` or `raftfs dev status`"),
        ("mirror", ": use `raftfs sync`"),
        ("unmount", ": use `raftfs umount`"),
        ("legalhold", ": use `raftfs retention hold`"),
        ("snyc", "did you mean `raftfs sync`?"),
        ("folow", "unknown command 'folow'; see"),  # an alias is not suggested
        ("histroy", "did you mean `raftfs history`?"),
    ],
)
def test_unknown_command_suggests_the_raftfs_equivalent(
    word: str, meant: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run([word, "/a"]) == exit_codes.USAGE
    assert meant in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("diff /a --at mon --at=tue", "--at is given more than once"),
        ("sync a raftfs:/a -j 1 --jobs 2", "--jobs / -j is given more than once"),
        ("ls --direct --no-direct", "--direct / --no-direct is given more than once"),
        ("--timeout 1 --timeout 2 ls", "--timeout is given more than once"),
        ("--timeout 1 ls --timeout 2", "--timeout is given both before and after"),
        ("snapshot -e http://127.0.0.1:1 list -e http://127.0.0.1:2", "-e is given both before and after"),
    ],
)
def test_repeated_option_is_rejected(raftfs: Raftfs, line: str, message: str) -> None:
    done = raftfs(*line.split())
    assert done.code == exit_codes.USAGE
    assert message in done.err


def test_shell_line_overrides_an_option_of_the_session_but_cannot_repeat_one(
    raftfs: Raftfs, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BufferedReader(io.BytesIO(b"stat / --timeout 40\n"))))
    assert raftfs("--timeout", "50", "shell").code == exit_codes.OK
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BufferedReader(io.BytesIO(b"stat / --at 1h --at 2h\n"))))
    assert "--at is given more than once" in raftfs("shell").err


def test_unreachable_default_endpoint_suggests_dev_up(monkeypatch: pytest.MonkeyPatch) -> None:
    # Use a separate network namespace, where nothing can be listening at the default address.
    as_root = ["--map-root-user"] if os.geteuid() else []  # a chroot has no user namespaces
    words = ["unshare", *as_root, "--net", "sh", "-c", 'ip link set lo up; exec "$@"', "sh"]
    done = subprocess.run(
        [*words, *raftfs_command(), "--timeout", "0.5", "ls"],
        capture_output=True,
        text=True,
        check=False,
        env={name: value for name, value in os.environ.items() if name != "RAFTFS_ENDPOINTS"},
    )
    assert done.returncode == exit_codes.UNAVAILABLE
    assert "`raftfs dev up` starts a cluster on this machine" in done.stderr


@pytest.mark.parametrize("command", ["ls", "node"])
def test_command_help_is_the_same_after_a_global_option(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run([command, "--help"]) == exit_codes.OK
    alone = capsys.readouterr().out
    assert f"raftfs {command}" in alone
    assert run(["--timeout", "3", command, "--help"]) == exit_codes.OK
    assert capsys.readouterr().out == alone


def _walk_commands(group: Any, *above: str) -> Iterator[tuple[list[str], Any]]:
    for name, command in group.commands.items():
        yield [*above, name], command
        yield from _walk_commands(command, *above, name) if hasattr(command, "commands") else ()


def test_global_options_are_also_accepted_after_every_command() -> None:
    program = typer.main.get_group(app)
    global_options = {name for option in program.params for name in option.opts} - {
        "--version",
        "-V",
        "--install-completion",
        "--show-completion",
    }
    assert {"--json", "-e", "--token", "--ca", "--direct"} <= global_options
    for words, command in _walk_commands(program):
        names = [name for option in command.params for name in option.opts]
        assert len(names) == len({*names}), f"{words}: an option is there twice"
        assert global_options <= {*names}, words


@pytest.mark.parametrize(
    "words",
    [
        "--token b --direct --ca c dev status",
        "dev --token=b --direct --ca c status",
        "--direct dev --ca=c status --token b",
    ],
)
def test_connection_option_may_follow_any_word(words: str, tmp_path: Path) -> None:
    assert run([*words.split(), "--dir", str(tmp_path)]) == exit_codes.NOT_FOUND
    assert connection.client_kwargs() == {"endpoints": None, "token": "b", "direct": True, "ca": "c"}


def test_misplaced_version_option_is_explained(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["ls", "--version"]) == exit_codes.USAGE
    assert "must come before the command: `raftfs --version" in capsys.readouterr().err


@pytest.mark.deep
def test_help_fits_in_80_columns_without_losing_text(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    program = typer.main.get_group(app)
    for words, command in _walk_commands(program):
        assert run([*words, "--help"]) == exit_codes.OK
        shown = capsys.readouterr().out
        assert max(map(len, shown.splitlines())) <= 80, words
        flowing = " ".join(shown.split())
        rows = [f"{part.name} {part.help}" for part in help_text.parameter_help_rows(command) if part.help]
        for text in [command.help, *rows]:
            assert " ".join(text.split()) in flowing, f"{words}: a line is torn"


def test_help_command_is_equivalent_to_the_help_option(capsys: pytest.CaptureFixture[str]) -> None:
    shown = []
    for words in ("help dev up", "dev up --help"):
        assert run(words.split()) == exit_codes.OK
        shown.append(capsys.readouterr().out)
    assert shown[0] == shown[1] != ""


def test_help_lists_common_commands_first(capsys: pytest.CaptureFixture[str]) -> None:
    run(["help", "all"])
    tables = [block.splitlines() for block in capsys.readouterr().out.split("\n\n")]
    listed = [{line.split()[0] for line in rows} for heading, *rows in tables if heading.endswith(":")]
    assert {"ls", "put", "get", "cat"} < listed[0]
    assert {"tx", "compose", "append", "meta", "quota"} < listed[1]
    assert {"cluster", "doctor", "token"} < listed[3]


def test_json_option_before_a_command_applies_to_its_errors(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["--json", "ls", "-e", "ftp://127.0.0.1"]) == exit_codes.USAGE
    assert json.loads(capsys.readouterr().err)["code"] == "config_error"


@pytest.mark.deep
def test_cat_and_ls_behave_the_same_on_the_fast_and_slow_paths(
    raftfs: Raftfs, home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (home / "a").write_text("ä\n")
    (home / "b\nä\t").write_text("")
    (home / "large").write_text("b" * 2_000_000)
    assert raftfs("put", "a", "b\nä\t", "large", "/main/").code == exit_codes.OK
    url = os.environ["RAFTFS_ENDPOINTS"]
    monkeypatch.setenv("RAFTFS_ENDPOINTS", "http://127.0.0.1:1")
    slow_path = ["--timeout", "30"]
    for words, code in (
        (["cat", "/main/a"], exit_codes.OK),
        (["cat", "/main/large"], exit_codes.OK),
        (["cat", "/main/gone"], exit_codes.NOT_FOUND),
        (["cat", "/main/../a"], exit_codes.USAGE),
        (["ls"], exit_codes.OK),
        (["ls", "main/"], exit_codes.OK),
        (["ls", "/main/a"], exit_codes.OK),
        (["ls", "/gone"], exit_codes.NOT_FOUND),
    ):
        expected = raftfs(*slow_path, "-e", url, *words)
        assert expected.code == code
        assert raftfs("-e", url, *words) == expected
        assert raftfs(*words, "--endpoint", url) == expected
        assert raftfs(words[0], "-e", url, *words[1:]) == expected
    # A timeout would make the client wait for the server, so here `--` selects the slow path.
    assert raftfs("cat", "/main/a") == raftfs("cat", "--", "/main/a")
    assert raftfs("cat", "--help") == raftfs(*slow_path, "cat", "--help")


@pytest.mark.sample(2)
@pytest.mark.parametrize("options", [[], ["--timeout", "30"]])
@pytest.mark.parametrize("command", [["cat", "/main/b"], ["ls", "/main"]])
@pytest.mark.parametrize("unbuffered", ["", "1"])
def test_full_or_closed_stdout_gives_the_right_exit_code(
    raftfs: Raftfs, home: Path, monkeypatch: pytest.MonkeyPatch, options: list[str], command: list[str], unbuffered: str
) -> None:
    monkeypatch.setenv("PYTHONUNBUFFERED", unbuffered)
    (home / "a").write_text("a")
    assert raftfs("put", "a", "/main/b").code == exit_codes.OK
    words = [*raftfs_command(), *options, *command]
    with open("/dev/full", "wb") as full:
        done = subprocess.run(words, stdout=full, stderr=subprocess.PIPE, text=True, check=False)
    assert (done.returncode, done.stderr) == (exit_codes.FAILURE, "raftfs: no space left on the local disk\n")
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as left:
        done = subprocess.run(words, stdout=left, stderr=subprocess.PIPE, text=True, check=False)
    assert (done.returncode, done.stderr) == (exit_codes.BROKEN_PIPE, "")


def test_command_works_without_stdout_and_stderr(raftfs: Raftfs, home: Path) -> None:
    (home / "a").write_text("content")
    command = [*raftfs_command(), "put", "a", "/main/silent"]
    subprocess.run(["sh", "-c", '"$@" >&- 2>&-', "sh", *command], check=True)
    assert raftfs("cat", "/main/silent").out == "content"
