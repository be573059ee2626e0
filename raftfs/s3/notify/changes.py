"""Derivation of the objects that a watch event created or removed.

As in S3 keys, directory paths end with a slash here. A directory is an object only if a client created it as a key.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Final, Literal, NamedTuple

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.models import Entry, WatchEvent
from raftfs.s3.protocol import attributes

_WITH_ALL_IN_IT: Final = ("removed", "renamed", "copied", "restored")


class Place(NamedTuple):
    """A path that an event changed. ``kind`` is "file" (written, with ``size`` bytes), "gone" (file removed),
    "fleeting" (file both created and removed), "folder" (directory metadata) or "tree" (a whole subtree)."""

    path: str
    what: Literal["file", "gone", "fleeting", "folder", "tree"]
    size: int = 0


class ObjectChange(NamedTuple):
    """The creation or removal of an object. ``entry`` is the new version, or None if it was removed or pruned."""

    path: str
    is_removed: bool
    size: int = 0
    entry: Entry | None = None


def order(path: str) -> list[str]:
    """Return the key that sorts paths in the order of the store's recursive listings."""
    return path.split("/")


def places_of(event: WatchEvent) -> list[Place]:
    """Return the sorted, non-overlapping paths that an event changed. Only a transaction's net effect counts."""
    found, was_there = dict[str, Place](), dict[str, bool]()
    for change in event.changes:
        left = change.source if change.change == "renamed" else change.path if change.change == "removed" else None
        if change.type == "directory":
            if change.change in _WITH_ALL_IN_IT:
                found |= {f"{path}/": Place(f"{path}/", "tree") for path in (change.path, left) if path is not None}
            elif change.change == "metadata":
                found.setdefault(f"{change.path}/", Place(f"{change.path}/", "folder"))
        elif change.change != "metadata":
            if left is not None:
                found[left] = Place(left, "gone" if was_there.setdefault(left, True) else "fleeting")
            if change.change != "removed":
                was_there.setdefault(change.path, change.replaced or change.change == "modified")
                found[change.path] = Place(change.path, "file", change.size or 0)
    places = list[Place]()
    for path in sorted(found, key=order):
        if not (places and places[-1].what == "tree" and path.startswith(places[-1].path)):
            places.append(found[path])
    return places


async def changes_at(store: AsyncClient, place: Place, before: int, after: int) -> AsyncIterator[ObjectChange]:
    """Yield the sorted object changes at a path between two revisions. May raise Pruned for a directory."""
    if place.what in ("gone", "fleeting"):
        yield ObjectChange(place.path, True)
    elif place.what == "file":
        try:
            entry = await store.stat(place.path, revision=after)
        except (errors.Pruned, errors.NotFound):  # the version has since been deleted
            entry = None
        yield ObjectChange(place.path, False, place.size, entry)
    else:
        async for change in _differences(_objects(store, place, before), _objects(store, place, after)):
            yield change


async def _objects(store: AsyncClient, place: Place, revision: int) -> AsyncIterator[Entry]:
    """Yield the objects in a directory at a past revision, sorted by ``sort_key``."""
    try:
        top = await store.stat(place.path.removesuffix("/") or "/", revision=revision)
    except (errors.NotFound, errors.NotADirectory):
        return
    if top.type != "directory":
        return
    if attributes.FOLDER in top.metadata:
        yield top
    if place.what == "tree":
        async for entry in store.list(top.path, recursive=True, revision=revision):
            if entry.type == "file" or attributes.FOLDER in entry.metadata:
                yield entry


async def _differences(olds: AsyncIterator[Entry], news: AsyncIterator[Entry]) -> AsyncIterator[ObjectChange]:
    old, new = await anext(olds, None), await anext(news, None)
    while old is not None or new is not None:
        if old is not None and (new is None or order(_path(old)) < order(_path(new))):
            yield ObjectChange(_path(old), True)
            old = await anext(olds, None)
            continue
        assert new is not None
        is_same = False
        if old is not None and _path(old) == _path(new):
            is_same = new.type == "directory" or old.contents_revision == new.contents_revision
            old = await anext(olds, None)
        if not is_same:
            yield ObjectChange(_path(new), False, new.size if new.type == "file" else 0, new)
        new = await anext(news, None)


def _path(entry: Entry) -> str:
    return f"{entry.path}/" if entry.type == "directory" else entry.path
