"""``/v1/public/{path}`` and ``/v1/public-entries/{path}``: what can be read without a token, and why."""

import time
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from raftfs import errors, limits
from raftfs.common import paths
from raftfs.common.http import Request, Response, json_response
from raftfs.models.public_access import PublicAccess, PublicEntryList, PublicSource, in_effect
from raftfs.server.api.protocol.entry_fields import entry_json
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_read_options
from raftfs.server.api.protocol.parameters import CURSOR, FRESHNESS_QUERY, int_schema
from raftfs.server.service import ReadOptions, required_actions
from raftfs.server.service.authorization import has_role, readable_subtrees
from raftfs.server.service.public_sources import PublicSources
from raftfs.server.service.visible_past import select_subtrees
from raftfs.server.state import Reader, cursor_revision
from raftfs.server.state.commands import Page
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.listings import list_entries
from raftfs.server.state.reads.suspensions import read_flag_suspension

_SEARCH_MS_MAX: Final = 10_000
_SEARCH: Final = Parameter(
    "search_ms",
    "Search the files below a directory for an ACL that is in effect, for about this long. With 0, only the first "
    f"{limits.PAGE_ENTRIES_DEFAULT} entries are searched.",
    int_schema(0, _SEARCH_MS_MAX),
)
_GLOB: Final = Parameter(
    "glob",
    "List only paths that match this pattern, such as `**/*.csv`.",
    {"type": "string", "minLength": 1, "maxLength": limits.GLOB_BYTES_MAX},
)


class PublicAccessRoutes(RouteGroup):
    @operation(
        "GET /v1/public/{path}",
        "Find out whether a path is public, and why.",
        text="The path need not exist. Without the action `list`, nothing below a directory is examined.",
        query=(*FRESHNESS_QUERY, _SEARCH),
        responses={200: ResponseSpec("What makes it public.", PublicAccess)},
    )
    async def get(self, request: Request) -> Response:
        path = paths.normalize(request.path)
        read = parse_read_options(request)
        can_list = has_role("list", path)
        explain = partial(_explain, path, self._now_ms(), can_list)
        access, _ = await self.service.files.query(path, read, explain, needed=required_actions.STAT)
        search_ms = request.query.get("search_ms")
        if search_ms is not None and can_list and not access.is_complete:
            await self._search_acls(request, read, access, min(search_ms / 1000, request.remaining_s() / 2))
        return json_response(access)

    @operation(
        "GET /v1/public-entries/{path}",
        "List the public files and directories below a directory, and those whose public access is suspended.",
        text="A page can be short, or even empty, and still be followed by another page; check `next`.",
        query=(*FRESHNESS_QUERY, CURSOR, _GLOB),
        responses={200: ResponseSpec("One page of entries, sorted by path.", PublicEntryList)},
        raises=(errors.NotFound, errors.NotADirectory),
    )
    async def list(self, request: Request) -> Response:
        path = paths.normalize(request.path)
        cursor = request.query.get("cursor")
        tops = readable_subtrees(path, "list")
        now_ms = self._now_ms()

        def read_page(reader: Reader) -> dict[str, Any]:
            visible = select_subtrees(reader, "list", path, tops, None if cursor is None else cursor_revision(cursor))
            page = _read_entries(reader, path, cursor, glob=request.query.get("glob"), tops=visible)
            sources = PublicSources(reader, now_ms)
            entries = []
            for stat in page.entries:
                if found := sources.explain(stat.path, stat, with_contents=False):
                    entries.append(entry_json(stat) | {"public_sources": [one.model_dump() for one in found]})
            return {"entries": entries, "next": page.next, "revision": page.revision}

        read = parse_read_options(request)
        body, _ = await self.service.files.query(None if tops else path, read, read_page, cursor=cursor, needed="list")
        return json_response(body)

    async def _search_acls(self, request: Request, read: ReadOptions, access: PublicAccess, search_s: float) -> None:
        """Add the first ACL below the directory that is in effect. Other listings run between the pages."""
        end_s = time.monotonic() + search_s
        cursor = None
        while True:
            search = partial(_search_page, access.path, cursor, self._now_ms())
            read = replace(read, timeout_s=request.remaining_s())
            (found, cursor), _ = await self.service.files.query(access.path, read, search, cursor=cursor, needed="list")
            access.sources += found
            access.is_complete = bool(found) or cursor is None
            if access.is_complete or time.monotonic() >= end_s:
                return

    def _now_ms(self) -> int:
        return self.service.context.consensus.clocks.time_ms()


def _explain(path: str, now_ms: int, can_list: bool, reader: Reader) -> PublicAccess:
    stat = reader.run_query(stat_path, path)
    sources = PublicSources(reader, now_ms).explain(path, stat, with_contents=can_list)
    if stat is None or not stat.is_directory:
        is_complete = True
    else:
        is_complete = can_list and reader.run_query(read_flag_suspension, path)
    return PublicAccess(path=path, sources=sources, is_complete=is_complete)


def _search_page(path: str, cursor: str | None, now_ms: int, reader: Reader) -> tuple[list[PublicSource], str | None]:
    page = _read_entries(reader, path, cursor)
    sources = PublicSources(reader, now_ms)
    for stat in page.entries:
        if not stat.is_public:
            continue
        for source in in_effect(sources.explain(stat.path, stat, with_contents=False)):
            if source.name is None and source.path == stat.path:
                return [source.model_copy(update={"covers": "contents"})], page.next
    return [], page.next


def _read_entries(reader: Reader, path: str, cursor: str | None, **selection: Any) -> Page:
    limit = limits.PAGE_ENTRIES_DEFAULT
    return reader.run_query(list_entries, path, limit=limit, cursor=cursor, recursive=True, **selection)
