"""The objects that one event of a watch has made or removed.

Paths are written as keys here: that of a directory ends with a slash. A directory is an object only if a client has
created it as a key; the others come and go with their content.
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
    """A path at which an event has changed something. ``what``: a "file" was written, of ``size`` bytes; a file is
    "gone"; one was "fleeting", as the event both made and removed it; the metadata of a "folder" changed; or a whole
    "tree"."""

    path: str
    what: Literal["file", "gone", "fleeting", "folder", "tree"]
    size: int = 0


class ObjectChange(NamedTuple):
    """An object that was made or removed. ``entry``: the new one; None if it is gone, or history has it no more."""

    path: str
    is_removed: bool
    size: int = 0
    entry: Entry | None = None


def order(path: str) -> list[str]:
    """Return what paths are sorted by, which is the order of the store's recursive lists."""
    return path.split("/")


def places_of(event: WatchEvent) -> list[Place]:
    """Return the places of an event in ``order``, none inside another. A transaction counts by its result."""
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
    """Yield the changes of objects at a place between two revisions, in ``order``. Raises Pruned for a directory."""
    if place.what in ("gone", "fleeting"):
        yield ObjectChange(place.path, True)
    elif place.what == "file":
        try:
            entry = await store.stat(place.path, revision=after)
        except (errors.Pruned, errors.NotFound):  # the version was deleted since
            entry = None
        yield ObjectChange(place.path, False, place.size, entry)
    else:
        async for change in _differences(_objects(store, place, before), _objects(store, place, after)):
            yield change


async def _objects(store: AsyncClient, place: Place, revision: int) -> AsyncIterator[Entry]:
    """Yield the objects that a directory had at a revision, in ``order``."""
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
