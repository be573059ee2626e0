"""``raftfs history`` and ``snapshot``: old versions of files, and snapshots of the tree."""

import math
import shlex
from contextlib import suppress
from typing import Annotated

import typer

from raftfs.common import buckets, paths
from raftfs.common.revisions import StoreRevision
from raftfs.errors import Forbidden, InvalidRequest, NotFound, Pruned, RaftfsError
from raftfs.limits import PAGE_ENTRIES_MAX
from raftfs_cli.arguments import connection, revisions, store_paths
from raftfs_cli.arguments.amounts import parse_number_or_duration, parsing_option
from raftfs_cli.commands.erasure_wait import wait_until_erased
from raftfs_cli.commands.files.restore import restore as roll_back
from raftfs_cli.terminal import output
from raftfs_cli.terminal.confirmation import Confirmation, Yes
from raftfs_cli.terminal.object_lock import describe_lock
from raftfs_cli.terminal.omissions import reporting_omissions
lazy from raftfs.client import AsyncClient
lazy from raftfs.models import Entry, Forgotten, SnapshotEntry, Version, VersionList
lazy from raftfs_cli.commands.files.partial_undelete import undelete_retained_entries

app = typer.Typer(help="List, restore and permanently delete the versions of a file.")
snapshot_app = typer.Typer(help="Manage named, read-only snapshots of the whole file tree.")

Name = Annotated[str, typer.Argument(metavar="NAME", help="Name of the snapshot.")]
_Path = Annotated[str, store_paths.path_argument(help="A file or directory, which may have been deleted.")]
_Limit = Annotated[int, typer.Option(min=1, max=PAGE_ENTRIES_MAX, help="Maximum number of versions.")]
_Before = Annotated[
    StoreRevision | None, typer.Option(metavar="REVISION", help="Show only versions before this revision.")
]
_StartAt = Annotated[
    str | None, typer.Option("--at", metavar="TIME", help=f"Start with the version as of {revisions.AT_HELP}.")
]


@app.command("list")
@connection.with_client_options
def list_versions(path: _Path, limit: _Limit = 100, before: _Before = None, at: _StartAt = None) -> None:
    """List the versions of a file with their revisions and S3 version IDs, newest first.

    Read a version with `raftfs cat PATH --revision N` or `raftfs get PATH --revision N`, and restore it with `raftfs
    history restore PATH --revision N`.
    """

    async def fetch_versions(client: AsyncClient) -> VersionList:
        revision = await revisions.resolve_revision(client, None, at)
        end = before if revision is None else revision + 1
        return await client.history.list(path, limit=limit, before=end)

    found = connection.run_with_client(fetch_versions)
    if not found.versions and found.next is None and before is None:
        raise NotFound(f"no history for {path}: the path never existed, or its history has expired")
    output.result(found, *_format_versions(found.versions))
    if found.next is not None and not output.is_json_mode():
        output.say(f"to see older versions, add --before {found.next}")


@app.command("delete")
@connection.with_client_options
def delete_version(
    path: Annotated[str, store_paths.path_argument(help="A file, which may have been deleted.")],
    revision: Annotated[
        StoreRevision, typer.Option("--revision", metavar="REVISION", help="The version, as in `raftfs history list`.")
    ],
    as_replicator: Annotated[
        bool, typer.Option("--as-replicator", help="Delete an old version on a standby. Requires admin:/.")
    ] = False,
    bypass_governance: Annotated[
        bool, typer.Option("--bypass-governance", help="Override a governance retention. Requires the admin role.")
    ] = False,
    wait: Annotated[bool, typer.Option("--wait", help="Wait until the data is erased from all members.")] = False,
) -> None:
    """Permanently delete one version of a file. If it is the current version, the previous version is restored."""

    async def forget(client: AsyncClient) -> Forgotten:
        exact = await revisions.resolve_version(client, path, revision)
        return await client.history.delete(
            path, exact, as_replicator=as_replicator, bypass_governance=bypass_governance
        )

    done = connection.run_with_client(forget)
    if not done.versions:
        raise NotFound(f"the history has no version of {path} at revision {revision}")
    details = [done.detail] if done.detail else []
    output.result(done, f"permanently deleted the version of {path} at revision {revision}", *details)
    if wait:
        # An empty ``detail`` means that no snapshot contains this version.
        connection.run_with_client(lambda client: wait_until_erased(client, ignores_snapshots=not done.detail))
        if not output.is_json_mode():
            output.say("erased from all members")


