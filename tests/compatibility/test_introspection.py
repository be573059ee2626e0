"""``inspect.signature``, ``typing.get_type_hints`` and ``help`` evaluate annotations, which may name lazy imports."""

import importlib
import inspect
import pydoc
import typing
from collections.abc import Callable, Iterator

import pytest

import raftfs
from raftfs.client.api.namespace import Namespace

MODULES = [
    "raftfs",
    "raftfs.backup",
    "raftfs.client",
    "raftfs.config",
    "raftfs.copying.replication",
    "raftfs.django",
    "raftfs.errors",
    "raftfs.fsspec",
    "raftfs.migration",
    "raftfs.models",
    "raftfs.testing",
]


def public_attributes(owner: object) -> Iterator[object]:
    default = [name for name in dir(owner) if not name.startswith("_")]
    for name in getattr(owner, "__all__", default):
        yield getattr(owner, name, None)


def is_ours(value: object) -> bool:
    return callable(value) and (getattr(value, "__module__", None) or "").startswith("raftfs")


def functions_of(value: object) -> Iterator[Callable]:
    """Yield a function, or the constructor, methods and property getters of a class or namespace."""
    if inspect.isroutine(value):
        yield value
    elif isinstance(value, property):
        yield value.fget
    elif isinstance(value, Namespace):
        for attribute in public_attributes(value):
            yield from functions_of(attribute)
    elif inspect.isclass(value):
        yield value.__init__
        for attribute in public_attributes(value):
            if not inspect.isclass(attribute):
                yield from functions_of(attribute)


def check_functions(value: object) -> int:
    functions = list(filter(is_ours, functions_of(value)))
    for function in functions:
        inspect.signature(function)
        typing.get_type_hints(function)
    return len(functions)


@pytest.mark.parametrize("name", MODULES)
def test_public_names_have_signatures_and_help(name: str) -> None:
    module = importlib.import_module(name)
    values = list(filter(is_ours, public_attributes(module)))
    assert values
    for value in values:
        check_functions(value)
        if inspect.isclass(value):
            inspect.get_annotations(value)
    assert module.__doc__.splitlines()[0] in pydoc.render_doc(module, renderer=pydoc.plaintext)


@pytest.mark.parametrize("kind", [raftfs.Client, raftfs.AsyncClient])
def test_methods_of_namespaces_have_signatures_and_help(kind: type) -> None:
    client = kind("http://127.0.0.1:1")
    namespaces = [value for value in public_attributes(client) if isinstance(value, Namespace)]
    assert sum(map(check_functions, namespaces)) > 80
    assert list(inspect.signature(client.admin.quotas.list).parameters) == ["timeout"]
    assert "Return" in pydoc.render_doc(client.admin.quotas.list, renderer=pydoc.plaintext)
