"""The paths, modules and identifiers that the pages for contributors name in backticks or diagrams exist."""

import ast
import fnmatch
import re
from collections import defaultdict
from functools import cache
from pathlib import Path

import pytest

from tests.support.repository import ROOT

PAGES = [ROOT / "CONTRIBUTING.md", ROOT / "tests" / "README.md", *sorted((ROOT / "docs" / "design").glob("*.md"))]
CODE_DIRS = ("bench", "cli", "deploy", "docs/references", "raftfs", "scripts", "tests")

DATA_PATHS = {"chunks/trimmed/", "journal/begun", "journal/term", "quarantine/", "snapshot/", "trimmed/", "unfinished/"}
"""Paths in a data directory or a backup."""

FOREIGN_NAMES = {
    "Authorization",
    "EventSource",
    "ExitStack",
    "GeneratorExit",
    "Host",
    "IPAddressDeny",
    "O_TMPFILE",
    "Origin",
    "Put",
    "PySyncObj",
    "SO_REUSEPORT",
    "StatefulSet",
    "SystemExit",
    "TypeError",
    "VOLUME_MOUNT_GROUP",
    "XMLHttpRequest",
    "xRead",
}
"""Names that belong to other software or to a protocol."""


@cache
def code_files() -> list[Path]:
    found = (path for name in CODE_DIRS for path in (ROOT / name).rglob("*"))
    return [path for path in found if "__pycache__" not in path.parts and path != Path(__file__)]


@cache
def path_suffixes() -> set[str]:
    """Return every way to name a file or directory: ``a/b.py``, ``b.py`` and so on."""
    paths = [path.relative_to(ROOT).parts for path in (*code_files(), *ROOT.iterdir())]
    return {"/".join(parts[start:]) for parts in paths for start in range(len(parts))}


@cache
def source() -> str:
    """Return all Python and JavaScript code, without the docstrings and comments that could keep an old name alive."""
    texts = [path.read_text(encoding="utf-8") for path in code_files() if path.suffix in (".py", ".js")]
    prose = re.compile(r'^ *""".*?"""|(?<!\S)# [^\n]*|(""".*?""")', re.MULTILINE | re.DOTALL)  # keeps other strings
    return "\n".join(prose.sub(r"\1", text) for text in texts)


@cache
def words() -> set[str]:
    return set(re.findall(r"\w+", source()))


@cache
def class_bodies() -> dict[str, list[str]]:
    bodies = defaultdict(list)
    for name, body in re.findall(r"\n *class (\w+)(?=(.*\n(?:[ )].*\n|\n)*))", source()):
        bodies[name].append(body)
    return bodies


def exists(name: str) -> bool:
    """Return whether ``name`` exists, or True if it does not look like a path, a module or an identifier."""
    if name in DATA_PATHS or name in FOREIGN_NAMES or name in path_suffixes():
        return True
    if re.fullmatch(r"\w[\w*/]*\.(py|js|sh)|\w{2,}/[\w/]*", name):
        return bool(fnmatch.filter(path_suffixes(), name.rstrip("/")))
    if re.fullmatch(r"(raftfs|raftfs_cli|tests|docs)(\.[a-z_]\w*)+", name):
        path = name.replace("raftfs_cli", "cli").replace(".", "/")
        return (ROOT / path).is_dir() or (ROOT / f"{path}.py").is_file()
    if found := re.fullmatch(r"([A-Z][a-z]\w*|[A-Z]\w*[a-z]\w*)(?:\.([a-z_]\w*))?", name):
        definition = rf"(def |self\.|\n    ){found[2]}\b" if found[2] else ""
        return any(re.search(definition, body) for body in class_bodies()[found[1]])
    if re.fullmatch(r"\w+_\w+|[a-z]+[A-Z]\w*", name):
        return name in words()
    return True


