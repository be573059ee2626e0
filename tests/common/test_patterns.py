"""Patterns select the same names as in bash."""

import os
import subprocess
from pathlib import Path

import pytest

from raftfs.common.patterns import GlobMatcher, escape, starting_with
from raftfs.errors import InvalidRequest

NAMES = [
    ".hidden",
    "keep",
    "Keep",
    "old",
    "7up",
    "^",
    "!",
    "-",
    "]",
    "[k]",
    "a*",
    "ab",
    "a\\b",
    "a b",
    "a\nb",
    "a\\[1]",
]


def select(pattern: str) -> set[str]:
    matcher = GlobMatcher(pattern)
    return {name for name in NAMES if matcher.matches([name])}


@pytest.mark.parametrize(
    "pattern",
    [
        "*", "?", "a?b", "[^k]*", "[!k]*", "[k^]*", "[]]", "[!]]", "[a-l]*", "[-k]*", "[[]*", "[[:digit:]]*",
        "[![:lower:]]*", "[[:upper:][:digit:]]*", "*[[:space:]]*", "[[:punct:]]", r"a\*", r"*\\*", r"\[k\]", r"[\]!]",
    ],
)  # fmt: skip
def test_pattern_selects_the_same_names_as_in_bash(pattern: str, tmp_path: Path) -> None:
    for name in NAMES:
        (tmp_path / name).touch()
    command = ["bash", "-O", "dotglob", "-c", f"printf '%s\\0' {pattern}"]
    listed = subprocess.check_output(command, cwd=tmp_path, env={"PATH": os.environ["PATH"], "LC_ALL": "C"}, text=True)
    assert select(pattern) == set(listed.split("\0")[:-1])


@pytest.mark.parametrize("name", NAMES)
def test_escaped_name_is_taken_literally(name: str) -> None:
    assert select(escape(name)) == {name}
    assert select(starting_with(name)) == {other for other in NAMES if other.startswith(name)}


@pytest.mark.parametrize("pattern", ["[[:digits:]]*", "[![:Upper:]]", "[a[=e=]]", "[[.a.]]", "*\\"])
def test_pattern_that_would_be_misread_is_rejected(pattern: str) -> None:
    with pytest.raises(InvalidRequest, match="the pattern"):
        GlobMatcher(pattern)
