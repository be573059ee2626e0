"""Commands that list and find files: ``raftfs ls``, ``tree``, ``stat``, ``du`` and ``find``."""

import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from functools import partial
from typing import Annotated, Any, Literal, NamedTuple

import typer

from raftfs.common import paths
from raftfs.common.amounts import accept_minutes, parse_size, parse_whole_seconds
from raftfs.common.disk.file_attributes import modification_ms
from raftfs.common.patterns import GlobMatcher
from raftfs.errors import InvalidRequest, NotADirectory
from raftfs_cli.arguments import connection, store_paths
from raftfs_cli.arguments.amounts import parsing_option
from raftfs_cli.terminal import output
from raftfs_cli.terminal.confirmation import Confirmation
from raftfs_cli.terminal.file_names import display_name
from raftfs_cli.terminal.object_lock import describe_lock
from raftfs_cli.terminal.omissions import reporting_omissions
from raftfs_cli.terminal.public_access import PublicTally, describe_entry
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.api.listing import iter_pages
lazy from raftfs.client.api.omissions import Omissions
lazy from raftfs.client.api.versions import locate
lazy from raftfs.models import Entry, EntryList
lazy from raftfs.models.public_access import PublicAccess, PublicEntry, PublicEntryList

HumanSizes = Annotated[
    bool, typer.Option("--human", "--human-readable", "-h", help="Print human-readable sizes, such as 1.5 MiB.")
]
NulTerminated = Annotated[
    bool,
    typer.Option("--null", "-0", "-print0", help="Print names unescaped and terminated by NUL instead of a newline."),
]


class _ListFormat(NamedTuple):
    long: bool
    human: bool
    by_time: bool
    null: bool


@connection.with_read_options
def ls(
    listed: Annotated[
        list[str] | None, store_paths.path_argument(metavar="PATH", help="Directories and files. Default: /.")
    ] = None,
    long: Annotated[bool, typer.Option("--long", "-l", help="Also show size, revision and modification time.")] = False,
    human: HumanSizes = False,
    by_time: Annotated[bool, typer.Option("--time", "-t", help="Sort by modification time, newest first.")] = False,
    recursive: Annotated[
        bool, typer.Option("--recursive", "-r", "-R", help="List subdirectories recursively.")
    ] = False,
    glob: Annotated[str | None, typer.Option(help="Show only names that match this pattern, such as '*.csv'.")] = None,
    null: Annotated[
        bool, typer.Option("--null", "-0", help="Print names unescaped and terminated by NUL instead of a newline.")
    ] = False,
    everything: Annotated[bool, typer.Option("--all", "-a", hidden=True)] = False,  # no effect, but many users type it
) -> None:
    """List directories."""
    if null and (long or output.is_json_mode()):
        raise InvalidRequest("-0 prints only names and cannot be combined with -l or --json")
    style = _ListFormat(long, human, by_time, null)

    async def show(client: AsyncClient) -> None:
        options: dict[str, Any] = {"recursive": recursive, "glob": glob, "omissions": omissions}
        given = await store_paths.expand_globs(client, listed or ["/"], **connection.read_option_kwargs())
        if output.is_json_mode():
            await _print_pages_as_json(_list_pages_of_paths(client, given, **options))
        elif len(given) == 1:
            await _print_listing(client, given[0].path, style, options)
        else:
            await _print_listings(client, given, style, options)

    with reporting_omissions() as omissions:
        connection.run_with_client(show)


async def _print_listing(client: AsyncClient, path: str, style: _ListFormat, options: dict[str, Any]) -> None:
    pages = _list_pages(client, path, **options, **connection.read_option_kwargs())
    if style.by_time:
        entries = [entry async for page in pages for entry in page.entries]
        _print_entries(entries, paths.normalize(path), style)
        return
    async for page in pages:
        _print_entries(page.entries, paths.normalize(path), style)


