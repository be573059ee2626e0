"""``raftfs history``, ``undelete`` and ``snapshot``: old versions, removed files, and snapshots of the tree."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from raftfs.errors import NotFound, Pruned
from raftfs.limits import PAGE_ENTRIES_MAX
from raftfs_cli import connection, output, storepaths
from raftfs_cli.erasure import wait_until_erased

if TYPE_CHECKING:
    from raftfs.client import AsyncClient
    from raftfs.models import Forgotten, SnapshotEntry, Version, VersionList

snapshot_app = typer.Typer(help="Keep the whole tree as it is at one moment.")

Name = Annotated[str, typer.Argument(metavar="NAME", help="Name of the snapshot.")]


@connection.asking
def history(
    path: Annotated[str, storepaths.argument(help="A file or directory, which may have been removed.")],
    limit: Annotated[int, typer.Option(min=1, max=PAGE_ENTRIES_MAX, help="Maximum number of versions.")] = 100,
    before: Annotated[
        int | None, typer.Option(metavar="REVISION", help="Show only versions before this revision.")
    ] = None,
    forget: Annotated[
        int | None,
        typer.Option(metavar="REVISION", help="Delete the version at this revision for good."),
    ] = None,
    as_replicator: Annotated[
        bool,
        typer.Option("--as-replicator", help="With --forget: delete an old version on a standby. Requires admin:/."),
    ] = False,
    wait: Annotated[
        bool, typer.Option("--wait", help="With --forget: wait until the bytes are erased from all members.")
    ] = False,
    at: Annotated[
        str | None,
        typer.Option("--at", metavar="TIME", help="Begin with the version of that time: 2h, yesterday, 2026-12-01."),
    ] = None,
) -> None:
    """Show the versions of a file, the newest first, with the revision at which to read each.

    `raftfs cat PATH --revision N` and `raftfs get PATH --revision N` read a version, and `raftfs undelete PATH
    --revision N` restores it. --forget N deletes it for good. If that was the present version, the one before it is
    restored.
    """
    if (as_replicator or wait) and forget is None:
        raise typer.BadParameter("it requires --forget", param_hint="--wait" if wait else "--as-replicator")
    if forget is not None:
        _forget_version(path, forget, as_replicator=as_replicator, wait=wait)
        return

    async def ask(client: AsyncClient) -> VersionList:
        end = before if at is None else await client.revision_at(at) + 1
        return await client.history(path, limit=limit, before=end)

    found = connection.run(ask)
    if not found.versions and found.next is None and before is None:
        raise NotFound(f"nothing that was ever at {path} is known: it never was, or its history is not kept any more")
    rows = [(one.at, one.size, output.local_time(one.modified_ms), _end_text(one)) for one in found.versions]
    output.result(found, *output.table(("REVISION", "SIZE", "CHANGED", "UNTIL"), rows, right=[0, 1]))
    if found.next is not None and not output.json_wanted():
        output.say(f"there are more: --before {found.next}")


def _forget_version(path: str, revision: int, *, as_replicator: bool, wait: bool) -> None:
    async def ask(client: AsyncClient) -> Forgotten:
        try:
            exact = (await client.stat(path, revision=revision)).revision
        except Pruned:  # a version that is still there may be older than the oldest readable revision
            exact = revision
        return await client.forget(path, exact, as_replicator=as_replicator)

    done = connection.run(ask)
    if not done.versions:
        raise NotFound(f"history has no file that was at {path} at revision {revision}")
    output.result(done, f"forgot {path} as it was at revision {revision}", *([done.detail] if done.detail else []))
    if wait:
        # Without a detail, no snapshot shows this version.
        connection.run(lambda client: wait_until_erased(client, ignores_snapshots=not done.detail))
        if not output.json_wanted():
            output.say("erased from all members")


def _end_text(version: Version) -> str:
    if version.ended_ms is None:
        return "now"
    return f"{output.local_time(version.ended_ms)} {'removed' if version.removed else 'replaced'}"


@connection.asking
def undelete(
    path: Annotated[str, storepaths.argument(help="The file or directory to restore.")],
    target: Annotated[
        str | None, storepaths.argument(metavar="DST", help="Restore it to this path. Default: its old path.")
    ] = None,
    revision: Annotated[
        int | None, typer.Option(help="Restore it as it was at this revision. Default: the last one.")
    ] = None,
    at: connection.At = None,
    replace: Annotated[bool, typer.Option("--replace", help="Replace an existing file or directory.")] = False,
) -> None:
    """Restore a removed file or directory, or an older version. No data are copied, so it takes no time.

    Missing directories above DST are created.
    """
    entry = connection.run(
        lambda client: client.undelete(path, target, revision=revision, at=at, replace=replace, parents=True)
    )
    output.result(entry, f"{entry.path} is back")


@snapshot_app.command()
@connection.asking
def create(
    name: Name,
    revision: Annotated[int | None, typer.Option(help="Keep the tree at this revision. Default: now.")] = None,
    at: connection.At = None,
    expires: Annotated[
        float | None, typer.Option(metavar="SECONDS", min=1, help="Delete the snapshot automatically after this time.")
    ] = None,
) -> None:
    """Keep the tree as it is now. Commands that read files show it with --revision."""
    made = connection.run(lambda client: client.snapshot_create(name, revision=revision, at=at, expires_s=expires))
    _show_snapshots([made])


@snapshot_app.command("list")
@connection.asking
def list_() -> None:
    """List all snapshots with their revisions."""
    _show_snapshots(connection.run(lambda client: client.snapshot_list()))


def _show_snapshots(snapshots: list[SnapshotEntry]) -> None:
    rows = [
        (one.name, one.revision, output.local_time(one.created_ms), output.local_time(one.expires_ms))
        for one in snapshots
    ]
    output.result({"snapshots": snapshots}, *output.table(("NAME", "REVISION", "MADE", "EXPIRES"), rows, right=[1]))


@snapshot_app.command()
@connection.asking
def delete(name: Name) -> None:
    """Delete a snapshot. Versions that only it kept are then pruned like other history."""
    connection.run(lambda client: client.snapshot_delete(name))
    output.result({"deleted": name}, f"deleted snapshot {name}")
