"""Resolution of ``--revision`` and ``--at``, which take a revision number, a time or a snapshot name."""

from typing import Annotated, Any, Final

import typer

from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import InvalidRequest, Pruned
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.api import moments
lazy from raftfs.models import Consistency

AT_HELP: Final = 'a snapshot name, a time (2h, "2 hours ago", "yesterday 14:00", 2026-12-01) or revision:N'

AtOption = Annotated[str | None, typer.Option("--at", metavar="TIME", help=f"Like --revision, but takes {AT_HELP}.")]
"""The --at option for commands that declare their own --revision."""


async def resolve_revision(
    client: AsyncClient, revision: str | None, at: str | None, consistency: Consistency = "linearizable"
) -> StoreRevision | None:
    """Return the revision that ``--revision`` or ``--at`` selects, or None if neither is given. The name of an
    existing snapshot wins over any other meaning. Raises InvalidRequest."""
    if revision is not None and at is not None:
        raise InvalidRequest("--revision and --at cannot be used together", outcome="not_applied")
    if at is not None:
        return await client.history.revision_at(at)
    if revision is None:
        return None
    number = _parse_number(revision)
    found = await moments.find_snapshot_revision(
        client, revision, None, is_only_a_name=number is None, consistency=consistency
    )
    if found is not None:
        return found
    if number is None:
        raise InvalidRequest(
            f"--revision {revision!r} is neither a revision number nor a snapshot name (`raftfs snapshot list` shows "
            "the snapshots)",
            outcome="not_applied",
        )
    return number


async def resolve_for_file(
    client: AsyncClient, revision: str | None, at: str | None, consistency: Consistency = "linearizable"
) -> dict[str, Any]:
    """Like ``resolve_revision``, but return the argument for a read of one file: ``revision`` for a number, which may
    be the file's own revision, and ``at`` for a point in time."""
    found = await resolve_revision(client, revision, at, consistency)
    if found is None:
        return {}
    is_number = revision is not None and _parse_number(revision) == found
    return {"revision": found} if is_number else {"at": found}


async def resolve_version(client: AsyncClient, path: str, revision: StoreRevision) -> FileRevision:
    """Return the revision that identifies the version which ``path`` had at ``revision``. Raises NotFound."""
    try:
        return (await client.stat(path, revision=revision)).revision
    except Pruned:  # a retained version may be older than the oldest readable revision
        return FileRevision(revision)


def _parse_number(text: str) -> StoreRevision | None:
    try:
        return StoreRevision(int(text))
    except ValueError:
        return None