async def _print_listings(
    client: AsyncClient, given: list[store_paths.Match], style: _ListFormat, options: dict[str, Any]
) -> None:
    """Print the files first, then each directory under a heading with its path, as Unix ls does."""
    found = [entry or await client.stat(path, **connection.file_option_kwargs()) for path, entry in given]
    files = [entry for entry in found if entry.type == "file"]
    _print_entries(files, "", style)
    is_first = not files
    for entry in found:
        if entry.type == "directory":
            if not style.null:
                output.print_lines(*([] if is_first else [""]), f"{entry.path}:")
            is_first = False
            await _print_listing(client, entry.path, style, options)


async def _list_pages_of_paths(
    client: AsyncClient, given: list[store_paths.Match], **options: Any
) -> AsyncIterator[EntryList]:
    for number, match in enumerate(given, 1):
        # Only the last page's revision is printed, so that one is requested.
        if match.listed_file is not None and options["glob"] is None and number < len(given):
            yield EntryList(entries=[match.listed_file], next=None, revision=0)
            continue
        async for page in _list_pages(client, match.path, **options, **connection.read_option_kwargs()):
            yield page


async def _list_pages(
    client: AsyncClient, path: str, *, omissions: Omissions, **options: Any
) -> AsyncIterator[EntryList]:
    """Yield all pages of a listing at one revision. The listing of a file contains only that file."""
    try:
        async for page in iter_pages(client, path, skip_pruned=True, **options):
            for pruned in page.pruned:
                omissions.add_pruned(pruned.path, page.revision)
            yield page
    except NotADirectory:
        if options.get("glob") is not None:
            raise
        if "revision" in (for_file := connection.file_option_kwargs()):
            await client.stat(path, **for_file)  # raises if it is the own revision of another file
        entry, at = await locate(client, path, **connection.read_option_kwargs())
        yield EntryList(entries=[entry], next=None, revision=at)


async def _print_pages_as_json(pages: AsyncIterator[EntryList]) -> None:
    """Print the entries page by page, because a complete listing may not fit in memory."""
    shown, revision = output.JsonListPrinter(), 0
    async for page in pages:
        shown.add(entry.model_dump() for entry in page.entries)
        revision = page.revision
    shown.finish(next=None, revision=revision)


def _modified_ms(entry: Entry) -> int:
    return entry.names_changed_ms or modification_ms(entry.metadata, entry.modified_ms)


def _print_entries(entries: list[Entry], top: str, style: _ListFormat) -> None:
    """Print entries relative to ``top``, the normalized path being listed, or with full paths if ``top`` is empty."""
    if not entries:
        return
    if style.by_time:
        entries = sorted(entries, key=_modified_ms, reverse=True)
    names = [display_name(entry, top) if top else entry.path for entry in entries]
    if style.null:
        output.print_nul_terminated(names)
        return
    if not style.long:
        output.print_lines(*names)
        return
    rows = [
        (
            "d" if entry.type == "directory" else "-",
            output.human_bytes(entry.size) if style.human else entry.size,
            f"r{entry.revision}",
            output.local_time(_modified_ms(entry)),
            name,
        )
        for entry, name in zip(entries, names, strict=True)
    ]
    output.print_lines(*output.align_columns(rows, right=[1, 2]))


@connection.with_read_options
def tree(path: Annotated[str, store_paths.path_argument(help="A directory.")] = "/") -> None:
    """Show a directory and its contents as a tree."""

    async def show(client: AsyncClient) -> None:
        pages = _list_pages(client, path, omissions=omissions, recursive=True, **connection.read_option_kwargs())
        if output.is_json_mode():
            await _print_pages_as_json(pages)
            return
        entries = [entry async for page in pages for entry in page.entries]
        output.print_lines(paths.normalize(path), *_tree_lines(entries, paths.normalize(path)))

    with reporting_omissions() as omissions:
        connection.run_with_client(show)


