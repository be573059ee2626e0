"""``raftfs shell``: runs commands line by line, from a terminal or a pipe.

The regular commands (``ls``, ``put``, ...) take their usual arguments. The legacy commands of the system that raftfs
replaces (CONN, LIST, UPLD, UPLD+, DWLD, DELF, QUIT) read missing arguments from the next line. Command names are
case-insensitive. The session continues after an error, and exits with the code of the first failed command.
"""

import shlex
import sys
from collections.abc import Callable, Collection, Sequence
from pathlib import Path

from raftfs.common.disk import text_files
from raftfs.errors import InvalidRequest
from raftfs_cli.arguments import connection
from raftfs_cli.terminal import exit_codes, output, suggestions

PROMPT = "raftfs> "
HELP = """\
LIST [PATH]            list a directory (default: /)
UPLD [FILE [PATH]]     upload a local file to PATH (default: /); prompts for FILE if omitted
UPLD+ [FILE [PATH]]    like UPLD, but wait until every node has stored the file
DWLD [PATH [FILE]]     download a file to FILE (default: the current directory); prompts for PATH if omitted
DELF [PATH]            delete a file after confirmation (Yes or No); prompts for PATH if omitted
CONN [ENDPOINT]        connect to another server (http://HOST:PORT or HOST:PORT), or show the members
QUIT                   exit the shell
These raftfs commands are also available (see HELP COMMAND):"""
_STDIN_COMMANDS = ("put", "append")
_EXCLUDED_COMMANDS = ("shell", "node", "frontend")  # they would occupy the terminal until they exit

Runner = Callable[[list[str]], int]
ReadLine = Callable[[str], str | None]


class Shell:
    """One session of ``raftfs shell``. The callback ``run`` executes one of ``commands``, with the global ``options``
    prepended, and returns its exit code. The callback ``read`` returns the next input line, or None at the end.
    ``aliases`` are commands that are accepted, but neither listed nor completed."""

    def __init__(
        self,
        run: Runner,
        read: ReadLine,
        commands: Collection[str],
        endpoints: list[str],
        options: Sequence[str] = (),
        aliases: Collection[str] = (),
    ) -> None:
        self._aliases = aliases
        self._run = run
        self._commands = [word for word in commands if word not in _EXCLUDED_COMMANDS]
        self._read_line = read
        self._endpoints = endpoints
        self._options = options
        self._builtins: dict[str, Callable[[list[str]], int]] = {
            "conn": self._do_connect,
            "list": lambda arguments: self._run_command(["ls", *(arguments or ["/"])]),
            "upld": self._do_upload,
            "upld+": lambda arguments: self._do_upload(arguments, "--ack", "all"),
            "dwld": self._do_download,
            "delf": self._do_delete,
            "help": self._do_help,
            "?": self._do_help,
        }
        self.exit_code = exit_codes.OK  # of the first command that failed

    def run_session(self, prompt: str) -> int:
        """Run commands until QUIT or EOF, and return the exit code. ``prompt`` is empty for piped input."""
        while (line := self._read_line(prompt)) is not None:
            try:
                words = _split_words(line)
            except ValueError as error:
                problem = InvalidRequest(
                    f"{error} in {line.strip()!r}: check for an unmatched quote or a trailing backslash"
                )
                self._record_first_failure_code(output.report_error(problem))
                continue
            if not words:
                continue
            if words[0].lower() in ("quit", "exit"):
                break
            code = self.execute(words)
            self._record_first_failure_code(code)
            if code == exit_codes.INTERRUPTED and not prompt:
                break  # Ctrl-C aborts a whole script, but only the current command on a terminal
        return self.exit_code

    def execute(self, words: list[str]) -> int:
        word, arguments = words[0].lower(), words[1:]
        try:
            if word in self._builtins:
                return self._builtins[word](arguments)
            if word not in self._commands and word not in self._aliases:
                raise InvalidRequest(
                    f"{suggestions.unknown_command_message(words[0], self._commands)}. Type HELP to list the commands"
                )
            if word in _STDIN_COMMANDS and "-" in arguments:
                raise InvalidRequest(f"{word}: cannot read data from standard input in the shell; specify a file")
            return self._run_command([word, *arguments])
        except InvalidRequest as error:
            return output.report_error(error)

    def _record_first_failure_code(self, code: int) -> None:
        if self.exit_code == exit_codes.OK:
            self.exit_code = code

    def _run_command(self, arguments: list[str]) -> int:
        options = [part for endpoint in self._endpoints for part in ("--endpoint", endpoint)]
        # CONN replaces the connection with which the shell was started.
        shared = [word for word in self._options if not (options and word.startswith("--connection="))]
        return self._run([*shared, *options, *arguments])

    def _argument_or_prompt(self, arguments: list[str], question: str) -> str:
        """Return the first argument, or else the next input line. Raises InvalidRequest if that line is empty."""
        if arguments:
            return arguments[0]
        name = (self._read_line(question) or "").strip()
        if not name:
            raise InvalidRequest("expected a file name on the next line")
        return name

    def _do_connect(self, arguments: list[str]) -> int:
        before = self._endpoints
        if arguments:
            # The legacy syntax is "CONN HOST PORT".
            address = ":".join(arguments)
            self._endpoints = [address if "://" in address else f"http://{address}"]
        code = self._run_command(["cluster", "status"])
        if code != exit_codes.OK:
            self._endpoints = before
        return code

    def _do_upload(self, arguments: list[str], *options: str) -> int:
        name = self._argument_or_prompt(arguments, "local file: ")
        target = arguments[1] if len(arguments) > 1 else f"/{Path(name).name}"
        return self._run_command(["put", *options, "--", name, target])

    def _do_download(self, arguments: list[str]) -> int:
        name = self._argument_or_prompt(arguments, "file: ")
        return self._run_command(["get", "--", name, arguments[1] if len(arguments) > 1 else "."])

    def _do_delete(self, arguments: list[str]) -> int:
        name = self._argument_or_prompt(arguments, "file: ")
        reply = (self._read_line(f"delete {name}? Yes/No: ") or "").strip().lower()
        if reply in ("yes", "y"):
            return self._run_command(["rm", "--", name])
        if reply in ("no", "n"):
            output.print_lines(f"{name} was not deleted")
            return exit_codes.OK
        raise InvalidRequest(f"DELF expects Yes or No on the next line, not {reply!r}; {name} was not deleted")

    def _do_help(self, arguments: list[str]) -> int:
        if arguments:
            return self._run(["help", *arguments])
        output.print_lines(*HELP.splitlines(), " ".join(self._commands))
        return exit_codes.OK

    @property
    def command_names(self) -> list[str]:
        return sorted({*self._builtins, *self._commands, "quit"})

    def activate_session_endpoints(self) -> None:
        """Use this session's endpoints for requests made outside a command, such as for completion."""
        connection.set_endpoints(self._endpoints)


