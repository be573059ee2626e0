"""Commands that rearrange files in the store: ``raftfs mkdir``, ``rm``, ``mv``, ``cp`` and ``compose``."""

import re
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Annotated, Any, Final, NamedTuple

import typer

from raftfs.common import paths
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import InvalidRequest, IsADirectory, NotADirectory, NotFound, PreconditionFailed
from raftfs_cli import selection
from raftfs_cli.arguments import connection, store_paths, targets
from raftfs_cli.arguments.completion import complete_store_path
from raftfs_cli.arguments.store_paths import Match
from raftfs_cli.commands.files import changed_entries, transfer
from raftfs_cli.commands.files.changed_entries import EntryOrPath
from raftfs_cli.commands.files.cross_cluster_copy import copy_between_clusters
from raftfs_cli.commands.files.transfer import Recursive, is_store_directory
from raftfs_cli.terminal import output
from raftfs_cli.terminal.omissions import reporting_deferred_errors
lazy from raftfs.client import AsyncClient, Slice, copy_and_move
lazy from raftfs.client.api import batched_reads
lazy from raftfs.client.api.batched_changes import Change, apply_in_order, file_removal
lazy from raftfs.client.http.body import make_body, spool_to_seekable
lazy from raftfs.models import Entry

type _Result = EntryOrPath | None
"""The entry or path to print, or None if nothing was changed."""
type _Change = Change[_Result]

SourcesAndTarget = Annotated[
    list[str], typer.Argument(metavar="SRC... DST", help="Paths in the store.", autocompletion=complete_store_path)
]
_COMPOSE_PART: Final = re.compile(r"(.*?)(?:@([0-9]{1,15})(?:\+([0-9]{1,15}))?)?", re.DOTALL)
NoReplace = Annotated[bool, typer.Option("--no-replace", "-n", help="Fail instead of replacing a file.")]


@connection.with_client_options
def mkdir(
    directories: Annotated[list[str], store_paths.path_argument(metavar="PATH...")],
    parents: Annotated[
        bool,
        typer.Option(
            "--parents", "-p", help="Create missing parent directories, and do not fail if the directory exists."
        ),
    ] = False,
) -> None:
    """Create directories."""

    async def create(client: AsyncClient) -> AsyncIterator[Entry]:
        for path in directories:
            yield await client.mkdir(path, parents=parents, exist_ok=parents)

    _apply_and_print_changes(create, "created")


@connection.with_client_options
def rm(
    removed: Annotated[list[str], store_paths.path_argument(metavar="PATH...")],
    recursive: Recursive = False,
    force: Annotated[bool, typer.Option("--force", "-f", help="Ignore files that do not exist.")] = False,
    if_match: Annotated[
        FileRevision | None, typer.Option(metavar="REVISION", help="Fail unless PATH is at this revision.")
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="List the paths, but delete nothing.")] = False,
) -> None:
    """Delete files, or directories with -r.

    A pattern such as '/logs/*.txt' selects all matching files, unless a file has exactly that name. If a match cannot
    be deleted, it is reported, and the others are deleted.
    """

    async def remove_alone(client: AsyncClient, path: str) -> str | None:
        try:
            await client.remove(path, recursive=recursive, if_match=if_match)
        except NotFound:
            if not force:
                raise
            return None
        return paths.normalize(path)

    async def remove(client: AsyncClient) -> AsyncIterator[EntryOrPath]:
        changes = []
        for match in await _expand_paths_to_delete(client, removed, recursive=recursive, force=force):
            add = file_removal(match.path) if match.listed_file and if_match is None else None
            change: _Change = Change(match.path, partial(remove_alone, client, match.path), add, match.path)
            changes.append((match, change))
        async for done in _apply_to_matches(client, changes):
            yield done

    async def preview(client: AsyncClient) -> list[str]:
        found = []
        for path, listed in await _expand_paths_to_delete(client, removed, recursive=recursive, force=force):
            try:
                entry = listed or await client.stat(path)
            except NotFound:
                if not force:
                    raise
            else:
                _check_removal(entry, recursive=recursive, if_match=if_match)
                found.append(entry.path)
        return found

    if dry_run:
        selected = connection.run_with_client(preview)
        output.result({"removed": selected, "dry_run": True}, *(f"would remove {path}" for path in selected))
    else:
        _apply_and_print_changes(remove, "removed", "removed")


