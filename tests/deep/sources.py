"""Finds the files on which the result of a part depends, and digests them.

Every part depends on the product. Of the tests, it depends on those that its command names, and on what they import or
name in turn. Only a part that says so depends on the manual.
"""

import ast
import hashlib
import subprocess
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path, PurePosixPath

from tests.deep.parts import Part

_PRODUCT = ("raftfs/", "cli/", "deploy/", "pyproject.toml", "scripts/runtime.sh", "scripts/wheels.sh")
_TESTS = ("tests", "bench", "scripts")
_INSTALLERS = ("scripts/environment.py", "scripts/packages.sh", "scripts/clients.sh")  # they run before every part
_IGNORE = "--ignore="
_IMPORTED = (".py", "/__init__.py")
_RUN = (*_IMPORTED, "/__main__.py")


def _is_manual(path: str) -> bool:
    return path.startswith("docs/") or path.endswith(".md")


def _is_test(path: str) -> bool:
    return PurePosixPath(path).match("test_*.py")


def _module_path(name: str) -> str:
    return name.replace(".", "/")


def _is_inside(path: str, tops: Iterable[str]) -> bool:
    return any(path == top or path.startswith(f"{top}/") for top in tops)


def _parents(path: str) -> list[str]:
    return [str(parent) for parent in PurePosixPath(path).parents[:-1]]


class Sources:
    """The files of a work tree at one moment, committed or not, except for those that git ignores."""

    def __init__(self, root: Path) -> None:
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        paths = subprocess.check_output(command, cwd=root, text=True).split("\0")
        self._contents = {path: (root / path).read_bytes() for path in paths if (root / path).is_file()}
        self._test_files = {path for path in self._contents if _is_inside(path, _TESTS) and not _is_manual(path)}
        self._directories = {parent for path in self._test_files for parent in _parents(path)}
        self._resources = self._find_resources()
        self._references: dict[str, set[str]] = {}

    def digest(self, part: Part) -> str:
        digest = hashlib.sha256(part.command.encode())
        for path in sorted(self.used_by(part)):
            content = self._contents[path]
            digest.update(f"\0{path}\0{len(content)}\0".encode())
            digest.update(content)
        return digest.hexdigest()

    def used_by(self, part: Part) -> set[str]:
        product = {path for path in self._contents if path.startswith(_PRODUCT) and not _is_manual(path)}
        manual = {path for path in self._contents if _is_manual(path) and part.reads_manual}
        words = part.command.split()
        ignored = [word.removeprefix(_IGNORE) for word in words if word.startswith(_IGNORE)]
        named = {path for word in words for path in self._resolve(word) if not _is_inside(path, ignored)}
        declared = {path for path in self._contents if _is_inside(path, (*part.also_uses, *_INSTALLERS))}
        return product | manual | self._with_references({path for path in named | declared if not _is_manual(path)})

    def _with_references(self, paths: set[str]) -> set[str]:
        used = set[str]()
        pending = list(paths)
        while pending:
            path = pending.pop()
            if path in used:
                continue
            used.add(path)
            if path.endswith(".py"):
                pending += self._references_of(path)
        return used

    def _references_of(self, module: str) -> set[str]:
        if module not in self._references:
            package = str(PurePosixPath(module).parent)
            found = set(self._resources[package])
            for parent in _parents(module):
                found.add(f"{parent}/__init__.py")
                if _is_test(module):
                    found.add(f"{parent}/conftest.py")
            for node in ast.walk(ast.parse(self._contents[module], module)):
                found.update(self._named_by(node, package))
            self._references[module] = found & self._test_files
        return self._references[module]

    def _named_by(self, node: ast.AST, package: str) -> Iterator[str]:
        match node:
            case ast.Import():
                yield from (_module_path(alias.name) + suffix for alias in node.names for suffix in _IMPORTED)
            case ast.ImportFrom(module=str(package)):
                for name in (package, *(f"{package}.{alias.name}" for alias in node.names)):
                    yield from (_module_path(name) + suffix for suffix in _IMPORTED)
            case ast.Attribute(attr="import_module"):  # the name is computed, so it may be any in this package
                yield from (path for path in self._test_files if _is_inside(path, [package]) and not _is_test(path))
            case ast.Constant(value=str(text)) if text not in _TESTS:  # such a bare word is rarely a path
                yield from self._resolve(text)
                if text.endswith(".py") and not _is_test(text):  # a program, relative to ``__file__``
                    yield from (path for path in self._test_files if path.endswith(f"/{text}"))

    def _resolve(self, word: str) -> set[str]:
        """Return the files that run if ``word`` is given to a shell, to pytest or to ``python -m``."""
        if not word.startswith(_TESTS):
            return set()
        found = {word, *(_module_path(word) + suffix for suffix in _RUN if "/" not in word)} & self._test_files
        if word in self._directories:
            inside = (path for path in self._test_files if path.startswith(f"{word}/"))
            found.update(path for path in inside if _is_test(path))
        return found

    def _find_resources(self) -> defaultdict[str, list[str]]:
        """Map each package to the files that its modules may open: data, and programs that are in no package."""
        packages = {path.removesuffix("/__init__.py") for path in self._test_files if path.endswith("/__init__.py")}
        resources = defaultdict[str, list[str]](list)
        for path in self._test_files:
            parents = _parents(path)
            package = next((parent for parent in parents if parent in packages), None)
            is_module = path.endswith(".py") and package == parents[0]
            if package is not None and not is_module:
                resources[package].append(path)
        return resources
