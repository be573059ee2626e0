"""Reads a page of the manual as its readers see it: with the shipped files that it includes."""

import re
from pathlib import Path
from typing import Final

_INCLUDE: Final = re.compile(r"^:::\{literalinclude\} (?P<file>\S+)\n:language: (?P<language>\w+)\n:::$", re.MULTILINE)


def read_with_includes(page: Path) -> str:
    """Return the page's Markdown, with a fenced code block in place of each directive that includes a whole file."""

    def code_block(directive: re.Match[str]) -> str:
        text = (page.parent / directive["file"]).read_text(encoding="utf-8")
        return f"```{directive['language']}\n{text}```"

    return _INCLUDE.sub(code_block, page.read_text(encoding="utf-8"))
