"""Read routes: file content and attributes, directory listings, incomplete uploads and exports."""

import json
from collections.abc import AsyncGenerator, Callable, Iterator, MutableMapping, Sequence
from contextlib import aclosing, suppress
from functools import partial
from itertools import islice
from typing import Any, Final, Literal

from msgspec.structs import replace

from raftfs import errors, models
from raftfs.common.disk.cached_reads import NotCached, if_cached, when_cached
from raftfs.common.http import Request, Response, header_names, json_response, problem_response
from raftfs.common.http.conditions import if_range_matches, parse_range
from raftfs.common.http.dispatcher import retry_over_http
from raftfs.common.http.request import QueryParameters
from raftfs.common.net.file_parts import LocalPart
from raftfs.common.paths import ROOT, normalize
from raftfs.common.protocol import key_listing
from raftfs.common.protocol.headers import BUCKET_STAMP, LOOKUP, VERSION_SPAN
from raftfs.common.protocol.key_listing import KeyListingEntry, KeyListingPage
from raftfs.common.protocol.misses import Miss, with_miss
from raftfs.common.protocol.upload_names import private_owner
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.common.thread_pool import to_thread
from raftfs.limits import (
    FILE_BYTES_MAX,
    FRAMED_BODY_BYTES_MIN,
    GLOB_BYTES_MAX,
    OPEN_FILE_HOLD_S,
    OPEN_FILE_RENEWAL_S,
    PAGE_ENTRIES_DEFAULT,
    PAGE_ENTRIES_MAX,
)
from raftfs.server import state
from raftfs.server.api.protocol.authors import (
    AUTHOR_HEADER,
    WANTS_AUTHORS_HEADER,
    VisibleAuthors,
    author_headers,
    wants_authors,
)
from raftfs.server.api.protocol.bucket_headers import bucket_headers
from raftfs.server.api.protocol.conditions import should_send_content
from raftfs.server.api.protocol.entry_fields import entry_json, stat_headers
from raftfs.server.api.protocol.object_lock import OBJECT_LOCK_RESPONSE_HEADERS, object_lock_headers
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_lookup_options, parse_read_options
from raftfs.server.api.protocol.parameters import (
    CURSOR,
    FLAG_SCHEMA,
    FORWARD,
    FRESHNESS_QUERY,
    LIMIT,
    PATH_SCHEMA,
    PUBLIC,
    READ_CONDITIONS,
    READ_HEADERS,
    READ_QUERY,
    RECURSIVE,
    SKIP_PRUNED,
    STAT_HEADERS,
    enum_schema,
    int_schema,
)
from raftfs.server.service import Service, required_actions
from raftfs.server.service.authorization import (
    has_role,
    is_share_visitor,
    readable_subtrees,
    require_history_access,
    require_role,
)
from raftfs.server.service.bucket_cache import describe_directory, with_version_ids
from raftfs.server.service.caller import current_caller
from raftfs.server.service.files.reads import OpenFile
from raftfs.server.service.options import ReadInfo, ReadOptions
from raftfs.server.service.public_metadata import VisibleMetadata
from raftfs.server.service.visible_past import VisiblePast, select_subtrees
from raftfs.server.state import Reader, cursor_revision
from raftfs.server.state.chunks.uploads import list_uploads, load_last_activity_ms
from raftfs.server.state.commands import Page, Stat, UploadState
from raftfs.server.state.queries.listing import KeyPage, decode_listing_cursor, encode_listing_cursor
from raftfs.server.state.queries.listing import ListingQuery as ListQuery
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.exports import export_changed_small_files
from raftfs.server.state.reads.listings import list_entries, list_key_page, without_ended_flags
from raftfs.server.state.reads.position import read_revision_at_time
from raftfs.server.state.tables.namespace import PRUNED_INODE, PRUNED_REVISION, decode_record

LOOP_LISTING_STEPS_MAX: Final = 1200  # of SQLite, about 50 rows; a longer listing starts again in a thread