def _format_versions(versions: list[Version]) -> list[str]:
    columns: dict[str, list[object]] = {
        "REVISION": [one.at for one in versions],
        "SIZE": [one.size for one in versions],
        "MODIFIED": [output.format_local_time_or_dash(one.modified_ms) for one in versions],
    }
    if any(one.author or one.moved_by for one in versions):
        columns["AUTHOR"] = [*map(_version_author_text, versions)]
    columns["UNTIL"] = [*map(_version_end_text, versions)]
    if any(one.version_id for one in versions):
        columns["VERSION-ID"] = [one.version_id or "-" for one in versions]
    if any(one.object_lock for one in versions):
        columns["LOCK"] = [describe_lock(one.object_lock) for one in versions]
    return output.format_table([*columns], [*zip(*columns.values(), strict=True)], right=[0, 1])


def _version_author_text(version: Version) -> str:
    return f"{version.author or '-'}" + (f", moved here by {version.moved_by}" if version.moved_by else "")


def _version_end_text(version: Version) -> str:
    if version.ended_ms is None:
        return "now"
    by = f" by {version.ended_by}" if version.removed and version.ended_by else ""
    return f"{output.local_time(version.ended_ms)} {'deleted' if version.removed else 'replaced'}{by}"


RestoreTarget = Annotated[
    str | None,
    store_paths.path_argument(
        metavar="DST", help="Restore it to this path, which must not be a deleted one. Default: its original path."
    ),
]
RestoreRevision = Annotated[
    str | None,
    typer.Option(
        "--revision",
        metavar="REVISION",
        help="Restore from this revision number or snapshot name. Default: the latest version.",
    ),
]
Replace = Annotated[bool, typer.Option("--replace", help="Replace an existing file or directory.")]


@app.command("restore")
@connection.with_client_options
def undelete(
    path: Annotated[str, store_paths.path_argument(help="The file or directory to restore.")],
    target: RestoreTarget = None,
    revision: RestoreRevision = None,
    at: revisions.AtOption = None,
    replace: Replace = False,
) -> None:
    """Restore a deleted file or directory, or an older version of one.

    No data is copied, so this is fast even for large files. Missing parent directories are created. If the
    history has lost some files of a directory, they are reported and the others are restored.

    A directory that was deleted file by file, as by S3 clients or `rm -r`, is restored as it was before that began.
    """
    output.set_command_name("undelete")  # selects the hints for errors, under both of this command's names

    async def restore(client: AsyncClient) -> Entry:
        past = await revisions.resolve_for_file(client, revision, at)
        chosen = past.get("revision", past.get("at"))
        try:
            return await client.trash.restore(path, target, replace=replace, parents=True, **past)
        except Pruned:
            if chosen is None:
                raise
        source = paths.normalize(path)
        destination = source if target is None else paths.normalize(target)
        with client._new_holds() as holds:
            holds.add(source, chosen)
            return await undelete_retained_entries(client, source, destination, chosen, omissions)

    async def restore_and_check(client: AsyncClient) -> Entry:
        if target is not None:
            await _reject_deleted_target(client, path, target)
        entry = await restore(client)
        if replace and entry.type == "directory" and buckets.is_bucket_path(entry.path):
            await _warn_if_versioning_is_lost(client, entry.path)
        if entry.type == "directory" and (target, revision, at) == (None, None, None):
            await _mention_earlier_deletions(client, entry.path)
        return entry

    with reporting_omissions() as omissions:
        entry = connection.run_with_client(restore_and_check)
        output.result(entry, f"restored {entry.path}")


async def _reject_deleted_target(client: AsyncClient, path: str, target: str) -> None:
    """After ``rm A B``, the same arguments are meant to restore both, and not to give A the name of B."""
    target = paths.normalize(target)
    if target in (paths.ROOT, paths.normalize(path)):
        return
    versions = (await client.history.list(target, limit=1)).versions
    if versions and versions[0].removed:
        commands = [shlex.join(["raftfs", "trash", "restore", one]) for one in (path, target)]
        raise InvalidRequest(
            f"the destination {target} is the name of another deleted or moved entry. To restore both, run "
            f"`{commands[0]}` and `{commands[1]}`; to restore {path} elsewhere, choose an unused name",
            outcome="not_applied",
        )


