"""Restores many entries of the trash: the matches of a pattern, or all that was deleted below a directory."""

from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from functools import partial, reduce
from itertools import batched, groupby
from typing import NamedTuple

from raftfs import limits
from raftfs.common import paths
from raftfs.common.patterns import GlobMatcher
from raftfs.common.revisions import StoreRevision
from raftfs.errors import AlreadyExists, InvalidPath, IsADirectory
from raftfs_cli.arguments import store_paths
from raftfs_cli.commands.files.changed_entries import EntryOrPath, look_up_batch
from raftfs_cli.terminal import output
from raftfs_cli.terminal.omissions import reporting_deferred_errors
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.api.batched_changes import try_in_batches
lazy from raftfs.client.api.listing import iter_pages
lazy from raftfs.client.api.transactions import Transaction
lazy from raftfs.client.api.transfer import for_each
lazy from raftfs.models import Entry
lazy from raftfs.models.transactions import RevertOperation


class Deletion(NamedTuple):
    """A deleted entry, and the revision at which it can be restored."""

    entry: Entry
    at: StoreRevision


type Deletions = dict[str, Deletion]


@dataclass
class Restored:
    """The result of ``restore_all``, which is also the command's JSON output."""

    entries: list[EntryOrPath] = field(default_factory=list)
    in_use: list[str] = field(default_factory=list)


async def is_pattern(client: AsyncClient, word: str) -> bool:
    """Return True if the word has a wildcard, and nothing in the history has exactly that path."""
    return store_paths.may_be_pattern(word) and not (await client.history.list(word, limit=1)).versions


async def find_below(client: AsyncClient, directory: str) -> Deletions:
    """Return the last deletion of each path that ``trash list`` shows."""
    found: Deletions = {}
    async for one in await client.trash.list(directory, limit=limits.PAGE_ENTRIES_MAX):
        found.setdefault(one.path, Deletion(one, one.at))
    return found


async def find_matches(client: AsyncClient, word: str) -> Deletions:
    """Return the last deletion of each path that matches, also inside deleted directories."""
    if "//" in word:
        raise InvalidPath(f"pattern {word!r} has an empty component (two slashes in a row)")
    names = word.strip("/").split("/")
    top = paths.ROOT
    while len(names) > 1 and await client.isdir(paths.join(top, names[0])):
        top = paths.join(top, names.pop(0))
    matcher = GlobMatcher("/".join(store_paths.escape_literal_parts(names)))

    def find_positions(entry: Entry) -> frozenset[int]:
        *above, name = paths.relative_to(entry.path, top).split("/")
        positions = reduce(matcher.step, above, matcher.start())
        return matcher.step(positions, name, is_directory=entry.type == "directory")

    def is_match(entry: Entry) -> bool:
        return matcher.is_match(find_positions(entry)) and (entry.type == "directory" or not word.endswith("/"))

    found: Deletions = {}
    async for one in await client.trash.list(top, limit=limits.PAGE_ENTRIES_MAX):
        if is_match(one):
            found.setdefault(one.path, Deletion(one, one.at))
        elif one.type == "directory" and find_positions(one):
            async for entry in _iter_contents(client, one.path, one.at):
                if is_match(entry):
                    found.setdefault(entry.path, Deletion(entry, one.at))
    return found


async def _iter_contents(client: AsyncClient, directory: str, at: StoreRevision) -> AsyncIterator[Entry]:
    async for page in iter_pages(client, directory, recursive=True, revision=at, skip_pruned=True):
        for entry in page.entries:
            yield entry


async def restore_all(client: AsyncClient, selected: Deletions, done: Restored) -> None:
    """Restore the entries, and replace nothing. The error of one does not stop the others."""
    directories = set[str]()

    async def restore_unless_in_use(path: str) -> None:
        try:
            entry = await client.trash.restore(path, at=selected[path].at, parents=True)
        except AlreadyExists, IsADirectory:
            if directories.isdisjoint(paths.ancestors(path)):  # otherwise, it has returned with its directory
                done.in_use.append(path)
            return
        done.entries.append(entry)
        if entry.type == "directory":
            directories.add(path)

    def depth(path: str) -> int:
        return path.count("/")

    with reporting_deferred_errors() as deferred:

        async def restore(path: str) -> None:
            await deferred.run(path, partial(restore_unless_in_use, path))

        # By level, because a file would create its directory, without the other contents.
        for _, level in groupby(sorted(selected, key=depth), depth):
            left = await _restore_in_batches(client, [selected[path] for path in sorted(level)], done)
            await for_each(left, restore, limits.CLIENT_TRANSFERS_AT_ONCE_MAX)


async def _restore_in_batches(client: AsyncClient, deletions: list[Deletion], done: Restored) -> list[str]:
    """Restore those files that transactions can. Return the other paths, which the caller restores one by one."""
    left = [one.entry.path for one in deletions if one.entry.type == "directory"]
    files = [one for one in deletions if one.entry.type == "file"]
    for batch in batched(files, limits.CLIENT_BUNDLE_FILES_MAX, strict=False):
        selected = [one.entry.path for one in batch]
        if await try_in_batches(client, [(one.entry.path, partial(_add_restore, one)) for one in batch]):
            left += selected
            continue
        done.entries += await look_up_batch(client, selected) if output.is_json_mode() else selected
    return left


def _add_restore(deletion: Deletion, transaction: Transaction) -> None:
    transaction.require(deletion.entry.path, exists=False)  # the operation itself would replace a file
    transaction.operations.append(RevertOperation(path=deletion.entry.path, revision=deletion.at))
