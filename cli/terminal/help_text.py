"""Formats ``--help`` in two columns for an 80-column terminal. The command reference is built from the same rows.

Typer's own formatter leaves too little width for the descriptions.
"""

import inspect
import textwrap
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import NoneType, UnionType
from typing import Any, Final, Literal, NamedTuple, Union, get_args, get_origin

from typer.core import TyperCommand, TyperGroup, TyperOption

from raftfs_cli.terminal import exit_codes, output
from raftfs_cli.terminal.help_topics import Topic

ARGUMENTS_HEADING: Final = "Arguments"
_NAME_COLUMN_MAX: Final = 36  # a longer name gets its own line, so that the descriptions keep enough space
_PLACEHOLDERS: Final = {int: "N", float: "N", str: "TEXT", Path: "PATH"}


class HelpRow(NamedTuple):
    """One row of a help table: a name such as ``-e, --endpoint URL``, its description, and the table's heading."""

    heading: str
    name: str
    help: str


class _CompactHelpMixin:
    """Replaces typer's help, whose type column leaves too little space for the descriptions."""

    def format_help(self, ctx: Any, formatter: Any) -> None:
        command: Any = self
        blocks = [
            _wrap(" ".join([ctx.command_path, *usage_line_words(command)]), formatter.width, "Usage: "),
            *_wrap_paragraphs(inspect.cleandoc(command.help or ""), formatter.width),
            *_format_help_tables(_subcommand_help_rows(command), formatter.width),
            *_format_help_tables(
                (part for part in parameter_help_rows(command, command.get_params(ctx)) if part.help), formatter.width
            ),
            *_wrap_paragraphs(command.epilog or "", formatter.width),
        ]
        formatter.write("\n\n".join(blocks) + "\n")


GIVEN_OPTIONS_KEY: Final = "raftfs.given_options"  # in ``Context.meta``, which all levels of a command share
RAW_ARGS_KEY: Final = "raftfs.words"
"""The key in ``ctx.meta`` for a command's unparsed arguments, needed by options whose order matters."""


def _reject_repeated_options(command: Any, ctx: Any, args: list[str]) -> None:
    """Fail if the parser would drop a value. The connection options are accepted before and after each word of a
    command, and only the last of these places would count, even for an option that takes a list."""
    if ctx.resilient_parsing:
        return
    _, _, given = command.make_parser(ctx).parse_args([*args])
    earlier = ctx.meta.setdefault(GIVEN_OPTIONS_KEY, set())
    for option, count in Counter(given).items():
        if not isinstance(option, TyperOption) or (option.is_flag and not option.secondary_opts):
            continue
        names = " / ".join([*option.opts, *option.secondary_opts])
        if count > 1 and not option.multiple:
            ctx.fail(f"{names} is given more than once, but takes a single value")
        identity = (option.name, option.rich_help_panel)  # a command's own option may be named like a connection option
        if identity in earlier:
            ctx.fail(f"{names} is given both before and after the command")
        earlier.add(identity)


class CliCommand(_CompactHelpMixin, TyperCommand):
    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        _reject_repeated_options(self, ctx, args)
        ctx.meta[RAW_ARGS_KEY] = [*args]
        return super().parse_args(ctx, args)


