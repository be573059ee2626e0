"""The classes, functions and errors of the library, from their signatures and docstrings."""

import ast
import inspect
import re
import textwrap
from collections.abc import Callable, Iterator
from enum import Enum
from functools import cache
from itertools import pairwise
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin

import raftfs
import raftfs.client
from docs.references.http import OBJECTS_PAGE, describe_error
from docs.references.markdown import escape, join, link, render_docstring, table
from raftfs.errors import BY_CODE, RaftfsError
from raftfs.server.api.openapi import document

CONSTRUCTORS = {"Node": "Node(config: NodeConfig)", "NodeConfig": "NodeConfig(**keys)"}
"""Shown instead of constructor signatures that only the type checker understands."""
SIGNATURE_COLUMNS_MAX = 100
_LAZY_PACKAGE_PATH = re.compile(r"\b(api|models|synchronization)\.([a-z_]+\.)*")  # as in ``models.LeaseEntry``


def render_errors() -> str:
    """Return a table of the errors, with their base classes and descriptions."""
    rows = [
        (
            f"`{error.__name__}`",
            _render_base_classes(error),
            f"`{error.code}`",
            str(error.status),
            describe_error(error),
        )
        for error in sorted(BY_CODE.values(), key=lambda error: error.__name__)
    ]
    return table(("error", "base classes", "code", "status", "description"), rows)


def _render_base_classes(error: type[RaftfsError]) -> str:
    """Return the base classes of an error, nearest first, without ``Exception`` and ``BaseException``."""
    known = [base for base in error.__mro__[1:] if issubclass(base, Exception) and base is not Exception]
    return ", ".join(f"`{base.__name__}`" for base in known)


def render_module(shown: Any) -> str:
    """Return a section for each public name of a module."""
    return join(*(_render_name(getattr(shown, name), name, "###") for name in shown.__all__))


def render_names(*names: str, level: str = "##") -> str:
    """Return a section for each of these names of ``raftfs``."""
    return join(*(_render_name(getattr(raftfs, name), name, level) for name in names))


def render_api_objects() -> str:
    """Return a table of the types of ``raftfs`` that are objects of the HTTP API."""
    known = _api_objects()
    rows = [
        (link(name, OBJECTS_PAGE), escape(re.split(r"(?<=\.)\s", known[name]["description"])[0]))
        for name in sorted(raftfs.__all__)
        if name in known
    ]
    return table(("type", "description"), rows)


@cache
def _api_objects() -> dict[str, Any]:
    """Return the schemas of the HTTP API, except those that only share their name with a class of the client."""
    schemas = document()["components"]["schemas"]
    return {name: schema for name, schema in schemas.items() if name not in raftfs.client.__all__}


def render_type_aliases() -> str:
    found = [(name, getattr(raftfs, name)) for name in sorted(raftfs.__all__)]
    return table(
        ("type", "alias of"), [(f"`{name}`", f"`{_format_type(kind)}`") for name, kind in found if get_args(kind)]
    )


def _render_name(shown: Any, name: str, level: str) -> str:
    heading = f"{level} `{name}`"
    if get_origin(shown) is Literal:
        return join(heading, f"`{_format_type(shown)}`")
    if not isinstance(shown, type):
        return join(heading, render_callable(shown, name))
    if shown is raftfs.NodeConfig:
        return join(
            heading,
            render_constructor(shown),
            "The keyword arguments are the settings of [the node configuration](configuration.md#node).",
        )
    calls = (
        join(f"{level}# `{name}.{method}`", render_callable(call, method))
        for method, call in _documented_methods(shown)
    )
    return join(heading, render_constructor(shown) if level == "##" else "", render_class_intro(shown), *calls)


def render_class_intro(shown: type) -> str:
    """Return a class's docstring and its table of attributes."""
    rows = [(f"`{name}`", f"`{kind}`" if kind else "", escape(words)) for name, kind, words in attributes(shown)]
    return join(render_docstring(inspect.getdoc(shown) or ""), table(("attribute", "type", "description"), rows))


def render_constructor(shown: type) -> str:
    signature = CONSTRUCTORS.get(shown.__name__) or _format_signature(shown, shown.__name__).partition(" -> ")[0]
    return f"```text\n{signature}\n```"


def _documented_methods(shown: type) -> Iterator[tuple[str, Callable[..., Any]]]:
    """Yield the public methods that have a docstring and are defined in raftfs."""
    for name, call in inspect.getmembers(shown, callable):
        if shown is not raftfs.Transaction and call is getattr(raftfs.Transaction, name, None):
            continue  # its subclasses show only their reads
        if not name.startswith("_") and call.__doc__ and (getattr(call, "__module__", None) or "").startswith("raftfs"):
            yield name, call


