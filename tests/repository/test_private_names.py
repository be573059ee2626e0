"""Every private name of a dependency or of the standard library that the product uses has been reviewed.

Prefer a public API. Otherwise a change of the name must cause a clear error or a safe slow path, and must fail a test
of ``make test``; most of those are in tests/compatibility/test_dependency_internals.py.

The scan knows no types. It takes a name for foreign if the product defines it nowhere, so it misses a name that both
define. ruff's SLF001 would report the hundreds of private names that our own modules share.
"""

import ast
import re
from collections.abc import Iterator

import pytest

from raftfs.server.consensus.core.engine import PRIVATE_NAMES as PYSYNCOBJ_NAMES
from tests.support.repository import ROOT

REVIEWED = {
    # Unlike ``get_running_loop``, it raises no RuntimeError that could be confused with one from a signal handler.
    "raftfs/client/": {"_get_running_loop"},
    "raftfs/client/blocking/loop_thread.py": {"_csock", "_queue", "_write_to_self"},
    "raftfs/common/http/monitoring/process_metrics.py": {"_boot_time"},
    "raftfs/common/loop_shutdown.py": {"_asyncgens_shutdown_called"},
    "raftfs/common/net/resolver.py": {"_socket"},
    "raftfs/common/net/small_tls_buffers.py": {"_set_read_buffer_limits"},
    "raftfs/common/thread_pool.py": {"_queue"},
    "raftfs/embedded/forks.py": {"_socket"},
    "raftfs/pytest_plugin.py": {"_fixtureinfo"},
    "raftfs/server/consensus/core/engine.py": {
        *PYSYNCOBJ_NAMES,
        "_onMessageReceived",
        "_onNodeConnected",
        "_onNodeDisconnected",
        "_socket",
    },
    "raftfs/server/state/storage/read_hooks.py": {"_sqlite3"},
}
"""File or directory → the foreign private names that it may use."""

# Documented in spite of the underscore. ``_typeshed`` exists only for type checkers.
PUBLIC = {"_asdict", "_exit", "_fields", "_getframe", "_make", "_replace", "_thread", "_typeshed"}
# Ours, but defined or called in a way that the scan does not see.
OWN = {"_accept_choices_in_any_case", "_continuation", "_raftfs_runtime_hook", "_validate"}
# fsspec and Django are extended by overriding private methods.
EXEMPT = ("raftfs/django.py", "raftfs/fsspec/")

_VISITED = {
    ast.AsyncFunctionDef, ast.Attribute, ast.Call, ast.ClassDef, ast.FunctionDef, ast.Import, ast.ImportFrom, ast.Name,
}  # fmt: skip


def _is_private(name: str) -> bool:
    return re.fullmatch(r"_+[A-Za-z]\w*", name) is not None and not name.endswith("__")


class _Scan:
    """The names that one module defines, and those that it uses on objects or imports."""

    def __init__(self, text: str) -> None:
        self.defined: set[str] = set()
        self.used: set[str] = set()
        self.imported: set[str] = set()  # the parts of other packages' names
        self.methods: set[str] = set()  # of the classes that have a base from another package
        self._foreign_roots: set[str] = set()
        for node in ast.walk(ast.parse(text)):  # breadth first, so imports precede the classes that need them
            if type(node) in _VISITED:  # much faster than the patterns
                self._visit(node)

    def _visit(self, node: ast.AST) -> None:
        match node:
            case ast.Import(names):
                for alias in names:
                    self._add_import(alias.name, alias)
            case ast.ImportFrom(module, names):
                for alias in names:
                    self._add_import(f"{module}.{alias.name}", alias)
            case ast.ClassDef(name, bases, body=body):
                self.defined.add(name)
                if any(ast.unparse(base).partition(".")[0] in self._foreign_roots for base in bases):
                    functions = [one for one in body if isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef)]
                    self.methods.update(one.name for one in functions)
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.Name(name, ast.Store()):
                self.defined.add(name)
            case ast.Attribute(ast.Name("self" | "cls"), name, ast.Store()):
                self.defined.add(name)
            case ast.Attribute(_, name):
                self.used.add(name)
            case ast.Call(ast.Name("getattr" | "hasattr" | "setattr"), [_, ast.Constant(str(name)), *_]):
                self.used.add(name)

    def _add_import(self, path: str, alias: ast.alias) -> None:
        if not path.startswith("raftfs"):
            self.imported.update(path.split("."))
            if path != "abc.ABC":  # it has no methods to override
                self._foreign_roots.add(alias.asname or alias.name.partition(".")[0])


def foreign_private_names(sources: dict[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the file and name of each use."""
    scans = {file: _Scan(text) for file, text in sources.items()}
    own = set()
    for scan in scans.values():
        overrides = scan.methods - scan.used  # only the base class can be calling them
        own |= scan.defined - overrides
    for file, scan in scans.items():
        attributes = (scan.used | scan.methods) - own
        for name in scan.imported | attributes:
            if _is_private(name) and name not in PUBLIC | OWN:
                yield file, name


def test_every_private_name_of_a_dependency_is_reviewed() -> None:
    paths = [path for package in ("raftfs", "cli") for path in (ROOT / package).rglob("*.py")]
    sources = {path.relative_to(ROOT).as_posix(): path.read_text(encoding="utf-8") for path in paths}
    checked = {file: text for file, text in sources.items() if not file.startswith(EXEMPT)}
    unreviewed = [
        f"{file}: {name}"
        for file, name in foreign_private_names(checked)
        if not any(file.startswith(place) and name in names for place, names in REVIEWED.items())
    ]
    assert not unreviewed, "\n" + "\n".join(sorted(unreviewed))


@pytest.mark.parametrize(
    "text",
    [
        "loop._hidden()",
        "loop._hidden = None",
        "getattr(loop, '_hidden', None)",
        "import typer._hidden.core",
        "from aiohttp import _hidden",
        "import asyncio\nclass Loop(asyncio.BaseEventLoop):\n    def _hidden(self): ...",
    ],
)
def test_each_kind_of_use_is_found(text: str) -> None:
    assert list(foreign_private_names({"x.py": text})) == [("x.py", "_hidden")]


def test_own_private_names_are_accepted() -> None:
    sources = {"x.py": "class Client:\n    def _send(self): ...", "y.py": "client._send()"}
    assert list(foreign_private_names(sources)) == []
