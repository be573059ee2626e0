"""Print the manual page raftfs(1) in roff format. It is generated from the same text as ``--help``."""

import inspect
import re
import sys
from collections.abc import Iterator
from typing import Any

import typer

import raftfs
from raftfs_cli.arguments import connection
from raftfs_cli.dispatch import app
from raftfs_cli.terminal import help_text, help_topics

_ESCAPES = {"\\": r"\e", "-": r"\-", "'": r"\(aq", "`": r"\(ga", '"': r"\(dq", "~": r"\(ti", "^": r"\(ha"}


def render_page() -> str:
    """Return the manual page, with a subsection for every command."""
    program = typer.main.get_command(app)
    lines = [
        f'.TH RAFTFS 1 "" "raftfs {raftfs.__version__}" "User Commands"',
        ".nr HY 0",  # no hyphenation, which would split the names of options
        ".nh",
        ".ad l",
        ".SH NAME",
        r"raftfs \- replicated, strongly consistent file store",
        ".SH SYNOPSIS",
        _roff_line(f"`raftfs` {' '.join(help_text.usage_line_words(program))}"),
        ".SH DESCRIPTION",
        *_render_paragraphs(inspect.cleandoc(program.help or "")),
        ".SH OPTIONS",
        *_render_parameters(program, hidden=""),
        ".SH COMMANDS",
        *_render_commands(program, "raftfs"),
        ".SH EXIT STATUS",
        *_render_exit_codes(),
        ".SH FILES",
        ".TP",
        _roff_line("`$XDG_CONFIG_HOME/raftfs/connections.toml`"),
        _roff_line("The connections saved by `raftfs connection create`. The variable defaults to ~/.config."),
        ".TP",
        _roff_line("`/etc/raftfs/node.toml`, `/etc/raftfs/frontend.toml`"),
        _roff_line("Configuration of the services raftfs-node and raftfs-frontend."),
        ".TP",
        _roff_line("`/usr/share/doc/raftfs/examples`"),
        "Example configuration files for a cluster of three nodes.",
    ]
    return "\n".join(lines) + "\n"


def _render_commands(group: Any, parent_name: str) -> Iterator[str]:
    """Yield a subsection for each command. The connection options are listed only once, under OPTIONS."""
    for word, command in getattr(group, "commands", {}).items():
        if command.hidden:
            continue
        name = f"{parent_name} {word}"
        yield f".SS {_escape(name)}"
        yield _roff_line(f"`{name}` {' '.join(help_text.usage_line_words(command))}")
        yield from _render_paragraphs(inspect.cleandoc(command.help or ""))
        yield from _render_parameters(command, hidden=connection.HEADING)
        yield from _render_paragraphs(command.epilog or "")
        yield from _render_commands(command, name)


def _render_exit_codes() -> Iterator[str]:
    for code, meaning in help_topics.EXIT_CODES.rows:
        yield from (".TP", _roff_line(f"`{code}`"), _roff_line(meaning))
    yield from _render_paragraphs(help_topics.EXIT_CODES.notes)


def _render_parameters(command: Any, *, hidden: str) -> Iterator[str]:
    for part in help_text.parameter_help_rows(command):
        if part.help and part.heading != hidden:
            yield from (".TP", _roff_line(f"`{part.name}`"), _roff_line(part.help))


def _render_paragraphs(text: str) -> Iterator[str]:
    """Yield filled paragraphs. Indented ones are examples or tables, and keep their line breaks."""
    for paragraph in filter(None, text.split("\n\n")):
        yield ".PP"
        if paragraph.startswith("    "):
            yield from (".EX", *(r"\&" + _escape(line) for line in paragraph.splitlines()), ".EE")
        else:
            yield _roff_line(paragraph)


def _roff_line(text: str) -> str:
    """Return one line of roff, with text in backticks set in bold."""
    pieces = re.split(r"`+([^`]+)`+", " ".join(text.split()))
    return r"\&" + "".join(rf"\fB{_escape(each)}\fR" if i % 2 else _escape(each) for i, each in enumerate(pieces))


def _escape(text: str) -> str:
    """Keep roff from interpreting characters or replacing them with typographic ones, which a shell would reject."""
    return "".join(_ESCAPES.get(each, each) if each.isascii() else rf"\[u{ord(each):04X}]" for each in text)


if __name__ == "__main__":
    sys.stdout.write(render_page())
