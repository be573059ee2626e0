"""The commands with their arguments and options, as ``--help`` shows them."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from typing import Any

import typer

from docs.references.markdown import escape, join, link, render_docstring, table
from raftfs_cli.arguments import connection
from raftfs_cli.main import app
from raftfs_cli.terminal import help_text


def render_commands() -> str:
    """Return a section for ``raftfs`` itself, and one for each command."""
    program = typer.main.get_command(app)
    return join(_command_section(program, "raftfs", "##", hidden=""), *_subcommand_sections(program, "raftfs", "###"))


def _subcommand_sections(group: Any, parent_name: str, level: str) -> Iterator[str]:
    for word, command in getattr(group, "commands", {}).items():
        if not command.hidden:
            yield _command_section(command, f"{parent_name} {word}", level, hidden=connection.HEADING)
            yield from _subcommand_sections(command, f"{parent_name} {word}", level + "#")


def _command_section(command: Any, name: str, level: str, *, hidden: str) -> str:
    """Return the section for a command, without the options under the heading ``hidden``."""
    shown = [part for part in help_text.parameter_help_rows(command) if part.heading != hidden]
    arguments = [part for part in shown if part.heading == help_text.ARGUMENTS_HEADING]
    commands = {f"{name} {word}": inner for word, inner in getattr(command, "commands", {}).items() if not inner.hidden}
    return join(
        f"{level} `{name}`",
        render_docstring(inspect.cleandoc(command.help or "")),
        f"```text\n{' '.join([name, *help_text.usage_line_words(command)])}\n```",
        table(("argument", "description"), [(f"`{part.name}`", escape(part.help)) for part in arguments if part.help]),
        table(
            ("option", "description"),
            [
                (", ".join(f"`{word}`" for word in part.name.split(", ")), escape(part.help))
                for part in shown
                if part not in arguments
            ],
        ),
        render_docstring(command.epilog or ""),
        table(
            ("command", "description"),
            [(link(each), escape(help_text.summary(inner))) for each, inner in commands.items()],
        ),
    )
