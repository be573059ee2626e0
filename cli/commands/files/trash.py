"""``raftfs trash``: list, restore and permanently delete the deleted files that the history still has."""

from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import batched
from typing import Annotated

import typer

from raftfs import limits
from raftfs.common.revisions import StoreRevision
from raftfs.common.wording import plural
from raftfs.errors import AlreadyExists, Forbidden, InvalidRequest, NotFound, ObjectLocked, PreconditionFailed
from raftfs_cli.arguments import connection, store_paths
from raftfs_cli.arguments.revisions import AtOption
from raftfs_cli.commands.files import history, trash_restore
from raftfs_cli.commands.files.changed_entries import path_of, report_failed_lookups
from raftfs_cli.commands.files.deleted import print_deleted_entries
from raftfs_cli.commands.files.listing import HumanSizes
from raftfs_cli.commands.files.transfer import is_store_directory
from raftfs_cli.terminal import exit_codes, output
from raftfs_cli.terminal.confirmation import Confirmation, Yes
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.api.batched_reads import EXPORT_REJECTIONS, export_entries
lazy from raftfs.client.api.listing import iter_pages
lazy from raftfs.client.api.transfer import for_each
lazy from raftfs.models.trash import ListedVersion, select_deleted_revisions

app = typer.Typer(help="List, restore and permanently delete deleted files.")


@app.command("list")
@connection.with_client_options
def list_deleted(
    path: Annotated[str, store_paths.path_argument(help="List what was deleted below this directory.")] = "/",
    human: HumanSizes = False,
    glob: Annotated[str | None, typer.Option(help="Show only names that match this pattern, such as '*.csv'.")] = None,
    null: Annotated[
        bool, typer.Option("--null", "-0", help="Print paths unescaped and terminated by NUL instead of a newline.")
    ] = False,
) -> None:
    """List the deleted files and directories that can be restored, newest first."""
    if null and output.is_json_mode():
        raise typer.BadParameter("-0 prints only paths and cannot be combined with --json")
    print_deleted_entries(path, glob, human=human, null=null)


@app.command("restore")
@connection.with_client_options
def undelete(
    path: Annotated[str, store_paths.path_argument(help="A file, a directory or a pattern.")],
    target: history.RestoreTarget = None,
    revision: history.RestoreRevision = None,
    at: AtOption = None,
    replace: history.Replace = False,
) -> None:
    """Restore deleted files and directories.

    No data is copied, so this is fast even for large files. Missing parent directories are created. A directory that
    was deleted file by file, as by S3 clients or `rm -r`, is restored as it was before that began.

    A pattern such as '/logs/*.txt' restores all deleted matches, and a directory that exists gets back all that
    `raftfs trash list` shows for it. Both leave out the paths that are in use again, and take no DST or option.
    """
    output.set_command_name("undelete")  # selects the hints for errors
    has_options = (target, revision, at, replace) != (None, None, None, False)
    done = trash_restore.Restored()

    async def select(client: AsyncClient) -> trash_restore.Deletions:
        if await trash_restore.is_pattern(client, path):
            if has_options:
                raise InvalidRequest(f"{path} is a pattern, which takes no DST, --revision, --at or --replace")
            if found := await trash_restore.find_matches(client, path):
                return found
            raise NotFound(f"no deleted files match {path}")
        # An unset shell variable must not select all files.
        if path and not has_options and await is_store_directory(client, path):
            return await trash_restore.find_below(client, path)
        return {}

    selected = connection.run_with_client(select)
    if not selected:
        history.undelete(path=path, target=target, revision=revision, at=at, replace=replace)
        return
    try:
        connection.run_with_client(partial(trash_restore.restore_all, selected=selected, done=done))
    finally:
        done.entries.sort(key=path_of)
        done.in_use.sort()
        if done.entries:
            output.result(vars(done), *(f"restored {path_of(one)}" for one in done.entries))
            report_failed_lookups(done.entries)
    if not done.in_use:
        return
    in_use = f"{plural(len(done.in_use), 'path')} in use again, such as {done.in_use[0]}"
    if not done.entries:
        raise AlreadyExists(f"nothing was restored: the trash has only {in_use}", outcome="not_applied")
    if not output.is_json_mode():
        output.say(f"not restoring {in_use}")


@dataclass
class _Outcome:
    """The result of ``trash empty``, which is also its JSON output."""

    deleted: list[str] = field(default_factory=list)
    locked: dict[str, str] = field(default_factory=dict)  # the reason for each path
    retained: dict[str, str] = field(default_factory=dict)  # deleted, but still readable, as in a snapshot


