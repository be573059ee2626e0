"""The methods that the clients had in release 0.3.0, and subclasses that override them with those signatures."""

import ast
from collections.abc import Callable
from pathlib import Path

_RECORD = ast.parse(Path(__file__).with_name("clients_0_3_0.txt").read_text(encoding="utf-8"))


def released_methods(client: str) -> list[ast.FunctionDef | ast.AsyncFunctionDef]:
    return next(node.body for node in _RECORD.body if getattr(node, "name", None) == client)


def subclass_source(is_overridden: Callable[[str], bool]) -> str:
    """Return a module with ``MyClient`` and ``MyAsyncClient``. Their methods add their names to ``calls``, and then
    call ``super()``."""
    lines = ["from __future__ import annotations", "from typing_extensions import override"]
    lines += [ast.unparse(node) for node in _RECORD.body if isinstance(node, ast.Import | ast.ImportFrom)]
    lines.append("calls: set[str] = set()")
    for client in ("Client", "AsyncClient"):
        lines.append(f"class My{client}(raftfs.{client}):")
        for method in released_methods(client):
            if not is_overridden(method.name):
                continue
            arguments = [one.arg for one in method.args.args[1:]]
            arguments += [f"{one.arg}={one.arg}" for one in method.args.kwonlyargs]
            arguments += [f"**{method.args.kwarg.arg}"] if method.args.kwarg else []
            wait = "await " if isinstance(method, ast.AsyncFunctionDef) else ""
            lines += [
                "    @override",
                "    " + ast.unparse(method).partition("\n")[0],
                f"        calls.add({method.name!r})",
                f"        return {wait}super().{method.name}({', '.join(arguments)})",
            ]
    return "\n".join(lines) + "\n"
