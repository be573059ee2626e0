"""The Python examples of the README and the manual pass ``mypy --strict``, as a reader's own project may require."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.docs.conftest import code_blocks
from tests.support.repository import ROOT

GENERATED = re.compile(r"<!-- made by .*?<!-- end of .*?-->", re.DOTALL)
CONFIG = """
[mypy]
strict = True
mypy_path = {root}
follow_imports = silent
untyped_calls_exclude = dask
# Third-party packages that have no type information, or that the development environment does not install.
[mypy-boto3.*,botocore.*,dask.*,deltalake.*,duckdb.*,fsspec.*,gunicorn.*,numpy.*,obstore.*,pandas.*,polars.*,pyarrow.*,upath.*,xarray.*,zarr.*]
ignore_missing_imports = True
"""


def extract_python(page: str) -> str:
    """Return the Python blocks of a page as one module, in which each line has the number that it has in the page."""
    written = GENERATED.sub(lambda found: "\n" * found[0].count("\n"), page)
    source = ""
    for block in code_blocks(written):
        if block.language == "python":
            source += "\n" * (block.line - 1 - source.count("\n")) + block.text
    return source


def test_blocks_keep_their_line_numbers_and_generated_parts_are_left_out() -> None:
    page = "```python\na = 1\n```\n<!-- made by x: y -->\n```python\nb\n```\n<!-- end of y -->\n```python\nc = a\n```\n"
    assert extract_python(page) == "\na = 1" + "\n" * 8 + "c = a\n"


@pytest.mark.cluster
def test_all_python_examples_pass_strict_type_checking(tmp_path: Path) -> None:
    pages: dict[str, str] = {}
    for page in [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]:
        if source := extract_python(page.read_text(encoding="utf-8")):
            module = f"page_{len(pages)}.py"
            pages[module] = str(page.relative_to(ROOT))
            (tmp_path / module).write_text(source, encoding="utf-8")
    assert len(pages) >= 5
    programs = sorted((ROOT / "docs/examples").rglob("*.py"))
    (tmp_path / "mypy.ini").write_text(CONFIG.format(root=ROOT), encoding="utf-8")
    command = [sys.executable, "-m", "mypy", "--config-file", "mypy.ini", *pages, *programs]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, re.sub(r"page_\d+\.py", lambda found: pages[found[0]], done.stdout + done.stderr)
