"""``raftfs snapshot restore``: roll a directory back to a snapshot, a time or a revision."""

import shlex
from typing import Annotated

import typer

from raftfs.common.wording import plural
from raftfs_cli.arguments import connection, revisions, store_paths
from raftfs_cli.terminal import exit_codes, output
lazy from raftfs.client import AsyncClient, RestoreSummary


@connection.with_client_options
def restore(
    path: Annotated[str, store_paths.path_argument(help="The directory to roll back, or / for all files.")],
    revision: Annotated[
        str | None,
        typer.Option("--revision", metavar="REVISION", help="Roll back to this revision number or snapshot name."),
    ] = None,
    at: revisions.AtOption = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="List the changes without making them.")] = False,
) -> None:
    """Roll a directory back to a snapshot or a time: restore changed and deleted files, and remove newer ones.

    No data is copied. The command prints how to undo the restore. If it is interrupted, run it again. Exits with code 1
    if some paths could not be rolled back. To restore from a backup instead, use `raftfs backup restore`.
    """
    if revision is None and at is None:
        raise typer.BadParameter("specify the snapshot or time to roll back to, such as --at yesterday")

    async def work(client: AsyncClient) -> RestoreSummary:
        chosen = await revisions.resolve_revision(client, revision, at)
        return await client.snapshots.restore(path, revision=chosen, dry_run=dry_run)

    done = connection.run_with_client(work)
    output.result(done, *_summary_lines(path, done, dry_run=dry_run))
    for failed, reason in done.failed.items():
        output.say(f"raftfs: could not roll back {failed}: {reason}")
    if done.failed:
        raise typer.Exit(exit_codes.FAILURE)


def _summary_lines(path: str, done: RestoreSummary, *, dry_run: bool) -> list[str]:
    if not (done.restored or done.removed):
        return [] if done.failed else [f"{path} already matches revision {done.revision}"]
    if dry_run:
        return [*(f"would remove {one}" for one in done.removed), *(f"would restore {one}" for one in done.restored)]
    restored, removed = (plural(len(found), "path") for found in (done.restored, done.removed))
    return [
        f"rolled {path} back to revision {done.revision}: {restored} restored, {removed} removed",
        f"to undo: raftfs snapshot restore {shlex.quote(path)} --revision {done.undo_snapshot or done.undo_revision}",
    ]
