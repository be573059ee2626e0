"""The examples in the manual's pages on Kubernetes, so that the test runs what users are told to run."""

import re
from pathlib import Path
from typing import Final

from tests.support.included_files import read_with_includes
from tests.support.repository import ROOT

_PAGES: Final = "docs/*/kubernetes*.md"


def example(heading: str, containing: str, page: str = _PAGES, clone: Path = ROOT) -> str:
    """Return the first code block with the text ``containing`` in the section ``heading``. May raise LookupError."""
    for path in sorted(clone.glob(page)):
        section = read_with_includes(path).partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
        for block in re.findall(r"^```\w+\n(.*?)^```$", section, flags=re.MULTILINE | re.DOTALL):
            if containing in block:
                return block
    raise LookupError(f"{page} has no example with {containing!r} in the section {heading!r}")
