"""The messages, error codes and exit codes on the Troubleshooting page are those of the product."""

import ast
import inspect
import re

from raftfs import errors
from raftfs_cli.terminal import exit_codes
from tests.support.repository import ROOT

PAGE = (ROOT / "docs" / "operations" / "troubleshooting.md").read_text(encoding="utf-8")


def strings_in(source: str) -> list[str]:
    """Return the string literals of a module, except docstrings."""
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    constants = [node for node in nodes if isinstance(node, ast.Constant) and node not in docstrings]
    return [node.value for node in constants if isinstance(node.value, str)]


def test_quoted_messages_occur_in_the_source() -> None:
    """The page writes a message of raftfs as code in double quotes."""
    quoted = re.findall(r'"`([^`]+)`"', PAGE)
    assert len(quoted) >= 10
    files = [file for file in (ROOT / "raftfs").rglob("*.py") if ROOT / "raftfs/testing" not in file.parents]
    sources = [file.read_text(encoding="utf-8") for file in files]

    def is_message(fragment: str) -> bool:
        words = re.findall(r"\w+", fragment)
        candidates = (source for source in sources if all(word in source for word in words))  # parsing is slow
        return any(fragment in text for source in candidates for text in strings_in(source))

    assert [fragment for fragment in quoted if not is_message(fragment)] == []


def test_docstrings_and_comments_are_not_messages() -> None:
    assert strings_in('"""docstring"""\nprint("a " f"message{1}")  # comment') == ["a message"]


def test_error_codes_have_the_documented_status() -> None:
    section = PAGE[PAGE.index("## Error codes") : PAGE.index("## Server exit codes")]
    shown = {(code, int(status)) for code, status in re.findall(r"`(\w+)` \((\d{3})\)", section)}
    kinds = [kind for _, kind in inspect.getmembers(errors, inspect.isclass) if issubclass(kind, errors.RaftfsError)]
    assert shown
    assert shown <= {(kind.code, kind.status) for kind in kinds}


def test_exit_codes_that_need_an_operator_have_a_remedy() -> None:
    assert {int(code) for code in re.findall(r"^\| (\d+) \|", PAGE, re.MULTILINE)} >= {*exit_codes.NO_RESTART_CODES}
