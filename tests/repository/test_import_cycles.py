"""Neither modules nor packages import each other in a cycle.

Unlike the contracts in .importlinter, this counts imports under ``TYPE_CHECKING`` and in stubs. To remove a cycle,
move the shared type down, or describe what the lower module needs with a small protocol.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from graphlib import CycleError, TopologicalSorter

import grimp
import pytest

from tests.support.repository import ROOT


def find_cycle(imports: Iterable[tuple[str, str]]) -> list[str]:
    """Return a cycle of modules, or of the children of one package, or an empty list."""
    modules, siblings = defaultdict(set), defaultdict(set)
    for importer, imported in imports:
        modules[importer].add(imported)
        one, other = importer.split("."), imported.split(".")
        for length in range(1, min(len(one), len(other)) + 1):
            if one[:length] != other[:length]:
                siblings[".".join(one[:length])].add(".".join(other[:length]))
                break
    try:
        TopologicalSorter(modules).prepare()
        TopologicalSorter(siblings).prepare()
    except CycleError as error:
        return error.args[1][::-1]
    return []


def imports_of_stubs(modules: set[str]) -> Iterator[tuple[str, str]]:
    for stub in (ROOT / "raftfs").rglob("*.pyi"):
        importer = ".".join(stub.relative_to(ROOT).with_suffix("").parts)
        for source, name in re.findall(r"^from (raftfs\S*) import (\S+)", stub.read_text(), re.MULTILINE):
            yield importer, f"{source}.{name}" if f"{source}.{name}" in modules else source


def test_source_has_no_import_cycles() -> None:
    graph = grimp.build_graph("raftfs", "raftfs_cli", cache_dir=None)
    imports = {
        (module, imported)
        for module in graph.modules - {"raftfs"}  # it imports its exports on first use
        for imported in graph.find_modules_directly_imported_by(module)
    }
    imports.update(imports_of_stubs(graph.modules))
    assert find_cycle(imports) == []


@pytest.mark.parametrize(
    ("imports", "expected"),
    [
        ([("p", "p.a"), ("p.a", "p")], {"p", "p.a"}),
        ([("p.a.x", "p.b.x"), ("p.b.y", "p.a.y")], {"p.a", "p.b"}),
        ([("p", "p.a.x"), ("p.a.x", "p.b.x"), ("p.a.y", "p.b.y")], set()),
    ],
)
def test_cycles_of_modules_and_of_packages_are_found(imports: list[tuple[str, str]], expected: set[str]) -> None:
    assert set(find_cycle(imports)) == expected