_RANGE_HEADERS: Final = (
    Parameter(
        "Range",
        "The byte range to read, for example `bytes=0-99`. A request for several ranges returns the whole file.",
    ),
    Parameter(
        "If-Range", "An ETag. If the file no longer has this ETag, `Range` is ignored and the whole file is returned."
    ),
)
_FILE_HEADERS: Final = (*STAT_HEADERS, *OBJECT_LOCK_RESPONSE_HEADERS)
_SPAN_FIELDS: Final = ("since", "until", "ended_ms", "removed", "at", "is_kept")
_LOOKUP_ERRORS: Final = (errors.NotFound, errors.NotADirectory, errors.Pruned)
_EXPORT_LIMIT: Final = Parameter("limit", LIMIT.text, int_schema(1, PAGE_ENTRIES_MAX, PAGE_ENTRIES_MAX))
_TIME_CONFLICT: Final = "query parameter 'time_ms' cannot be combined with cursor, revision or order=keys"
_ORDER: Final = Parameter(
    "order",
    "With `keys`, sort like S3: bytewise by full path, with a trailing slash on directories. A recursive listing then "
    "omits non-empty directories that have no metadata. `next` is the last key; pass it as `after` to get the next "
    "page. `keys` excludes `cursor`, `glob`, `skip_pruned` and `time_ms`.",
    enum_schema("paths", "keys"),
)
_HOLD: Final = Parameter(
    "hold",
    f"Keep this file, or this directory with its subtree, readable at the revision of this read for "
    f"{OPEN_FILE_HOLD_S:g} seconds. Repeat the request with that `revision` every {OPEN_FILE_RENEWAL_S:g} seconds "
    "while you read. Requires `get-versions`.",
    FLAG_SCHEMA,
)
_VERSION_ID: Final = Parameter(
    "version_id", "Read the version of a file in a bucket that has this ID. It excludes `revision` and `hold`."
)
_UNAMBIGUOUS: Final = Parameter(
    "unambiguous",
    "Fail with `conflict` if `revision` is the revision of a file that was moved to this path later, and another file "
    "was there at that time. Pass `false` if `revision` is a point in time, as in `Raftfs-Revision`.",
    {**FLAG_SCHEMA, "default": True},
)
_UPLOAD_PATH: Final = Parameter("path", "The destination of the upload.", PATH_SCHEMA, required=True)
_NO_SCRIPTS_HEADERS: Final = {"X-Content-Type-Options": "nosniff", "Content-Security-Policy": "sandbox"}
"""Stored files share an origin with the API and the dashboard, so they must not run scripts in it."""
_CONTENT_RANGE: Final = Parameter(
    "Content-Range", "The byte range in the response, for example `bytes 0-99/1234`.", required=True
)