class CliGroup(_CompactHelpMixin, TyperGroup):
    """A command group that prints its help if no subcommand is given."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        if not args and not ctx.resilient_parsing:
            output.print_lines(*ctx.get_help().splitlines())
            ctx.exit(exit_codes.USAGE)
        _reject_repeated_options(self, ctx, args)
        return super().parse_args(ctx, args)


def format_command_list(ctx: Any, *, without: str) -> str:
    """Return all commands of a group, and its options except those under the heading ``without``."""
    width = ctx.make_formatter().width
    options = [row for row in parameter_help_rows(ctx.command, ctx.command.get_params(ctx)) if row.heading != without]
    commands = _format_help_tables(_subcommand_help_rows(ctx.command), width)
    return "\n\n".join([*commands, *_format_help_tables(options, width)])


def format_options(ctx: Any, *, heading: str) -> str:
    """Return the options under one heading, which every command accepts."""
    title = f"{heading} options of every command"
    rows = [row._replace(heading=title) for row in parameter_help_rows(ctx.command) if row.heading == heading]
    return "\n\n".join(_format_help_tables(rows, ctx.make_formatter().width))


def format_topic(ctx: Any, topic: Topic) -> str:
    width = ctx.make_formatter().width
    table = _format_help_tables((HelpRow(topic.title, *row) for row in topic.rows), width)
    blocks = [*_wrap_paragraphs(topic.introduction, width), *table, *_wrap_paragraphs(topic.notes, width)]
    return "\n\n".join(blocks)


def usage_line_words(command: Any) -> list[str]:
    arguments = [part.name for part in parameter_help_rows(command) if part.heading == ARGUMENTS_HEADING]
    return ["[OPTIONS]", *arguments, *(["COMMAND"] if hasattr(command, "commands") else [])]


def summary(command: Any) -> str:
    return " ".join(inspect.cleandoc(command.help or "").partition("\n\n")[0].split())


def parameter_help_rows(command: Any, parameters: Iterable[Any] | None = None) -> Iterator[HelpRow]:
    """Yield a row for each visible argument and option. By default, omit those added by typer, such as --help."""
    declared = inspect.signature(command.callback, eval_str=True).parameters if command.callback else {}
    for each in command.params if parameters is None else parameters:
        known = declared.get(each.name)
        if each.hidden or (known is None and parameters is None):
            continue
        if each.param_type_name == "argument":
            yield HelpRow(ARGUMENTS_HEADING, _argument_label(each), _parameter_help_text(each, known))
        else:
            yield HelpRow(
                _help_section_heading(each, "Options"), _option_label(each, known), _parameter_help_text(each, known)
            )


def _subcommand_help_rows(group: Any) -> Iterator[HelpRow]:
    for command in getattr(group, "commands", {}).values():
        if not command.hidden:
            yield HelpRow(_help_section_heading(command, "Commands"), command.name, summary(command))


def _wrap_paragraphs(text: str, width: int) -> list[str]:
    """Wrap each paragraph, except indented ones, which are examples and tables."""
    paragraphs = text.split("\n\n") if text else []
    return [part if part.startswith("    ") else _wrap(part, width, "  ", "  ") for part in paragraphs]


def _format_help_tables(shown: Iterable[HelpRow], width: int) -> list[str]:
    """Return one table per heading, all with the same column widths."""
    tables: dict[str, list[HelpRow]] = {}
    for part in shown:
        tables.setdefault(part.heading, []).append(part)
    lengths = [len(row.name) for rows in tables.values() for row in rows]
    column = max((length for length in lengths if length <= _NAME_COLUMN_MAX), default=0)
    return [
        "\n".join([f"{heading}:", *(_format_help_row(row, column, width) for row in rows)])
        for heading, rows in tables.items()
    ]


def _format_help_row(row: HelpRow, column: int, width: int) -> str:
    indent = " " * (column + 4)
    if len(row.name) > column:
        return f"  {row.name}\n{_wrap(row.help, width, indent, indent)}"
    return _wrap(row.help, width, f"  {row.name:{column}}  ", indent)


def _wrap(text: str, width: int, start: str, later: str = "    ") -> str:
    """Wrap between words, and never inside an option name."""
    return textwrap.fill(
        text, width, initial_indent=start, subsequent_indent=later, break_on_hyphens=False, break_long_words=False
    )


def _help_section_heading(shown: Any, default: str) -> str:
    return getattr(shown, "rich_help_panel", None) or default


def _argument_label(argument: Any) -> str:
    name = str(argument.metavar or argument.name.upper())
    if " " in name:  # a metavar for several arguments already shows how often each may occur
        return name
    if argument.nargs == -1 and "..." not in name:
        name += "..."
    return name if argument.required or name.startswith("[") else f"[{name}]"


def _option_label(option: Any, declared: inspect.Parameter | None) -> str:
    """Return all names of an option, short ones first, with the placeholder for its value."""
    names = sorted(option.opts, key=lambda name: name.startswith("--")) + option.secondary_opts
    value = "" if option.is_flag or declared is None else f" {option.metavar or _option_metavar(declared)}"
    return ", ".join(names) + value


def _option_metavar(declared: inspect.Parameter) -> str:
    """Return the placeholder for an option's value: ``TEXT`` for ``Annotated[list[str] | None, ...]``."""
    kind = get_args(declared.annotation)[0]
    if get_origin(kind) in (Union, UnionType):
        kind = next(each for each in get_args(kind) if each is not NoneType)
    kind = get_args(kind)[0] if get_origin(kind) is list else kind
    return "|".join(get_args(kind)) if get_origin(kind) is Literal else _PLACEHOLDERS[kind]


def _parameter_help_text(parameter: Any, declared: inspect.Parameter | None) -> str:
    if declared is None:
        return str(parameter.help)
    info, default = get_args(declared.annotation)[1], declared.default
    known = [info.help] if info.help else []
    limits = [f"{limit:,}".removesuffix(".0") for limit in (info.min, info.max) if limit is not None]
    if limits:
        known.append(f"{' to '.join(limits)}." if len(limits) == 2 else f"At least {limits[0]}.")
    if info.show_default and default not in (inspect.Parameter.empty, None, False, ""):
        shown = parameter.opts[0] if default is True else f"{default:g}" if isinstance(default, float) else default
        known.append(f"Default: `{shown}`.")
    return " ".join(known)