@app.command()
@connection.with_client_options
def empty(
    path: Annotated[str, store_paths.path_argument(help="An existing directory, or / for all deleted files.")],
    dry_run: Annotated[bool, typer.Option("--dry-run", help="List the files, but delete nothing.")] = False,
    yes: Yes = False,
) -> None:
    """Permanently delete the deleted files below a directory, with all their versions. This cannot be undone.

    Scripts must pass --yes. Exits with code 1 if object lock retains a file. Snapshots keep their files, and deleted
    directories stay listed, without their files, until they expire. A file whose path is in use again stays too, as
    part of that path's history: delete it with `raftfs history delete`.
    """
    if not path:  # an unset shell variable must not select all files
        raise typer.BadParameter("the path must not be empty; for all deleted files, use /")
    confirmation = Confirmation(yes=yes)
    if not (dry_run or yes or confirmation.is_interactive):
        raise typer.BadParameter("pass --yes to delete the files permanently, or --dry-run to list them")
    found = connection.run_with_client(partial(_find_deleted_files, path))
    in_use = connection.run_with_client(partial(_find_paths_in_use, [*found]))
    for one in in_use:
        del found[one]
    if in_use and not output.is_json_mode():
        output.say(f"keeping the history of {plural(len(in_use), 'path')} in use again, such as {in_use[0]}")
    if dry_run:
        lines = [f"would permanently delete {one}" for one in found]
        output.result(
            {"deleted": [*found], "in_use": in_use, "dry_run": True}, *lines or [f"no files to delete below {path}"]
        )
        return
    if found and confirmation.is_interactive:
        confirmation.warn(f"this permanently deletes {plural(len(found), 'file')} below {path}, with all versions")
        confirmation.ask_if_warned()
    done = connection.run_with_client(partial(_delete_permanently, found))
    output.result(
        vars(done) | {"in_use": in_use, "dry_run": False}, f"permanently deleted {plural(len(done.deleted), 'file')}"
    )
    if not output.is_json_mode():
        for reason in [*done.retained.values(), *done.locked.values()]:
            output.say(f"raftfs: {reason}")
    if done.locked:
        raise typer.Exit(exit_codes.FAILURE)


async def _find_deleted_files(top: str, client: AsyncClient) -> dict[str, StoreRevision]:
    """Return the path of each deleted file, also in deleted directories, with the revision of its last deletion."""
    found: dict[str, StoreRevision] = {}
    async for deleted in await client.trash.list(top, limit=limits.PAGE_ENTRIES_MAX):
        assert deleted.until is not None, "it was deleted"
        if deleted.type != "directory":
            found.setdefault(deleted.path, deleted.until)
            continue
        # The files that were pruned from the history are gone already.
        async for page in iter_pages(client, deleted.path, recursive=True, revision=deleted.at, skip_pruned=True):
            for entry in page.entries:
                if entry.type != "directory":
                    found.setdefault(entry.path, deleted.until)
    return found


async def _find_paths_in_use(deleted: list[str], client: AsyncClient) -> list[str]:
    with suppress(*EXPORT_REJECTIONS):
        return sorted({entry.path async for page in export_entries(client, deleted, {}) for entry in page.entries})
    in_use = []

    async def check(path: str) -> None:
        if await client.exists(path):
            in_use.append(path)

    await for_each(deleted, check, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
    return sorted(in_use)


async def _delete_permanently(files: dict[str, StoreRevision], client: AsyncClient) -> _Outcome:
    done = _Outcome()
    left: list[str] = []

    async def delete_together(batch: tuple[str, ...]) -> None:
        try:
            results = await client.history._delete_trashed({path: files[path] for path in batch})
        except Forbidden:  # each file then gets its own error
            left.extend(batch)
            return
        for path, one in zip(batch, results, strict=True):
            if one.result == "left":
                left.append(path)
            elif one.result == "deleted":
                done.deleted.append(path)
            if one.detail:
                done.retained[path] = one.detail

    async def delete_alone(path: str) -> None:
        await _delete_file(client, path, files[path], done)

    batches = batched(files, limits.EMPTIED_FILES_MAX, strict=False)
    await for_each(batches, delete_together, limits.CLIENT_BATCHES_AT_ONCE)
    await for_each(left, delete_alone, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
    done.deleted.sort()
    return done


async def _delete_file(client: AsyncClient, path: str, deleted_at: StoreRevision, done: _Outcome) -> None:
    versions = [
        ListedVersion(one.revision, one.until, one.inode, one.type == "directory")
        async for one in await client.history.list(path, limit=limits.PAGE_ENTRIES_MAX)
    ]
    revisions = select_deleted_revisions(versions, deleted_at)
    try:
        for batch in batched(revisions, limits.TRANSACTION_OPERATIONS_MAX, strict=False):
            # ``if_absent``: a file that was restored since its history was read can have one of these revisions.
            forgotten = await client.history.delete(path, batch, if_absent=True)
            if forgotten.detail:
                done.retained[path] = forgotten.detail
    except PreconditionFailed:
        pass  # the file was restored meanwhile, so it is no longer in the trash
    except ObjectLocked as error:
        done.locked[path] = error.detail
    else:
        if revisions:
            done.deleted.append(path)
