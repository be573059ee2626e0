"""``raftfs sync``: synchronize two directories, each of which is local, in the store, or in another store."""

import re
import sys
from collections.abc import Iterable
from dataclasses import asdict, replace
from pathlib import Path
from typing import Annotated, Any, Final, NamedTuple

import typer

from raftfs import limits
from raftfs.common.wording import plural
from raftfs.errors import InvalidRequest
from raftfs_cli import selection
from raftfs_cli.arguments import connection, local_paths, revisions
from raftfs_cli.arguments.amounts import parse_days
from raftfs_cli.arguments.completion import complete_local_or_remote
from raftfs_cli.commands.files.transfer import FollowLinks, IncompleteTransfer, Jobs, SkippedFileReporter
from raftfs_cli.terminal import output
from raftfs_cli.terminal.help_text import RAW_ARGS_KEY
from raftfs_cli.terminal.omissions import reporting_omissions
from raftfs_cli.terminal.progress import ProgressMeter, Quiet, open_progress_meter
lazy from raftfs.client import AsyncClient, BothSummary, SyncSummary
lazy from raftfs.client.local.filters import parse_pattern_file
lazy from raftfs.client.options import create_client_ignoring_env, resolve_endpoints

_URL_AND_PATH: Final = re.compile(r"(https?://.+?):(/(?!/).*)")


_NAMES_SHOWN_MAX: Final = 10


class SyncSide(NamedTuple):
    """One side of a sync: a local directory, or ``path`` in the store at ``url``, in that of ``connection``, or else in
    the current one."""

    local: Path | None = None
    path: str = ""
    url: str | None = None
    connection: str | None = None


def _parse_percentage(text: str) -> float:
    number = text.removesuffix("%").strip()
    if not re.fullmatch(r"[0-9]+(\.[0-9]+)?", number) or float(number) > 100:
        raise typer.BadParameter(f"{text!r} is not a percentage from 0 to 100")
    return float(number)


_Source = Annotated[
    str,
    typer.Argument(
        metavar="SRC", help="A local directory, raftfs:/PATH or NAME:/PATH.", autocompletion=complete_local_or_remote
    ),
]
_Target = Annotated[
    str,
    typer.Argument(
        metavar="DST", help="The destination directory, in the same form.", autocompletion=complete_local_or_remote
    ),
]
_Exclude = Annotated[
    list[str] | None, typer.Option(metavar="PATTERN", help="Skip matching paths on both sides, as rsync does.")
]
_Include = Annotated[
    list[str] | None, typer.Option(metavar="PATTERN", help="Sync matching paths, unless an earlier --exclude matches.")
]
_ExcludeFrom = Annotated[
    list[str] | None, typer.Option(metavar="FILE", help="Read exclude patterns, one per line; - is standard input.")
]
_MaxDelete = Annotated[
    float | None,
    typer.Option(
        metavar="PERCENT",
        parser=_parse_percentage,
        help="Abort if more than this percentage of one side's files would be deleted; 100 disables the check. "
        "Default with --both: 50.",
    ),
]
_Resync = Annotated[
    bool,
    typer.Option("--resync", help="With --both: discard the saved sync state and merge both sides without deletions."),
]
_TrashDays = Annotated[
    float | None,
    typer.Option(
        metavar="DAYS",
        parser=parse_days,
        help="Days to keep local files in the trash; 0 empties and disables it. Default: 7.",
    ),
]


