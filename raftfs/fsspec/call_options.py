"""The keyword options of the filesystem's methods. fsspec lets callers pass any, so each method must check its own.

Must never happen: an option that could change the result is ignored.
"""

from collections.abc import Collection, Mapping
from typing import Any, Final

# The options that the client's methods apply.
READ: Final = frozenset({"revision", "at", "consistency", "max_staleness", "timeout"})
CHANGE: Final = frozenset({"lease", "timeout"})
MOVE: Final = CHANGE | {"if_match"}
REMOVE: Final = MOVE | {"missing_ok"}
COPY: Final = MOVE | {"object_lock", "public"}
PUT: Final = MOVE | {"if_absent", "content_type", "metadata", "ack", "checksum", "object_lock", "parents"}
WRITE: Final = PUT | {"in_place", "public"}

_NOT_IN_TRANSACTIONS: Final = ("ack", "checksum", "in_place", "missing_ok", "timeout")

_HINTS: Final = frozenset({
    "refresh", "cache_type", "cache_options", "block_size", "blocksize", "chunk_size", "chunksize", "size",
    "batch_size", "concurrency", "max_concurrency", "callback",
})  # fmt: skip
"""Libraries pass these to any filesystem. They concern caching, speed or progress, but never the result."""

_ALWAYS_SO: Final[Mapping[str, object]] = {
    "autocommit": True,
    "follow_symlinks": False,
    "on_error": "raise",
    "overwrite": True,
    "parents": True,
    "recursive": False,
}
"""With these values, an option requests what the methods without such a parameter do anyway."""


def select(options: Mapping[str, Any], supported: Collection[str]) -> dict[str, Any]:
    """Return the supported options that are set. Raises TypeError for any other that could change the result."""
    selected = {}
    for name, value in options.items():
        if value is None or name in _HINTS:
            continue
        if name in supported:
            selected[name] = value
        elif _ALWAYS_SO.get(name) != value:
            known = ", ".join(sorted(supported))
            raise TypeError(f"raftfs:// does not support the option {name!r} in this call; it supports {known}")
    return selected


def select_for_write(mode: str, options: Mapping[str, Any], supported: Collection[str]) -> dict[str, Any]:
    """Like ``select``, but also translate the ``mode`` of ``pipe_file`` and ``put_file``. Raises ValueError."""
    selected = {"parents": True} | select(options, supported)
    if mode == "create":
        selected["if_absent"] = True
    elif mode not in ("overwrite", "w", "wb"):
        raise ValueError(f"mode must be 'overwrite' or 'create', not {mode!r}; to append, use open(path, 'ab')")
    return selected


def for_transaction(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options for a method of ``Transaction``. Raises ValueError for one that only a single call has."""
    selected = dict(options)
    for name in _NOT_IN_TRANSACTIONS:
        if selected.pop(name, None) not in (None, False, "quorum"):
            raise ValueError(f"{name} cannot be used in a transaction: make this call outside of `with fs.transaction`")
    return selected
