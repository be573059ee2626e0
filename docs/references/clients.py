"""The methods of the clients: the file methods by task, then the namespaces, then the earlier names."""

import inspect
import re
from collections.abc import Iterator
from typing import Any

import raftfs
from docs.references.markdown import anchor, join, link, render_docstring, table
from docs.references.python import render_callable, render_class_intro, render_constructor, render_names
from raftfs.client.api.namespace import Call, Namespace
from raftfs.compatibility.earlier_names import HIDDEN_NAMES

TASKS = {
    "Read files": ("read", "read_text", "read_with_stat", "open"),
    "Write files": ("write", "write_text", "append", "update", "compose", "set_metadata"),
    "Find and list files": ("stat", "exists", "isfile", "isdir", "list", "list_page", "glob", "walk"),
    "Create, move and delete": ("mkdir", "rename", "copy", "remove", "rmdir"),
    "Transfer local files": ("put", "get", "put_tree", "get_tree"),
    "Coordinate programs": ("transaction", "transact", "lease", "watch", "revision"),
    "Disconnect": ("close",),
}

WITHOUT_NEW_NAME = {
    "Client.from_options": "`Client(...)` with the same arguments",
    "Client.iterdir": link("Client.list"),
    "AsyncClient.commit": link("Client.transaction"),
    "AsyncClient.export_page": f"{link('Client.list_page')} with `recursive=True`, or [backups](#backups)",
    "AsyncClient.export_pages": f"{link('Client.list')} with `recursive=True`, or [backups](#backups)",
    "AsyncClient.fetch_files": link("Client.get_tree"),
    "AsyncClient.let_go": link("Client.close"),
    "AsyncClient.open_reader": link("AsyncClient.open"),
    "AsyncClient.open_writer": link("AsyncClient.open"),
    "AsyncClient.send_files": link("Client.put_tree"),
}
"""What new programs use instead of the earlier methods that are in no namespace."""


def render_clients() -> str:
    return join(
        _render_overview(),
        render_names("connect"),
        join("## `Client`", render_constructor(raftfs.Client), render_class_intro(raftfs.Client)),
        *(join(f"## {task}", *map(_render_file_method, names)) for task, names in TASKS.items()),
        _render_async_client(),
        *(_render_namespace(path, namespace) for path, namespace in namespaces().items()),
        _render_earlier_names(),
    )


def namespaces() -> dict[str, type]:
    """Return the class of each namespace that has methods, by its path below a client, such as ``admin.tokens``."""
    client = raftfs.AsyncClient("http://127.0.0.1:1")
    found = {name: type(getattr(client, name)) for name in dir(client) if _is_namespace(client, name)}
    admin = found.pop("admin")
    return found | {f"admin.{name}": type(getattr(client.admin, name)) for name in admin.__annotations__}


def _is_namespace(parent: object, name: str) -> bool:
    return not name.startswith("_") and isinstance(getattr(parent, name), Namespace)


def methods_of(namespace: type) -> Iterator[tuple[str, Call[..., Any]]]:
    """Yield the methods of a namespace in the order of their definitions."""
    for base in reversed(namespace.__mro__):
        yield from ((name, value) for name, value in vars(base).items() if isinstance(value, Call))


def new_names() -> dict[str, str]:
    """Return the new name, such as ``admin.tokens.create``, for each earlier name that has one."""
    return {
        method.client_name: f"{path}.{name}"
        for path, namespace in namespaces().items()
        for name, method in methods_of(namespace)
        if not method.client_name.startswith("_")
    }


def _render_overview() -> str:
    tasks = [(task, ", ".join(_short_link(name) for name in names)) for task, names in TASKS.items()]
    others = [(_short_link(path), render_docstring(namespace.__doc__)) for path, namespace in namespaces().items()]
    return join(
        f"{link('connect')} returns a client. Its methods work with files:",
        table(("task", "methods"), tasks),
        "Everything else is in namespaces, which follow the nouns and verbs of the command: `raftfs snapshot create` "
        "is `fs.snapshots.create`.",
        table(("namespace", "subject"), others),
    )


def _short_link(name: str) -> str:
    return f"[`{name}`](#{anchor(f'Client.{name}')})"


def _render_file_method(name: str) -> str:
    return join(f"### `Client.{name}`", render_callable(getattr(raftfs.Client, name), name))


def _render_async_client() -> str:
    """Return the methods in which ``AsyncClient`` differs from ``Client``."""
    sections = []
    for name in (name for names in TASKS.values() for name in names):
        blocking = render_callable(getattr(raftfs.Client, name), name)
        words = render_callable(getattr(raftfs.AsyncClient, name), name)
        if words.replace("async def", "def").replace("AsyncIterator", "Iterator") != blocking:
            sections.append(join(f"### `AsyncClient.{name}`", words))
    return join(
        "## `AsyncClient`",
        "It has the same arguments, methods and namespaces as [`Client`](#client). Use `await` for methods that return "
        "a value, and `async for` for methods that return an iterator. Only these methods differ in more than that:",
        *sections,
    )


def _render_namespace(path: str, namespace: type) -> str:
    methods = (
        join(f"### `Client.{path}.{name}`", render_callable(getattr(raftfs.Client, method.client_name), name))
        for name, method in methods_of(namespace)
    )
    return join(f"## `Client.{path}`", render_docstring(inspect.cleandoc(namespace.__doc__)), *methods)


def _render_earlier_names() -> str:
    renamed = new_names()
    successors = {f"Client.{old}": _short_link(new) for old, new in renamed.items()} | WITHOUT_NEW_NAME
    assert {name.partition(".")[2] for name in successors} >= {name for name in HIDDEN_NAMES if name[0] != "_"}
    headings = [f"Client.{name}" for name in (*renamed.values(), *namespaces())]
    taken = {one for heading in headings for one in _anchors(heading)}
    rows = []
    for name, successor in successors.items():
        targets = "".join(f'<a id="{one}"></a>' for one in _anchors(name) if one not in taken)
        rows.append((f"`{name.removeprefix('Client.')}`{targets}", successor))
    return join(
        "## Earlier names",
        "Releases up to 0.3.0 had all methods on the client itself. Those names keep working without warnings, and "
        "type checkers know them. A renamed method has the same arguments under both names. If a subclass overrides "
        "an earlier name, or a test patches it, that also applies to the new name.",
        table(("earlier name", "use instead"), sorted(rows)),
    )


def _anchors(heading: str) -> tuple[str, str]:
    """Return the anchors that a heading has on a code host, and in the HTML that Sphinx builds."""
    return anchor(heading), re.sub(r"[._]", "-", heading.lower())
