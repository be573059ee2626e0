"""Collects the files that an operation on a tree cannot transfer, so that one does not stop all others."""

import errno
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, TypeAlias

from raftfs.client.api.transfer import OnError, is_local_file_error
from raftfs.common.wording import plural
from raftfs.errors import ChunkUnavailable, CorruptData, InvalidRequest, Pruned, RaftfsError

OnUnreadable: TypeAlias = Callable[[str, RaftfsError], object]
"""Called with a path in the store that cannot be read, or cannot be written locally, and the error."""

FILE_READ_ERRORS: Final = (Pruned, ChunkUnavailable, CorruptData)
"""The errors that concern one file rather than the cluster."""

_PATHS_SHOWN_MAX: Final = 10


class LocalFileError(RaftfsError, OSError):
    """The error of a local file as ``OnUnreadable`` receives it. Its ``__cause__`` is the original error."""

    code = "local_error"
    title = "Operating system error"


class Omissions:
    """The paths that were left out, each with its error. ``on_error`` is told about each at once."""

    def __init__(self, on_error: OnUnreadable | None = None) -> None:
        self._on_error = on_error
        self.errors: dict[str, RaftfsError] = {}

    def add(self, path: str, error: RaftfsError) -> None:
        if path not in error.detail and not isinstance(error, LocalFileError):
            error.detail = f"{path}: {error.detail}"
        self.errors[path] = error
        if self._on_error is not None:
            self._on_error(path, error)

    def add_pruned(self, path: str, revision: int) -> None:
        self.add(path, Pruned(f"{path}: its state at revision {revision} was pruned from the history"))

    def add_local(self, path: str, error: OSError | InvalidRequest) -> None:
        """Add a path whose local counterpart has caused an error. Raise the error if it concerns all files."""
        if isinstance(error, InvalidRequest):
            self.add(path, error)
            return
        if isinstance(error, RaftfsError) or error.errno in (None, errno.ENOSPC, errno.EDQUOT):
            raise error
        wrapped = LocalFileError(f"{error.filename or path}: {error.strerror}")
        wrapped.errno = error.errno
        wrapped.strerror = error.strerror
        wrapped.filename = error.filename
        wrapped.__cause__ = error
        self.add(path, wrapped)

    @contextmanager
    def if_download_fails(self, path: str) -> Iterator[None]:
        """Add the file if the block fails to read it, or to access its local counterpart."""
        try:
            with self.if_unreadable(path):
                yield
        except OSError as error:
            self.add_local(path, error)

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
        is_local = any(isinstance(error, LocalFileError | InvalidRequest) for error in self.errors.values())
        detail = _describe_incomplete_result(self.errors, "transferred" if is_local else "read")
        if self._on_error is None and isinstance(first, LocalFileError) and first.__cause__ is not None:
            first.__cause__.add_note(detail)
            raise first.__cause__  # callers catch PermissionError and its like
        if self._on_error is None:
            detail += f" ({first.detail})"
        kind = next((kind for kind in FILE_READ_ERRORS if isinstance(first, kind)), type(first))
        raise kind(detail)

    def raise_unless_reported(self) -> None:
        if self._on_error is None:
            self.raise_if_any()


@contextmanager
def deferring_local_errors(on_error: OnError | None) -> Iterator[OnError]:
    """Yield ``on_error``. Without one, yield a function that collects the errors of unreadable local files, and raise
    the first of them after the block."""
    errors: dict[str, Exception] = {}

    def defer(path: Path, error: Exception) -> None:
        if not is_local_file_error(error):
            raise error
        errors[str(path)] = error

    try:
        yield defer if on_error is None else on_error
        if errors:
            raise next(iter(errors.values()))
    except Exception as error:
        if errors:
            error.add_note(_describe_incomplete_result(errors, "transferred"))
        raise


def _describe_incomplete_result(failed: Iterable[str], verb: str) -> str:
    names = sorted(failed)
    shown = ", ".join(names[:_PATHS_SHOWN_MAX]) + ", ..." * (len(names) > _PATHS_SHOWN_MAX)
    return f"the result is incomplete, because {plural(len(names), 'path')} could not be {verb}: {shown}"
