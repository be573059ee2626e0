"""Parses a command line with the real parser, but runs no command.

As a program, it reads a JSON list of command lines and prints what each one means. It imports nothing from ``tests``,
so that it can run with the code of an earlier release.
"""

import json
import re
import sys
from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any, NamedTuple

import typer

from raftfs_cli.arguments import connection
from raftfs_cli.dispatch import app
from raftfs_cli.terminal import help_text, output

_PLACEHOLDER = re.compile(r"[A-Z]{2}|\b[A-Z]\b|[$*{]|\.\.\.")


class Rejected(Exception):
    """The parser does not accept the command line."""


class Step(NamedTuple):
    """The part of a command line that belongs to one command: to ``raftfs`` itself, to a group, or to a verb."""

    name: str
    command: Any
    words: list[str]
    given: dict[str, Any]  # the text of each option and argument that is present, by the name of its parameter
    values: dict[str, Any]  # the same after conversion; None if the text is invalid
    is_alias: bool


@cache
def program() -> Any:
    return typer.main.get_command(app)


def parse(words: Sequence[str], *, is_complete: bool) -> list[Step]:
    """Raise Rejected for an unknown command or option, an invalid value, or a surplus or missing argument. A word in
    capitals stands for any value or command, and an incomplete line may lack arguments and its last value."""
    try:
        steps = list(_steps([*words], is_complete))
    finally:
        connection.clear_recorded_options()
        output.set_json_mode(False)
    for step in steps:
        _check_values(step, is_complete)
    return steps


def _steps(words: list[str], is_complete: bool) -> Iterator[Step]:
    name = "raftfs"
    command = program()
    # The root's own options are not processed, because some of them act at once, such as --install-completion.
    context = command.context_class(command, info_name=name, **command.context_settings)
    is_alias = False
    while True:
        given, rest = _split(context, words, is_complete)
        is_group = hasattr(context.command, "commands")
        own_words = words[: len(words) - len(rest)] if is_group else words
        yield Step(name, context.command, own_words, given, context.params, is_alias)
        if not rest or (rest == ["VALUE"] and not is_complete):  # an f-string may insert options
            return
        if not is_group:
            raise Rejected(f"surplus arguments {rest}")
        name, *words = rest
        if name.isupper():
            return
        group = context.command
        command = group.get_command(context, name)
        if command is None:
            raise Rejected(f"unknown command {name!r}")
        context = command.make_context(name, [*words], context, resilient_parsing=True)
        is_alias = command.hidden or name not in group.commands or context.command is not command


def _split(context: Any, words: list[str], is_complete: bool) -> tuple[dict[str, Any], list[str]]:
    """Return the texts of the command's parameters, and the words that remain."""
    context.resilient_parsing = False
    try:
        given, rest, order = context.command.make_parser(context).parse_args([*words])
    except Exception as error:  # the classes of typer's errors differ between its releases
        if not is_complete and type(error).__name__ == "BadOptionUsage":
            return _split(context, [*words, "VALUE"], is_complete=True)
        raise Rejected(str(error)) from error
    for option in order:
        if order.count(option) > 1 and not (option.multiple or option.is_flag):
            raise Rejected(f"{option.opts[0]} is repeated")
    return {
        name: text for name, text in given.items() if isinstance(text, str | int | list | tuple) and text != ()
    }, rest


def _check_values(step: Step, is_complete: bool) -> None:
    if "help" in step.given:
        return
    for parameter in step.command.params:
        text = step.given.get(parameter.name)
        if text is None:
            if parameter.required and is_complete:
                raise Rejected(f"{parameter.opts[0]} is missing")
        elif step.values.get(parameter.name, "") is None and not _PLACEHOLDER.search(str(text)):
            raise Rejected(f"invalid value {text!r} for {parameter.opts[0]}")


def aliases(steps: list[Step]) -> Iterator[str]:
    """Yield the commands and options of a parsed line that work, but that no help lists."""
    global_options = {name for option in program().params for name in (*option.opts, *option.secondary_opts)}
    for step in steps:
        if step.is_alias:
            yield step.name
        labels = " ".join(row.name for row in help_text.parameter_help_rows(step.command))
        listed = global_options | {*labels.replace(",", " ").split()}
        typed = {word.partition("=")[0] for word in step.words}
        for parameter in step.command.params:
            if parameter.param_type_name == "option" and parameter.name in step.given:
                yield from typed & {*parameter.opts} - listed


def meaning(words: Sequence[str], *, is_complete: bool) -> dict[str, Any]:
    """Describe what a line would do: the function that it calls, and the value of each option and argument."""
    try:
        steps = parse(words, is_complete=is_complete)
    except Rejected as error:
        return {"rejected": str(error)}
    last = steps[-1].command
    described: dict[str, Any] = {"commands": [step.name for step in steps]}
    if not hasattr(last, "commands"):
        described["function"] = last.callback.__name__
    for step in steps:
        typed = {word.partition("=")[0] for word in step.words}
        for parameter in step.command.params:
            if parameter.name in step.given:
                spellings = [name for name in parameter.opts if name in typed and name.startswith("-")]
                label = spellings[0] if spellings else parameter.name
                values = (step.given[parameter.name], step.values.get(parameter.name))
                described[f"{step.name} {label}"] = repr(tuple(map(_unwrap_single, values)))
    return described


def _unwrap_single(value: Any) -> Any:
    """An option that has become repeatable means the same when it is given once."""
    return value[0] if isinstance(value, list) and len(value) == 1 else value


if __name__ == "__main__":
    json.dump([meaning(words, is_complete=is_complete) for words, is_complete in json.load(sys.stdin)], sys.stdout)