def _check_removal(entry: Entry, *, recursive: bool, if_match: FileRevision | None) -> None:
    """Raise the errors of a removal that the entry alone shows."""
    if entry.type == "directory" and not recursive:
        raise IsADirectory(f"{entry.path} is a directory")
    if entry.path == paths.ROOT:
        raise InvalidRequest("the root directory cannot be deleted")
    if if_match is not None and entry.revision != if_match:
        raise PreconditionFailed(f"{entry.path} has revision {entry.revision}, but revision {if_match} was expected")


async def _expand_paths_to_delete(
    client: AsyncClient, words: list[str], *, recursive: bool, force: bool
) -> list[Match]:
    """Return the paths to delete. All patterns are expanded before anything is deleted."""
    found = []
    matched = set[str]()
    for word in words:
        try:
            matches = await store_paths.expand_globs(client, [word])
        except NotFound:
            if not force:
                raise
            continue
        for match in matches:
            if match.entry is None:
                await _reject_file_with_slash(client, match.path)
                found.append(match)
            elif matched.isdisjoint([match.path, *paths.ancestors(match.path)]):  # or it is gone by its turn
                _check_removal(match.entry, recursive=recursive, if_match=None)
                matched.add(match.path)
                found.append(match)
    return found


async def _reject_file_with_slash(client: AsyncClient, path: str) -> None:
    if paths.has_trailing_slash(path):
        entry = await client._stat_if_permitted(path)
        if entry is not None and entry.type == "file":
            raise NotADirectory(f"{path} ends with a slash, but is a file")


@connection.with_client_options
def mv(arguments: SourcesAndTarget, no_replace: NoReplace = False) -> None:
    """Rename or move files and directories.

    As with Unix mv, SRC is moved into DST if DST is a directory or ends with a slash. Otherwise SRC is renamed to DST,
    replacing any existing file. A directory replaces only an empty directory. Missing parent directories are created.
    Each SRC is moved atomically.
    """

    if not targets.are_all_in_store(arguments):
        raise InvalidRequest("mv works only within the store: use `raftfs cp` to upload or download files")
    stored = store_paths.strip_store_prefix(arguments)

    async def move(client: AsyncClient) -> AsyncIterator[EntryOrPath]:
        moves = await _plan_targets(client, client, stored)
        copy_and_move.check_moves([(match.path, target) for match, target in moves])
        changes = [(match, _plan_change(client, "rename", match, target, no_replace)) for match, target in moves]
        async for done in _move_or_copy_matches(client, changes):
            yield done

    _apply_and_print_changes(move, "moved to")


