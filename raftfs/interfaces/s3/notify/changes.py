"""Derivation of the objects that a watch event created or removed.

As in S3 keys, directory paths end with a slash here. A directory is an object only if a client created it as a key.
"""

from collections.abc import AsyncIterator
from typing import Final, Literal, NamedTuple

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.common.revisions import StoreRevision
from raftfs.interfaces.s3.protocol import attributes
from raftfs.models import Author, Entry, WatchEvent

_SUBTREE_CHANGES: Final = ("removed", "renamed", "copied", "restored")


class ChangedPath(NamedTuple):
    """A path that an event changed. ``kind`` is "file" (written, with ``size`` bytes), "gone" (file removed),
    "fleeting" (file both created and removed), "folder" (directory metadata) or "tree" (a whole subtree)."""

    path: str
    kind: Literal["file", "gone", "fleeting", "folder", "tree"]
    size: int = 0
    author: Author | None = None


class ObjectChange(NamedTuple):
    """The creation or removal of an object. ``entry`` is the new version, or None if it was removed or pruned."""

    path: str
    is_removed: bool
    size: int = 0
    entry: Entry | None = None


def sort_key(path: str) -> list[str]:
    return path.split("/")


def changed_paths(event: WatchEvent) -> list[ChangedPath]:
    """Return the sorted, non-overlapping paths that an event changed. Only a transaction's net effect counts."""
    found, existed = dict[str, ChangedPath](), dict[str, bool]()
    for change in event.changes:
        author = change.author
        vacated = change.source if change.change == "renamed" else change.path if change.change == "removed" else None
        if change.change == "reset":  # a directory above the watched one has changed
            found[f"{change.path}/"] = ChangedPath(f"{change.path}/", "tree", 0, author)
        elif change.type == "directory":
            if change.change in _SUBTREE_CHANGES:
                for path in filter(None, (change.path, vacated)):
                    found[f"{path}/"] = ChangedPath(f"{path}/", "tree", 0, author)
            elif change.change == "metadata":
                found.setdefault(f"{change.path}/", ChangedPath(f"{change.path}/", "folder", 0, author))
        elif change.change != "metadata":
            if vacated is not None:
                is_gone = existed.setdefault(vacated, True)
                found[vacated] = ChangedPath(vacated, "gone" if is_gone else "fleeting", 0, author)
            if change.change != "removed":
                existed.setdefault(change.path, change.replaced or change.change == "modified")
                found[change.path] = ChangedPath(change.path, "file", change.size or 0, author)
    result = list[ChangedPath]()
    for path in sorted(found, key=sort_key):
        if not (result and result[-1].kind == "tree" and path.startswith(result[-1].path)):
            result.append(found[path])
    return result


async def object_changes(
    store: AsyncClient, changed: ChangedPath, before: StoreRevision, after: StoreRevision
) -> AsyncIterator[ObjectChange]:
    """Yield the sorted object changes at a path between two revisions. May raise Pruned for a directory."""
    if changed.kind in ("gone", "fleeting"):
        yield ObjectChange(changed.path, True)
    elif changed.kind == "file":
        try:
            entry = await store.stat(changed.path, at=after)
        except errors.Pruned, errors.NotFound:  # the version has since been deleted
            entry = None
        yield ObjectChange(changed.path, False, changed.size, entry)
    else:
        async for change in _diff_listings(
            _objects_at_revision(store, changed, before), _objects_at_revision(store, changed, after)
        ):
            yield change


async def _objects_at_revision(
    store: AsyncClient, changed: ChangedPath, revision: StoreRevision
) -> AsyncIterator[Entry]:
    """Yield the objects in a directory at a past revision, sorted by ``sort_key``."""
    try:
        top = await store.stat(changed.path.removesuffix("/") or "/", at=revision)
    except errors.NotFound, errors.NotADirectory:
        return
    if top.type != "directory":
        return
    if attributes.DIRECTORY_FLAG in top.metadata:
        yield top
    if changed.kind == "tree":
        async for entry in store.list(top.path, recursive=True, revision=revision):
            if entry.type == "file" or attributes.DIRECTORY_FLAG in entry.metadata:
                yield entry


async def _diff_listings(
    old_entries: AsyncIterator[Entry], new_entries: AsyncIterator[Entry]
) -> AsyncIterator[ObjectChange]:
    old, new = await anext(old_entries, None), await anext(new_entries, None)
    while old is not None or new is not None:
        if old is not None and (
            new is None or sort_key(_path_with_directory_slash(old)) < sort_key(_path_with_directory_slash(new))
        ):
            yield ObjectChange(_path_with_directory_slash(old), True)
            old = await anext(old_entries, None)
            continue
        assert new is not None
        is_same = False
        if old is not None and _path_with_directory_slash(old) == _path_with_directory_slash(new):
            is_same = new.type == "directory" or old.contents_revision == new.contents_revision
            old = await anext(old_entries, None)
        if not is_same:
            yield ObjectChange(_path_with_directory_slash(new), False, new.size if new.type == "file" else 0, new)
        new = await anext(new_entries, None)


def _path_with_directory_slash(entry: Entry) -> str:
    return f"{entry.path}/" if entry.type == "directory" else entry.path
