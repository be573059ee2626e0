"""Resolution of ``--revision`` and ``--at``, which take a revision number, a time or a snapshot name."""

from contextlib import suppress
from typing import Annotated, Final

import typer

from raftfs.client.time_parsing import TIME_EXAMPLES, may_be_snapshot_name, parses_as_time
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import Forbidden, InvalidRequest, Pruned
lazy from raftfs.client import AsyncClient

AT_HELP: Final = 'a time (2h, "2 hours ago", "yesterday 14:00", 2026-12-01) or a snapshot name'

AtOption = Annotated[str | None, typer.Option("--at", metavar="TIME", help=f"Like --revision, but takes {AT_HELP}.")]
"""The --at option for commands that declare their own --revision."""


async def resolve_revision(
    client: AsyncClient, revision: StoreRevision | str | None, at: str | None
) -> StoreRevision | None:
    """Return the revision that ``--revision`` or ``--at`` selects, or None if neither is given. A number or a time
    never selects a snapshot with the same name. Raises InvalidRequest."""
    if revision is not None and at is not None:
        raise InvalidRequest("--revision and --at cannot be used together", outcome="not_applied")
    if not is_snapshot_name(revision, at):
        if at is not None:
            return await client.history.revision_at(at)
        return None if revision is None else StoreRevision(int(revision))
    name = revision if at is None else at
    if at is not None and parses_as_time(at):
        await _reject_name_of_snapshot(client, at)
        return await client.history.revision_at(at)
    for snapshot in await client.snapshots.list():
        if snapshot.name == name:
            return snapshot.revision
    option, other = ("--revision", "a revision number") if at is None else ("--at", "a time")
    examples = "" if at is None else f"use a time such as {TIME_EXAMPLES}; "
    raise InvalidRequest(
        f"{option} {name!r} is neither {other} nor a snapshot name ({examples}`raftfs snapshot list` shows the "
        "snapshots)",
        outcome="not_applied",
    )


async def _reject_name_of_snapshot(client: AsyncClient, at: str) -> None:
    """Earlier releases took a duration such as ``1y`` for the snapshot of that name, so either may be meant."""
    with suppress(Forbidden):  # a client that may not list snapshots cannot use their names
        for snapshot in await client.snapshots.list():
            if snapshot.name == at:
                raise InvalidRequest(
                    f'--at {at} is both a time and the name of a snapshot: write --at "{at} ago" for the time, or '
                    f"--revision {at} for the snapshot (`raftfs snapshot create NAME --revision {at}` gives it "
                    "another name)",
                    outcome="not_applied",
                )


async def resolve_version(client: AsyncClient, path: str, revision: StoreRevision) -> FileRevision:
    """Return the revision that identifies the version which ``path`` had at ``revision``. Raises NotFound."""
    try:
        return (await client.stat(path, revision=revision)).revision
    except Pruned:  # a retained version may be older than the oldest readable revision
        return FileRevision(revision)


def is_snapshot_name(revision: int | str | None, at: str | None) -> bool:
    """Return True if ``--revision`` is given and is not a number, or ``--at`` is given and may be a name."""
    try:
        int(0 if revision is None else revision)
    except ValueError:
        return True
    return at is not None and may_be_snapshot_name(at)