@connection.with_client_options
def cp(arguments: SourcesAndTarget, recursive: Recursive = False, no_replace: NoReplace = False) -> None:
    """Copy files within the store, or between the store and the local file system.

    A copy within the store shares its data with the original, so it is fast and uses no additional space. SRC is copied
    into DST if DST is a directory or ends with a slash. Otherwise the copy is named DST, replacing any existing file.
    A directory is merged into an existing directory of its name, which keeps its other files. Missing parent
    directories are created. Each file, and each directory that is new, is copied atomically, and can contain up to
    100,000 entries. To copy more, create DST and copy `SRC/.` into it.

    If only one side starts with `raftfs:`, the other side is local: `cp a.txt raftfs:/docs/` is equivalent to `put`,
    and `cp raftfs:/docs/a.txt .` to `get`. `cp prod:/a staging:/a` copies between two saved connections, through this
    machine. Each file is then copied atomically, but a directory is not.
    """
    if not targets.are_all_in_store(arguments):
        if targets.is_upload(arguments):
            transfer.put(arguments=arguments, recursive=recursive, if_absent=no_replace)
        elif no_replace:
            raise InvalidRequest("-n is not supported for downloads, only for uploads and copies within the store")
        else:
            transfer.get(arguments=arguments, recursive=recursive)
        return
    stored, target_cluster = _parse_copy_arguments(arguments)
    if not recursive and (directory := next(filter(None, map(targets.directory_of_slash_dot, stored[:-1])), None)):
        raise IsADirectory(f"{directory} is a directory")

    async def copy_to_other_cluster(client: AsyncClient) -> AsyncIterator[Entry]:
        async with type(client)(**connection.client_kwargs_for(target_cluster)) as other:
            copies = await _plan_copies(client, other, stored, recursive=recursive, no_replace=no_replace)
            plan = [(one.source.path, one.target) for one in copies]
            async for entry in copy_between_clusters(client, other, plan, replace=not no_replace):
                yield entry

    async def merge(client: AsyncClient, one: _PlannedCopy) -> EntryOrPath:
        await copy_and_move.merge(client, one.steps, replace_files=not no_replace)
        return await changed_entries.look_up(client, one.target)

    async def copy(client: AsyncClient) -> AsyncIterator[EntryOrPath]:
        changes: list[tuple[Match, _Change]] = []
        for one in await _plan_copies(client, client, stored, recursive=recursive, no_replace=no_replace):
            if [step.target for step in one.steps] == [one.target]:
                change = _plan_change(client, "copy", one.source, one.target, no_replace)
            else:
                change = Change(one.source.path, partial(merge, client, one), None, None)
            changes.append((one.source, change))
        async for done in _move_or_copy_matches(client, changes):
            yield done

    _apply_and_print_changes(copy if selection.is_selected(target_cluster) else copy_to_other_cluster, "created")


def _parse_copy_arguments(arguments: list[str]) -> tuple[list[str], str | None]:
    """Select the cluster of the sources. Return all paths, and the target's connection (None: the current cluster)."""
    target = selection.parse_location(arguments[-1])
    if target is None:
        return store_paths.strip_store_prefix(arguments), None
    selection.add_second_cluster(target.connection)
    return [*store_paths.strip_store_prefix(arguments[:-1]), target.path], target.connection


@connection.with_client_options
def compose(
    target: Annotated[str, store_paths.path_argument(metavar="DST", help="A path in the store.")],
    parts: Annotated[
        list[str],
        store_paths.path_argument(
            metavar="PART...",
            help="A file in the store. PATH@OFFSET+LENGTH selects a byte range, and PATH@OFFSET everything from "
            "OFFSET on. "
            "Use - for standard input.",
        ),
    ],
) -> None:
    """Concatenate files or byte ranges into a new file, without copying data that is already stored.

    DST can be one of the parts: `raftfs compose /log /log /log.1` appends /log.1 to /log. If a file name itself ends in
    @ and a number, add @0, as in PATH@5@0.
    """

    async def join(client: AsyncClient) -> AsyncIterator[Entry]:
        found: list[Any] = []
        for part in parts:
            path, offset, length = _COMPOSE_PART.fullmatch(part).groups()  # type: ignore[union-attr]  # always matches
            new = await spool_to_seekable(make_body(sys.stdin.buffer)) if part == "-" else None
            found.append(new or Slice(path, int(offset or 0), None if length is None else int(length)))
        yield await client.compose(target, found, parents=True)

    targets.reject_local_paths([target])
    _apply_and_print_changes(join, "created")


async def _plan_targets(
    client: AsyncClient, destination: AsyncClient, arguments: list[str], *, contents: bool = False
) -> list[tuple[Match, str]]:
    """Return the (source, target) pairs for ``mv`` or ``cp``. With ``contents``, ``dir/.`` means the entries of dir."""
    if len(arguments) < 2:
        raise InvalidRequest("two paths are required: SRC and DST")
    sources, target = targets.split_sources_and_target(arguments, "")
    matches = await store_paths.expand_globs(client, sources)
    sources = [match.path for match in matches]
    into = targets.target_must_be_directory(sources, target) or await is_store_directory(destination, target)
    plan = []
    for source, entry in matches:
        if contents and (directory := targets.directory_of_slash_dot(source)) is not None:
            if not await is_store_directory(client, directory):
                await client.stat(directory)  # raises NotFound
                raise NotADirectory(f"{directory} is not a directory")
            plan.append((Match(paths.normalize(directory), None), paths.normalize(target)))
        else:
            await _reject_file_with_slash(client, source)
            plan.append(
                (Match(paths.normalize(source), entry), targets.resolve_store_target(source, target, into=into))
            )
    return plan


