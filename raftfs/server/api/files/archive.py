"""``/v1/archive``: streams files and directories as one ZIP file, generated on the fly from a single revision.

Permissions are checked once, before the response starts. The body is then read as the node, because the client may lack
access to the history, of which that revision becomes a part. Nothing is compressed: most large files already are, and
compression would cost a node too much CPU time.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import ExitStack, aclosing
from functools import partial
from typing import Final

from raftfs import errors
from raftfs.common import paths
from raftfs.common.disk.file_attributes import modification_ms, stored_mode
from raftfs.common.http import Request, Response
from raftfs.common.revisions import StoreRevision
from raftfs.limits import ARCHIVE_ENTRIES_MAX, ARCHIVES_ENTRIES_MAX, PAGE_ENTRIES_DEFAULT, WRITE_SLICE_BYTES
from raftfs.server.api.files.reading import add_freshness_headers
from raftfs.server.api.files.zip_writer import ZipEntry, ZipWriter
from raftfs.server.api.protocol.entry_fields import content_disposition
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_read_options
from raftfs.server.api.protocol.parameters import PATH_COMPONENT, READ_HEADERS, READ_QUERY, SKIP_PRUNED
from raftfs.server.service import required_actions
from raftfs.server.service.caller import NODE, Caller, CallerScope, current_caller
from raftfs.server.service.files.download_limit import ActiveZipDownload
from raftfs.server.service.files.operations import Files
from raftfs.server.service.files.reads import OpenFile
from raftfs.server.service.options import ReadOptions
from raftfs.server.service.read_holds import Claim
from raftfs.server.state import Reader
from raftfs.server.state.commands import Page, ReadHold, Stat
from raftfs.server.state.files.quotas import load_quota
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.listings import list_entries
from raftfs.server.state.tables.namespace import PRUNED_REVISION

_ZIP_MEDIA_TYPE: Final = "application/zip"
_NAME_SEPARATOR: Final = "//"  # cannot occur in a path
_PRUNED_SUFFIX: Final = ".PRUNED.txt"
_PRUNED_NOTE: Final = b"This version of the file was pruned from the history, so the archive does not contain it.\n"
_HELD_NAMES_MAX: Final = 32  # a download of more selected names holds their whole directory
_SEND_BYTES_MIN: Final = 8 * 1024  # smaller pieces are coalesced; other requests run after each send


class ArchiveRoute(RouteGroup):
    @operation(
        "GET /v1/archive/{path}",
        "Download files and directories as one ZIP file.",
        text=f"An archive can contain at most {ARCHIVE_ENTRIES_MAX:,} files. A node rejects further requests with "
        f"503 while its archives have about {ARCHIVES_ENTRIES_MAX:,} entries in all. With `skip_pruned`, a note named "
        f"`NAME{_PRUNED_SUFFIX}` takes the place of each pruned file in a directory.",
        query=(
            *READ_QUERY,
            SKIP_PRUNED,
            Parameter(
                "names",
                "Include only these paths, which are relative to the request path and separated by `//`.",
                {"type": "string", "pattern": f"^{PATH_COMPONENT}(?://?{PATH_COMPONENT})*/?$"},
            ),
        ),
        responses={
            200: ResponseSpec(
                "The ZIP file, streamed without a `Content-Length` header.", _ZIP_MEDIA_TYPE, READ_HEADERS
            )
        },
        raises=(errors.NotFound, errors.NotADirectory, errors.Pruned, errors.TooLarge, errors.ChunkUnavailable),
    )
    async def get(self, request: Request) -> Response:
        path, names, read = paths.normalize(request.path), request.query.get("names"), parse_read_options(request)
        return await archive_response(
            self.service.files,
            path,
            names,
            read,
            is_head=request.is_head,
            skip_pruned=bool(request.query.get("skip_pruned")),
        )


async def archive_response(
    files: Files, path: str, names: str | None, read: ReadOptions, *, is_head: bool, skip_pruned: bool = False
) -> Response:
    """Return a ZIP download of the normalized ``path``, or only of ``names`` below it. Raises NotFound, InvalidPath,
    TooLarge and read errors. The response body may raise Overloaded before its first piece."""
    selected = [path] if names is None else [_join_path(path, name) for name in names.split(_NAME_SEPARATOR)]
    needed = required_actions.READ_TREE if read.revision is None else required_actions.READ_PAST_TREE
    number, info = await files.query(path, read, partial(_count_files, selected, read.revision), needed=needed)
    if number > ARCHIVE_ENTRIES_MAX:
        raise errors.TooLarge(
            f"a ZIP download is limited to {ARCHIVE_ENTRIES_MAX:,} files, but this one would have {number:,}: download "
            "fewer files at a time, or use raftfs get"
        )
    base = paths.split(path)[0] if names is None else path
    title = f"{paths.split(path)[1] or 'files'}.zip"
    response = Response(
        content_type=_ZIP_MEDIA_TYPE,
        headers={
            "Content-Disposition": content_disposition(title),
            "X-Content-Type-Options": "nosniff",
            "Cache-Control": "no-store",
        },
    )
    add_freshness_headers(response.headers, info)
    if not is_head:
        revision, caller = info.revision if read.revision is None else read.revision, current_caller()
        pinned = ReadOptions("stale", revision=revision)
        stats = _walk_paths(files, _drop_nested_paths(selected), pinned, placeholders=skip_pruned)
        generate = partial(_generate_zip, files, stats, base, pinned)
        held = selected if len(selected) <= _HELD_NAMES_MAX else [path]
        claims = [Claim(ReadHold(one, revision), True, caller.name, "download") for one in held]
        response.body = _stream_with_download_slot(files, generate, number, claims, caller)
    return response


def _join_path(path: str, name: str) -> str:
    if not name:
        raise errors.InvalidPath("cannot create the ZIP download: one of the names is empty")
    return paths.normalize(f"{'' if path == paths.ROOT else path}/{name}")


def _count_files(selected: Sequence[str], revision: StoreRevision | None, reader: Reader) -> int:
    """Return the number of files at or below the selected paths. Raises NotFound if a path does not exist."""
    number = 0
    for path in selected:
        stat = reader.run_query(stat_path, path, revision)
        if stat is None:
            raise errors.NotFound(f"{path} does not exist")
        quota = reader.run_query(load_quota, path) if stat.is_directory else None
        number += 1 if quota is None else quota.files
    return number


def _drop_nested_paths(selected: Sequence[str]) -> list[str]:
    found: list[str] = []
    for path in sorted(selected, key=paths.components):
        if not (found and paths.is_inside(path, found[-1])):
            found.append(path)
    return found


async def _stream_with_download_slot(
    files: Files,
    generate: Callable[[ActiveZipDownload], AsyncGenerator[bytes]],
    entries: int,
    claims: Sequence[Claim],
    caller: Caller,
) -> AsyncGenerator[bytes]:
    """Yield a ZIP file's pieces, while it has a download slot and the read holds of ``claims``. Raises Overloaded."""
    clock, ready = asyncio.get_running_loop().time, b""
    with files.archive_slots.acquire(caller, entries) as slot, ExitStack() as holds:
        for claim in claims:
            holds.enter_context(files.holds.holding(claim))
        async with aclosing(generate(slot)) as pieces:
            async for piece in pieces:
                ready += piece
                if len(ready) >= _SEND_BYTES_MIN:
                    slot.waiting_since_s = clock()
                    yield ready
                    slot.waiting_since_s, ready = None, b""
                    await asyncio.sleep(0)  # small files and a fast client would otherwise starve other tasks
    if ready:
        yield ready


