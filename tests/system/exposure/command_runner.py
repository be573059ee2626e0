"""Runs many ``raftfs`` commands in one worker process, which saves the start-up time of each."""

import io
import multiprocessing
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout

from raftfs_cli.main import run

_COMMANDS_PER_WORKER = 400
"""The command is not made for this: each run wraps its callbacks again, until they exceed the recursion limit."""
_COMMAND_S_MAX = 300
CommandRunner = Callable[[list[str], dict[str, str]], tuple[int, str, str]]
"""Takes arguments and environment variables. Returns the exit code, standard output and standard error."""


def _run_captured(words: list[str], variables: dict[str, str]) -> tuple[int, str, str]:
    output = io.TextIOWrapper(io.BytesIO(), write_through=True)
    error = io.TextIOWrapper(io.BytesIO(), write_through=True)
    os.environ.update(variables)
    with redirect_stdout(output), redirect_stderr(error):
        code = run(words)
    return code, output.buffer.getvalue().decode(), error.buffer.getvalue().decode()


@contextmanager
def command_runner(home: str) -> Iterator[CommandRunner]:
    """The commands keep their saved connections and sessions in ``home``, apart from those of the user."""
    own = {"XDG_STATE_HOME": home, "XDG_CONFIG_HOME": home}
    with multiprocessing.get_context("spawn").Pool(1, maxtasksperchild=_COMMANDS_PER_WORKER) as pool:
        yield lambda words, variables: pool.apply_async(_run_captured, (words, own | variables)).get(_COMMAND_S_MAX)
        pool.close()  # the command handles SIGTERM itself, so let an idle worker exit instead
        pool.join()
