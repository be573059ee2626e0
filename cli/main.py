"""The entry point of the ``raftfs`` command. The usual forms of ``cat``, ``ls``, ``node run`` and ``frontend run`` must
start quickly, so they take a fast path here that does not import the other commands."""

import io
import os
import sys
from pathlib import Path

from raftfs.client.http import one_shot
from raftfs.common import paths
from raftfs.common.disk import remote_spellings
from raftfs.common.redaction import RedactedList, redact
from raftfs.errors import ConfigError, InvalidPath
from raftfs_cli.process.startup import mark_cli_process
from raftfs_cli.selection import StoreLocation, parse_location
from raftfs_cli.terminal.file_names import display_name, printable
lazy from raftfs_cli import dispatch, unmount
lazy from raftfs_cli.arguments import completion
lazy from raftfs_cli.process import container, launch, termination
lazy from raftfs_cli.terminal import output


def main() -> None:
    mark_cli_process()
    if Path(sys.argv[0]).name == "umount.fuse.raftfs":
        sys.exit(unmount.run(sys.argv[1:]))
    if sys.argv[1:] == ["container"]:  # the image's CMD
        container.exec_default_command()
    for name in ("stdout", "stderr"):
        if getattr(sys, name) is None:  # the caller has closed it, as with `>&-`
            setattr(sys, name, open(os.devnull, "w", encoding="utf-8"))  # noqa: SIM115 - until exit
    if isinstance(sys.stdout, io.TextIOWrapper) and isinstance(sys.stdout.buffer, io.FileIO):
        # With PYTHONUNBUFFERED, as in many images, the rest of a short write to a full disk would be dropped silently.
        sys.stdout = open(sys.stdout.fileno(), "w", 1, sys.stdout.encoding, closefd=False)  # noqa: SIM115 - until exit
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            if sys.platform == "win32" and "PYTHONIOENCODING" not in os.environ:
                stream.reconfigure(encoding="utf-8")  # the code page of a pipe or file lacks most characters
            stream.reconfigure(errors="backslashreplace")  # escape names that the terminal cannot display
    if "COMP_WORDS" in os.environ:
        completion.fix_bash_word_split()
    code = run(sys.argv[1:])
    sys.exit(_flush_stdout(code))


def _flush_stdout(code: int) -> int:
    """Return the final exit code. If Python's own flush at exit failed, it would replace the code with 120."""
    try:
        if not sys.stdout.closed:
            sys.stdout.flush()
    except OSError as error:
        from raftfs_cli.terminal import output

        output.discard_stdout()
        return code or _report_error("", error)
    return code


def run(arguments: list[str]) -> int:
    """Run one command line and return its exit code. Errors are printed on standard error."""
    arguments = _redact_tokens(arguments)
    code = _try_fast_path(arguments)
    if code is None:
        with termination.cleanup_on_signal():
            code = dispatch.run(arguments)
    return code


def _redact_tokens(arguments: list[str]) -> list[str]:
    arguments = RedactedList(arguments)
    for index in range(len(arguments)):
        if arguments[index].startswith("--token=") or (index > 0 and arguments[index - 1] == "--token"):
            arguments[index] = redact(arguments[index])
    return list(arguments)


def _try_fast_path(arguments: list[str]) -> int | None:
    """Run a common command line without typer and return its exit code. Return None if it needs the full parser."""
    match arguments:
        case ["node" | "frontend" as server, "run", "-c" | "--config", config, *more]:
            return _run_server(server, config, bool(more)) if more in ([], ["--exit-with-stdin"]) else None
    words, endpoints = _extract_option(arguments, "-e", "--endpoint")
    words, connection = _extract_option(words, "-c", "--connection")
    if "" in arguments or any(word.startswith("-") for word in words):
        return None
    match words:
        case ["cat" | "ls" as command, word]:
            pass
        case ["ls" as command]:
            word = paths.ROOT
        case _:
            return None
    try:
        location = parse_location(word) or StoreLocation(None, word)
        if remote_spellings.is_remote(location.path) or (location.connection and (endpoints or connection)):
            return None  # the full parser reports what is ambiguous
        try_command = _try_fast_cat if command == "cat" else _try_fast_ls
        done = try_command(location.path, endpoints, location.connection or connection)
    except (OSError, ConfigError, InvalidPath, KeyboardInterrupt) as error:
        return _report_error(command, error)
    return 0 if done else None


def _run_server(server: str, config: str, exit_with_stdin: bool) -> int:
    try:
        run = launch.run_node if server == "node" else launch.run_frontend
        run(Path(config), exit_with_stdin=exit_with_stdin)
    except (Exception, KeyboardInterrupt) as error:
        return _report_error(server, error)
    return 0


def _extract_option(arguments: list[str], *names: str) -> tuple[list[str], str | None]:
    """Return the arguments without an option, which may appear anywhere, and the value of that option."""
    for index, word in enumerate(arguments[:-1]):
        if word in names:
            return arguments[:index] + arguments[index + 2 :], arguments[index + 1]
    return arguments, None


def _try_fast_cat(path: str, endpoints: str | None, connection: str | None) -> bool:
    content = one_shot.try_read(path, endpoints, connection)
    if content is None:
        return False
    left = memoryview(content)
    while left:  # an unbuffered write may be partial
        left = left[sys.stdout.buffer.write(left) or 0 :]
    sys.stdout.buffer.flush()
    return True


def _try_fast_ls(path: str, endpoints: str | None, connection: str | None) -> bool:
    entries = one_shot.try_list(path, endpoints, connection)
    if entries is None:
        return False
    top = paths.normalize(path)
    sys.stdout.write("".join(printable(display_name(entry, top), allowed="\t") + "\n" for entry in entries))
    sys.stdout.flush()
    return True


def _report_error(command: str, error: BaseException) -> int:
    return output.report_fast_path_error(command, error)