class ReadRoutes(RouteGroup):
    @operation(
        "GET /v1/files/{path}",
        "Read a file.",
        query=(*READ_QUERY, PUBLIC, FORWARD, _VERSION_ID, _UNAMBIGUOUS),
        headers=(*READ_CONDITIONS, *_RANGE_HEADERS),
        responses={
            200: ResponseSpec("The file's content.", "*/*", _FILE_HEADERS),
            206: ResponseSpec("The requested byte range.", "*/*", (*_FILE_HEADERS, _CONTENT_RANGE)),
            304: ResponseSpec("The file has not been modified.", headers=STAT_HEADERS),
        },
        raises=(
            *_LOOKUP_ERRORS,
            errors.IsADirectory,
            errors.PreconditionFailed,
            errors.RangeNotSatisfiable,
            errors.ChunkUnavailable,
            errors.Conflict,
        ),
    )
    async def get_file(self, request: Request) -> Response:
        read, path = parse_lookup_options(request), normalize(request.path)
        if (version_id := _parse_version_id(request.query)) is not None:
            return file_response(await self.service.files.open_version(path, version_id, read), request)
        with suppress(NotCached):  # then the sender learns it after the lookup, which has a deadline
            if has_role("get", path) and (size := if_cached(size_exceeding_frame, request, path, self.service.reader)):
                require_role("get", path)  # records that permissions were checked
                return retry_over_http(request, size)
        return file_response(await self.service.files.open(path, read), request)

    @operation(
        "GET /v1/uploads/{upload}",
        "Read the data that an unfinished upload has received.",
        text="Requires `get` and `put`. `raftfs doctor` uses this to test downloads without creating a file.",
        query=(_UPLOAD_PATH,),
        responses={200: ResponseSpec("The data so far.", "*/*")},
        raises=(errors.UploadNotFound, errors.ChunkUnavailable),
    )
    async def get_upload_data(self, request: Request) -> Response:
        if (path := request.query.get("path")) is None:
            raise errors.InvalidRequest("the query parameter path is required")
        opened = await self.service.files.open_upload(path, request.path, ReadOptions(timeout_s=request.remaining_s()))
        headers = {"Content-Type": "application/octet-stream", "Cache-Control": "no-store", **_NO_SCRIPTS_HEADERS}
        add_freshness_headers(headers, opened.info)
        return _content_response(opened, 0, opened.stat.size, 200, headers, zero_copy=request.peer.supports_zero_copy)

    @operation(
        "HEAD /v1/files/{path}",
        "Get the attributes and metadata of a file or directory.",
        query=(*READ_QUERY, PUBLIC, FORWARD, _HOLD, _VERSION_ID, _UNAMBIGUOUS),
        headers=(*READ_CONDITIONS, WANTS_AUTHORS_HEADER),
        responses={
            200: ResponseSpec("The file or directory exists.", headers=(*_FILE_HEADERS, AUTHOR_HEADER)),
            304: ResponseSpec("The entry has not been modified.", headers=STAT_HEADERS),
        },
        raises=(*_LOOKUP_ERRORS, errors.PreconditionFailed, errors.Conflict),
    )
    async def head_file(self, request: Request) -> Response:
        read = parse_lookup_options(request)
        if (version_id := _parse_version_id(request.query)) is None:
            stat, info = await self.service.files.stat(request.path, read)
        else:
            stat, info = await self.service.files.stat_version(request.path, version_id, read)
        if request.query.get("hold"):
            self.service.files.hold_open_entry(stat, info.revision if read.revision is None else read.revision)
        response = head_response(stat, info, request)
        response.headers.update(await when_cached(author_headers, request, self.service.reader, stat))
        return response

    @operation(
        "HEAD /v1/dirs/{path}",
        "Check whether a directory exists.",
        query=(*READ_QUERY, PUBLIC),
        headers=(WANTS_AUTHORS_HEADER,),
        responses={200: ResponseSpec("The directory exists.", headers=(*STAT_HEADERS, AUTHOR_HEADER))},
        raises=_LOOKUP_ERRORS,
    )
    async def head_directory(self, request: Request) -> Response:
        stat, info = await self.service.files.stat(request.path, parse_read_options(request))
        if not stat.is_directory:
            raise errors.NotADirectory(f"{stat.path} is a file, not a directory; use /v1/files to read it")
        headers = _read_response_headers(stat, info) | await when_cached(
            author_headers, request, self.service.reader, stat
        )
        # A gateway caches this response under its stamp, so the stamp must describe exactly this entry.
        bucket = await when_cached(describe_directory, self.service.reader, stat)
        headers[BUCKET_STAMP] = bucket.stamp
        if bucket.lifecycle_version and not is_share_visitor():
            headers[header_names.LIFECYCLE_VERSION] = str(bucket.lifecycle_version)
        return Response(headers=headers)

    @operation(
        "GET /v1/dirs/{path}",
        "List a directory; `/v1/dirs/` is the root.",
        text="All pages of a listing show the file tree at the same revision, regardless of concurrent writes. The "
        "exception is a public directory that your token has no read permission for: each of its pages shows the "
        "current revision. Directories above the paths that your token can read list only the entries that lead "
        "to those paths.",
        query=(
            *READ_QUERY,
            PUBLIC,
            LIMIT,
            CURSOR,
            RECURSIVE,
            SKIP_PRUNED,
            Parameter(
                "glob",
                "List only names that match this pattern, such as `*.csv` or `**/*.csv`. A slash requires `recursive`.",
                {"type": "string", "minLength": 1, "maxLength": GLOB_BYTES_MAX},
            ),
            _ORDER,
            Parameter(
                "prefix", "With `order=keys`, list only keys that start with this prefix. It must not contain a slash."
            ),
            Parameter("after", "With `order=keys`, list only keys after this one. Use it instead of `cursor`."),
            Parameter(
                "time_ms",
                "List the directory as it was at this time, in milliseconds since the Unix epoch. An alternative to "
                "`revision`.",
                int_schema(),
            ),
        ),
        headers=(WANTS_AUTHORS_HEADER,),
        responses={200: ResponseSpec("One page of entries.", models.EntryList, READ_HEADERS)},
        raises=_LOOKUP_ERRORS,
    )
    async def get_directory(self, request: Request) -> Response:
        path = normalize(request.path)
        try:
            return await self._list_directory(request, path)
        except (errors.NotFound, errors.NotADirectory) as error:
            if not is_share_visitor():
                with_miss(error, Miss(self.service.bucket_cache.state_of(path).stamp))
            raise

    async def _list_directory(self, request: Request, path: str) -> Response:
        read = parse_read_options(request)
        query = request.query
        tops = readable_subtrees(path, "list")
        if request.headers.get("Accept") == key_listing.MEDIA_TYPE and query.get("order") == "keys":
            return await self._list_keys_compactly(path, read, query, tops)
        list_page = _build_listing_reader(path, query, read.revision, tops)
        page, info = await self.service.files.query(
            None if tops else path,
            read,
            partial(_list_with_version_ids, list_page),
            cursor=None if is_share_visitor() else query.get("cursor"),
            prefix=query.get("prefix") or "",
            needed="list",
            loop_steps_max=0 if "glob" in query else LOOP_LISTING_STEPS_MAX,  # a pattern can be slow
            limit=query.get("limit") or 0,
            tops=tops,
        )
        info = replace(info, bucket_stamp=self.service.bucket_cache.state_of(path).stamp)
        authors = VisibleAuthors(is_wanted=wants_authors(request))
        await _load_authors(self.service, authors, [one.revision for one in page.entries])
        respond = partial(_listing_response, VisibleMetadata(current_caller()).in_page(page), info, authors)
        if len(page.entries) > PAGE_ENTRIES_DEFAULT:  # encode large pages in a thread to keep the loop responsive
            return await to_thread(respond)
        return respond()

    async def _list_keys_compactly(
        self, path: str, read: ReadOptions, query: QueryParameters, tops: Sequence[str]
    ) -> Response:
        list_keys = _build_key_reader(path, query, read.revision, tops)
        visible = VisibleMetadata(current_caller())
        body, info = await self.service.files.query(
            None if tops else path,
            read,
            lambda reader: _encode_compactly(list_keys(reader), visible),
            prefix=query.get("prefix") or "",
            needed="list",
            loop_steps_max=LOOP_LISTING_STEPS_MAX,
            limit=query.get("limit") or 0,
        )
        info = replace(info, bucket_stamp=self.service.bucket_cache.state_of(path).stamp)
        response = Response(body, headers={"Cache-Control": "no-store"}, content_type=key_listing.MEDIA_TYPE)
        add_freshness_headers(response.headers, info)
        return response

    @operation(
        "GET /v1/uploads",
        "List incomplete uploads.",
        text="Requires `list-uploads` on `path`. If `beginning` is as long as a generated name, `put` is enough.",
        query=(
            *FRESHNESS_QUERY,
            LIMIT,
            Parameter("path", "List only uploads to this path or below it.", PATH_SCHEMA | {"default": "/"}),
            Parameter("beginning", "List only uploads whose names start with this prefix."),
            Parameter("after", "The `next` value from the previous page."),
        ),
        responses={200: ResponseSpec("One page of uploads.", models.UploadList)},
    )
    async def get_uploads(self, request: Request) -> Response:
        query, path = request.query, normalize(request.query.get("path") or ROOT)
        beginning, after, limit = query.get("beginning") or "", query.get("after") or "", query.get("limit")
        needed = required_actions.to_list_uploads(beginning)
        now_ms = self.service.context.consensus.clocks.time_ms()

        def read_page(reader: Reader) -> list[dict[str, Any]]:
            visible = filter(
                VisiblePast(reader, needed).includes_upload, _iter_uploads(reader, path, beginning, after, limit)
            )
            uploads = list(islice(visible, limit))
            active_ms = reader.run_query(load_last_activity_ms, [one.id for one in uploads])
            return [_upload_json(one, now_ms, active_ms[one.id]) for one in uploads]

        found, _ = await self.service.files.query(path, parse_read_options(request), read_page, needed=needed)
        next_after = found[-1]["name"] if len(found) == limit else None
        headers = bucket_headers(self.service.bucket_cache, path)
        return json_response({"uploads": found, "next": next_after}, headers=headers)

    @operation(
        "GET /v1/export",
        "List a path and everything below it, with the digests of each file's chunks.",
        query=(
            *READ_QUERY,
            _EXPORT_LIMIT,
            CURSOR,
            SKIP_PRUNED,
            Parameter("path", "The path to export.", PATH_SCHEMA | {"default": "/"}),
            Parameter(
                "data_since", "Include the content of small files that changed after this revision.", int_schema()
            ),
        ),
        responses={200: ResponseSpec("One page of exported entries.", models.ExportPage, READ_HEADERS)},
        raises=_LOOKUP_ERRORS,
    )
    async def get_export(self, request: Request) -> Response:
        query = request.query
        page, info = await self.service.files.export(
            query.get("path") or ROOT,
            parse_read_options(request),
            limit=query.get("limit"),
            cursor=query.get("cursor"),
            since=query.get("data_since"),
            placeholders=bool(query.get("skip_pruned")),
        )
        return await respond_with_export(self.service, page, info)

    @operation(
        "GET /v1/export/written",
        "List the versions of small files that were written in a range of revisions.",
        text="Each version includes its content, if that is still retained. The page covers changes up to its "
        "`revision`; pass that as `since` to get the next page.",
        query=(
            *FRESHNESS_QUERY,
            Parameter("path", "List only files at or below this path.", PATH_SCHEMA | {"default": "/"}),
            Parameter("since", "Start after this revision.", {**int_schema(), "default": 0}),
            Parameter("until", "End at this revision. Defaults to the current revision.", int_schema()),
        ),
        responses={200: ResponseSpec("One page of versions.", models.ExportPage, READ_HEADERS)},
        raises=(errors.Pruned,),
    )
    async def get_written_versions(self, request: Request) -> Response:
        path, since, until = normalize(request.query.get("path") or ROOT), *map(request.query.get, ("since", "until"))
        require_history_access()

        def read_page(reader: Reader) -> state.ExportPage:
            last = reader.revision() if until is None else until
            page = reader.run_query(export_changed_small_files, path, since, last)
            past = VisiblePast(reader, "reader")
            visible = [one for one in page.entries if past.includes_revision(one.stat.path, one.stat.revision)]
            return replace(page, entries=visible)

        page, info = await self.service.files.query(path, parse_read_options(request), read_page)
        return await respond_with_export(self.service, page, info)


