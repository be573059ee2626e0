"""Emulates macOS by hiding from raftfs the features that it lacks.

Python imports this module at startup if its directory is on PYTHONPATH. SYSTEM_VARIABLE holds the ``sys.platform`` to
emulate. In a pytest process, server modules and child processes are exempt.

Modules of raftfs and its tests see only the standard library modules and names that macOS has according to typeshed,
which is part of mypy. Everything else, such as paths and the file system, behaves as on this machine.
"""

import ast
import builtins
import errno
import fcntl
import functools
import io
import os
import re
import socket
import sys
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path
from types import ModuleType, SimpleNamespace

SYSTEM_VARIABLE = "RAFTFS_TEST_SYSTEM"
SYSTEM = os.environ.get(SYSTEM_VARIABLE, sys.platform)
TESTS = str(Path(__file__).parents[2])
RUNS_TESTS = "pytest" in sys.orig_argv
SERVER_MODULES = r"dashboard|http|server|testing"
EMULATED_MODULES = re.compile(rf"raftfs_cli\b|raftfs\b(?!\.({SERVER_MODULES})\b)" if RUNS_TESTS else "raftfs")
NON_LINUX_NAMES = {"fcntl": {"F_FULLFSYNC": fcntl.F_GETFD}, "socket": {"TCP_KEEPALIVE": socket.TCP_KEEPIDLE}}
"""Names that Linux lacks, each with a value that has the same effect here, or no effect."""

_import = builtins.__import__


def emulated_import(name, globals=None, locals=None, fromlist=(), level=0):
    importer = globals or {}
    if name == "sys" and str(importer.get("__file__")).startswith(TESTS):
        return emulated_module(sys)
    if level or not EMULATED_MODULES.match(str(importer.get("__name__"))):
        return _import(name, globals, locals, fromlist, level)
    if is_missing(name.partition(".")[0]):
        raise ModuleNotFoundError(f"No module named {name!r}", name=name)
    return emulated_module(_import(name, globals, locals, fromlist, level))


@functools.cache
def is_missing(name: str) -> bool:
    if name not in sys.stdlib_module_names:
        return False
    return bool(stdlib_names(name, sys.platform)) and not stdlib_names(name, SYSTEM)


@functools.cache
def emulated_module(module: ModuleType) -> ModuleType:
    """Return the module as it appears on the emulated system."""
    name = module.__name__
    if name == "sys":
        return FilteredModule(module, frozenset(), {"platform": SYSTEM})
    if name not in sys.stdlib_module_names:
        return module
    hidden, more = stdlib_names(name, sys.platform) - stdlib_names(name, SYSTEM), NON_LINUX_NAMES.get(name, {})
    return FilteredModule(module, hidden, more) if hidden or more else module


class FilteredModule(ModuleType):
    def __init__(self, module: ModuleType, hidden: frozenset[str], more: dict[str, object]) -> None:
        vars(self).update(more, __name__=module.__name__, _module=module, _hidden=hidden)

    def __getattr__(self, name: str) -> object:
        if name in self._hidden:
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
        return getattr(self._module, name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._module, name, value)

    def __delattr__(self, name: str) -> None:
        delattr(self._module, name)


@functools.cache
def stdlib_names(module: str, system: str) -> frozenset[str]:
    """Return the names that a standard library module has on a system; empty if typeshed does not know the module."""
    stubs = Path(str(find_spec("mypy").origin)).parent / "typeshed" / "stdlib"
    found = [path for path in (stubs / f"{module}.pyi", stubs / module / "__init__.pyi") if path.exists()]
    return (
        frozenset(_defined_names(ast.parse(found[0].read_text(encoding="utf-8")).body, system))
        if found
        else frozenset()
    )


def _defined_names(body: list[ast.stmt], system: str) -> Iterator[str]:
    for part in body:
        match part:
            case ast.If():
                known = {"sys": SimpleNamespace(platform=system, version_info=sys.version_info)}
                holds = eval(compile(ast.Expression(part.test), "typeshed", "eval"), known)
                yield from _defined_names(part.body if holds else part.orelse, system)
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
                yield part.name
            case ast.AnnAssign(target=ast.Name(id=name)) | ast.Assign(targets=[ast.Name(id=name)]):
                yield name
            case ast.Import() | ast.ImportFrom():
                # A stub exports only what it imports under the same name.
                yield from (alias.name for alias in part.names if alias.asname == alias.name)


def emulate_macos() -> None:
    def without_proc(path, *arguments, **options):
        if str(path).startswith("/proc/"):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), str(path))
        return opened(path, *arguments, **options)

    opened, io.open = io.open, without_proc  # which pathlib calls


if sys.platform != SYSTEM:
    if RUNS_TESTS:
        del os.environ[SYSTEM_VARIABLE]  # the servers that they start run as usual
    builtins.__import__ = emulated_import
    if not RUNS_TESTS:
        emulate_macos()
