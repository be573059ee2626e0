"""The methods of the clients: the file methods by task, then the namespaces."""

import inspect
from operator import attrgetter

import raftfs
from docs.references.markdown import anchor, join, link, render_docstring, table
from docs.references.python import render_callable, render_class_intro, render_constructor, render_names
from raftfs.client.api.namespace import Namespace, coroutine_methods

TASKS = {
    "Read files": ("read", "read_text", "read_with_stat", "open"),
    "Write files": ("write", "write_text", "append", "update", "compose", "set_metadata"),
    "Find and list files": ("stat", "exists", "isfile", "isdir", "list", "list_page", "glob", "walk", "diff"),
    "Create, move and delete": ("mkdir", "rename", "copy", "replacing", "remove", "rmdir"),
    "Transfer local files": ("put", "get", "put_tree", "get_tree"),
    "Coordinate programs": ("transaction", "transact", "lease", "watch", "revision"),
    "Disconnect": ("close",),
}


def render_clients() -> str:
    return join(
        _render_overview(),
        render_names("connect"),
        join("## `Client`", render_constructor(raftfs.Client), render_class_intro(raftfs.Client)),
        *(join(f"## {task}", *map(_render_file_method, names)) for task, names in TASKS.items()),
        _render_async_client(),
        *(_render_namespace(path, namespace) for path, namespace in namespaces().items()),
    )


def namespaces() -> dict[str, type]:
    """Return the class of each namespace that has methods, by its path below a client, such as ``admin.tokens``."""
    client = raftfs.AsyncClient("http://127.0.0.1:1")
    found = {name: type(getattr(client, name)) for name in dir(client) if _is_namespace(client, name)}
    admin = found.pop("admin")
    return found | {f"admin.{name}": type(getattr(client.admin, name)) for name in admin.__annotations__}


def _is_namespace(parent: object, name: str) -> bool:
    return not name.startswith("_") and isinstance(getattr(parent, name), Namespace)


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
        join(f"### `Client.{path}.{name}`", render_callable(attrgetter(f"{path}.{name}")(raftfs.Client), name))
        for name in coroutine_methods(namespace)
    )
    return join(f"## `Client.{path}`", render_docstring(inspect.cleandoc(namespace.__doc__)), *methods)
