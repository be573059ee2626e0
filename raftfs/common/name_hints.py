"""Errors that name the right attribute for a likely guess. The guesses are no aliases, so each thing keeps one name.

Classes call these functions from a ``__getattr__`` that type checkers do not see, or they would accept every name.
"""

from collections.abc import Mapping
from typing import Any, Final

_CHANGES: Final = {
    "delete": "remove",
    "unlink": "remove",
    "rm": "remove",
    "rmtree": "remove(path, recursive=True)",
    "move": "rename",
    "mv": "rename",
    "replace": "rename(source, target, replace=True)",
    "cp": "copy",
    "copytree": "copy",
    "makedirs": "mkdir(path, parents=True, exist_ok=True)",
    "write_bytes": "write",
    "write_json": "write_text(path, json.dumps(value))",
}
_READS: Final = {"read_bytes": "read", "read_json": "json.loads with read"}

CLIENT: Final = {
    **_CHANGES,
    **_READS,
    "iterdir": "list",
    "listdir": "list",
    "scandir": "list",
    "ls": "list",
    "upload": "put, or put_tree for a directory",
    "download": "get, or get_tree for a directory",
    "lock": "`with fs.lease(name) as lease`",
    "is_dir": "isdir",
    "is_file": "isfile",
    "mtime": "stat(path).modified_ms",
    "getmtime": "stat(path).modified_ms",
    "getsize": "stat(path).size",
}

_CHANGES_IN_TRANSACTION: Final = {
    **_CHANGES,
    "upload": "put",
    "lock": "`with fs.lease(name) as lease`, and pass lease= to transaction or transact",
}
_LISTINGS: Final = ("listdir", "iterdir", "scandir", "ls", "glob", "walk")
_WITH_STAT: Final = ("mtime", "isdir", "isfile", "is_dir", "is_file")

TRANSACTION: Final = {
    **_CHANGES_IN_TRANSACTION,
    **dict.fromkeys(
        (
            "read",
            "read_text",
            "read_with_stat",
            "exists",
            "stat",
            "list",
            "get",
            "download",
            *_READS,
            *_LISTINGS,
            *_WITH_STAT,
        ),
        "fs.transact(function), whose tx can read; a `with` block cannot start again if a file changes",
    ),
}

READING_TRANSACTION: Final = {
    **_CHANGES_IN_TRANSACTION,
    **_READS,
    **dict.fromkeys(("get", "download"), "read"),
    **dict.fromkeys(_LISTINGS, "list"),
    **dict.fromkeys(_WITH_STAT, "stat"),
}

LEASE: Final = dict.fromkeys(
    ("acquire", "release", "renew", "lock", "unlock"),
    "it in a `with` block, or `async with` for AsyncClient, which acquires, renews and releases the lease",
)

ENTRY: Final = {
    **dict.fromkeys(("mtime", "st_mtime", "modified", "last_modified"), "modified_ms (milliseconds since 1970)"),
    **dict.fromkeys(("is_dir", "isdir"), 'type == "directory"'),
    **dict.fromkeys(("is_file", "isfile"), 'type == "file"'),
    "st_size": "size",
}


def missing_attribute(kind: str, name: str, advice: str) -> AttributeError:
    # With the object, Python would add its own guess, such as "remove" for "move".
    return AttributeError(f"{kind!r} object has no attribute {name!r}; use {advice}", name=name, obj=None)


def reject_or_delegate(owner: type, instance: object, name: str, hints: Mapping[str, str]) -> Any:
    """The ``__getattr__`` of the class ``owner``. It differs from having none only in the message for a guess."""
    inherited = getattr(super(owner, instance), "__getattr__", None)
    try:
        if inherited is not None:
            return inherited(name)
        return object.__getattribute__(instance, name)  # repeats the original error, which may be a property's
    except AttributeError:
        if name not in hints or hasattr(type(instance), name):
            raise
    raise missing_attribute(type(instance).__name__, name, hints[name])