async def _generate_zip(
    files: Files, stats: AsyncIterator[Stat], base: str, read: ReadOptions, slot: ActiveZipDownload
) -> AsyncGenerator[bytes]:
    """Yield the ZIP file in pieces of up to about WRITE_SLICE_BYTES. The caller must have checked permissions."""
    writer, number = ZipWriter(), 0
    async for stat in stats:
        number += 1
        slot.entries = max(slot.entries, number)  # directories were not counted at the start
        if number > 2 * ARCHIVE_ENTRIES_MAX:
            raise errors.TooLarge("there are too many directories for one ZIP download")
        entry = _zip_entry(stat, base)
        if stat.revision == PRUNED_REVISION and not stat.is_directory:
            yield writer.add_entry(ZipEntry(entry.name + _PRUNED_SUFFIX, len(_PRUNED_NOTE), 0), _PRUNED_NOTE)
            continue
        if not entry.size:
            yield writer.add_entry(entry, b"")
            continue
        with CallerScope(NODE):
            opened = await files.open(stat.path, read)
        if entry.size <= WRITE_SLICE_BYTES:
            yield writer.add_entry(entry, b"".join([piece async for piece in _read_file(opened)]))
            continue
        async with aclosing(_read_file(opened)) as pieces:
            yield writer.start_entry(entry)
            async for piece in pieces:
                yield writer.add_data(memoryview(piece))
            yield writer.end_entry()
    for piece in writer.finish():
        yield piece


async def _read_file(opened: OpenFile) -> AsyncGenerator[bytes]:
    async with aclosing(opened.read_for_client(0, opened.stat.size)) as pieces:
        async for piece in pieces:
            assert isinstance(piece, bytes)
            yield piece


async def _walk_paths(
    files: Files, selected: Sequence[str], read: ReadOptions, *, placeholders: bool
) -> AsyncIterator[Stat]:
    for path in selected:
        with CallerScope(NODE):
            stat, _ = await files.stat(path, read)
        if path != paths.ROOT:
            yield stat
        cursor, more = None, stat.is_directory
        while more:
            list_page = partial(_list_recursive_page, path, read.revision, cursor, placeholders)
            with CallerScope(NODE):
                page, _ = await files.query(path, read, list_page, cursor=cursor)
            for entry in page.entries:
                yield entry
            cursor, more = page.next, page.next is not None


def _list_recursive_page(
    path: str, revision: StoreRevision | None, cursor: str | None, placeholders: bool, reader: Reader
) -> Page:
    return reader.run_query(
        list_entries,
        path,
        limit=PAGE_ENTRIES_DEFAULT,
        cursor=cursor,
        recursive=True,
        revision=revision,
        placeholders=placeholders,
    )


def _zip_entry(stat: Stat, base: str) -> ZipEntry:
    name, modified_s = stat.path[len(base.rstrip("/")) + 1 :], modification_ms(stat.metadata, stat.modified_ms) // 1000
    mode = stored_mode(stat.metadata, stat.content_type)
    if stat.is_directory:
        return ZipEntry(f"{name}/", 0, modified_s, mode)
    return ZipEntry(name, stat.size, modified_s, mode)
