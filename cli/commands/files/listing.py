"""Commands that list and find files: ``raftfs ls``, ``tree``, ``stat``, ``du`` and ``find``."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Iterable, Iterator
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Annotated, Any, Literal, NamedTuple

import typer

from raftfs import paths
from raftfs.disk.file_attributes import modification_ms
from raftfs.errors import InvalidRequest, NotADirectory
from raftfs_cli.arguments import connection, store_paths
from raftfs_cli.arguments.amounts import read_bytes, read_seconds
from raftfs_cli.commands.files.deleted import show_deleted
from raftfs_cli.terminal import output
from raftfs_cli.terminal.file_names import shown_name

if TYPE_CHECKING:
    from raftfs.client import AsyncClient
    from raftfs.models import Entry, EntryList

Human = Annotated[
    bool, typer.Option("--human", "--human-readable", "-h", help="Print human-readable sizes, such as 1.5 MiB.")
]
Null = Annotated[
    bool,
    typer.Option("--null", "-0", "-print0", help="Print names unescaped and terminated by NUL instead of a newline."),
]


class _Shown(NamedTuple):
    long: bool
    human: bool
    by_time: bool
    null: bool


@connection.reading
def ls(
    listed: Annotated[
        list[str] | None, store_paths.argument(metavar="PATH", help="Directories and files. Default: /.")
    ] = None,
    long: Annotated[bool, typer.Option("--long", "-l", help="Also show size, revision and modification time.")] = False,
    human: Human = False,
    by_time: Annotated[bool, typer.Option("--time", "-t", help="Sort by modification time, newest first.")] = False,
    recursive: Annotated[
        bool, typer.Option("--recursive", "-r", "-R", help="List subdirectories recursively.")
    ] = False,
    glob: Annotated[str | None, typer.Option(help="Show only names that match this pattern, such as '*.csv'.")] = None,
    null: Annotated[
        bool, typer.Option("--null", "-0", help="Print names unescaped and terminated by NUL instead of a newline.")
    ] = False,
    deleted: Annotated[
        bool,
        typer.Option("--deleted", help="List deleted entries under PATH that can be restored, newest first."),
    ] = False,
    everything: Annotated[bool, typer.Option("--all", "-a", hidden=True)] = False,  # no effect, but many users type it
) -> None:
    """List directories."""
    if null and (long or output.json_wanted()):
        raise InvalidRequest("-0 prints only names and cannot be combined with -l or --json")
    if deleted:
        if len(listed or []) > 1 or connection.freshness():
            raise InvalidRequest(
                "--deleted takes a single directory and cannot be combined with --at, --revision, --consistency or "
                "--max-staleness"
            )
        show_deleted((listed or ["/"])[0], glob, human=human, null=null)
        return
    shown, options = _Shown(long, human, by_time, null), {"recursive": recursive, "glob": glob}

    async def show(client: AsyncClient) -> None:
        given = await store_paths.expand(client, listed or ["/"], **connection.freshness())
        if output.json_wanted():
            await _emit_json(_pages_of_all(client, given, **options))
        elif len(given) == 1:
            await _show_path(client, given[0], shown, options)
        else:
            await _show_paths(client, given, shown, options)

    connection.run(show)


async def _show_path(client: AsyncClient, path: str, shown: _Shown, options: dict[str, Any]) -> None:
    pages = _pages(client, path, **options, **connection.freshness())
    if shown.by_time:
        entries = [entry async for page in pages for entry in page.entries]
        _emit_entries(entries, paths.normalize(path), shown)
        return
    async for page in pages:
        _emit_entries(page.entries, paths.normalize(path), shown)


async def _show_paths(client: AsyncClient, given: list[str], shown: _Shown, options: dict[str, Any]) -> None:
    """Print the files first, then each directory under a heading with its path, as Unix ls does."""
    found = [await client.stat(path, **connection.freshness()) for path in given]
    files = [entry for entry in found if entry.type == "file"]
    _emit_entries(files, "", shown)
    is_first = not files
    for entry in found:
        if entry.type == "directory":
            if not shown.null:
                output.emit(*([] if is_first else [""]), f"{entry.path}:")
            is_first = False
            await _show_path(client, entry.path, shown, options)


async def _pages_of_all(client: AsyncClient, given: list[str], **options: Any) -> AsyncIterator[EntryList]:
    for path in given:
        async for page in _pages(client, path, **options, **connection.freshness()):
            yield page


async def _pages(client: AsyncClient, path: str, **options: Any) -> AsyncIterator[EntryList]:
    """Yield all pages of a listing at one revision. The listing of a file contains only that file."""
    from raftfs.client.api.listing import pages
    from raftfs.models import EntryList

    try:
        async for page in pages(client, path, **options):
            yield page
    except NotADirectory:
        if options.pop("glob", None) is not None:
            raise
        options.pop("recursive", None)
        entry = await client.stat(path, **options)
        yield EntryList(entries=[entry], next=None, revision=entry.revision)


async def _emit_json(pages: AsyncIterator[EntryList]) -> None:
    """Print the entries page by page, because a complete listing may not fit in memory."""
    shown, revision = output.JsonEntries(), 0
    async for page in pages:
        shown.add(entry.model_dump() for entry in page.entries)
        revision = page.revision
    shown.end(next=None, revision=revision)


def _modified_ms(entry: Entry) -> int:
    return modification_ms(entry.metadata, entry.modified_ms)


def _emit_entries(entries: list[Entry], top: str, shown: _Shown) -> None:
    """Print entries relative to ``top``, the normalized path being listed, or with full paths if ``top`` is empty."""
    if not entries:
        return
    if shown.by_time:
        entries = sorted(entries, key=_modified_ms, reverse=True)
    names = [shown_name(entry, top) if top else entry.path for entry in entries]
    if shown.null:
        output.emit_names(names)
        return
    if not shown.long:
        output.emit(*names)
        return
    rows = [
        (
            "d" if entry.type == "directory" else "-",
            output.human_bytes(entry.size) if shown.human else entry.size,
            f"r{entry.revision}",
            output.local_time(_modified_ms(entry)),
            name,
        )
        for entry, name in zip(entries, names, strict=True)
    ]
    output.emit(*output.columns(rows, right=[1, 2]))


@connection.reading
def tree(path: Annotated[str, store_paths.argument(help="A directory.")] = "/") -> None:
    """Show a directory and its contents as a tree."""

    async def show(client: AsyncClient) -> None:
        pages = _pages(client, path, recursive=True, **connection.freshness())
        if output.json_wanted():
            await _emit_json(pages)
            return
        entries = [entry async for page in pages for entry in page.entries]
        output.emit(paths.normalize(path), *_draw(entries, paths.normalize(path)))

    connection.run(show)


def _draw(entries: list[Entry], top: str) -> list[str]:
    children: dict[str, list[Entry]] = {}
    for entry in entries:
        children.setdefault(paths.split(entry.path)[0], []).append(entry)
    lines: list[str] = []
    waiting = [(entry, "", last) for entry, last in _sort_siblings(children.get(top, []))]
    while waiting:
        entry, indent, last = waiting.pop()
        lines.append(f"{indent}{'└── ' if last else '├── '}{entry.name}{'/' if entry.type == 'directory' else ''}")
        deeper = indent + ("    " if last else "│   ")
        waiting += [(child, deeper, is_last) for child, is_last in _sort_siblings(children.get(entry.path, []))]
    return lines


def _sort_siblings(siblings: list[Entry]) -> list[tuple[Entry, bool]]:
    """Return the siblings in reverse name order, each with a flag that is True for the last name."""
    ordered = sorted(siblings, key=lambda entry: entry.name, reverse=True)
    return [(entry, number == 0) for number, entry in enumerate(ordered)]


@connection.reading
def stat(path: Annotated[str, store_paths.argument(help="A file or directory.")]) -> None:
    """Show the details of a file or directory, with its metadata."""
    entry = connection.run(lambda client: client.stat(path, **connection.freshness()))
    rows: list[tuple[str, object]] = [
        ("path", entry.path),
        ("type", entry.type),
        ("size", entry.size),
        ("revision", entry.revision),
        ("created", output.recorded_time(entry.created_ms)),
        ("modified", output.recorded_time(entry.modified_ms)),
    ]
    if entry.content_type:
        rows.append(("content type", entry.content_type))
    rows += [(f"metadata {key}", value) for key, value in sorted(entry.metadata.items())]
    output.result(entry, *output.columns(rows))


class _DirectorySize:
    """The running totals of one directory during ``du``."""

    def __init__(self, path: str, depth: int) -> None:
        self.path, self.depth = path, depth
        self.files = self.bytes = 0


@connection.reading
def du(
    measured: Annotated[
        list[str] | None, store_paths.argument(metavar="PATH", help="Directories and files. Default: /.")
    ] = None,
    human: Human = False,
    summarize: Annotated[bool, typer.Option("--summarize", "-s", help="Show only a total for each PATH.")] = False,
    depth: Annotated[
        int | None, typer.Option("--max-depth", "-d", metavar="N", min=0, help="Show at most N levels below PATH.")
    ] = None,
) -> None:
    """Show the total size of each directory. Sizes are logical: deduplicated data is counted for every file."""
    levels = 0 if summarize else depth
    as_json = output.JsonEntries() if output.json_wanted() else None

    def emit(used: Iterable[_DirectorySize]) -> None:
        wanted = [one for one in used if levels is None or one.depth <= levels]
        if as_json is not None:
            as_json.add({"path": one.path, "files": one.files, "bytes": one.bytes} for one in wanted)
        else:
            output.emit(*(f"{output.human_bytes(one.bytes) if human else one.bytes}\t{one.path}" for one in wanted))

    async def show(client: AsyncClient) -> None:
        for path in await store_paths.expand(client, measured or ["/"], **connection.freshness()):
            if levels == 0 and not connection.freshness() and await client.isdir(path):
                there, total = await client.quota(path), _DirectorySize(paths.normalize(path), 0)
                total.files, total.bytes = there.files, there.bytes
                emit([total])
                continue
            open_: list[_DirectorySize] = [_DirectorySize(paths.normalize(path), 0)]
            async for page in _pages(client, path, recursive=True, **connection.freshness()):
                emit([left for entry in page.entries for left in _add_entry(open_, entry)])
            emit(_close_directories(open_, None))

    connection.run(show)
    if as_json is not None:
        as_json.end(next=None)


def _add_entry(open_: list[_DirectorySize], entry: Entry) -> Iterator[_DirectorySize]:
    """Add an entry to its parent and yield the finished directories; in a listing, contents follow their directory."""
    yield from _close_directories(open_, entry.path)
    if entry.type == "directory":
        open_.append(_DirectorySize(entry.path, len(open_)))
    else:
        open_[-1].files += 1
        open_[-1].bytes += entry.size


def _close_directories(open_: list[_DirectorySize], path: str | None) -> Iterator[_DirectorySize]:
    while open_ and (path is None or not paths.is_inside(path, open_[-1].path)):
        complete = open_.pop()
        if open_:
            open_[-1].files += complete.files
            open_[-1].bytes += complete.bytes
        yield complete


@connection.reading
def find(
    tops: Annotated[
        list[str] | None, store_paths.argument(metavar="PATH", help="Where to search. Default: /.")
    ] = None,
    name: Annotated[
        str | None,
        typer.Option("--name", "-name", metavar="PATTERN", help="Match names against a pattern such as '*.csv'."),
    ] = None,
    kind: Annotated[
        Literal["f", "d"] | None, typer.Option("--type", "-type", help="Match only files (f) or directories (d).")
    ] = None,
    size: Annotated[
        str | None,
        typer.Option(
            "--size", "-size", metavar="[+-]N",
            help="Match files larger than (+N), smaller than (-N) or exactly N bytes, such as +10M.",
        ),
    ] = None,
    age: Annotated[
        str | None,
        typer.Option(
            "--age", "-mtime", metavar="[+-]TIME",
            help="Match entries modified more (+) or less (-) than TIME ago: 90s, 15m, 12h, 7d or 2w. A plain number "
            "is in days.",
        ),
    ] = None,
    null: Null = False,
) -> None:  # fmt: skip
    """Find files and directories by name, type, size and age."""
    if name is not None and "/" in name:
        raise InvalidRequest(f"the --name pattern {name} cannot contain a slash: pass the directory to search as PATH")
    sizes, ages = (
        _parse_range(size, read_bytes, "--size"),
        _parse_range(age, lambda text: read_seconds(text, "d"), "--age"),
    )
    now_ms = time.time() * 1000

    def fits(entry: Entry) -> bool:
        return (
            (kind is None or entry.type[0] == kind)
            and (sizes is None or (entry.type == "file" and entry.size in sizes))
            and (ages is None or max(int(now_ms - _modified_ms(entry)) // 1000, 0) in ages)
        )

    async def show(client: AsyncClient) -> None:
        shown, revision = output.JsonEntries(), 0
        for top in await store_paths.expand(client, tops or ["/"], **connection.freshness()):
            async for page in _search(client, top, name):
                found = [entry for entry in page.entries if fits(entry)]
                revision = page.revision
                if output.json_wanted():
                    shown.add(entry.model_dump() for entry in found)
                else:
                    (output.emit_names if null else _emit)(entry.path for entry in found)
        if output.json_wanted():
            shown.end(next=None, revision=revision)

    connection.run(show)


def _emit(names: Iterable[str]) -> None:
    output.emit(*names)


async def _search(client: AsyncClient, top: str, name: str | None) -> AsyncIterator[EntryList]:
    """Yield pages of the entries under ``top``. The server filters by name, to keep the responses small."""
    pattern = None if name is None else f"**/{name}"
    try:
        async for page in _pages(client, top, recursive=True, glob=pattern, **connection.freshness()):
            yield page
    except NotADirectory:
        async for page in _pages(client, top, **connection.freshness()):
            if name is None or fnmatchcase(page.entries[0].name, name):
                yield page


def _parse_range(text: str | None, read: Any, option: str) -> range | None:
    """Return the range of numbers that ``+10M``, ``-10M`` or ``10M`` selects."""
    if text is None:
        return None
    number = read(text.lstrip("+-"))
    if number is None or len(text) - len(text.lstrip("+-")) > 1:
        raise typer.BadParameter(
            f"{text!r} is not valid: use a size such as +10M for --size, or an age such as -7d for --age",
            param_hint=option,
        )
    if text[0] == "+":
        return range(number + 1, 2**63)
    return range(number) if text[0] == "-" else range(number, number + 1)
