"""``raftfs put``, ``append``, ``get`` and ``cat``: copy files and directories between this machine and the store."""

import contextlib
import errno
import os
import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Annotated, Any, Literal

import typer

from raftfs import limits
from raftfs.client.local import durability, stored_links
from raftfs.common import paths
from raftfs.common.disk import windows_paths
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.common.wording import plural
from raftfs.errors import (
    Forbidden,
    InvalidPath,
    InvalidRequest,
    IsADirectory,
    NotADirectory,
    NotFound,
    Pruned,
    RaftfsError,
)
from raftfs_cli.arguments import connection, local_paths, store_paths, targets
from raftfs_cli.arguments.completion import complete_store_path
from raftfs_cli.commands.files.changed_entries import report_failed_lookups
from raftfs_cli.selection import parse_location
from raftfs_cli.terminal import output
from raftfs_cli.terminal.omissions import reporting_omissions
from raftfs_cli.terminal.progress import ProgressMeter, Quiet, open_progress_meter
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.api import batched_reads
lazy from raftfs.client.api.omissions import Omissions
lazy from raftfs.client.api.transfer import find_regular_files, for_each, is_local_file_error, split_by_size
lazy from raftfs.client.copy_and_move import reject_shared_targets
lazy from raftfs.client.export_pages import TreeEntry
lazy from raftfs.client.http.encoding import read_query_params
lazy from raftfs.client.local.files import descriptor_for_path, write_all
lazy from raftfs.client.progress import Tally
lazy from raftfs.client.threads import to_thread
lazy from raftfs.models import Entry
lazy from raftfs.models.transactions import OperationResult

Ack = Literal["quorum", "all"]
AckOption = Annotated[
    Ack, typer.Option(help="Wait until the data is on disk on a majority of nodes (quorum) or on every node (all).")
]
Recursive = Annotated[bool, typer.Option("--recursive", "-r", help="Include directories and their contents.")]
FollowLinks = Annotated[
    bool, typer.Option("--follow-links", help="Also upload the targets of symbolic links that leave the directory.")
]
Jobs = Annotated[
    int,
    typer.Option("--jobs", "-j", min=1, max=limits.CLIENT_TRANSFERS_AT_ONCE_MAX, help="Number of parallel transfers."),
]


@connection.with_client_options
def put(
    arguments: Annotated[
        list[str],
        typer.Argument(metavar="SRC... [DST]", help="Local files, or - for standard input, then a path in the store."),
    ],
    recursive: Recursive = False,
    follow_links: FollowLinks = False,
    ack: AckOption = "quorum",
    if_absent: Annotated[bool, typer.Option("--if-absent", help="Fail if the file exists.")] = False,
    if_match: Annotated[
        FileRevision | None, typer.Option(metavar="REVISION", help="Fail unless the existing file is at this revision.")
    ] = None,
    content_type: Annotated[
        str | None, typer.Option(help="Content type, such as text/plain. Default: guessed from the file name.")
    ] = None,
    jobs: Jobs = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    quiet: Quiet = False,
) -> None:
    """Upload files to the store.

    If there are several arguments, the last one is DST, a path in the store: `put a b` uploads the file a as /b, and
    `put a b /` uploads both files. As with cp, SRC is placed inside DST if DST is a directory or ends with a slash;
    otherwise it is stored as DST. Missing parent directories are created. DST defaults to /.

    Files that are unreadable or have invalid names, and symbolic links that leave an uploaded directory, are reported
    and skipped. All other files are uploaded.
    """
    sources, target = targets.split_sources_and_target(arguments, "/")
    if stored := next((source for source in sources if parse_location(source) and not os.path.lexists(source)), None):
        raise InvalidRequest(
            f"{stored} is a path in the store: download it with `raftfs get`, or copy it with `raftfs cp`"
        )
    sources = local_paths.parse_sources(sources, local_paths.CONNECTIONS_ADVICE)
    if windows_paths.has_wildcards(target) and not target.startswith("/") and parse_location(target) is None:
        raise InvalidRequest(f"{target} would be the destination in the store: add a destination directory, such as /")
    target = store_paths.to_store_path(target)
    options = {"if_absent": if_absent, "if_match": if_match, "content_type": content_type}
    options = {key: value for key, value in options.items() if value is not None and value is not False}
    with open_progress_meter("sent", quiet=quiet) as meter:
        command = _PutCommand(sources, target, recursive, follow_links, ack, jobs, options, meter)
        sent = connection.run_with_client(command.run)
    skipped = command.skipped.entries
    _print_transfer_summary(sent, meter, quiet, skipped=skipped)
    if skipped:
        raise IncompleteTransfer(f"{plural(len(skipped), 'path')} could not be uploaded; everything else was uploaded")


