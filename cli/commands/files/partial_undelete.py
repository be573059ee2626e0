"""Undeletes a directory file by file. The store undeletes it in one step only if none of its files was pruned."""

from contextlib import aclosing, suppress
from functools import partial

from raftfs import limits
from raftfs.client.api.listing import iter_pages
from raftfs.client.api.pruning_notices import add_pruning_notice, fetch_pruning_notices
from raftfs.client.api.transfer import for_each
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.errors import DirectoryNotEmpty, Forbidden, Pruned
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.api.omissions import Omissions
lazy from raftfs.models import Entry


async def undelete_retained_entries(
    client: AsyncClient, source: str, target: str, revision: StoreRevision, omissions: Omissions
) -> Entry:
    """Copy what the history has of the directory ``source`` to ``target``, which must not exist: replacing it would
    delete files whose old state is unknown. Raises Pruned if ``source`` itself is no longer known."""
    explain = partial(add_pruning_notice, await fetch_pruning_notices(client, source), source)

    def report_pruned(path: str) -> None:
        omissions.add(path, Pruned(explain(f"{path}: its state at revision {revision} was pruned from the history")))

    try:
        async with aclosing(client._export_pages(source, revision=revision, limit=1, skip_pruned=True)) as pages:
            first_page = await anext(pages)
    except Pruned as error:
        error.detail = explain(error.detail)
        raise
    top = first_page.entries[0]
    if await client.exists(target):
        detail = (
            f"some files of {source} at revision {revision} were pruned from the history, so {target} is not replaced: "
            "roll the other files back with `raftfs snapshot restore`, or undelete them to a new path"
        )
        raise Pruned(explain(detail))
    if any(pruned.path == source for pruned in first_page.pruned):
        report_pruned(source)

    async def create_directory(path: str, metadata: dict[str, str]) -> None:
        await client.mkdir(path, parents=True)
        if metadata:
            await client.set_metadata(path, {**metadata})

    def destination(path: str) -> str:
        return paths.join(target, paths.relative_to(path, source))

    async def undelete_file(entry: Entry) -> None:
        with omissions.if_unreadable(entry.path):
            await client.trash.restore(entry.path, destination(entry.path), at=revision)

    await create_directory(target, top.metadata)
    plain_directories = set[str]()  # by their old paths
    above_pruned = set[str]()
    async for page in iter_pages(client, source, recursive=True, revision=revision, skip_pruned=True):
        for pruned in page.pruned:
            above_pruned.update(paths.ancestors(pruned.path))
            report_pruned(pruned.path)
        for entry in page.entries:
            if entry.type == "directory":
                await create_directory(destination(entry.path), entry.metadata)
                if not entry.metadata:
                    plain_directories.add(entry.path)
        files = [entry for entry in page.entries if entry.type == "file"]
        await for_each(files, undelete_file, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
    # S3 would list a directory that has lost all its files as a key.
    for path in sorted(plain_directories & above_pruned, reverse=True):
        with suppress(DirectoryNotEmpty, Forbidden):
            await client.rmdir(destination(path))
    return await client.stat(target)
