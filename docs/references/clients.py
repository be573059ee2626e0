"""The methods of the clients: the file methods by task, then the namespaces."""

from operator import attrgetter

import raftfs
from docs.references.markdown import anchor, bullets, join, link
from docs.references.python import render_callable, render_description, render_names, render_signature, render_summary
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

DESCRIBED_IN_FULL = frozenset(
    {
        "admin.cluster.remove",
        "admin.cluster.replace",
        "admin.history_policies.set",
        "admin.retention.enable",
        "history.delete",
        "history.revision_at",
        "history.undo",
        "snapshots.restore",
        "sync.both",
    }
)
"""The methods of namespaces that need care, or that others refer to. The others show only a summary."""


def render_overview() -> str:
    return join(
        f"{link('connect')} returns a client. Its methods work with files:",
        bullets((task, ", ".join(map(_short_link, names))) for task, names in TASKS.items()),
        "Everything else is in namespaces, which follow the nouns and verbs of the command: `raftfs snapshot create` "
        f"is `fs.snapshots.create`. They are {', '.join(map(_short_link, namespaces()))}.",
    )


def render_clients() -> str:
    return join(
        render_names("connect", level="##"),
        join("## `Client`", render_signature(raftfs.Client, "Client"), render_description(raftfs.Client)),
        _render_async_client(),
        *(join(f"## {task}", *map(_render_method, names)) for task, names in TASKS.items()),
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


def _short_link(name: str) -> str:
    return f"[`{name}`](#{anchor(f'Client.{name}')})"


def _render_method(path: str) -> str:
    return join(f"### `Client.{path}`", render_callable(attrgetter(path)(raftfs.Client), path.rpartition(".")[2]))


def _render_async_client() -> str:
    return join(
        "## `AsyncClient`",
        "It has the same arguments, methods and namespaces as [`Client`](#client). Use `await` for methods that return "
        "a value, `async for` for iterators, and `async with` for blocks. `open`, `lease` and `watch` return the "
        "[objects](#objects-returned-by-clients) whose names begin with `Async`, and `open` has fewer arguments:",
        render_signature(raftfs.AsyncClient.open, "open"),
    )


def _render_namespace(path: str, namespace: type) -> str:
    names = [*coroutine_methods(namespace)]
    in_full = [name for name in names if f"{path}.{name}" in DESCRIBED_IN_FULL]
    blocking = attrgetter(path)(raftfs.Client)
    return join(
        f"## `Client.{path}`",
        render_description(namespace),
        bullets(render_summary(getattr(blocking, name), name) for name in names if name not in in_full),
        *(_render_method(f"{path}.{name}") for name in in_full),
    )