class IncompleteTransfer(RaftfsError):
    """Raised at the end of ``put`` or ``sync`` if some files were skipped."""

    code = "not_all_sent"
    title = "Some files could not be transferred"


class SkippedFileReporter:
    """Collects the local files that could not be sent, synced or compared, and prints each with its reason."""

    def __init__(self, verb: str = "sent") -> None:
        self.entries: list[dict[str, str]] = []
        self._verb = verb

    def add(self, local: str | Path, error: Exception) -> None:
        reason = str(error)
        if isinstance(error, OSError) and not isinstance(error, RaftfsError):
            reason = error.strerror or reason
        if str(local) not in reason:
            reason = f"{local}: {reason}"
        self.entries.append({"local": str(local), "detail": reason})
        if not output.is_json_mode():
            output.say(f"raftfs: not {self._verb}: {reason}")


@dataclass
class _PutCommand:
    sources: list[str]
    target: str
    recursive: bool
    follow_links: bool
    ack: Ack
    jobs: int
    options: dict[str, Any]
    meter: ProgressMeter
    skipped: SkippedFileReporter = field(default_factory=SkippedFileReporter)

    async def run(self, client: AsyncClient) -> list[dict[str, Any]]:
        """Validate all sources, upload them, and return the resulting entries. Unreadable files and files with
        invalid names are added to ``skipped``."""
        into = targets.target_must_be_directory(self.sources, self.target)
        if not into:
            into = self.sources != [targets.STDIO] and await is_store_directory(client, self.target)
        plan = targets.plan_uploads(
            self.sources, self.target, into=into, recursive=self.recursive, on_error=self.skipped.add
        )
        if self.options and any(upload.is_directory for upload in plan):
            raise InvalidRequest("--if-absent, --if-match and --content-type apply only to files, not to directories")
        if targets.target_looks_like_source(self.sources, self.target):
            self.meter.print_unless_quiet(
                f"{self.target} is treated as the destination in the store; the local {self.target} is not uploaded "
                "(to upload it too, add a destination directory such as /)"
            )
        results: dict[targets.PlannedUpload, dict[str, Any]] = {}

        async def send(upload: targets.PlannedUpload) -> None:
            try:
                results[upload] = await self._send(client, upload)
            except Exception as error:
                if len(self.sources) == 1 or not is_local_file_error(error):
                    raise
                self.skipped.add(upload.source, error)

        files = [upload for upload in plan if not upload.is_directory]
        results |= await self._send_in_batches(client, files)
        await for_each([upload for upload in files if upload not in results], send, self.jobs)
        for upload in plan:
            if upload.is_directory:  # one tree at a time, because each already uploads ``jobs`` files in parallel
                await send(upload)
        return [results[upload] for upload in plan if upload in results]

    async def _send_in_batches(
        self, client: AsyncClient, uploads: list[targets.PlannedUpload]
    ) -> dict[targets.PlannedUpload, dict[str, Any]]:
        """Upload the small files, and return their results. A batch reports no entries, so --json looks them up."""
        if len(uploads) < 2 or self.options or self.ack != "quorum":
            return {}
        if output.is_json_mode() and not await batched_reads.may_read_entries(client, uploads[0].target):
            return {}
        by_target = {upload.target: upload for upload in uploads}
        files = await to_thread(find_regular_files, {upload.target: upload.source for upload in uploads})
        batched, _ = split_by_size(files)
        tally = Tally(self.meter.add_transfer(), sum(size for _, _, size in batched), len(batched))
        sent: dict[str, OperationResult] = {}

        async def record(path: str, result: OperationResult) -> None:
            sent[path] = result

        await client._send_small_files(batched, tally, self.jobs, record)
        tally.drop_unfinished()
        results = {by_target[path]: {"path": path, **result.model_dump()} for path, result in sent.items()}
        if output.is_json_mode():
            entries = await _look_up_sent_files(client, sent)
            results |= {by_target[path]: entry.model_dump() for path, entry in entries.items()}
            report_failed_lookups([entries.get(path, path) for path in sent], "the type, size and revision")
        return results

    async def _send(self, client: AsyncClient, upload: targets.PlannedUpload) -> dict[str, Any]:
        report = self.meter.add_transfer()
        if upload.is_directory:
            tree = await client.put_tree(
                upload.source,
                upload.target,
                progress=report,
                concurrency=self.jobs,
                ack=self.ack,
                follow_links=self.follow_links,
                on_error=self.skipped.add,
            )
            counts = {"files": tree.files, "directories": tree.directories, "size": tree.size}
            return {"path": upload.target, "type": "directory", **counts}
        local = _unbuffered_stdin() if upload.source == targets.STDIO else Path(upload.source)
        entry = await client.put(local, upload.target, progress=report, parents=True, ack=self.ack, **self.options)
        return entry.model_dump()


