"""The shell's regular and legacy commands, with a recorder in place of the real command line."""

from collections.abc import Iterator

import pytest

from raftfs_cli.shell import PROMPT, Shell
from raftfs_cli.terminal import exit_codes

COMMANDS = ("ls", "stat", "cat", "put", "get", "append", "mv", "cluster", "shell", "node")


class CommandRecorder:
    """Records the command lines that a session runs. A line that contains a key of ``failing`` returns that code."""

    def __init__(self, failing: dict[str, int]) -> None:
        self.lines: list[list[str]] = []
        self._failing = failing

    def __call__(self, arguments: list[str]) -> int:
        self.lines.append(arguments)
        return next((code for word, code in self._failing.items() if word in arguments), exit_codes.OK)


def run_script(text: str, endpoints: list[str] | None = None, **failing: int) -> tuple[list[list[str]], int]:
    """Run a script in a shell session, and return the executed command lines and the exit code."""
    lines: Iterator[str] = iter(text.splitlines())
    recorder = CommandRecorder(failing)
    code = Shell(recorder, lambda question: next(lines, None), COMMANDS, endpoints or []).run_session(PROMPT)
    return recorder.lines, code


@pytest.mark.parametrize(
    ("script", "line"),
    [
        ("LIST", ["ls", "/"]),
        ("list /a", ["ls", "/a"]),
        ("UPLD\na file.txt", ["put", "--", "a file.txt", "/a file.txt"]),
        ("upld dir/a.txt", ["put", "--", "dir/a.txt", "/a.txt"]),
        ("UPLD a.txt /b/c.txt", ["put", "--", "a.txt", "/b/c.txt"]),
        ("UPLD+\na.txt", ["put", "--ack", "all", "--", "a.txt", "/a.txt"]),
        ("DWLD\na.txt", ["get", "--", "a.txt", "."]),
        ("DWLD /x/a.txt b.txt", ["get", "--", "/x/a.txt", "b.txt"]),
        ("DELF\na.txt\nYes", ["rm", "--", "a.txt"]),
        ("delf a.txt\nyes", ["rm", "--", "a.txt"]),
        ("CONN", ["cluster", "status"]),
        ("ls -l '/a b'", ["ls", "-l", "/a b"]),
        ("MV /a /b", ["mv", "/a", "/b"]),
        ("cluster status --json", ["cluster", "status", "--json"]),
    ],
)
def test_shell_commands_are_translated_to_command_lines(script: str, line: list[str]) -> None:
    assert run_script(script) == ([line], exit_codes.OK)


def test_blank_lines_and_comments_are_ignored_and_quit_exits() -> None:
    assert run_script("\n  \n# a comment\nLIST\nQUIT\nLIST") == ([["ls", "/"]], exit_codes.OK)


def test_declining_delf_keeps_the_file_and_succeeds(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_script("DELF\na.txt\nNo\nLIST") == ([["ls", "/"]], exit_codes.OK)
    assert "a.txt was not deleted" in capsys.readouterr().out


def test_delf_without_yes_or_no_fails_and_deletes_nothing() -> None:
    assert run_script("DELF\na.txt\nmaybe") == ([], exit_codes.USAGE)
    assert run_script("DELF\na.txt") == ([], exit_codes.USAGE)


@pytest.mark.parametrize("word", ["UPLD", "UPLD+", "DWLD", "DELF"])
def test_missing_file_name_is_a_usage_error(word: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_script(word) == ([], exit_codes.USAGE)
    assert run_script(f"{word}\n \n") == ([], exit_codes.USAGE)
    assert "expected a file name" in capsys.readouterr().err


def test_session_continues_after_a_failure_and_returns_the_first_code() -> None:
    lines, code = run_script("DWLD a\nLIST\nDELF b\nYes", get=exit_codes.NOT_FOUND, rm=exit_codes.UNAVAILABLE)
    assert [line[0] for line in lines] == ["get", "ls", "rm"]
    assert code == exit_codes.NOT_FOUND


def test_unknown_command_is_named_in_the_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_script("FROB x\nLIST") == ([["ls", "/"]], exit_codes.USAGE)
    assert "'FROB'" in capsys.readouterr().err


def test_unmatched_quote_fails_only_its_own_line(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_script("ls 'a\nLIST") == ([["ls", "/"]], exit_codes.USAGE)
    assert "unmatched quote" in capsys.readouterr().err


@pytest.mark.parametrize("address", ["http://h:1", "h:1", "h 1"])
def test_conn_selects_the_server_for_later_commands(address: str) -> None:
    lines, code = run_script(f"CONN {address}\nLIST", ["http://before:1"])
    assert lines == [["--endpoint", "http://h:1", "cluster", "status"], ["--endpoint", "http://h:1", "ls", "/"]]
    assert code == exit_codes.OK


def test_failed_conn_keeps_the_previous_server() -> None:
    lines, code = run_script("CONN h:1\nLIST", ["http://before:1"], status=exit_codes.UNAVAILABLE)
    assert lines[1] == ["--endpoint", "http://before:1", "ls", "/"]
    assert code == exit_codes.UNAVAILABLE


def test_shell_rejects_stdin_as_a_data_source() -> None:
    assert run_script("put - /x") == ([], exit_codes.USAGE)
    assert run_script("append - /x") == ([], exit_codes.USAGE)


def test_commands_that_would_occupy_the_terminal_are_rejected() -> None:
    assert run_script("shell") == run_script("node run") == ([], exit_codes.USAGE)


def test_help_lists_legacy_and_regular_commands(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_script("HELP") == ([], exit_codes.OK)
    shown = capsys.readouterr().out
    for word in ("CONN", "LIST", "UPLD", "UPLD+", "DWLD", "DELF", "QUIT", "ls", "put", "cluster"):
        assert word in shown


def test_aliases_run_but_are_not_offered_and_help_takes_a_topic() -> None:
    ran: list[list[str]] = []

    def record(words: list[str]) -> int:
        ran.append(words)
        return exit_codes.OK

    shell = Shell(record, lambda prompt: None, ["trash"], [], aliases=["mb"])
    assert shell.execute(["mb", "/a"]) == shell.execute(["HELP", "mc"]) == exit_codes.OK
    assert ran == [["mb", "/a"], ["help", "mc"]]
    assert "mb" not in shell.command_names


def test_ctrl_c_aborts_a_script_but_only_one_command_on_a_terminal() -> None:
    def run_with_prompt(prompt: str) -> tuple[list[list[str]], int]:
        lines = iter(["get /a", "ls /"])
        recorder = CommandRecorder({"get": exit_codes.INTERRUPTED})
        return recorder.lines, Shell(recorder, lambda question: next(lines, None), COMMANDS, []).run_session(prompt)

    assert run_with_prompt("") == ([["get", "/a"]], exit_codes.INTERRUPTED)
    assert run_with_prompt(PROMPT) == ([["get", "/a"], ["ls", "/"]], exit_codes.INTERRUPTED)