@connection.with_client_options
def sync(
    context: typer.Context,
    source: _Source,
    target: _Target,
    delete: Annotated[bool, typer.Option("--delete", help="Delete entries in DST that are not in SRC.")] = False,
    update: Annotated[bool, typer.Option("--update", "-u", help="Keep files that are newer in DST.")] = False,
    both: Annotated[bool, typer.Option("--both", help="Sync in both directions. One side must be local.")] = False,
    exclude: _Exclude = None,
    include: _Include = None,
    exclude_from: _ExcludeFrom = None,
    max_delete: _MaxDelete = None,
    resync: _Resync = False,
    follow_links: FollowLinks = False,
    trash_days: _TrashDays = None,
    at: Annotated[str | None, typer.Option("--at", metavar="TIME", help=f"Read SRC as of {revisions.AT_HELP}.")] = None,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", "-n", help="Show what would change, without changing it.")
    ] = False,
    other_token: Annotated[
        str | None, typer.Option(metavar="TOKEN", help="Access token, or @FILE, for the cluster specified by URL.")
    ] = None,
    jobs: Jobs = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    quiet: Quiet = False,
) -> None:
    """Copy new and changed files from the directory SRC to DST, or sync in both directions.

    `raftfs sync photos raftfs:/photos` uploads a directory, and `raftfs sync raftfs:/photos photos` downloads it.
    Specify another cluster by its connection or URL: `raftfs sync prod:/a http://10.0.0.9:7400:/a`. To resume after an
    interruption, run the command again. A file that cannot be read or replaced is reported and skipped, and --delete
    then deletes nothing. The same applies to a symbolic link that leaves the uploaded directory.

    A file that is newer in DST is replaced too, and stays in the store's history or in a local trash directory. To
    merge several directories into one, use --update, which keeps the newer version of each file.

    With --both, changes since the last run on this host propagate in both directions. If a file changed on both sides,
    both versions are kept and the local one is renamed. Local files that are overwritten or deleted are moved to
    the trash. After a rollback of the store, both sides are merged and nothing is deleted or overwritten.

    The first matching pattern of --exclude, --include and --exclude-from wins. `*.tmp` matches at any depth, `/cache`
    only at the top level, and `cache/` only directories. `*` and `?` do not match a slash; `**` does.
    """
    sides = parse_sync_side(source, is_written=both), parse_sync_side(target, is_written=True)
    if not source or not target or ((delete or both) and any("//" in side.path for side in sides)):
        raise InvalidRequest("SRC or DST is empty or contains //; check for an unset shell variable")
    _reject_conflicting_options(sides, both=both, changes=delete or update, at=at)
    _select_clusters(sides)
    _reject_unused_options(sides, both, delete, resync, trash_days, max_delete)
    how: dict[str, Any] = {
        "exclude": _collect_filter_patterns(context.meta[RAW_ARGS_KEY]),
        "max_delete": max_delete,
        "dry_run": dry_run,
        "concurrency": jobs,
    }
    if trash_days is not None:
        how["trash_days"] = trash_days
    if follow_links:
        if not both and sides[0].local is None:
            raise InvalidRequest("--follow-links requires --both or a local SRC")
        how["follow_links"] = True
    if both:
        how["resync"] = resync
        _sync_two_way(sides, other_token, how, dry_run=dry_run, quiet=quiet)
        return
    with reporting_omissions() as omissions:
        with open_progress_meter("sent" if sides[1].local is None else "fetched", quiet=quiet) as meter:
            skipped = SkippedFileReporter()
            how |= {"delete": delete, "update": update, "progress": meter.add_transfer()}
            how["on_error"] = omissions.add if sides[0].local is None else skipped.add
            done = connection.run_with_client(lambda client: _sync_one_way(client, *sides, other_token, at, how))
        _print_one_way_result(done, skipped, meter, "fetch" if sides[1].local else "send", dry_run=dry_run, quiet=quiet)
        if not quiet and not output.is_json_mode():
            _report_newer_files(done, update=update, dry_run=dry_run)
        if omissions.errors and done.kept and not output.is_json_mode():
            output.say(f"raftfs: --delete was skipped, so these entries remain in DST: {_join_first_names(done.kept)}")
    if skipped.entries and dry_run:
        raise IncompleteTransfer(f"{plural(len(skipped.entries), 'path')} cannot be uploaded; nothing was changed")
    if skipped.entries:
        raise IncompleteTransfer(
            f"{plural(len(skipped.entries), 'path')} could not be uploaded{_incomplete_sync_message_suffix(done)}"
        )


def _reject_unused_options(
    sides: tuple[SyncSide, SyncSide],
    both: bool,
    delete: bool,
    resync: bool,
    trash_days: float | None,
    max_delete: float | None,
) -> None:
    if resync and not both:
        raise InvalidRequest("--resync requires --both")
    if trash_days is not None and not both and sides[1].local is None:
        raise InvalidRequest("--trash-days requires --both or a local DST")
    if max_delete is not None and not (both or delete):
        raise InvalidRequest("--max-delete requires --delete or --both")


def _select_clusters(sides: tuple[SyncSide, SyncSide]) -> None:
    """Select the cluster of the command's client, which is that of the first side without a URL if there is one."""
    urls = [side.url for side in sides if side.url is not None]
    stores = [side for side in sides if side.local is None and side.url is None]
    if stores:
        selection.add_path(stores[0].connection)
        selection.add_second_cluster(stores[-1].connection)
    elif urls and selection.current_connection() is not None:  # its credentials are not meant for the URL
        connection.set_endpoints(urls[:1])


