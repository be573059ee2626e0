"""The commands with their options, from the same texts as ``--help``."""

import inspect
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Any

import typer

from docs.references.markdown import anchor, bullets, code_list, escape, first_paragraph, join, render_docstring, table
from raftfs_cli.arguments import connection
from raftfs_cli.dispatch import app
from raftfs_cli.terminal import help_text, help_topics
from raftfs_cli.terminal.help_text import HelpRow

ALIASES = {
    "ilm": "lifecycle",
    "mount --status": "mount status",
    "mb": "bucket create",
    "rb": "bucket delete",
    "alias": "connection",
    "remote": "connection",
}
"""The spellings that work although no help lists them, and the one to use instead of each."""

DESCRIBED_IN_FULL = frozenset(
    {
        "bucket delete",
        "cluster recover",
        "cp",
        "history-policy delete",
        "history-policy set",
        "lifecycle set",
        "mount",
        "mv",
        "put",
        "replicate promote",
        "serve",
        "trash empty",
    }
)
"""The commands that are easy to misuse from their summary alone. The others show only that."""

RUN_BY_THE_CHART = frozenset(
    {
        "csi mounter",
        "csi node",
        "csi provision",
        "kubernetes check-upgrade",
        "kubernetes prepare",
        "kubernetes update-witness",
    }
)
"""Nobody types these commands, so their options are left out."""

_SHARING_COMMANDS_MIN = 3  # an option of this many commands, or of two in one group, is described once
_OBVIOUS_ARGUMENT_WORDS_MAX = 10  # a description such as "A file or directory." adds nothing to the usage line
_LOWER_BOUND = re.compile(r" At least [01]\.")

_ALIASES_INTRODUCTION = (
    "These spellings, mostly those of other tools, work too. Every group also accepts "
    "`ls` for `list`, `info` for `show`, `add` for `create`, `edit` for `set`, and `rm`, `remove` or `revoke` for "
    "`delete`, unless it has a command of that name."
)

type SharedOptions = dict[HelpRow, str]
"""The options that several commands have, each with the group of all those commands, or "" if there is none."""


def render_commands() -> str:
    """Return an index, the options that are described once, the commands, the help topics and the aliases."""
    program = typer.main.get_command(app)
    commands = dict(_visible_commands(program))
    shared = _shared_options(commands)
    names_by_subject = defaultdict(list)
    for name in commands:
        names_by_subject[commands[name.split()[0]].rich_help_panel].append(name)
    subjects = (
        join(f"## {subject}", *(_command_section(name, commands[name], shared) for name in names))
        for subject, names in names_by_subject.items()
    )
    return join(
        bullets((subject, _links(names)) for subject, names in names_by_subject.items()),
        "## Global options",
        "These options can precede any command. The connection options and `--json` can also follow a command that "
        "uses them.",
        _option_list(help_text.parameter_help_rows(program)),
        "## Shared options",
        "A command names its shared options. They are described here, or under the command's group.",
        _option_list(row for row, group in shared.items() if not group),
        *subjects,
        *map(_topic_section, help_topics.TOPICS.values()),
        _aliases_section(),
    )


def _visible_commands(group: Any, prefix: str = "") -> Iterator[tuple[str, Any]]:
    for word, command in getattr(group, "commands", {}).items():
        if not command.hidden:
            yield prefix + word, command
            yield from _visible_commands(command, f"{prefix}{word} ")


def _links(names: Iterable[str]) -> str:
    return ", ".join(f"[`{name}`](#{anchor(f'raftfs {name}')})" for name in names if " " not in name)


def _options(name: str, command: Any) -> list[HelpRow]:
    """Return the options of a command, without the global ones."""
    if name in RUN_BY_THE_CHART:
        return []
    rows = help_text.parameter_help_rows(command)
    options = [row for row in rows if row.heading not in (help_text.ARGUMENTS_HEADING, connection.HEADING)]
    return [row._replace(heading="") for row in options if row.name != "--json"]


def _shared_options(commands: dict[str, Any]) -> SharedOptions:
    groups_by_option = defaultdict(list)
    for name, command in commands.items():
        for row in _options(name, command):
            groups_by_option[row].append(name.split()[0])
    shared: SharedOptions = {}
    described = set()
    for row, groups in sorted(groups_by_option.items(), key=lambda item: (_flag(item[0]), -len(item[1]))):
        group = groups[0] if len(set(groups)) == 1 else ""
        commands_min = 2 if group else _SHARING_COMMANDS_MIN
        if len(groups) >= commands_min and (group, _flag(row)) not in described:
            shared[row] = group
            described.add((group, _flag(row)))  # rarer meanings of the same flag stay with their commands
    return shared


def _flag(option: HelpRow) -> str:
    """Return ``--jobs`` for ``-j, --jobs N``."""
    words = option.name.replace(",", "").split()
    return next((word for word in words if word.startswith("--")), words[0])


def _option_list(rows: Iterable[HelpRow]) -> str:
    return bullets((code_list(row.name.split(", ")), escape(_LOWER_BOUND.sub("", row.help))) for row in rows)


def _command_section(name: str, command: Any, shared: SharedOptions) -> str:
    heading = f"{'####' if ' ' in name else '###'} `raftfs {name}`"
    description = inspect.cleandoc(command.help or "")
    if name not in DESCRIBED_IN_FULL:
        description = first_paragraph(description)
    if name in RUN_BY_THE_CHART:
        return join(heading, f"{render_docstring(description)} The Helm chart runs this command.")
    if hasattr(command, "commands"):
        of_group = _option_list(row for row, group in shared.items() if group == name)
        return join(heading, render_docstring(description), "Shared options:" if of_group else "", of_group)

    arguments = [row for row in help_text.parameter_help_rows(command) if row.heading == help_text.ARGUMENTS_HEADING]
    explained = [row for row in arguments if len(row.help.split()) > _OBVIOUS_ARGUMENT_WORDS_MAX]
    options = _options(name, command)
    shared_flags = [_flag(row) for row in options if row in shared]
    return join(
        heading,
        f"```text\nraftfs {name} {' '.join(row.name for row in arguments)}\n```" if arguments else "",
        render_docstring(description),
        _option_list([*explained, *(row for row in options if row not in shared)]),
        f"Shared options: {code_list(shared_flags)}." if shared_flags else "",
    )


def _topic_section(topic: help_topics.Topic) -> str:
    if topic is help_topics.EXIT_CODES:
        rows = [(code, escape(meaning)) for code, meaning in topic.rows]
    else:
        rows = [(f"`{theirs}`", f"`{ours}`") for theirs, ours in topic.rows]
    return join(f"## {topic.title}", escape(topic.introduction), table(topic.columns, rows), escape(topic.notes))


def _aliases_section() -> str:
    aliases = bullets((f"`{alias}`", f"`raftfs {spelling}`") for alias, spelling in ALIASES.items())
    return join("## Aliases", _ALIASES_INTRODUCTION, aliases)
