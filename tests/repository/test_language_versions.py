"""Every file that names the version of Python agrees with ``.python-version``."""

import re

import pytest

from tests.support.repository import ROOT

PYTHON = (ROOT / ".python-version").read_text().strip()

MINOR_VERSIONS = [
    ("pyproject.toml", r'requires-python = ">=3\.(\d+)"'),
    ("pyproject.toml", r'\ntarget-version = "py3(\d+)"'),
    ("pyproject.toml", r'python_version = "3\.(\d+)"'),
    ("deploy/client/pyproject.toml", r'requires-python = ">=3\.(\d+)"'),
    ("deploy/containers/Containerfile", r"python:3\.(\d+)"),
    ("deploy/python/packages.txt", r"\npython=+3\.(\d+)"),
    ("scripts/environment.py", r"PYTHON_MIN = \(3, (\d+)\)"),
    ("tox.ini", r"\bpy3(\d+)"),
    ("README.md", r"Python 3\.(\d+)"),
    ("CONTRIBUTING.md", r"Python 3\.(\d+)"),
    ("docs/getting-started/install.md", r"[Pp]ython[ =-]?3\.(\d+)"),
    ("docs/reference/platforms.md", r"\| Python \| 3\.(\d+)"),
]


@pytest.mark.parametrize(("file", "pattern"), MINOR_VERSIONS)
def test_file_names_the_required_python(file: str, pattern: str) -> None:
    assert {f"3.{minor}" for minor in re.findall(pattern, (ROOT / file).read_text())} == {PYTHON}