def _reject_conflicting_options(sides: tuple[SyncSide, SyncSide], *, both: bool, changes: bool, at: str | None) -> None:
    if at is not None and (both or sides[0].local is not None):
        raise InvalidRequest("--at requires SRC to be in a store, and cannot be combined with --both")
    if both and changes:
        raise InvalidRequest("--both already propagates deletions and keeps newer files: omit --delete and --update")


def _sync_two_way(
    sides: tuple[SyncSide, SyncSide], other_token: str | None, how: dict[str, Any], *, dry_run: bool, quiet: bool
) -> None:
    local, remote = sides if sides[0].local is not None else sides[::-1]
    if local.local is None or remote.local is not None:
        raise InvalidRequest("--both requires one local directory and one directory in a store")
    root, skipped = local.local, SkippedFileReporter("synced")

    async def run_sync(client: AsyncClient) -> BothSummary:
        async with _client_for_side(client, remote, other_token, only_store=True) as store:
            return await store.sync.both(root, remote.path, progress=meter.add_transfer(), on_error=skipped.add, **how)

    with open_progress_meter("", quiet=quiet, to_stdout=True) as meter:  # results are printed at the end
        done = connection.run_with_client(run_sync)
    lines = [] if quiet and not dry_run else _two_way_result_lines(done, "would " if dry_run else "")
    if not quiet and not dry_run:
        lines.append(f"{meter.summary(len(done.sent) + len(done.fetched), done.size)}; {done.unchanged} unchanged")
    output.result({**asdict(done), "skipped": skipped.entries, "dry_run": dry_run}, *lines)
    if not output.is_json_mode():
        _print_two_way_notes(done, quiet=quiet)
    if done.behind_links:
        raise IncompleteTransfer(
            "not updated locally, because the path contains a symbolic link: "
            f"{_join_first_names(done.behind_links)}. Replace "
            "the link with a directory, or exclude it and sync its target separately"
        )
    if skipped.entries:
        raise IncompleteTransfer(f"{plural(len(skipped.entries), 'path')} could not be synced")


def _print_two_way_notes(done: BothSummary, *, quiet: bool) -> None:
    if done.diverged:
        output.say(
            "raftfs: the store was rolled back or replaced since the last run, so this run merges both sides: it "
            "deletes and overwrites nothing, and keeps both versions of files that differ"
        )
    if done.late:
        output.say(f"modified during the sync; run the command again to sync: {_join_first_names(done.late)}")
    if done.kept:
        output.say(
            f"not deleted or replaced until all new files are synced or excluded: {_join_first_names(done.kept)}"
        )
    if done.trash and not quiet:
        output.say(f"replaced and deleted files are in the trash: {_join_first_names(done.trash)}")


def _two_way_result_lines(done: BothSummary, would: str) -> list[str]:
    send, fetch, remove = ("send", "fetch", "remove") if would else ("sent", "fetched", "removed")
    move = "would move" if would else "moved"
    sent = sorted(set(done.sent).difference(done.moved_there.values()))
    fetched = sorted(set(done.fetched).difference(done.moved_here.values()))
    return [
        *(
            f"{name} has changed on both sides: the local version is kept as {new}"
            for name, new in done.renamed.items()
        ),
        *(
            f"{name} differs on both sides: the store's version is kept as {new}"
            for name, new in done.renamed_there.items()
        ),
        *(f"{move} {name} to {new} on this machine" for name, new in done.moved_here.items()),
        *(f"{move} {name} to {new} in the store" for name, new in done.moved_there.items()),
        *(f"{would}{send} {name}" for name in sent),
        *(f"{would}{fetch} {name}" for name in fetched),
        *(f"{would}{remove} {name} on this machine" for name in done.removed_here if name not in done.moved_here),
        *(f"{would}{remove} {name} in the store" for name in done.removed_there if name not in done.moved_there),
    ]


def _collect_filter_patterns(words: Iterable[str]) -> list[str]:
    """Return the --exclude, --include and --exclude-from patterns in command-line order, formatted for ``sync.put``."""
    patterns: list[str] = []
    remaining = iter(words)
    for word in remaining:
        if word == "--":
            break
        name, equals, value = word.partition("=")
        if name in ("--exclude", "--include"):
            pattern = value if equals else next(remaining)
            patterns.append(pattern if name == "--exclude" or pattern[:2] in ("+ ", "- ") else f"+ {pattern}")
        elif name == "--exclude-from":
            file = value if equals else next(remaining)
            data = sys.stdin.buffer.read() if file == "-" else Path(local_paths.parse_source(file)).read_bytes()
            patterns += parse_pattern_file(data, "standard input" if file == "-" else file)
    return patterns


