"""Merges the old source's unreplicated changes into the promoted cluster in a failback. A merge is safe to repeat."""

from __future__ import annotations

import itertools
import logging
from collections.abc import Sequence
from contextlib import aclosing, suppress
from typing import Final

from blake3 import blake3

from raftfs import paths
from raftfs.client import AsyncClient, Transaction
from raftfs.client.api.transfer import each
from raftfs.client.export_pages import TreeEntry
from raftfs.client.synchronization.chunk_lists import locate_chunks
from raftfs.disk.file_attributes import exact_changes
from raftfs.errors import (
    AlreadyExists,
    DirectoryNotEmpty,
    InvalidPath,
    IsADirectory,
    NotADirectory,
    NotFound,
    PreconditionFailed,
)
from raftfs.follow.contents import UNREADABLE, Link, fetch
from raftfs.follow.failures import too_long
from raftfs.follow.tree_comparison import Difference, Side, differences, is_same

log = logging.getLogger(__name__)

_GROUP: Final = 100
_CHANGED_MEANWHILE: Final = (PreconditionFailed, AlreadyExists, IsADirectory, NotADirectory)


class Merge:
    """Merges the old source's tree at ``revision`` into the cluster ``promoted``. Clients keep writing to ``promoted``,
    so every change is conditional. ``common`` is its revision with the last tree that both clusters had; if that is
    unknown (None), nothing is removed or replaced. ``name`` is added to the file names of conflict copies."""

    def __init__(self, link: Link, revision: int, site: AsyncClient, common: int | None, name: str) -> None:
        self._link, self._old, self._site, self._name = link, Side(link.source, revision), site, name
        self._common = None if common is None else Side(site, common)

    async def run(self, tops: Sequence[str]) -> None:
        for top in tops:
            base = self._common or Side(self._site, await self._site.revision())
            files: list[Difference] = []
            async with aclosing(differences(self._old, base, top)) as found:
                async for new, old, revision in found:
                    either = new or old
                    assert either is not None
                    if reason := too_long(either.path):
                        self._skip(either.path, reason)
                    elif new is None:
                        assert old is not None
                        await self._remove(old.path)
                    elif new.type == "directory":
                        await self._merge_directory(new, old if self._common else None)
                    else:
                        files.append(Difference(new, old if self._common else None, revision))
                    if len(files) >= _GROUP:
                        await each(files, self._merge_file, self._link.jobs)
                        files.clear()
            await each(files, self._merge_file, self._link.jobs)

    def _skip(self, path: str, reason: str) -> None:
        kept = f"returned-at-r{self._old.revision}"
        log.error("%s is NOT merged, and is kept only in the snapshot %s of %s: %s", path, kept, self._name, reason)

    async def _now(self) -> Side:
        return Side(self._site, await self._site.revision())

    async def _remove(self, path: str) -> None:
        """Remove what the old source removed, except entries that the promoted cluster has changed or added."""
        if self._common is None:
            return
        directories, removed = [], 0
        async with aclosing(self._common.entries(path)) as entries:
            async for entry in entries:
                if too_long(entry.path):  # it remains, like a file that the promoted cluster has changed
                    continue
                if entry.type == "directory":
                    directories.append(entry.path)
                    continue
                with suppress(NotFound, *_CHANGED_MEANWHILE):
                    await self._site.remove(entry.path, if_match=entry.revision)
                    removed += 1
        for directory in reversed(directories):
            with suppress(NotFound, NotADirectory, DirectoryNotEmpty):
                await self._site.rmdir(directory)
        kept = ", keeping those that have changed since" if await (await self._now()).entry(path) else ""
        log.info("%s deleted %s: deleted %d files on the other cluster%s", self._name, path, removed, kept)

    async def _merge_directory(self, new: TreeEntry, old: TreeEntry | None) -> None:
        """Create the directory and merge its metadata. If both clusters changed a key, the promoted cluster wins."""
        before = {} if old is None else old.metadata
        with suppress(NotFound, *_CHANGED_MEANWHILE):  # its files will be written under another path
            await self._site.mkdir(new.path, parents=True, exist_ok=True)
            theirs = await self._site.stat(new.path)
            keys = [key for key in before.keys() | new.metadata.keys() if theirs.metadata.get(key) == before.get(key)]
            for changes in (
                {key: None for key in keys if key not in new.metadata},
                {key: new.metadata[key] for key in keys if key in new.metadata},
            ):
                if changes:
                    await self._site.set_metadata(new.path, changes)

    async def _merge_file(self, difference: Difference) -> None:
        new, old, _ = difference
        assert new is not None
        try:
            if old is not None and self._common is not None and await self._is_alike(new, self._common, old):
                return
            while True:
                with suppress(*_CHANGED_MEANWHILE):
                    return await self._place(new, old)
        except (*UNREADABLE, InvalidPath) as error:  # the name of a conflict copy can be too long
            self._skip(new.path, error.detail)

    async def _place(self, new: TreeEntry, old: TreeEntry | None) -> None:
        """Write a file at its own path, or as a conflict copy if the promoted cluster has changed that path too."""
        now = await self._now()
        for number in itertools.count():
            path = await self._path(now, new.path, number)
            theirs = await now.entry(path)
            if theirs is not None and await self._is_alike(new, now, theirs):
                return
            expected = old if path == new.path else None
            if (theirs and theirs.revision) == (expected and expected.revision):
                break
        reused = theirs if path == new.path else None
        (content,) = await fetch(self._link, now, [Difference(new, reused, self._old.revision)])
        asked = Transaction()
        (asked.write if isinstance(content, bytes) else asked.compose)(
            path, content, content_type=new.content_type, metadata=new.metadata, parents=True,  # type: ignore[arg-type]
            if_absent=theirs is None, if_match=None if theirs is None else theirs.revision,
        )  # fmt: skip
        if changes := exact_changes(new.metadata, {} if theirs is None else theirs.metadata):
            asked.set_metadata(path, changes)
        await self._site.commit(asked)
        if path == new.path:
            log.info("%s wrote %s: copied it to the other cluster", self._name, path)
        else:
            log.warning("both clusters changed %s: the version from %s is saved as %s", new.path, self._name, path)

    async def _path(self, now: Side, path: str, attempt: int) -> str:
        """Return the file's own path for attempt 0, and conflict names for later attempts. If the promoted cluster has
        a file where a parent directory should be, that directory gets a conflict name."""
        for above in [*paths.above(path)][-2::-1]:
            for number in itertools.count():
                entry = await now.entry(other := self._beside(above, number))
                if entry is None or entry.type == "directory":
                    break
            if number:
                return await self._path(now, other + path.removeprefix(above), attempt)
        return self._beside(path, attempt)

    def _beside(self, path: str, number: int) -> str:
        return paths.with_note(path, self._name if number == 1 else f"{self._name} {number}") if number else path

    async def _is_alike(self, new: TreeEntry, side: Side, theirs: TreeEntry) -> bool:
        """Return True if two files differ at most in their chunk boundaries."""
        if is_same(new, theirs):
            return True
        if (new.type, new.size, new.content_type, new.metadata) != (
            theirs.type, theirs.size, theirs.content_type, theirs.metadata,
        ) or [length for _, length in new.chunks] == [length for _, length in theirs.chunks]:  # fmt: skip
            return False
        for chunk in locate_chunks(new.chunks):
            stop = chunk.start + chunk.length
            data = await side.client.read(theirs.path, start=chunk.start, stop=stop, revision=side.revision)
            if blake3(data).hexdigest() != chunk.digest:
                return False
        return True