def _split_words(line: str) -> list[str]:
    """Split a line as a Unix shell does, except that on Windows a backslash is not an escape. Raises ValueError."""
    words = shlex.shlex(line, posix=True)
    words.whitespace_split = True
    if sys.platform == "win32":
        words.escape = ""
    return list(words)


def read_piped_line(prompt: str) -> str | None:
    line = sys.stdin.readline()
    return line.rstrip("\r\n") if line else None


def read_terminal_line(prompt: str) -> str | None:
    """Read a line from the terminal. Ctrl-C discards the line; Ctrl-D returns None, which ends the session."""
    while True:
        try:
            return input(prompt)
        except KeyboardInterrupt:
            print()
        except EOFError:
            print()
            return None


def run_shell(
    run: Runner, commands: Collection[str], endpoints: list[str], options: Sequence[str], aliases: Collection[str]
) -> int:
    if not sys.stdin.isatty():
        text_files.set_detected_encoding(sys.stdin)
        return Shell(run, read_piped_line, commands, endpoints, options, aliases).run_session("")
    if sys.platform == "win32":
        output.say("HELP lists the commands, QUIT exits.")
        return Shell(run, read_terminal_line, commands, endpoints, options, aliases).run_session(PROMPT)
    from raftfs_cli import prompt  # importing readline immediately writes to some terminals

    def read_edited_line(question: str) -> str | None:
        with prompt.ending_on_hangup():
            return read_terminal_line(question)

    shell = Shell(run, read_edited_line, commands, endpoints, options, aliases)
    output.say("HELP lists the commands, QUIT exits, and TAB completes names.")
    with prompt.enable_line_editing(shell.command_names, shell.activate_session_endpoints):
        return shell.run_session(PROMPT)