async def _look_up_sent_files(client: AsyncClient, sent: Mapping[str, OperationResult]) -> dict[str, Entry]:
    """Return the entries of the uploaded versions. Those uploads have succeeded even if a lookup fails."""
    entries = {}
    with contextlib.suppress(RaftfsError):
        current = await batched_reads.read_entries(client, [*sent])
        for path, result in sent.items():
            if path in current and current[path].revision == result.revision:
                entries[path] = current[path]
                continue
            with contextlib.suppress(*batched_reads.EXPORT_REJECTIONS):  # another client has replaced it
                entries[path] = await client.stat(path, at=StoreRevision(result.revision))
    return entries


def _unbuffered_stdin() -> IO[bytes]:
    """Return raw standard input, so that a signal can interrupt the command while it waits for data."""
    return getattr(sys.stdin.buffer, "raw", sys.stdin.buffer)


@connection.with_client_options
def append(
    source: Annotated[str, typer.Argument(metavar="SRC", help="A local file, or - for standard input.")],
    target: Annotated[str, store_paths.path_argument(metavar="PATH", help="A file in the store.")],
    offset: Annotated[
        int | None, typer.Option(metavar="BYTES", min=0, help="Fail unless the file currently has this size.")
    ] = None,
    if_match: Annotated[
        FileRevision | None, typer.Option(metavar="REVISION", help="Fail unless the file is at this revision.")
    ] = None,
    ack: AckOption = "quorum",
) -> None:
    """Append data to a file atomically. Concurrent appends are never interleaved.

    The file and its parent directories are created if they do not exist.
    """
    source = local_paths.parse_source(source)
    with contextlib.ExitStack() as stack:
        data = _unbuffered_stdin() if source == targets.STDIO else stack.enter_context(open(source, "rb", buffering=0))

        async def work(client: AsyncClient) -> Entry:
            from raftfs.client.http.encoding import guess_content_type

            return await client.append(
                target,
                data,
                offset=offset,
                if_match=if_match,
                content_type=guess_content_type(paths.normalize(target)),
                parents=True,
                ack=ack,
            )

        entry = connection.run_with_client(work)
    output.result(entry, f"appended to {entry.path}, now {plural(entry.size, 'byte')}")