def _tree_lines(entries: list[Entry], top: str) -> list[str]:
    children: dict[str, list[Entry]] = {}
    for entry in entries:
        children.setdefault(paths.split(entry.path)[0], []).append(entry)
    lines: list[str] = []
    stack = [(entry, "", last) for entry, last in _reversed_with_is_last(children.get(top, []))]
    while stack:
        entry, indent, last = stack.pop()
        lines.append(f"{indent}{'└── ' if last else '├── '}{entry.name}{'/' if entry.type == 'directory' else ''}")
        deeper = indent + ("    " if last else "│   ")
        stack += [(child, deeper, is_last) for child, is_last in _reversed_with_is_last(children.get(entry.path, []))]
    return lines


def _reversed_with_is_last(siblings: list[Entry]) -> list[tuple[Entry, bool]]:
    """Return (entry, is_last_by_name) pairs in reverse name order, so that a stack pops them in name order."""
    ordered = sorted(siblings, key=lambda entry: entry.name, reverse=True)
    return [(entry, number == 0) for number, entry in enumerate(ordered)]


@connection.with_read_options
def stat(path: Annotated[str, store_paths.path_argument(help="A file or directory.")]) -> None:
    """Show the details of a file or directory, with its metadata."""

    async def look_up(client: AsyncClient) -> tuple[Entry, PublicAccess | None]:
        options = connection.file_option_kwargs()
        entry = await client.stat(path, author=True, **options)
        if _reads_the_past(options):
            return entry, None
        return entry, await client.shares._explain_if_permitted(path, **_freshness(options))

    entry, access = connection.run_with_client(look_up)
    rows: list[tuple[str, object]] = [
        ("path", entry.path),
        ("type", entry.type),
        ("size", entry.size),
        ("revision", entry.revision),
        ("created", output.format_local_time_or_dash(entry.created_ms)),
        ("modified", output.format_local_time_or_dash(entry.last_modified_ms)),
    ]
    if entry.author:
        rows.append(("author", entry.author))
    if entry.content_type:
        rows.append(("content type", entry.content_type))
    if entry.public:
        rows.append(("acl", "public-read"))
    if access is not None and (answer := describe_entry(access)):
        rows.append(("public", answer))
    if entry.object_lock:
        rows.append(("object lock", describe_lock(entry.object_lock)))
    rows += [(f"metadata {key}", value) for key, value in sorted(entry.metadata.items())]
    shown = entry.model_dump()
    if access is not None and access.sources:
        shown["public_sources"] = access.sources
    output.result(shown, *output.align_columns(rows))


def _reads_the_past(options: dict[str, Any]) -> bool:
    """Shares and policies have no history, so only the ACLs of the past are known."""
    return options.get("revision") is not None or options.get("at") is not None


def _freshness(options: dict[str, Any]) -> dict[str, Any]:
    return {name: options[name] for name in ("consistency", "max_staleness") if name in options}


class _DirectorySize:
    def __init__(self, path: str, depth: int) -> None:
        self.path, self.depth = path, depth
        self.files = self.bytes = 0