def _parse_version_id(query: QueryParameters) -> str | None:
    version_id: str | None = query.get("version_id")
    if version_id is not None and (query.get("revision") is not None or query.get("hold")):
        raise errors.InvalidRequest("query parameter 'version_id' cannot be combined with revision or hold")
    return version_id


async def _load_authors(service: Service, authors: VisibleAuthors, revisions: Sequence[int]) -> None:
    with suppress(NotCached):
        if_cached(authors.load, service.reader, revisions)
        return
    await service.list_thread.call_repeatable(lambda reader: authors.load(reader, revisions))


async def respond_with_export(service: Service, page: state.ExportPage, info: ReadInfo) -> Response:
    authors = VisibleAuthors()
    await _load_authors(service, authors, [one.stat.revision for one in page.entries])
    stats = await service.list_thread.call_repeatable(
        partial(with_version_ids, stats=[one.stat for one in page.entries])
    )
    page = replace(page, entries=[replace(one, stat=stat) for one, stat in zip(page.entries, stats, strict=True)])
    return await to_thread(_export_response, page, info, authors)


def may_exceed_frame(request: Request) -> bool:
    """Return False if the request alone shows that the response fits into its frame, whatever the file's size."""
    if request.frame_bytes_max is None or request.is_head:
        return False
    try:
        part = parse_range(request.headers.get("Range"), FILE_BYTES_MAX)
    except errors.RaftfsError:  # the read itself reports it
        return False
    return part is None or part[1] - part[0] > request.frame_bytes_max