def attributes(shown: type) -> Iterator[tuple[str, str, str]]:
    """Yield (name, type, description) for a class's fields, properties and documented instance attributes."""
    for base in shown.__mro__:
        if not base.__module__.startswith("raftfs"):
            continue
        body = ast.parse(textwrap.dedent(inspect.getsource(base))).body[0].body
        init_body = next(
            (node.body for node in body if isinstance(node, ast.FunctionDef) and node.name == "__init__"), []
        )
        for block in (body, init_body):
            for node, following in pairwise([*block, None]):
                words = _docstring_text(following)
                if isinstance(node, ast.AnnAssign | ast.Assign) and (words or (block is body and _is_field(node))):
                    target = node.target if isinstance(node, ast.AnnAssign) else node.targets[0]
                    kind = _format_type(ast.unparse(node.annotation)) if isinstance(node, ast.AnnAssign) else ""
                    yield ast.unparse(target).removeprefix("self."), kind, words
        for name, value in vars(base).items():
            if isinstance(value, property) and not name.startswith("_") and value.__doc__:
                yield name, _format_type(value.fget.__annotations__["return"]), inspect.cleandoc(value.__doc__)


def _docstring_text(node: ast.stmt | None) -> str:
    """Return the text of a statement that is a docstring, or else an empty string."""
    value = node.value if isinstance(node, ast.Expr) else None
    return inspect.cleandoc(value.value) if isinstance(value, ast.Constant) and isinstance(value.value, str) else ""


def _is_field(node: ast.AnnAssign | ast.Assign) -> bool:
    return isinstance(node, ast.AnnAssign) and not ast.unparse(node.target).startswith("_")


def render_callable(call: Callable[..., Any], name: str) -> str:
    """Return a callable's signature and docstring, with links to the models that the signature mentions."""
    signature = _format_signature(call, name)
    start = "async def" if inspect.iscoroutinefunction(call) else "def"
    if start == "async def":  # a plain function that is marked as a coroutine function returns the coroutine
        signature = re.sub(r"-> Coroutine\[Any, Any, (.+)\]$", r"-> \1", signature)
    mentioned = set(re.findall(r"\w+", signature))
    models = [link(each, OBJECTS_PAGE) for each in _api_objects() if each in mentioned]
    if "Progress" in mentioned:
        models.append(link("Progress"))
    return join(
        f"```python\n{start} {signature}: ...\n```",
        render_docstring(inspect.getdoc(call) or ""),
        f"For the fields, see {', '.join(models)}." if models else "",
    )


def _format_signature(call: Callable[..., Any], name: str) -> str:
    """Format a signature as in source code, with one parameter per line if it is long."""
    signature = inspect.signature(call, eval_str=True)
    arguments, star = [], False
    for each in signature.parameters.values():
        if each.name == "self":
            continue
        if each.kind is each.KEYWORD_ONLY and not star:
            arguments.append("*")
        star = star or each.kind in (each.KEYWORD_ONLY, each.VAR_POSITIONAL)
        arguments.append(_format_parameter(each))
    result = (
        "" if signature.return_annotation is signature.empty else f" -> {_format_type(signature.return_annotation)}"
    )
    line = f"{name}({', '.join(arguments)}){result}"
    return (
        line
        if len(line) <= SIGNATURE_COLUMNS_MAX
        else "\n".join([f"{name}(", *(f"    {each}," for each in arguments), f"){result}"])
    )


def _format_parameter(parameter: inspect.Parameter) -> str:
    stars = {parameter.VAR_POSITIONAL: "*", parameter.VAR_KEYWORD: "**"}.get(parameter.kind, "")
    kind = "" if parameter.annotation is parameter.empty else f": {_format_type(parameter.annotation)}"
    if parameter.default is parameter.empty:
        return f"{stars}{parameter.name}{kind}"
    default = (
        parameter.default.name
        if isinstance(parameter.default, Enum)
        else "..."
        if callable(parameter.default)
        else repr(parameter.default)
    )
    return f"{parameter.name}{kind} = {default}"


def _format_type(kind: Any) -> str:
    """Format a type as in source code."""
    if isinstance(kind, str):
        return _LAZY_PACKAGE_PATH.sub("", kind)
    if isinstance(kind, list):
        return f"[{', '.join(map(_format_type, kind))}]"
    if kind in (None, NoneType, ...):
        return "..." if kind is ... else "None"
    origin, inner = get_origin(kind), get_args(kind)
    if origin in (Union, UnionType):
        return " | ".join(map(_format_type, inner))
    if origin is Literal:
        return f"Literal[{', '.join(map(repr, inner))}]"
    name = getattr(origin or kind, "__name__", None) or str(kind).rpartition(".")[2]
    return f"{name}[{', '.join(map(_format_type, inner))}]" if inner else name