@connection.with_read_options
def du(
    measured: Annotated[
        list[str] | None, store_paths.path_argument(metavar="PATH", help="Directories and files. Default: /.")
    ] = None,
    human: HumanSizes = False,
    summarize: Annotated[bool, typer.Option("--summarize", "-s", help="Show only a total for each PATH.")] = False,
    depth: Annotated[
        int | None, typer.Option("--max-depth", "-d", metavar="N", min=0, help="Show at most N levels below PATH.")
    ] = None,
) -> None:
    """Show the total size of each directory. Sizes are logical: deduplicated data is counted for every file."""
    levels = 0 if summarize else depth
    as_json = output.JsonListPrinter() if output.is_json_mode() else None

    def emit(used: Iterable[_DirectorySize]) -> None:
        visible = [one for one in used if levels is None or one.depth <= levels]
        if as_json is not None:
            as_json.add({"path": one.path, "files": one.files, "bytes": one.bytes} for one in visible)
        else:
            output.print_lines(
                *(f"{output.human_bytes(one.bytes) if human else one.bytes}\t{one.path}" for one in visible)
            )

    async def show(client: AsyncClient) -> None:
        for path, listed in await store_paths.expand_globs(
            client, measured or ["/"], **connection.read_option_kwargs()
        ):
            if listed is not None and listed.type == "file":
                total = _DirectorySize(path, 0)
                total.files = 1
                total.bytes = listed.size
                emit([total])
                continue
            if levels == 0 and not connection.read_option_kwargs() and await client.isdir(path):
                usage, total = await client.admin.quotas.show(path), _DirectorySize(paths.normalize(path), 0)
                total.files, total.bytes = usage.files, usage.bytes
                emit([total])
                continue
            stack: list[_DirectorySize] = [_DirectorySize(paths.normalize(path), 0)]
            async for page in _list_pages(
                client, path, omissions=omissions, recursive=True, **connection.read_option_kwargs()
            ):
                emit([left for entry in page.entries for left in _add_to_directory_totals(stack, entry)])
            emit(_pop_finished_directories(stack, None))

    with reporting_omissions() as omissions:
        connection.run_with_client(show)
        if as_json is not None:
            as_json.finish(next=None)


def _add_to_directory_totals(stack: list[_DirectorySize], entry: Entry) -> Iterator[_DirectorySize]:
    """Add an entry's size to its parent's total, and yield the directories whose totals are final. ``stack`` holds the
    unfinished directories; this relies on a listing in which contents follow their directory."""
    yield from _pop_finished_directories(stack, entry.path)
    if entry.type == "directory":
        stack.append(_DirectorySize(entry.path, len(stack)))
    else:
        stack[-1].files += 1
        stack[-1].bytes += entry.size


def _pop_finished_directories(stack: list[_DirectorySize], path: str | None) -> Iterator[_DirectorySize]:
    while stack and (path is None or not paths.is_inside(path, stack[-1].path)):
        complete = stack.pop()
        if stack:
            stack[-1].files += complete.files
            stack[-1].bytes += complete.bytes
        yield complete


