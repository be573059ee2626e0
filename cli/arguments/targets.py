"""Resolves the target of each source of ``put``, ``get``, ``mv`` and ``cp`` by the rules of cp, before any transfer.

Sources go *into* the target if it ends with a slash, if there are several sources, or if the target is an existing
directory. Otherwise the single source gets the target's name. Missing parent directories are created.
"""

import os
import stat
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from raftfs.client.local.names import safe_local_path
from raftfs.common import paths
from raftfs.common.disk import remote_spellings, windows_paths
from raftfs.errors import InvalidPath, InvalidRequest, IsADirectory
from raftfs_cli.arguments import store_paths
from raftfs_cli.selection import parse_location
lazy from raftfs.client.copy_and_move import reject_shared_targets

STDIO = "-"


@dataclass(frozen=True)
class PlannedUpload:
    """One source of ``put`` (a local path or ``-``) and its normalized target path in the store."""

    source: str
    target: str
    is_directory: bool


def split_sources_and_target(arguments: list[str], default_target: str) -> tuple[list[str], str]:
    return (arguments[:-1], arguments[-1]) if len(arguments) > 1 else (arguments, default_target)


def target_must_be_directory(sources: list[str], target: str) -> bool:
    """Return True if the arguments alone require a directory as the target: several sources, or a trailing slash."""
    return len(sources) > 1 or target.endswith("/") or target == ""


def plan_uploads(
    sources: list[str],
    target: str,
    *,
    into: bool,
    recursive: bool,
    on_error: Callable[[str, Exception], object] | None = None,
) -> list[PlannedUpload]:
    """Validate the sources of ``put`` and return their targets. Raises OSError, IsADirectory (without ``recursive``),
    InvalidPath or InvalidRequest. If one of several sources exists but is unusable, calls ``on_error`` instead."""
    target, uploads = paths.normalize(target), []
    for source in sources:
        try:
            uploads.append(_plan_upload(source, target, into, recursive))
        except (OSError, InvalidPath) as error:
            if on_error is None or len(sources) == 1 or isinstance(error, IsADirectory) or not os.path.lexists(source):
                raise
            on_error(source, error)
    reject_shared_targets(_targets_with_contents(uploads, target))
    return uploads


def target_looks_like_source(sources: list[str], target: str) -> bool:
    """Return True if the target of ``put`` also names a local file, so the user may have meant it as a source."""
    if target.startswith("/") or not os.path.exists(target):
        return False
    local = [source for source in sources if source != STDIO]
    same = any(os.path.samefile(source, target) for source in local if os.path.exists(source))
    return not same and any(os.path.isdir(source) == os.path.isdir(target) for source in local)


def _targets_with_contents(uploads: list[PlannedUpload], directory: str) -> Iterator[str]:
    """Yield the target of each upload. If several go into ``directory``, also yield those of a ``dir/.``'s entries."""
    for upload in uploads:
        yield upload.target
        if len(uploads) > 1 and upload.target == directory:
            yield from (paths.join(directory, name) for name in os.listdir(upload.source))


def _plan_upload(source: str, target: str, into: bool, recursive: bool) -> PlannedUpload:
    if source == STDIO:
        if into:
            raise InvalidRequest("standard input has no file name: specify the full destination path")
        return PlannedUpload(source, target, is_directory=False)
    mode = os.stat(source).st_mode
    directory = stat.S_ISDIR(mode)
    if directory and not recursive:
        raise IsADirectory(f"{source} is a directory")
    # "dir/." and ".." mean the contents of a directory, so no name is appended to the target.
    name = os.path.basename(source.rstrip(f"/{os.sep}"))
    if into and name not in ("", ".", ".."):
        target = paths.normalize(paths.join(target, name))
    return PlannedUpload(source, target, directory)


def reject_local_paths(arguments: Iterable[str]) -> None:
    """Raise InvalidRequest if an argument names an existing local file: the user probably meant put or get."""
    for word in arguments:
        if not word.startswith("/") and os.path.lexists(windows_paths.expand_home(word)):
            raise InvalidRequest(
                f"{word} is a local path, but both paths must be in the store: use `raftfs put` to upload, "
                "`raftfs get` to download, or `raftfs cp` with the prefix raftfs:/ on paths in the store"
            )


def are_all_in_store(arguments: list[str]) -> bool:
    """Return True if all or none of the arguments of ``mv`` or ``cp`` have a ``raftfs:`` or ``NAME:`` prefix. Raises
    InvalidRequest for a local file, and InvalidPath."""
    has_prefix = [parse_location(word) is not None for word in arguments]
    if any(has_prefix):
        return all(has_prefix)
    for word in arguments:
        if not os.path.lexists(word):
            store_paths.reject_remote_spelling(word)
    reject_local_paths(arguments)
    return True


def is_upload(arguments: list[str]) -> bool:
    """Return True if only the target has a store's prefix, and False if only the sources have it. Raises
    InvalidRequest for any other mixture."""
    *sources, target = (parse_location(word) is not None for word in arguments)
    if target in sources:
        raise InvalidRequest("cannot mix local sources and sources in the store: copy them with separate commands")
    return target


def directory_of_slash_dot(source: str) -> str | None:
    """Return ``/a`` for ``/a/.``, which means the contents of that directory, or None for any other source."""
    return source[:-2] or paths.ROOT if source.endswith("/.") else None


def resolve_store_target(source: str, target: str, *, into: bool) -> str:
    name = paths.split(paths.normalize(source))[1]
    if not name:
        raise InvalidRequest("the root directory cannot be moved or copied: specify its entries instead")
    return paths.join(paths.normalize(target), name) if into else paths.normalize(target)


def resolve_local_target(source: str, target: str | Path, *, into: bool) -> Path:
    """Return the local path that ``get`` writes. The contents of the root or of ``dir/.`` go directly in ``target``."""
    if directory_of_slash_dot(source) is not None:
        return Path(target)
    name = paths.split(paths.normalize(source))[1]
    if into and name:
        return remote_spellings.unambiguous(safe_local_path(Path(target), name))
    return Path(target)
