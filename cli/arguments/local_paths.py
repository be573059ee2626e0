"""Arguments that are local paths. Each is checked as it was typed, because a ``Path`` loses both the second slash of a
URL and the ``./`` that makes a name literal. On Windows, this also does what a Unix shell would have done."""

import functools
import inspect
import os
from collections.abc import Callable
from copy import copy
from pathlib import Path
from typing import Annotated, Any, Final, get_args

from raftfs.common.disk import remote_spellings, windows_paths
from raftfs.common.redaction import redact
from raftfs_cli.arguments.amounts import parsing_option

CONNECTIONS_ADVICE: Final = "`raftfs connection list` shows the names that can start a path in a store"
"""For commands that also accept ``NAME:/PATH``, where a remote spelling is probably a misspelled name."""


def parse_source(word: str, advice: str = "") -> str:
    """Return a local path that is only read. Raises InvalidPath if it looks remote. An existing one is accepted unless
    it is a URL, because a shell expands ``*`` to names without ``./``."""
    word = windows_paths.expand_home(word)
    if remote_spellings.is_url(word) or not os.path.lexists(word):
        remote_spellings.require_local(word, advice)
    return word


def parse_sources(words: list[str], advice: str = "") -> list[str]:
    """Like ``parse_source``, for an argument that takes several paths. Also raises FileNotFoundError."""
    return [path for word in words for path in windows_paths.expand_wildcards(parse_source(word, advice))]


def parse_destination(word: str, advice: str = "") -> Path:
    """Return a local path that is written. Raises InvalidPath if it looks remote."""
    return remote_spellings.require_local(windows_paths.expand_home(word), advice)


def with_checked_paths(command: Any) -> Callable[..., None]:
    """Make a command reject a remote location in each parameter of type Path, and in each one that is shown as FILE.
    A parameter with its own ``parser`` is left to that."""
    signature = inspect.signature(command, eval_str=True)
    parameters = [_with_parser(one) for one in signature.parameters.values()]

    @functools.wraps(command)
    def run(**given: Any) -> None:
        if "token" in given:
            given["token"] = redact(given["token"])
        command(**given)

    run.__signature__ = signature.replace(parameters=parameters)  # type: ignore[attr-defined]
    run.__annotations__ = {one.name: one.annotation for one in parameters}
    return run


def _with_parser(parameter: inspect.Parameter) -> inspect.Parameter:
    if not get_args(parameter.annotation):  # typer's context
        return parameter
    kind, declaration = get_args(parameter.annotation)
    if declaration.parser is not None:
        return parameter
    declaration = copy(declaration)
    if _is_or_contains_path(kind):
        declaration.parser = _parse_path
    elif declaration.metavar in ("FILE", "[FILE]"):
        declaration.parser = _parse_input_file
    return parameter.replace(annotation=Annotated[kind, declaration])


def _is_or_contains_path(kind: Any) -> bool:
    return kind is Path or any(map(_is_or_contains_path, get_args(kind)))


def _parse_path(given: str | Path) -> Path:
    word = str(given)  # a default is a Path already
    if os.path.isfile(word):  # an input; no command overwrites a file that such a parameter names
        return Path(_parse_input_file(word))
    with parsing_option():
        return parse_destination(word)


def _parse_input_file(word: str) -> str:
    with parsing_option():
        return parse_source(word)