@connection.with_read_options
def find(
    tops: Annotated[
        list[str] | None, store_paths.path_argument(metavar="PATH", help="Where to search. Default: /.")
    ] = None,
    names: Annotated[
        list[str] | None,
        typer.Option("--name", "-name", metavar="PATTERN", help="Match names against a pattern such as '*.csv'."),
    ] = None,
    kinds: Annotated[
        list[Literal["f", "d"]] | None, typer.Option("--type", "-type", help="Match only files (f) or directories (d).")
    ] = None,
    sizes: Annotated[
        list[str] | None,
        typer.Option(
            "--size",
            "-size",
            metavar="[+-]N",
            help="Match files larger than (+N), smaller than (-N) or exactly N bytes, such as +10M.",
        ),
    ] = None,
    ages: Annotated[
        list[str] | None,
        typer.Option(
            "--age",
            "-mtime",
            metavar="[+-]TIME",
            help="Match entries modified more (+) or less (-) than TIME ago: 15min, 12h, 7d or 6mo. A plain number "
            "is in days.",
        ),
    ] = None,
    public: Annotated[
        bool,
        typer.Option(
            "--public",
            help="Match only what anyone can read or list, and name the shares, policies and ACLs that allow it.",
        ),
    ] = False,
    null: NulTerminated = False,
) -> None:
    """Find files and directories by name, type, size, age and public access.

    An entry must pass all tests, and each can be repeated: `-size +1k -size -1M` selects a range.
    """
    for pattern in names or ():
        if "/" in pattern:
            raise InvalidRequest(
                f"the --name pattern {pattern} cannot contain a slash: pass the directory to search as PATH"
            )
    name = names[0] if names else None  # the server applies this one
    other_names = [GlobMatcher(pattern) for pattern in (names or [])[1:]]
    size_ranges = [_parse_size_or_age_range(size, parse_size, "--size") for size in sizes or ()]
    age_ranges = [_parse_age_range(age) for age in ages or ()]
    now_ms = time.time() * 1000

    def matches(entry: Entry) -> bool:
        return (
            all(matcher.matches([entry.name]) for matcher in other_names)
            and all(entry.type[0] == kind for kind in kinds or ())
            and all(entry.type == "file" and entry.size in wanted for wanted in size_ranges)
            and all(max(int(now_ms - _modified_ms(entry)) // 1000, 0) in wanted for wanted in age_ranges)
        )

    tally = PublicTally()

    async def show(client: AsyncClient) -> None:
        shown, revision = output.JsonListPrinter(), 0
        for top, _ in await store_paths.expand_globs(client, tops or ["/"], **connection.read_option_kwargs()):
            search = _search_public if public else _search_by_name
            async for page in search(client, top, name, omissions):
                found = [entry for entry in page.entries if matches(entry)]
                if public:
                    found = [entry for entry in found if tally.count(entry)]
                revision = page.revision
                if output.is_json_mode():
                    shown.add(entry.model_dump() for entry in found)
                else:
                    (output.print_nul_terminated if null else _emit_lines)(entry.path for entry in found)
        if output.is_json_mode():
            shown.finish(next=None, revision=revision)
        else:
            tally.report()

    with reporting_omissions() as omissions:
        connection.run_with_client(show)


def _emit_lines(names: Iterable[str]) -> None:
    output.print_lines(*names)


async def _search_by_name(
    client: AsyncClient, top: str, name: str | None, omissions: Omissions
) -> AsyncIterator[EntryList]:
    """Yield pages of the entries under ``top``. The server filters by name, to keep the responses small."""
    pattern = None if name is None else f"**/{name}"
    try:
        async for page in _list_pages(
            client, top, omissions=omissions, recursive=True, glob=pattern, **connection.read_option_kwargs()
        ):
            yield page
    except NotADirectory:
        async for page in _list_pages(client, top, omissions=omissions, **connection.read_option_kwargs()):
            if name is None or GlobMatcher(name).matches([page.entries[0].name]):
                yield page


async def _search_public(
    client: AsyncClient, top: str, name: str | None, omissions: Omissions
) -> AsyncIterator[EntryList | PublicEntryList]:
    """Like ``_search_by_name``, with the entries' sources of public access, except in the past."""
    options = connection.read_option_kwargs()
    if not _reads_the_past(options):
        try:
            pattern = None if name is None else f"**/{name}"
            async for public_page in client.shares._public_pages(top, pattern, **_freshness(options)):
                yield public_page
            return
        except NotADirectory:
            access = await client.shares._explain(top, **_freshness(options))
            async for page in _search_by_name(client, top, name, omissions):
                entries = [PublicEntry(**entry.model_dump(), public_sources=access.sources) for entry in page.entries]
                yield PublicEntryList(entries=entries, next=None, revision=page.revision)
            return
    async for page in _search_by_name(client, top, name, omissions):
        yield page


def _parse_age_range(text: str) -> range:
    # The files that are older than some age are often deleted by the next command of a pipe.
    on_bare_m = Confirmation(yes=True).warn_about("--age") if text.startswith("+") else accept_minutes
    return _parse_size_or_age_range(text, partial(parse_whole_seconds, unit="d", on_bare_m=on_bare_m), "--age")


def _parse_size_or_age_range(text: str, parse: Callable[[str], int], option: str) -> range:
    """Return the range that ``+10M`` (more than), ``-10M`` (less than) or ``10M`` (exactly) selects."""
    with parsing_option(option):
        number = parse(text[1:] if text.startswith(("+", "-")) else text)
    if text[0] == "+":
        return range(number + 1, 2**63)
    return range(number) if text[0] == "-" else range(number, number + 1)