def names_in_diagrams(page: str) -> set[str]:
    """Return the words of diagrams that look like code: ``Class.method``, ``TwoWords``, ``a_b``, ``a.py``, ``a/``."""
    blocks = re.findall(r"(?ms)^```text\n(.*?)^```", page)
    diagrams = "\n".join(block for block in blocks if re.search("[─│]", block))
    tokens = re.findall(r"\w+(?:[./]\w+)*/?", diagrams)
    return {token for token in tokens if re.search(r"_|/$|\.py$|^[A-Z]\w+\.|^([A-Z][a-z]+){2,}$", token)}


def missing_names(page: str) -> list[str]:
    prose = re.sub(r"(?ms)^```.*?^```", "", page)
    names = {*re.findall(r"`([^`]+)`", prose), *re.findall(r"python -m ([\w.]+)", page), *names_in_diagrams(page)}
    return sorted(name for name in names if not exists(name))


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_names_on_each_page_exist(page: Path) -> None:
    assert missing_names(page.read_text(encoding="utf-8")) == []


@pytest.mark.parametrize(
    ("right", "wrong"),
    [
        ("`core/raft.py`", "`log/raft.py`"),
        ("`tests/server/state/`", "`tests/state/`"),
        ("`core/test_rule1_*.py`", "`consensus/test_rule1_*.py`"),
        ("`raftfs.server.state`", "`raftfs.state`"),
        ("```console\n$ python -m docs.references\n```", "```console\n$ python -m docs.reference_pages\n```"),
        ("`StateMachine`", "`StateEngine`"),
        ("`Raft.step`", "`Raft.close_file`"),
        ("`complete_index`", "`completed_up_to_index`"),
        ("```text\nLeader ──► Raft.step\n```", "```text\nLeader ──► Raft.close_file\n```"),
        ("```text\n│ CommitFile, and/or WebDAV │\n```", "```text\n│ CommitFolder, and/or WebDAV │\n```"),
        ("```text\n│ copying/ │\n```", "```text\n│ mirroring/ │\n```"),
    ],
)
def test_wrong_name_is_detected(right: str, wrong: str) -> None:
    assert missing_names(right) == []
    assert len(missing_names(wrong)) == 1


def defined_names(file: Path) -> set[str]:
    """Return the functions of a module, and its methods as ``Class.method``."""
    functions = (ast.FunctionDef, ast.AsyncFunctionDef)
    names = set()
    for node in ast.parse(file.read_text(encoding="utf-8")).body:
        if isinstance(node, functions):
            names.add(node.name)
        elif isinstance(node, ast.ClassDef):
            names.update(f"{node.name}.{member.name}" for member in node.body if isinstance(member, functions))
    return names


def is_defined_in(step: str, path: str) -> bool:
    files = [file for file in code_files() if file.is_relative_to(ROOT / "raftfs") and file.match(path)]
    return len(files) == 1 and step in defined_names(files[0])


def steps_and_files(diagrams: str) -> list[tuple[str, str]]:
    """Return the function at the start of each line, and the word that follows it."""
    return re.findall(r"(?m)^[A-Z ├└─]* (\w+[._]\w+) *(\S*)", diagrams)


def test_each_step_of_a_request_is_in_the_file_beside_it() -> None:
    page = (ROOT / "docs" / "design" / "requests.md").read_text(encoding="utf-8")
    walks = page[page.index("## One write") : page.index("## Request paths")]
    steps = steps_and_files("".join(re.findall(r"(?ms)^```text\n(.*?)^```", walks)))
    assert {"Consensus.propose_nowait", "StateApplier.apply", "open_version"} <= {step for step, _ in steps}
    assert [step for step, path in steps if not path or not is_defined_in(step, path)] == []


@pytest.mark.parametrize("path", ["log/raft.py", "consensus/member.py"])
def test_step_beside_the_wrong_file_is_detected(path: str) -> None:
    assert is_defined_in("Raft.step", "core/raft.py")
    assert not is_defined_in("Raft.step", path)