@connection.with_read_options
def get(
    arguments: Annotated[
        list[str],
        typer.Argument(
            metavar="SRC... [DST]", help="Paths in the store, then a local path.", autocompletion=complete_store_path
        ),
    ],
    recursive: Recursive = False,
    jobs: Jobs = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
    quiet: Quiet = False,
) -> None:
    """Download files from the store. If DST is -, write them to standard output.

    As with cp, SRC is placed inside DST if DST is a directory or ends with a slash; otherwise it is saved as DST.
    Missing parent directories are created. DST defaults to the current directory. Local files that cannot be written
    or replaced are reported and skipped, and all other files are downloaded.

    A pattern such as '/logs/*.txt' selects all matching files, unless a file has exactly that name.
    """
    sources, target = targets.split_sources_and_target(arguments, ".")
    if parse_location(target):  # one more source, if it is written like another one
        if not any(map(parse_location, sources)):
            raise InvalidRequest(
                f"{target} is a path in the store, but the destination must be local: copy within a store with `raftfs "
                f"cp`, or add a destination. For a local path of that name, write ./{target}"
            )
        sources, target = arguments, "."
    sources = store_paths.strip_store_prefix(sources)
    if target == targets.STDIO or _is_stdout(target):
        if recursive or output.is_json_mode():
            raise InvalidRequest("-r and --json cannot be used when downloading to standard output")
        _download_to_stdout(sources, quiet)
        return
    destination = local_paths.parse_destination(target, local_paths.CONNECTIONS_ADVICE)

    async def fetch(client: AsyncClient) -> list[dict[str, Any]]:
        options = connection.read_option_kwargs()
        matches = await store_paths.expand_globs(client, sources, **options)
        found = [match.path for match in matches]
        into = targets.target_must_be_directory(found, target.replace(os.sep, "/")) or destination.is_dir()
        for_file = connection.file_option_kwargs()
        entries = [
            entry or await _stat_source(client, targets.directory_of_slash_dot(path) or path, for_file)
            for path, entry in matches
        ]
        for entry in entries:
            if entry.type == "directory" and not recursive:
                raise IsADirectory(f"{entry.path} is a directory")
        plan = []
        for source, entry in zip(found, entries, strict=True):
            try:
                plan.append((entry, targets.resolve_local_target(source, destination, into=into)))
            except InvalidPath as error:
                if len(found) == 1:
                    raise
                omissions.add(entry.path, error)
        if len(plan) > 1:
            await _reject_shared_local_targets(client, plan, destination, options)
        fetched = []
        with client._new_holds() as holds:
            holds.add_all([entry.path for entry, _ in plan], options.get("revision"))
            places = {entry.path: local for entry, local in plan}
            saved = await _download_in_batches(client, matches, places, jobs, meter)
            for entry, local in plan:
                if entry.path in saved:
                    fetched.append({"path": entry.path, "local": str(local), "type": "file", "size": saved[entry.path]})
                    continue
                with omissions.if_download_fails(entry.path) if len(found) > 1 else contextlib.nullcontext():
                    fetched.append(await _download_file_or_tree(client, entry, local, for_file, jobs, meter, omissions))
        return fetched

    with reporting_omissions() as omissions:
        with open_progress_meter("fetched", quiet=quiet) as meter:
            fetched = connection.run_with_client(fetch)
        _print_transfer_summary(fetched, meter, quiet)


async def _download_in_batches(
    client: AsyncClient, matches: list[store_paths.Match], places: dict[str, Path], jobs: int, meter: ProgressMeter
) -> dict[str, int]:
    """Download the small files among the matches of patterns, and return their sizes."""
    listed = {path: size for path, size in _sizes_of_listed_files(matches).items() if path in places}
    sizes = {path: listed[path] for batch in batched_reads.plan_reads(listed) for path in batch}
    if len(sizes) < 2:
        return {}
    try:
        for directory in {places[path].parent for path in sizes}:
            stored_links.reject_created_links(directory)
            durability.make_directories(directory)
    except OSError:  # the single downloads report it
        return {}
    tally = Tally(meter.add_transfer(), sum(sizes.values()), len(sizes))
    saved = await client._fetch_small_files(sizes, places.__getitem__, tally, jobs, _batch_query())
    tally.drop_unfinished()
    return saved


def _sizes_of_listed_files(matches: Iterable[store_paths.Match]) -> dict[str, int]:
    return {match.path: match.listed_file.size for match in matches if match.listed_file}


def _batch_query() -> dict[str, str]:
    options = connection.read_option_kwargs()
    consistency = options.get("consistency", "linearizable")
    return read_query_params(consistency, options.get("max_staleness"), options.get("revision"))


async def _reject_shared_local_targets(
    client: AsyncClient, plan: list[tuple[Entry, Path]], destination: Path, options: dict[str, Any]
) -> None:
    names = [local for _, local in plan]
    for entry, local in plan:
        if local == destination and entry.type == "directory":  # the entries of ``dir/.`` go beside the other sources
            page = await client.list_page(entry.path, skip_pruned=True, **options)
            names += [local / child.name async for child in page]
    reject_shared_targets(names)