def parse_sync_side(word: str, *, is_written: bool = False) -> SyncSide:
    """Parse a local path, ``raftfs:/PATH``, ``NAME:/PATH`` or ``URL:/PATH``. Raises InvalidPath."""
    if (location := selection.parse_location(word)) is not None:
        return SyncSide(path=location.path, connection=location.connection)
    if found := _URL_AND_PATH.fullmatch(word):
        return SyncSide(path=found[2], url=found[1])
    if is_written:
        return SyncSide(local_paths.parse_destination(word, local_paths.CONNECTIONS_ADVICE))
    return SyncSide(Path(local_paths.parse_source(word, local_paths.CONNECTIONS_ADVICE)))


async def _sync_one_way(
    client: AsyncClient,
    source: SyncSide,
    target: SyncSide,
    other_token: str | None,
    at: str | None,
    how: dict[str, Any],
) -> SyncSummary:
    if source.local is not None and target.local is not None:
        raise InvalidRequest(
            f"{source.local} and {target.local} are both local: write a path in the store as raftfs:/PATH, or as "
            "NAME:/PATH with a name from `raftfs connection list`"
        )
    is_store_to_store = source.local is None and target.local is None
    async with (
        _client_for_side(client, source, other_token, only_store=not is_store_to_store) as origin,
        _client_for_side(client, target, other_token, only_store=not is_store_to_store) as destination,
    ):
        if source.local is not None:
            return await destination.sync.put(source.local, target.path, **how)
        if at is not None:
            how = how | {"revision": await revisions.resolve_revision(origin, None, at)}
        if target.local is not None:
            return await origin.sync.get(source.path, target.local, **how)
        return await origin.sync.copy(source.path, target.path, to=destination, **how)


def _client_for_side(client: AsyncClient, side: SyncSide, other_token: str | None, *, only_store: bool) -> AsyncClient:
    """Return a client for the store that one side of a sync names. One store's token is never sent to another."""
    if side.url is None:
        if side.local is None and not selection.is_selected(side.connection):
            return type(client)(**connection.client_kwargs_for(side.connection))
        return create_client_ignoring_env(type(client), client.options)
    own = client.options
    if own.connection is not None:
        own = replace(own, cert=None, key=None, connection=None)
    token, jwt = (own.token, own.jwt) if other_token is None and only_store else (other_token, None)
    return create_client_ignoring_env(
        type(client), replace(own, endpoints=resolve_endpoints(side.url), token=token, jwt=jwt)
    )


def _print_one_way_result(
    done: SyncSummary, skipped: SkippedFileReporter, meter: ProgressMeter, verb: str, *, dry_run: bool, quiet: bool
) -> None:
    if output.is_json_mode():
        output.result({**asdict(done), "skipped": skipped.entries, "dry_run": dry_run})
        return
    if dry_run:
        output.print_lines(*(f"would {verb} {name}" for name in sorted([*done.added, *done.changed])))
    if dry_run or not quiet:
        output.print_lines(*(f"{'would remove' if dry_run else 'removed'} {name}" for name in done.removed))
    if done.refusal is not None:
        output.say(f"raftfs: without --dry-run, the sync would abort: {done.refusal}")
    if not quiet and not dry_run:
        files = len(done.added) + len(done.changed)
        output.print_lines(f"{meter.summary(files, done.size)}; {done.unchanged} unchanged")


def _report_newer_files(done: SyncSummary, *, update: bool, dry_run: bool) -> None:
    named = _join_first_names(done.newer)
    if named and update:
        output.say(f"{'would keep' if dry_run else 'kept'} files that are newer in DST: {named}")
    elif named:
        output.say(f"{'would replace' if dry_run else 'replaced'} files that are newer in DST: {named}")
    if done.trash:
        output.say(f"the newer files are in the trash: {_join_first_names(done.trash)}")


def _join_first_names(names: list[str]) -> str:
    return ", ".join(names[:_NAMES_SHOWN_MAX]) + (", ..." if len(names) > _NAMES_SHOWN_MAX else "")


def _incomplete_sync_message_suffix(done: SyncSummary) -> str:
    if not done.kept:
        return "; everything else was synced"
    more = ", ..." if len(done.kept) > 1 else ""
    return f", so --delete was skipped and these entries remain in DST: {done.kept[0]}{more}"
