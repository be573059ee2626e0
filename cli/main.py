"""The entry point of the ``raftfs`` command. The usual forms of ``cat``, ``ls``, ``node run`` and ``frontend run`` must
start quickly, so they take a fast path here that does not import the other commands."""

from __future__ import annotations

import io
import os
import sys
from importlib import import_module
from pathlib import Path
from typing import Any

from raftfs import paths
from raftfs.client.http import one_shot
from raftfs.errors import InvalidPath
from raftfs_cli.process.startup import own_process
from raftfs_cli.terminal.file_names import in_store, printable, shown_name


def main() -> None:
    own_process()
    if Path(sys.argv[0]).name == "umount.fuse.raftfs":
        from raftfs_cli import unmount

        sys.exit(unmount.run(sys.argv[1:]))
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors="backslashreplace")  # escape names that the terminal cannot display
    if "COMP_WORDS" in os.environ:
        from raftfs_cli.arguments import completion

        completion.join_words()
    sys.exit(run(sys.argv[1:]))


def run(arguments: list[str]) -> int:
    """Run one command line and return its exit code. Errors are printed on standard error."""
    code = _run_quickly(arguments)
    if code is None:
        from raftfs_cli import dispatch
        from raftfs_cli.process import termination

        with termination.in_order():
            code = dispatch.run(arguments)
    return code


def _run_quickly(arguments: list[str]) -> int | None:
    """Run the command line on the fast path and return its exit code, or return None if it needs the slow path."""
    match arguments:
        case ["node" | "frontend" as server, "run", "-c" | "--config", config, *more]:
            return _serve(server, config, bool(more)) if more in ([], ["--exit-with-stdin"]) else None
    words, endpoints = _without_endpoint(arguments)
    if any(word.startswith("-") for word in words):
        return None
    try:
        match words:
            case ["cat", path]:
                done = _cat(in_store(path) or path, endpoints)
            case ["ls"]:
                done = _ls(paths.ROOT, endpoints)
            case ["ls", path]:
                done = _ls(in_store(path) or path, endpoints)
            case _:
                return None
    except (OSError, InvalidPath, KeyboardInterrupt) as error:
        return _report_error(words[0], error)
    return 0 if done else None


def _serve(server: str, config: str, exit_with_stdin: bool) -> int:
    from raftfs_cli.process import launch

    try:
        run = launch.run_node if server == "node" else launch.run_frontend
        run(Path(config), exit_with_stdin=exit_with_stdin)
    except (Exception, KeyboardInterrupt) as error:
        return _report_error(server, error)
    return 0


def _without_endpoint(arguments: list[str]) -> tuple[list[str], str | None]:
    """Return the arguments without ``--endpoint``, which may appear anywhere, and the value of that option."""
    for index, word in enumerate(arguments[:-1]):
        if word in ("-e", "--endpoint"):
            return arguments[:index] + arguments[index + 2 :], arguments[index + 1]
    return arguments, None


def _cat(path: str, endpoints: str | None) -> bool:
    content = one_shot.read(path, endpoints)
    if content is None:
        return False
    left = memoryview(content)
    while left:  # an unbuffered write may be partial
        left = left[sys.stdout.buffer.write(left) or 0 :]
    sys.stdout.buffer.flush()
    return True


def _ls(path: str, endpoints: str | None) -> bool:
    entries = one_shot.entries(path, endpoints)
    if entries is None:
        return False
    top = paths.normalize(path)
    sys.stdout.write("".join(printable(shown_name(entry, top), kept="\t") + "\n" for entry in entries))
    sys.stdout.flush()
    return True


def _report_error(command: str, error: BaseException) -> int:
    from raftfs_cli.terminal import output  # imports typer, but errors must look the same for all commands

    return output.cut_short(command, error)


def __getattr__(name: str) -> Any:
    """Import ``app``, the typer app with all commands, on first access."""
    if name != "app":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return import_module("raftfs_cli.dispatch").app