class _PlannedCopy(NamedTuple):
    source: Match
    target: str
    steps: list[copy_and_move.Step]


async def _plan_copies(
    client: AsyncClient, destination: AsyncClient, arguments: list[str], *, recursive: bool, no_replace: bool
) -> list[_PlannedCopy]:
    """Return the copies that ``cp`` makes. Their conflicts are found before the first one is made."""
    copies = []
    for source, target in await _plan_targets(client, destination, arguments, contents=True):
        entry = source.entry or await client.stat(source.path)
        if entry.type == "directory" and not recursive:
            raise IsADirectory(f"{source.path} is a directory")
        steps = await copy_and_move.plan_copy(client, destination, entry, target, replace_files=not no_replace)
        copies.append(_PlannedCopy(source, target, steps))
    copy_and_move.check_copies([step for one in copies for step in one.steps])
    return copies


def _plan_change(
    client: AsyncClient, call: copy_and_move.Call, source: Match, target: str, no_replace: bool
) -> _Change:
    add = None
    if source.listed_file:
        add = copy_and_move.file_change(call, source.path, target, replace=not no_replace)
    alone = partial(_rename_or_copy, client, call, source.path, target, no_replace=no_replace)
    return Change(source.path, alone, add, target)


async def _move_or_copy_matches(
    client: AsyncClient, changes: list[tuple[Match, _Change]]
) -> AsyncIterator[EntryOrPath]:
    """Like ``_apply_to_matches``. With --json, look up the new entries, which a transaction does not report."""
    complete = None
    batched_targets = [str(change.batched_result) for _, change in changes if change.add is not None]
    if output.is_json_mode() and len(batched_targets) > 1:
        if await batched_reads.may_read_entries(client, batched_targets[0]):
            complete = partial(_look_up_targets, client)
        else:
            changes = [(match, replace(change, add=None)) for match, change in changes]
    async for done in _apply_to_matches(client, changes, complete):
        yield done


async def _look_up_targets(client: AsyncClient, results: list[_Result], revision: StoreRevision) -> list[_Result]:
    created = [str(path) for path in results]
    return [*await changed_entries.look_up_batch(client, created, revision)]


async def _apply_to_matches(
    client: AsyncClient,
    changes: list[tuple[Match, _Change]],
    complete: Callable[[list[_Result], StoreRevision], Awaitable[list[_Result]]] | None = None,
) -> AsyncIterator[EntryOrPath]:
    """Yield what was changed. The error of a path that was given by name ends the command, but after that of a
    pattern's match, the others are still processed."""
    with reporting_deferred_errors() as deferred:
        tolerant = [change if match.entry is None else deferred.guard(change) for match, change in changes]
        async for done in apply_in_order(client, tolerant, complete=complete):
            if done is not None:
                yield done


async def _rename_or_copy(
    client: AsyncClient, call: copy_and_move.Call, source: str, target: str, *, no_replace: bool
) -> EntryOrPath:
    if no_replace:
        entry: Entry = await getattr(client, call)(source, target, parents=True)
        return entry
    return await copy_and_move.apply(client, call, source, target) or await changed_entries.look_up(client, target)


def _apply_and_print_changes(
    changes: Callable[[AsyncClient], AsyncIterator[EntryOrPath]], verb: str, field: str = "entries"
) -> None:
    """Apply ``changes`` in order and print the completed ones, even if one fails. With --json, under key ``field``."""
    done: list[EntryOrPath] = []

    async def apply(client: AsyncClient) -> None:
        async for one in changes(client):
            done.append(one)

    def show() -> None:
        output.result({field: done}, *(f"{verb} {changed_entries.path_of(one)}" for one in done))
        if field == "entries":
            changed_entries.report_failed_lookups(done)

    try:
        connection.run_with_client(apply)
    except BaseException:
        if done:
            show()
        raise
    show()
