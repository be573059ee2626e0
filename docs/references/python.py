"""The classes, functions and errors of the library, from their signatures and docstrings."""

import ast
import inspect
import re
import textwrap
from collections.abc import Callable, Coroutine, Iterator
from enum import Enum
from itertools import pairwise
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin

import raftfs
import raftfs.client
from docs.references.http import CLIENT_ONLY_CODES, describe_error, object_link
from docs.references.markdown import bullets, code_list, escape, first_paragraph, join, render_docstring
from raftfs.errors import BY_CODE, RaftfsError
from raftfs.server.api.openapi import document

SIGNATURE_COLUMNS_MAX = 100

_CONSTRUCTED = (raftfs.Held, raftfs.LocalCluster, raftfs.Node, raftfs.Slice)  # programs only receive the others
_SAME_MEMBERS: dict[type, type] = {
    raftfs.AsyncLease: raftfs.HeldLease,
    raftfs.AsyncReadingTransaction: raftfs.ReadingTransaction,
    raftfs.AsyncTextReader: raftfs.AsyncReader,
    raftfs.AsyncTextWriter: raftfs.AsyncWriter,
    raftfs.AsyncWatch: raftfs.Watch,
    raftfs.ReadingTransaction: raftfs.Transaction,
    raftfs.ReadWriteFile: raftfs.WritableFile,
    raftfs.WritableTextFile: raftfs.WritableFile,
}
"""The members that a class has in common with another are described only there."""

_PLAIN_ERROR_LIST = re.compile(r"\s*Raises\s+[A-Z]\w+(,\s+[A-Z]\w+)*\.")  # "Raises NotFound, Forbidden."
_ERROR_SENTENCE = re.compile(r"\s*(Also\s+raises|Raises)\s[^.`]*\.")  # unless it explains an argument


def render_errors() -> str:
    """Return a list of the errors with their base classes. The HTTP reference describes those of servers."""
    items = []
    for error in sorted(BY_CODE.values(), key=lambda error: error.__name__):
        bases = [base.__name__ for base in error.__bases__ if base is not RaftfsError]
        term = f"`{error.__name__}` ({code_list(bases)})" if bases else f"`{error.__name__}`"
        items.append((term, describe_error(error) if error.code in CLIENT_ONLY_CODES else f"`{error.code}`"))
    return bullets(items)


def render_module(shown: Any) -> str:
    """Return the public functions and classes of a module, with the first paragraph of their docstrings."""
    members = {name: getattr(shown, name) for name in shown.__all__}
    functions = [render_summary(member, name) for name, member in members.items() if inspect.isfunction(member)]
    classes = [_class_summary(member, name) for name, member in members.items() if not inspect.isfunction(member)]
    return join("### Functions", bullets(functions), "### Types", bullets(classes))


def _class_summary(shown: Any, name: str) -> tuple[str, str]:
    if get_origin(shown) is Literal:
        return f"`{name}`", f"`{_format_type(shown)}`"
    members = code_list(member for member, _, _ in _members(shown))
    return f"`{name}`", f"{escape(_summary(shown))} It has {members}."


def render_names(*names: str, level: str = "###") -> str:
    """Return a section for each of these names of ``raftfs``."""
    return join(*(_render_name(getattr(raftfs, name), name, level) for name in names))


def render_api_objects() -> str:
    """Return the names of the types of ``raftfs`` that are objects of the HTTP API."""
    schemas = document()["components"]["schemas"]
    names = [name for name in sorted(raftfs.__all__) if name in schemas and name not in raftfs.client.__all__]
    return ", ".join(map(object_link, names))


def render_type_aliases() -> str:
    found = [(name, getattr(raftfs, name)) for name in sorted(raftfs.__all__)]
    return bullets((f"`{name}`", f"`{_format_type(kind)}`") for name, kind in found if get_args(kind))


def _render_name(shown: Any, name: str, level: str) -> str:
    heading = f"{level} `{name}`"
    if not isinstance(shown, type):
        return join(heading, render_callable(shown, name))
    if shown is raftfs.NodeConfig:
        return join(
            heading, "Its keyword arguments are the settings of [the node configuration](configuration.md#node)."
        )
    signature = render_signature(shown, name) if shown in _CONSTRUCTED else ""
    return join(heading, signature, render_description(shown), _render_members(shown))