def size_exceeding_frame(request: Request, path: str, reader: Reader) -> int | None:
    """Return the size that a GET on a multiplexed connection asks for, if it exceeds the frame. The sender has to
    retry over HTTP. Call it before the read barrier, or the read would wait for two. An outdated state does no harm."""
    if request.frame_bytes_max is None or not may_exceed_frame(request):
        return None
    with suppress(errors.RaftfsError):  # the read itself reports it
        if (stat := reader.run_query(stat_path, path)) is not None:
            start, stop = parse_range(request.headers.get("Range"), stat.size) or (0, stat.size)
            if stop - start > request.frame_bytes_max and should_send_content(request.headers, stat):
                return stop - start
    return None


def head_response(stat: Stat, info: ReadInfo, request: Request) -> Response:
    """Return an entry's attributes, honouring the request's conditions. Raises PreconditionFailed."""
    headers = _read_response_headers(stat, info)
    if stat.is_directory:
        return Response(headers=headers)  # lets a client stat a path of unknown type in one request
    if not should_send_content(request.headers, stat):
        return _not_modified_response(headers)
    headers["Content-Length"] = str(stat.size)
    return Response(headers=headers)


def file_response(opened: OpenFile, request: Request) -> Response:
    """Return a file's content, honouring the request's conditions and Range header. Raises PreconditionFailed."""
    stat = opened.stat
    headers = _read_response_headers(stat, opened.info)
    if not should_send_content(request.headers, stat):
        return _not_modified_response(headers)
    start, stop, status = 0, stat.size, 200
    ignores_range = stat.size == 0 and LOOKUP in request.headers
    if not ignores_range and if_range_matches(request.headers, header_names.etag(stat.revision)):
        try:
            part = parse_range(request.headers.get("Range"), stat.size)
        except errors.RangeNotSatisfiable as error:
            return problem_response(error, write=False, headers={"Content-Range": f"bytes */{stat.size}"})
        if part is not None:
            start, stop = part
            status = 206
            headers["Content-Range"] = f"bytes {start}-{stop - 1}/{stat.size}"
    return _content_response(opened, start, stop, status, headers, zero_copy=request.peer.supports_zero_copy)


