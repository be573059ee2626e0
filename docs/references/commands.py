"""The commands with their arguments and options, as ``--help`` shows them."""

import inspect
from collections.abc import Iterator
from typing import Any

import typer

from docs.references.markdown import escape, join, link, render_docstring, table
from raftfs_cli.arguments import connection
from raftfs_cli.dispatch import app
from raftfs_cli.terminal import help_text, help_topics

ALIASES = {
    "ilm": "lifecycle",
    "mount --status": "mount status",
    "mb": "bucket create",
    "rb": "bucket delete",
    "alias": "connection",
    "remote": "connection",
}
"""The spellings that work although no help lists them, and the one to use instead of each."""

_ALIASES_INTRODUCTION = (
    "These spellings, mostly those of other tools, work too. Every group also accepts "
    "`ls` for `list`, `info` for `show`, `add` for `create`, `edit` for `set`, and `rm`, `remove` or `revoke` for "
    "`delete`, unless it has a command of that name."
)


def render_commands() -> str:
    """Return a section for ``raftfs`` itself, one for each command and help topic, and the table of aliases."""
    program = typer.main.get_command(app)
    return join(
        _command_section(program, "raftfs", "##", hidden=""),
        *_subcommand_sections(program, "raftfs", "###"),
        *map(_topic_section, help_topics.TOPICS.values()),
        _aliases_section(),
    )


def _topic_section(topic: help_topics.Topic) -> str:
    if topic is help_topics.EXIT_CODES:
        rows = [(code, escape(meaning)) for code, meaning in topic.rows]
    else:
        rows = [(f"`{theirs}`", f"`{ours}`") for theirs, ours in topic.rows]
    return join(f"## {topic.title}", escape(topic.introduction), table(topic.columns, rows), escape(topic.notes))


def _aliases_section() -> str:
    aliases_by_spelling: dict[str, list[str]] = {}
    for alias, spelling in ALIASES.items():
        aliases_by_spelling.setdefault(spelling, []).append(f"`{alias}`")
    rows = [(", ".join(aliases), f"`raftfs {spelling}`") for spelling, aliases in aliases_by_spelling.items()]
    return join("## Aliases", _ALIASES_INTRODUCTION, table(("alias", "command"), rows))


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
