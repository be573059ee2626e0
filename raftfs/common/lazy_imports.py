"""Makes ``lazy`` imports safe in programs that fork.

A child would wait forever for a module that another thread was importing during the fork. So a fork first resolves the
lazy imports of the client library.
"""

import logging  # noqa: F401  # its fork hook takes a lock that imports need, so ours must be registered later
import os
import sys
from importlib import import_module
from types import LazyImportType
from typing import Final

_packages: Final[set[str]] = set()
_resolved_modules: Final[set[str]] = set()


def resolve_before_fork(package: str) -> None:
    """Include the modules of this package in ``resolve_lazy_imports``."""
    _packages.add(package)


def resolve_lazy_imports() -> None:
    """Resolve the lazy imports of all imported modules of the packages, and of the modules that this imports."""
    while pending := _list_imported_modules() - _resolved_modules:
        for module_name in sorted(pending):
            module = import_module(module_name)  # waits if another thread is importing it
            for name, value in vars(module).copy().items():
                if type(value) is LazyImportType:
                    getattr(module, name)
            _resolved_modules.add(module_name)


def _list_imported_modules() -> set[str]:
    prefixes = tuple(f"{package}." for package in _packages.copy())
    return {name for name in sys.modules.copy() if f"{name}.".startswith(prefixes)}


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=resolve_lazy_imports)
