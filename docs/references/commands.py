"""The commands with their arguments and options, as ``--help`` shows them."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from typing import Any

import typer

from docs.references.markdown import docstring, join, link, table, text
from raftfs_cli.arguments import connection
from raftfs_cli.main import app
from raftfs_cli.terminal import help_text


def commands() -> str:
    """Return a section for ``raftfs`` itself, and one for each command."""
    program = typer.main.get_command(app)
    return join(_section(program, "raftfs", "##", hidden=""), *_sections(program, "raftfs", "###"))


def _sections(group: Any, above: str, level: str) -> Iterator[str]:
    for word, command in getattr(group, "commands", {}).items():
        if not command.hidden:
            yield _section(command, f"{above} {word}", level, hidden=connection.GROUP)
            yield from _sections(command, f"{above} {word}", level + "#")


def _section(command: Any, name: str, level: str, *, hidden: str) -> str:
    """Return the section for a command, without the options under the heading ``hidden``."""
    shown = [part for part in help_text.parts(command) if part.heading != hidden]
    arguments = [part for part in shown if part.heading == help_text.ARGUMENTS]
    commands = {f"{name} {word}": inner for word, inner in getattr(command, "commands", {}).items() if not inner.hidden}
    return join(
        f"{level} `{name}`",
        docstring(inspect.cleandoc(command.help or "")),
        f"```text\n{' '.join([name, *help_text.usage(command)])}\n```",
        table(
            ("argument", "description"), [(f"`{part.name}`", text(part.meaning)) for part in arguments if part.meaning]
        ),
        table(
            ("option", "description"),
            [
                (", ".join(f"`{word}`" for word in part.name.split(", ")), text(part.meaning))
                for part in shown
                if part not in arguments
            ],
        ),
        docstring(command.epilog or ""),
        table(
            ("command", "description"),
            [(link(each), text(help_text.summary(inner))) for each, inner in commands.items()],
        ),
    )
