"""Command dispatch: command names, global options, help and the fast path."""

from __future__ import annotations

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
from raftfs_cli.main import app, run
from raftfs_cli.terminal import exit_codes, help_text, suggestions
from tests.cli.conftest import Raftfs


def test_each_word_has_its_command() -> None:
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
        ("histroy", "did you mean `raftfs history`?"),
    ],
)
def test_a_word_from_elsewhere_gets_the_right_one(word: str, meant: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run([word, "/a"]) == exit_codes.USAGE
    assert meant in capsys.readouterr().err


def test_each_word_from_elsewhere_leads_to_a_command() -> None:
    for words in suggestions.HERE.values():
        for meant in words:
            command = meant.partition(" --")[0].split()
            assert meant.startswith("--") or run([*command, "--help"]) == exit_codes.OK, meant


def test_who_types_nothing_is_shown_the_commands(capsys: pytest.CaptureFixture[str]) -> None:
    run([])
    shown = capsys.readouterr().out
    assert "start a local cluster with `raftfs dev up`" in " ".join(shown.split())
    assert "Upload files to the store" in shown
    assert "--endpoint" not in shown
    run(["--help"])
    assert "--endpoint" in capsys.readouterr().out


def test_without_a_cluster_it_says_how_to_start_one(monkeypatch: pytest.MonkeyPatch) -> None:
    # Use a separate network namespace, where nothing can be listening at the default address.
    words = ["unshare", "--user", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up; exec "$@"', "sh"]
    done = subprocess.run(
        [*words, *raftfs_command(), "--timeout", "0.5", "ls"], capture_output=True, text=True, check=False,
        env={name: value for name, value in os.environ.items() if name != "RAFTFS_ENDPOINTS"},
    )  # fmt: skip
    assert done.returncode == exit_codes.UNAVAILABLE
    assert "`raftfs dev up` starts a cluster on this machine" in done.stderr


@pytest.mark.parametrize("command", ["ls", "node"])
def test_a_command_is_the_same_behind_an_option(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run([command, "--help"]) == exit_codes.OK
    alone = capsys.readouterr().out
    assert f"raftfs {command}" in alone
    assert run(["--timeout", "3", command, "--help"]) == exit_codes.OK
    assert capsys.readouterr().out == alone


def _commands(group: Any, *above: str) -> Iterator[tuple[list[str], Any]]:
    for name, command in group.commands.items():
        yield [*above, name], command
        yield from _commands(command, *above, name) if hasattr(command, "commands") else ()


def test_what_can_stand_before_a_command_can_stand_behind_it() -> None:
    program = typer.main.get_group(app)
    everywhere = {name for option in program.params for name in option.opts} - {
        "--version", "-V", "--install-completion", "--show-completion",
    }  # fmt: skip
    assert {"--json", "-e", "--token", "--ca", "--direct"} <= everywhere
    for words, command in _commands(program):
        names = [name for option in command.params for name in option.opts]
        assert len(names) == len({*names}), f"{words}: an option is there twice"
        assert everywhere <= {*names}, words


@pytest.mark.parametrize(
    "words",
    [
        "--token b --direct --ca c dev status",
        "--token a --no-direct dev --token=b --direct --ca c status",
        "--token a --no-direct dev --ca=c --token a status --direct --token b",
    ],
)
def test_the_last_of_several_options_counts(words: str, tmp_path: Path) -> None:
    assert run([*words.split(), "--dir", str(tmp_path)]) == exit_codes.NOT_FOUND
    assert connection.options() == {"endpoints": None, "token": "b", "direct": True, "ca": "c"}


def test_an_option_that_can_stand_only_before_a_command_says_so(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["ls", "--version"]) == exit_codes.USAGE
    assert "must come before the command: `raftfs --version" in capsys.readouterr().err


def test_help_is_whole_on_a_narrow_terminal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    program = typer.main.get_group(app)
    for words, command in [([], program), *_commands(program)]:
        assert run([*words, "--help"]) == exit_codes.OK
        shown = capsys.readouterr().out
        assert max(map(len, shown.splitlines())) <= 80, words
        flowing = " ".join(shown.split())
        rows = [f"{part.name} {part.meaning}" for part in help_text.parts(command) if part.meaning]
        for text in [command.help, *rows]:
            assert " ".join(text.split()) in flowing, f"{words}: a line is torn"


def test_help_is_a_word_too(capsys: pytest.CaptureFixture[str]) -> None:
    shown = []
    for words in ("help dev up", "dev up --help"):
        assert run(words.split()) == exit_codes.OK
        shown.append(capsys.readouterr().out)
    assert shown[0] == shown[1] != ""


def test_help_shows_daily_commands_first(capsys: pytest.CaptureFixture[str]) -> None:
    run(["--help"])
    tables = [block.splitlines() for block in capsys.readouterr().out.split("\n\n")]
    listed = [{line.split()[0] for line in rows} for heading, *rows in tables if heading.endswith(":")]
    assert {"ls", "put", "get", "cat"} < listed[0]
    assert {"tx", "compose", "append", "meta", "quota"} < listed[1]
    assert {"cluster", "doctor", "token"} < listed[3]


def test_json_before_a_command_holds(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["--json", "ls", "-e", "ftp://127.0.0.1"]) == exit_codes.USAGE
    assert json.loads(capsys.readouterr().err)["code"] == "config_error"


def test_cat_and_ls_are_the_same_with_and_without_the_whole_program(
    raftfs: Raftfs, home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (home / "a").write_text("ä\n")
    (home / "b\nä\t").write_text("")
    (home / "large").write_text("b" * 2_000_000)
    assert raftfs("put", "a", "b\nä\t", "large", "/main/").code == exit_codes.OK
    url = os.environ["RAFTFS_ENDPOINTS"]
    monkeypatch.setenv("RAFTFS_ENDPOINTS", "http://127.0.0.1:1")
    whole = ["--timeout", "30"]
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
        expected = raftfs(*whole, "-e", url, *words)
        assert expected.code == code
        assert raftfs("-e", url, *words) == expected
        assert raftfs(*words, "--endpoint", url) == expected
        assert raftfs(words[0], "-e", url, *words[1:]) == expected
    assert raftfs("cat", "/main/a") == raftfs(*whole, "cat", "/main/a")
    assert raftfs("cat", "--help") == raftfs(*whole, "cat", "--help")


@pytest.mark.parametrize("options", [[], ["--timeout", "30"]])
@pytest.mark.parametrize("command", [["cat", "/main/b"], ["ls", "/main"]])
def test_ends_when_standard_output_takes_nothing(
    raftfs: Raftfs, home: Path, options: list[str], command: list[str]
) -> None:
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
