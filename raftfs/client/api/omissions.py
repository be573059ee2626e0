"""Collects the files that an operation on a tree cannot read, so that one of them does not stop all others."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, TypeAlias

from raftfs.errors import ChunkUnavailable, CorruptData, Pruned, RaftfsError
from raftfs.wording import plural

OnUnreadable: TypeAlias = Callable[[str, RaftfsError], object]
"""Called with a path in the store that cannot be read, and the error."""

FILE_READ_ERRORS: Final = (Pruned, ChunkUnavailable, CorruptData)
"""The errors that concern one file rather than the cluster."""

_PATHS_SHOWN_MAX: Final = 10


class Omissions:
    """The paths that were left out, each with its error. ``on_error`` is told about each at once."""

    def __init__(self, on_error: OnUnreadable | None = None) -> None:
        self._on_error = on_error
        self.errors: dict[str, RaftfsError] = {}

    def add(self, path: str, error: RaftfsError) -> None:
        if path not in error.detail:
            error.detail = f"{path}: {error.detail}"
        self.errors[path] = error
        if self._on_error is not None:
            self._on_error(path, error)

    def add_pruned(self, path: str, revision: int) -> None:
        self.add(path, Pruned(f"{path}: its state at revision {revision} was pruned from the history"))

    @contextmanager
    def if_unreadable(self, path: str) -> Iterator[None]:
        """Add the file if the block fails to read it."""
        try:
            yield
        except FILE_READ_ERRORS as error:
            self.add(path, error)

    def raise_if_any(self) -> None:
        """Raise an error that names the paths. It has the class of the first path's error."""
        if not self.errors:
            return
        first = next(iter(self.errors.values()))
        names = ", ".join(sorted(self.errors)[:_PATHS_SHOWN_MAX]) + ", ..." * (len(self.errors) > _PATHS_SHOWN_MAX)
        detail = f"the result is incomplete, because {plural(len(self.errors), 'path')} could not be read: {names}"
        if self._on_error is None:
            detail += f" ({first.detail})"
        kind = next((kind for kind in FILE_READ_ERRORS if isinstance(first, kind)), type(first))
        raise kind(detail)

    def raise_unless_reported(self) -> None:
        if self._on_error is None:
            self.raise_if_any()