def _build_listing_reader(
    path: str, query: QueryParameters, revision: StoreRevision | None, tops: Sequence[str]
) -> Callable[[Reader], Page]:
    """Return a function that lists the requested page, limited to the roots ``tops``. Raises InvalidRequest."""
    if query.get("order") == "keys":
        list_keys = _build_key_reader(path, query, revision, tops)
        return lambda reader: reader.run_query(without_ended_flags, list_keys(reader).with_stats())
    limit, recursive = query.get("limit"), query.get("recursive")
    cursor, glob = query.get("cursor"), query.get("glob")
    time_ms = query.get("time_ms")
    placeholders = bool(query.get("skip_pruned"))
    if time_ms is not None:
        if cursor is not None or revision is not None:
            raise errors.InvalidRequest(_TIME_CONFLICT)
        require_history_access()
    elif query.get("prefix") is not None or query.get("after") is not None:
        raise errors.InvalidRequest("query parameters 'prefix' and 'after' require order=keys")
    if cursor is not None and is_share_visitor():
        return partial(_list_page_at_current_revision, ListQuery(path, recursive, glob), cursor, limit)

    def list_page(reader: Reader) -> Page:
        at = revision if time_ms is None else reader.run_query(read_revision_at_time, time_ms)
        return reader.run_query(
            list_entries,
            path,
            limit=limit,
            cursor=cursor,
            recursive=recursive,
            glob=glob,
            revision=at,
            tops=select_subtrees(reader, "list", path, tops, at if cursor is None else cursor_revision(cursor)),
            placeholders=placeholders,
        )

    return list_page


