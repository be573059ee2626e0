"""The overview, the topics of ``raftfs help``, and the tables of other tools' commands and of aliases."""

import re
import subprocess
import sys

import pytest

from docs.references.commands import ALIASES
from raftfs_cli.main import run
from raftfs_cli.terminal import exit_codes, help_topics, suggestions
from tests.support.command_parser import aliases, parse, program


@pytest.fixture(autouse=True)
def terminal_of_80_columns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")


def shown_by(line: str, capsys: pytest.CaptureFixture[str]) -> str:
    assert run(line.split()) == exit_codes.OK
    return capsys.readouterr().out


def aliases_in(line: str, *, is_complete: bool = False) -> list[str]:
    return list(aliases(parse(line.split(), is_complete=is_complete)))


def test_overview_fits_one_screen(capsys: pytest.CaptureFixture[str]) -> None:
    assert run([]) == exit_codes.USAGE
    shown = capsys.readouterr().out
    assert shown == shown_by("--help", capsys) == shown_by("help", capsys) == help_topics.OVERVIEW
    assert len(shown.splitlines()) <= 22
    assert max(map(len, shown.splitlines())) <= 80


def test_overview_names_only_listed_commands() -> None:
    rows = [line[10:] for line in help_topics.OVERVIEW.splitlines()[2:-2]]
    words = [cell for row in rows for cell in re.split(r"  +", row) if cell.islower()]
    assert len(words) > 30
    assert [word for word in words if aliases_in(word)] == []


def test_overview_imports_no_command() -> None:
    code = "import sys; from raftfs_cli.main import run; run(['--help']); run(['help', 'mc']); print(*sys.modules)"
    printed = subprocess.check_output([sys.executable, "-c", code], text=True)
    assert "raftfs_cli.dispatch" in printed
    assert "raftfs_cli.commands" not in printed


def test_help_all_lists_every_command_but_no_alias(capsys: pytest.CaptureFixture[str]) -> None:
    shown = shown_by("help all", capsys)
    listed = re.findall(r"^  ([a-z]\S*)", shown, re.MULTILINE)
    assert listed == [word for word, command in program().commands.items() if not command.hidden]
    assert "--install-completion" in shown


def test_help_connection_shows_the_commands_and_the_options(capsys: pytest.CaptureFixture[str]) -> None:
    shown = shown_by("help connection", capsys)
    assert shown.startswith(shown_by("connection --help", capsys))
    assert "Prefer @FILE" in " ".join(shown.split())


@pytest.mark.parametrize("name", help_topics.TOPICS)
def test_topic_fits_80_columns_and_tears_no_command(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    shown = shown_by(f"--timeout 3 help {name}", capsys)
    assert max(map(len, shown.splitlines())) <= 80
    assert [ours for _, ours in help_topics.TOPICS[name].rows if ours.startswith("raftfs") and ours not in shown] == []


def test_every_exit_code_is_explained() -> None:
    codes = {value for name, value in vars(exit_codes).items() if name.isupper() and isinstance(value, int)}
    assert {int(code) for code, _ in help_topics.EXIT_CODES.rows} == codes


def test_help_of_a_command_ignores_its_arguments(capsys: pytest.CaptureFixture[str]) -> None:
    assert shown_by("help lease run name -- false", capsys) == shown_by("lease run --help", capsys)
    assert shown_by("help ls -l", capsys) == shown_by("ls --help", capsys)
    assert shown_by("help share create /a", capsys) == shown_by("share create --help", capsys)
    assert run(["help", "mirror"]) == exit_codes.USAGE
    assert "use `raftfs sync`" in capsys.readouterr().err


def test_equivalents_of_mc_and_rclone_are_complete_command_lines() -> None:
    for _, ours in (*help_topics.MC.rows, *help_topics.RCLONE.rows):
        assert aliases_in(ours.removeprefix("raftfs "), is_complete=True) == [], ours


def test_foreign_words_are_no_commands_but_their_equivalents_are() -> None:
    for word, equivalents in suggestions.EQUIVALENT_COMMANDS.items():
        assert word not in program().commands
        assert [line for line in equivalents if aliases_in(line)] == []


def test_reference_lists_every_hidden_command_as_an_alias() -> None:
    for alias, spelling in ALIASES.items():
        assert aliases_in(alias) != [], alias
        assert aliases_in(spelling) == [], spelling
    hidden = {word for word, command in program().commands.items() if command.hidden}
    assert hidden <= {alias.split()[0] for alias in ALIASES}
