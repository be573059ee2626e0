"""Helpers that generate Markdown which renders the same on a code host and in Sphinx."""

import re
from collections.abc import Iterable, Sequence

_CODE = re.compile(r"(`[^`]*`)")
_OPTION = re.compile(r"(?<![\w-])--[a-z][a-z0-9-]*")  # set as code: some hosts turn two hyphens into a dash
_SPECIAL = re.compile(r"[*<\[\]$~\\]|(?<!\w)_|_(?!\w)")


def escape(words: str) -> str:
    """Escape plain text for Markdown. Text in backticks stays code."""
    parts = _CODE.split(words.replace("``", "`"))
    return "".join(
        part if part.startswith("`") else _OPTION.sub(r"`\g<0>`", _SPECIAL.sub(r"\\\g<0>", part)) for part in parts
    )


def render_docstring(words: str) -> str:
    """Convert a docstring to Markdown, preserving its lists and indented examples."""
    paragraphs = words.split("\n\n")
    return "\n\n".join(part if part.startswith("    ") else escape(part).replace("::", ":") for part in paragraphs)


def table(headers: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table whose cells are Markdown, or an empty string if there are no rows."""
    lines = [_row(cell.replace("|", r"\|") for cell in row) for row in rows]
    return "\n".join([_row(headers), _row(["---"] * len(headers)), *lines]) if lines else ""


def _row(cells: Iterable[str]) -> str:
    return f"| {' | '.join(' '.join(cell.split()) for cell in cells)} |"


def join(*blocks: str) -> str:
    """Join the non-empty blocks of text with blank lines."""
    return "\n\n".join(block for block in blocks if block)


def anchor(heading: str) -> str:
    """Return the anchor that code hosts and Sphinx give a heading."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def link(heading: str, page: str = "") -> str:
    return f"[`{heading}`]({page}#{anchor(heading)})"


def bullets(items: Iterable[tuple[str, str]]) -> str:
    """Return a list of terms, each with its description if it has one. Both are Markdown."""
    return "\n".join(f"- {term}: {' '.join(words.split())}" if words else f"- {term}" for term, words in items)


def code_list(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def first_paragraph(words: str) -> str:
    return words.partition("\n\n")[0]
