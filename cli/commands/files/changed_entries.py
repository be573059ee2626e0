"""Looks up the entries that ``--json`` prints after a change. That change has succeeded even if the lookup fails."""

from collections.abc import Sequence
from contextlib import suppress

from raftfs.common.revisions import StoreRevision
from raftfs.common.wording import plural
from raftfs.errors import RaftfsError
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.api.batched_reads import read_entries
lazy from raftfs.models import Entry

type EntryOrPath = Entry | str


async def look_up(client: AsyncClient, path: str) -> EntryOrPath:
    with suppress(RaftfsError):
        return await client.stat(path)
    return path


async def look_up_batch(
    client: AsyncClient, paths: Sequence[str], revision: StoreRevision | None = None
) -> list[EntryOrPath]:
    try:
        found = await read_entries(client, paths, revision)
    except RaftfsError:  # each single lookup would wait for the same outage
        return list(paths)
    return [found.get(path) or await look_up(client, path) for path in paths]


def path_of(changed: EntryOrPath) -> str:
    return changed if isinstance(changed, str) else changed.path


def report_failed_lookups(changed: Sequence[EntryOrPath], reported: str = "the paths") -> None:
    """Warn if the JSON output lacks an entry. ``reported``: what it has instead."""
    missing = [one for one in changed if isinstance(one, str)]
    if missing and output.is_json_mode():
        files = plural(len(missing), "changed file")
        output.say(f"raftfs: {files}, such as {missing[0]}, could not be looked up, so only {reported} are reported")