async def _mention_earlier_deletions(client: AsyncClient, directory: str) -> None:
    """A deletion that paused, or that a write interrupted, is restored only back to that point."""
    with suppress(RaftfsError):  # the restore has succeeded, and needs no permission to list the history
        deleted = (await client.trash.list(directory)).versions
        if any(one.type == "file" for one in deleted):
            command = shlex.join(["raftfs", "trash", "list", directory])
            output.say(f"files that were deleted earlier are still in the trash: see `{command}`")


async def _warn_if_versioning_is_lost(client: AsyncClient, bucket: str) -> None:
    """A restored bucket gets the settings of the one that it replaces."""
    with suppress(Forbidden):  # restoring needs no permission to list the history
        states = (await client.history.list(bucket)).versions
        has_versioning = [buckets.VERSIONING_KEY in one.metadata for one in states]
        if any(has_versioning) and not has_versioning[0]:
            command = shlex.join(["raftfs", "bucket", "set", bucket[1:], "--versioning"])
            output.say(
                f"{bucket} keeps the settings of the bucket that it has replaced, so S3 clients cannot read its "
                f"versions until you run `{command}`"
            )


@snapshot_app.command()
@connection.with_client_options
def create(
    name: Name,
    revision: Annotated[
        str | None,
        typer.Option(
            "--revision",
            metavar="REVISION",
            help="Take the snapshot of this revision number or snapshot name. Default: the current revision.",
        ),
    ] = None,
    at: revisions.AtOption = None,
    expires: Annotated[
        str | None,
        typer.Option(metavar="TIME", help="Delete the snapshot after this time: seconds, or a duration such as 14d."),
    ] = None,
    locked: Annotated[
        bool, typer.Option("--locked", help="Let nobody delete the snapshot before it expires. This cannot be undone.")
    ] = False,
    yes: Yes = False,
) -> None:
    """Create a snapshot of the whole file tree. To read from it, pass its name to --at or --revision."""
    if locked and expires is None:
        raise typer.BadParameter("this option requires --expires, such as --expires 14d", param_hint="--locked")
    confirmation = Confirmation(yes=yes)
    expires_s = None if expires is None else _parse_lifetime(expires, confirmation)
    confirmation.ask_if_warned()

    async def take(client: AsyncClient) -> SnapshotEntry:
        chosen = await revisions.resolve_revision(client, revision, at)
        return await client.snapshots.create(name, revision=chosen, expires_s=expires_s, locked=locked)

    _show_snapshots([connection.run_with_client(take)])


def _parse_lifetime(text: str, confirmation: Confirmation) -> float:
    with parsing_option("--expires"):
        seconds = parse_number_or_duration(text, "s", confirmation.warn_about("--expires"))
    if not 1 <= seconds < math.inf:
        raise typer.BadParameter(f"{text!r} is not a duration such as 3600, 12h or 14d", param_hint="--expires")
    return seconds


@snapshot_app.command("list")
@connection.with_client_options
def list_() -> None:
    """List all snapshots with their revisions."""
    _show_snapshots(connection.run_with_client(lambda client: client.snapshots.list()))


def _show_snapshots(snapshots: list[SnapshotEntry]) -> None:
    rows = [
        (one.name, one.revision, output.local_time(one.created_ms), output.local_time(one.expires_ms), _flags_text(one))
        for one in snapshots
    ]
    table = output.format_table(("NAME", "REVISION", "CREATED", "EXPIRES", ""), rows, right=[1])
    output.result({"snapshots": snapshots}, *table)


def _flags_text(snapshot: SnapshotEntry) -> str:
    return ", ".join(["scheduled"] * snapshot.scheduled + ["locked"] * snapshot.locked)


@snapshot_app.command()
@connection.with_client_options
def delete(name: Name) -> None:
    """Delete a snapshot. Versions that were kept only for this snapshot then expire under the history settings."""
    connection.run_with_client(lambda client: client.snapshots.delete(name))
    output.result({"deleted": name}, f"deleted snapshot {name}")


snapshot_app.command("restore")(roll_back)