def _build_key_reader(
    path: str, query: QueryParameters, revision: StoreRevision | None, tops: Sequence[str]
) -> Callable[[Reader], KeyPage]:
    """Like ``_build_listing_reader``, for ``order=keys``."""
    if query.get("time_ms") is not None:
        raise errors.InvalidRequest(_TIME_CONFLICT)
    prefix = query.get("prefix") or ""
    if query.get("cursor") is not None or query.get("glob") is not None or query.get("skip_pruned") or "/" in prefix:
        raise errors.InvalidRequest(
            "order=keys cannot be combined with cursor, glob or skip_pruned, and its prefix must not contain a slash"
        )
    return lambda reader: reader.run_query(
        list_key_page,
        path,
        limit=query.get("limit"),
        recursive=query.get("recursive"),
        prefix=prefix,
        after=query.get("after"),
        revision=revision,
        tops=select_subtrees(reader, "list", path, tops, revision),
    )


def _list_with_version_ids(list_page: Callable[[Reader], Page], reader: Reader) -> Page:
    page = list_page(reader)
    return replace(page, entries=with_version_ids(reader, page.entries))


def _list_page_at_current_revision(query: ListQuery, cursor: str, limit: int, reader: Reader) -> Page:
    """Return the listing page after ``cursor`` from the current revision, not the one encoded in the cursor. A visitor
    could forge the encoded revision to see deleted files through a share."""
    current = encode_listing_cursor(query, reader.revision(), decode_listing_cursor(query, cursor)[1])
    return reader.run_query(
        list_entries, query.path, limit=limit, cursor=current, recursive=query.recursive, glob=query.glob
    )


def _iter_uploads(reader: Reader, path: str, beginning: str, after: str, batch: int) -> Iterator[UploadState]:
    while True:
        uploads = reader.run_query(list_uploads, path, beginning, after, batch)
        yield from uploads
        if len(uploads) < batch:
            return
        after = uploads[-1].name or ""


def _upload_json(one: UploadState, now_ms: int, active_ms: int) -> dict[str, Any]:
    size, metadata = (None, {}) if one.plan is None else (one.plan.size, one.plan.metadata)
    expires_ms = one.expires_at_ms
    if (owner := private_owner(one.name or "")) is not None:
        expires_ms = min(expires_ms, now_ms + 1000 * owner.idle_s)
    return {
        "name": one.name or "",
        "path": one.path,
        "offset": one.offset,
        "size": size,
        "metadata": metadata,
        "expires_ms": expires_ms,
        "idle_s": max(0, now_ms - active_ms) // 1000,
    }


def json_read_response(value: object, info: ReadInfo) -> Response:
    """Return a JSON response with the revision and staleness headers of a read."""
    response = json_response(value)
    add_freshness_headers(response.headers, info)
    return response


def _encode_compactly(page: KeyPage, visible: VisibleMetadata) -> bytes:
    """Encode the rows directly. A ``Stat`` for each of them would be the largest cost of a listing."""
    entries = []
    for path, (_, revision, size, _, modified_ms, content, content_type, encoded) in page.rows:
        record = decode_record(encoded)
        kind: Literal["file", "directory"] = "directory" if content is None else "file"
        contents_revision = FileRevision(record.contents_rev or revision)
        metadata = visible.select(path, record.metadata)
        entries.append(
            KeyListingEntry(
                path, kind, size, FileRevision(revision), modified_ms, metadata, contents_revision, content_type
            )
        )
    return key_listing.encode_page(KeyListingPage(entries, page.next, StoreRevision(page.revision)))


def _listing_response(page: Page, info: ReadInfo, authors: VisibleAuthors) -> Response:
    return _page_response(list(map(entry_json, page.entries)), page, info, authors)