def _render_members(shown: type) -> str:
    """Return a class's attributes, and its methods with the first paragraph of their docstrings."""
    other = _SAME_MEMBERS.get(shown)
    described_there = {name for name, _, _ in _members(other)} if other else set()
    members = [*_members(shown)]
    own = [(label, words) for name, label, words in members if name not in described_there]
    same = [name for name, _, _ in members if name in described_there]
    plain = [label for label, words in own if not words]
    return join(
        bullets((f"`{label}`", escape(words)) for label, words in own if words),
        f"{'Other attributes' if len(plain) < len(own) else 'Attributes'}: {code_list(plain)}." if plain else "",
        f"As in `{other.__name__}`: {code_list(same)}." if other else "",
    )


def _members(shown: type) -> Iterator[tuple[str, str, str]]:
    """Yield (name, name or signature, description) for the attributes and the documented methods of a class."""
    for name, words in attributes(shown):
        if not (issubclass(shown, RaftfsError) and hasattr(RaftfsError, name)):
            yield name, name, words
    for name, call in inspect.getmembers(shown, callable):
        if not name.startswith("_") and call.__doc__ and (getattr(call, "__module__", None) or "").startswith("raftfs"):
            yield name, _format_signature(call, name), _summary(call)


def attributes(shown: type) -> Iterator[tuple[str, str]]:
    """Yield (name, description) for a class's fields, properties and documented instance attributes."""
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
                    yield ast.unparse(target).removeprefix("self."), words
        for name, value in vars(base).items():
            if isinstance(value, property) and not name.startswith("_") and value.__doc__:
                yield name, inspect.cleandoc(value.__doc__)


def _docstring_text(node: ast.stmt | None) -> str:
    """Return the text of a statement that is a docstring, or else an empty string."""
    value = node.value if isinstance(node, ast.Expr) else None
    return inspect.cleandoc(value.value) if isinstance(value, ast.Constant) and isinstance(value.value, str) else ""


def _is_field(node: ast.AnnAssign | ast.Assign) -> bool:
    return isinstance(node, ast.AnnAssign) and not ast.unparse(node.target).startswith("_")


def render_callable(call: Callable[..., Any], name: str) -> str:
    return join(render_signature(call, name), render_description(call))


def render_summary(call: Callable[..., Any], name: str) -> tuple[str, str]:
    """Return the signature of a function and the first paragraph of its docstring, as an item for ``bullets``."""
    return f"`{_format_signature(call, name)}`", escape(_summary(call))


def render_description(shown: Any) -> str:
    """Return a docstring, without the sentences that only name errors."""
    return render_docstring(_PLAIN_ERROR_LIST.sub("", inspect.getdoc(shown) or ""))


def _summary(shown: Any) -> str:
    """Return the first paragraph of a docstring, without its errors."""
    return _ERROR_SENTENCE.sub("", first_paragraph(inspect.getdoc(shown) or ""))


def render_signature(call: Callable[..., Any], name: str) -> str:
    signature = _format_signature(call, name)
    language = "text"
    if not isinstance(call, type):
        signature = f"def {signature}: ..."
        language = "python"
    start, _, end = signature.rpartition(")")  # a line can break only between the parentheses
    lines = textwrap.wrap(start, SIGNATURE_COLUMNS_MAX, subsequent_indent="    ")
    lines[-1] += f"){end}"
    return "\n".join([f"```{language}", *lines, "```"])


def _format_signature(call: Callable[..., Any], name: str) -> str:
    """Format a signature like Python's manual, without the types of the arguments: ``stat(path, *, at=None)``."""
    signature = inspect.signature(call, eval_str=not isinstance(call, type))
    parameters = [each for each in signature.parameters.values() if each.name != "self"]
    plain = inspect.Signature([each.replace(annotation=each.empty, default=_default(each)) for each in parameters])
    start = "async " if inspect.iscoroutinefunction(call) else ""
    result = signature.return_annotation
    if get_origin(result) is Coroutine:  # a plain function that is marked as a coroutine function
        result = get_args(result)[-1]
    if isinstance(call, type) or result in (signature.empty, None, NoneType, Any):
        return f"{start}{name}{plain}"
    return f"{start}{name}{plain} -> {_format_type(result)}"


class _Verbatim(str):
    """A default value that a signature shows without quotes."""

    __slots__ = ()
    __repr__ = str.__str__


def _default(parameter: inspect.Parameter) -> Any:
    if isinstance(parameter.default, Enum):
        return _Verbatim(parameter.default.name)
    return parameter.default


def _format_type(kind: Any) -> str:
    """Format a type as in source code."""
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
