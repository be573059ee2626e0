"""raftfs uses only those names of the standard library that every build of Python has.

Python defines a constant or function only if the C headers of its build had it. Portable builds, such as those of
conda-forge and uv, are made for old C libraries.
"""

import ast
import importlib
import re
from collections.abc import Iterator

import pytest

from tests.support.repository import ROOT

MODULES = {
    "errno",
    "fcntl",
    "hashlib",
    "mmap",
    "os",
    "resource",
    "select",
    "signal",
    "socket",
    "sqlite3",
    "ssl",
    "time",
}
MISSING_FROM_PORTABLE_BUILDS = re.compile(
    r"socket\.(TCP_NOTSENT_LOWAT|SO_INCOMING_CPU|IPPROTO_MPTCP|IPV6_DONTFRAG|IPV6_(RECV)?PATHMTU)"
    r"|os\.(RWF_.*|MFD_.*|P_PIDFD|copy_file_range|memfd_create|pidfd_open)"
    r"|fcntl\.F_.*SEAL.*|signal\.pidfd_send_signal|mmap\.MADV_FREE|select\.EPOLLEXCLUSIVE"
)
"""What Debian's Python has, and conda-forge's lacks."""
OF_OTHER_SYSTEMS = {"fcntl.F_FULLFSYNC", "os.O_BINARY", "socket.TCP_KEEPALIVE"}
"""mypy checks that only the code for macOS or Windows uses these."""


def used_names(source: str) -> Iterator[tuple[str, str]]:
    tree = ast.parse(source)
    nodes = list(ast.walk(tree))
    imported = {alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names} & MODULES
    for node in nodes:
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id in imported:
            yield node.value.id, node.attr
        elif isinstance(node, ast.ImportFrom) and node.module in MODULES:
            for alias in node.names:
                yield node.module, alias.name


def unportable_names(source: str) -> Iterator[str]:
    """Yield the names that a build may lack, unless the file tests for them with ``hasattr``."""
    for module, attribute in used_names(source):
        name = f"{module}.{attribute}"
        if attribute.startswith("_"):  # a type that only annotations use
            continue
        if name in OF_OTHER_SYSTEMS or f'hasattr({module}, "{attribute}")' in source:
            continue
        if MISSING_FROM_PORTABLE_BUILDS.fullmatch(name) or not hasattr(importlib.import_module(module), attribute):
            yield name


def test_product_uses_only_names_that_every_build_has() -> None:
    imports_one = re.compile(rf"^ *(import|from) ({'|'.join(MODULES)})\b", re.MULTILINE)
    found = []
    for path in (*ROOT.glob("raftfs/**/*.py"), *ROOT.glob("cli/**/*.py")):
        source = path.read_text(encoding="utf-8")
        if imports_one.search(source):
            found += [f"{path.relative_to(ROOT)}: {name}" for name in unportable_names(source)]
    assert found == [], "use the number of a constant, or test for the name with hasattr"


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("import socket\nsocket.TCP_NOTSENT_LOWAT", ["socket.TCP_NOTSENT_LOWAT"]),
        ("from os import memfd_create", ["os.memfd_create"]),
        ("import mmap\nmmap.NOT_IN_THIS_BUILD", ["mmap.NOT_IN_THIS_BUILD"]),
        ('import os\nif hasattr(os, "RWF_NOWAIT"): os.RWF_NOWAIT', []),
    ],
)
def test_check_finds_an_unportable_name(source: str, expected: list[str]) -> None:
    assert list(unportable_names(source)) == expected
