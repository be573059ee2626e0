"""Lets a package import its modules on first use, because a program needs only a few of them.

Code names such a module through its package, as in ``models.LeaseEntry``, so that the import happens when that line
runs. The package also imports each name under ``TYPE_CHECKING``, where type checkers and PyInstaller find it.
"""

from __future__ import annotations

import logging  # noqa: F401  # its fork hook takes a lock that imports need, so ours must be registered later
import os
import sys
from collections.abc import Collection, Mapping
from importlib import import_module
from typing import Any, Final

_pending: Final[set[str]] = set()  # the lazy modules that may not have been imported yet


class LazyPackage:
    """The lazy ``modules`` of a package. ``exports``: further lazy modules, each with the names that the package
    re-exports from it, separated by whitespace."""

    def __init__(self, package: str, modules: Collection[str], exports: Mapping[str, str] | None = None) -> None:
        exports = exports or {}
        self._package = package
        self._modules = {*modules, *exports}
        self._module_by_name = {name: module for module, names in exports.items() for name in names.split()}
        _pending.update(f"{package}.{module}" for module in self._modules)

    @property
    def exported_names(self) -> list[str]:
        return list(self._module_by_name)

    def load(self, name: str) -> Any:
        """The package's ``__getattr__``. The result is stored in the package, so later uses cost nothing."""
        if name in self._modules:
            return import_module(f"{self._package}.{name}")
        if name not in self._module_by_name:
            raise AttributeError(f"module {self._package!r} has no attribute {name!r}")
        value = getattr(self.load(self._module_by_name[name]), name)
        setattr(sys.modules[self._package], name, value)
        return value

    def list_names(self) -> list[str]:
        """The package's ``__dir__``."""
        return sorted({*vars(sys.modules[self._package]), *self._module_by_name})


def import_lazy_modules() -> None:
    """Import the lazy modules of all imported packages, and wait for those that other threads are importing."""
    while modules := sorted(_pending.copy()):
        for module in modules:
            import_module(module)
            _pending.discard(module)


# A child would wait forever for a module that another thread was importing during the fork.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=import_lazy_modules)