def _export_response(page: state.ExportPage, info: ReadInfo, authors: VisibleAuthors) -> Response:
    return _page_response(list(map(_exported_entry_json, page.entries)), page, info, authors)


def _page_response(
    entries: list[dict[str, Any]], page: Page | state.ExportPage, info: ReadInfo, authors: VisibleAuthors
) -> Response:
    """Move the placeholders to the field ``pruned``. A directory also stays an entry, as the parent of others."""
    body: dict[str, Any] = {"entries": entries, "next": page.next, "revision": page.revision}
    if placeholders := [entry for entry in entries if entry["revision"] == PRUNED_REVISION]:
        body["entries"] = [one for one in entries if one["revision"] != PRUNED_REVISION or one["type"] == "directory"]
        body["pruned"] = []
        for entry in placeholders:
            inode = None if entry["inode"] == PRUNED_INODE else entry["inode"]
            body["pruned"].append({"path": entry["path"], "type": entry["type"], "inode": inode})
            entry.update(revision=0, contents_revision=0)
    authors.add_to_entries(body["entries"])
    return json_read_response(body, info)


def _exported_entry_json(one: state.ExportedEntry) -> dict[str, Any]:
    fields = entry_json(one.stat)
    if not one.stat.is_directory:
        fields |= {"offset": one.offset, "more": one.more, "data": one.data}  # bytes are encoded as base64
        fields["chunks"] = [(chunk.digest.hex(), chunk.length) for chunk in one.chunks]
    return fields


def _read_response_headers(stat: Stat, info: ReadInfo) -> dict[str, str]:
    headers = stat_headers(stat)
    add_freshness_headers(headers, info)
    if stat.is_directory:
        return headers
    headers["Content-Type"] = stat.content_type or "application/octet-stream"
    if info.object_lock is not None:
        headers |= object_lock_headers(info.object_lock)
    if info.version is not None:
        headers[VERSION_SPAN] = json.dumps({name: getattr(info.version, name) for name in _SPAN_FIELDS})
    headers["Accept-Ranges"] = "bytes"
    headers["Cache-Control"] = "no-cache"
    headers |= _NO_SCRIPTS_HEADERS
    return headers


def add_freshness_headers(headers: MutableMapping[str, str], info: ReadInfo) -> None:
    headers[header_names.REVISION] = str(info.revision)
    if info.bucket_stamp:
        headers[BUCKET_STAMP] = info.bucket_stamp
    if info.stale:
        headers[header_names.STALE] = "true"
        if info.age_ms is not None:
            headers[header_names.AGE_MS] = str(info.age_ms)


def _not_modified_response(headers: dict[str, str]) -> Response:
    headers.pop("Content-Type", None)
    return Response(status=304, headers=headers)


def _content_response(
    opened: OpenFile, start: int, stop: int, status: int, headers: dict[str, str], *, zero_copy: bool
) -> Response:
    """Return a response with bytes [start, stop) of a file."""
    small = b"" if start == stop else opened.read_inline(start, stop)
    if small is not None:
        return Response(small, status=status, headers=headers)
    headers["Content-Length"] = str(stop - start)
    zero_copy = zero_copy and stop - start > FRAMED_BODY_BYTES_MIN  # the server reads a shorter body into memory
    return Response(_stream_range(opened, start, stop, zero_copy), status=status, headers=headers)


async def _stream_range(opened: OpenFile, start: int, stop: int, zero_copy: bool) -> AsyncGenerator[bytes | LocalPart]:
    """Yield bytes [start, stop) of a file; raise Unavailable if it delivers another number of bytes. With ``zero_copy``
    (never under TLS), a piece may be a range of a local file, which a thread sends directly to the socket."""
    left = stop - start
    async with aclosing(opened.read_for_client(start, stop, zero_copy=zero_copy)) as source:
        async for piece in source:
            if len(piece) > left:
                left -= len(piece)
                break
            yield piece
            left -= len(piece) if isinstance(piece, bytes) else piece.sent_bytes
    if left:
        raise errors.Unavailable(
            f"reading {opened.stat.path} returned {stop - start - left} bytes instead of {stop - start}"
        )