async def _stat_source(client: AsyncClient, path: str, options: dict[str, Any]) -> Entry:
    """Like ``stat``, but also finds a directory whose old metadata was pruned, because its files may be intact."""
    try:
        return await client.stat(path, **options)
    except Pruned:
        await client.list_page(path, limit=1, skip_pruned=True, **options)  # raises Pruned again for a file
    path = paths.normalize(path)
    return Entry(
        path=path, name=paths.split(path)[1], type="directory", size=0, revision=0, created_ms=0, modified_ms=0
    )


async def _download_file_or_tree(
    client: AsyncClient,
    entry: Entry,
    local: Path,
    options: dict[str, Any],
    jobs: int,
    meter: ProgressMeter,
    omissions: Omissions,
) -> dict[str, Any]:
    report = meter.add_transfer()
    if entry.type == "directory":
        # A tree is read at one revision, so --max-staleness does not apply to its files.
        options = {name: value for name, value in options.items() if name != "max_staleness"}
        tree = await client.get_tree(
            entry.path, local, progress=report, concurrency=jobs, on_error=omissions.add, **options
        )
        counts = {"files": tree.files, "directories": tree.directories, "size": tree.size}
        return {"path": entry.path, "local": str(local), "type": "directory", **counts}
    if local.is_dir():  # ``get`` would put the file inside it
        raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), str(local))
    stored_links.reject_created_links(local.parent)
    durability.make_directories(local.parent)
    size = await client.get(entry.path, local, progress=report, **options)
    return {"path": entry.path, "local": str(local), "type": "file", "size": size}


@connection.with_read_options
def cat(
    sources: Annotated[list[str], store_paths.path_argument(metavar="PATH...")],
    json: Annotated[
        bool, typer.Option("--json", callback=output.on_json_option, is_eager=True, help="Print errors as JSON.")
    ] = False,
) -> None:
    """Print files to standard output.

    A pattern such as '/logs/*.txt' selects all matching files, unless a file has exactly that name.
    """
    _download_to_stdout(sources, quiet=True)


def _download_to_stdout(sources: list[str], quiet: bool) -> None:
    async def fetch(client: AsyncClient) -> None:
        options = connection.read_option_kwargs()
        found = await store_paths.expand_globs(client, sources, **options)
        with client._new_holds() as holds:
            holds.add_all([match.path for match in found], options.get("revision"))
            batches = batched_reads.plan_reads(_sizes_of_listed_files(found))
            batch_starting_at = {batch[0]: batch for batch in batches}
            small: dict[str, TreeEntry] = {}
            for source, _ in found:
                if source in batch_starting_at:
                    small = await batched_reads.read_small_files(client, batch_starting_at[source], _batch_query())
                if source in small:
                    await to_thread(write_all, sys.stdout.buffer, [small[source].data or b""])
                else:
                    await client.get(
                        source, sys.stdout.buffer, progress=meter.add_transfer(), **connection.file_option_kwargs()
                    )

    with output.exit_on_broken_pipe(), open_progress_meter("fetched", quiet=quiet, to_stdout=True) as meter:
        connection.run_with_client(fetch)
        sys.stdout.buffer.flush()


def _is_stdout(target: str) -> bool:
    """Return True if a local path is an alias of /dev/stdout, in which case nothing else may be printed there."""
    return descriptor_for_path(target) == 1


async def is_store_directory(client: AsyncClient, path: str) -> bool:
    if paths.normalize(path) == paths.ROOT:
        return True
    try:
        return (await client.stat(path)).type == "directory"
    except NotFound, NotADirectory:
        return False
    except Forbidden:  # a token that may only upload can look up directories, but not files
        return False


def _print_transfer_summary(done: list[dict[str, Any]], meter: ProgressMeter, quiet: bool, **more: Any) -> None:
    files = sum(each.get("files", 1) for each in done)
    size = sum(each["size"] for each in done)
    summary = [] if quiet or files == 1 else [meter.summary(files, size)]
    output.result({"entries": done, "files": files, "size": size, **more}, *summary)
