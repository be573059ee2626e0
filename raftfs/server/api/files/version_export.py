"""The route that exports the histories of files, for backups, standby clusters and imports."""

from typing import Any

from raftfs import errors, limits
from raftfs.common.http import Request, Response
from raftfs.common.paths import ROOT, normalize
from raftfs.common.thread_pool import to_thread
from raftfs.models import version_export as shapes
from raftfs.server.api.files.reading import json_read_response
from raftfs.server.api.protocol.authors import author_json
from raftfs.server.api.protocol.object_lock import object_lock_json
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_read_options
from raftfs.server.api.protocol.parameters import (
    CURSOR,
    FLAG_SCHEMA,
    LIMIT,
    PATH_SCHEMA,
    READ_HEADERS,
    READ_QUERY,
    int_schema,
)
from raftfs.server.service.options import ReadInfo
from raftfs.server.state.queries.version_export import ExportedVersion, VersionExportPage, VersionExportRequest


class VersionExportRoute(RouteGroup):
    @operation(
        "GET /v1/export/versions",
        "List the versions and delete markers of files, with everything that a copy needs.",
        text="A path has its current file, and the noncurrent entries that S3 lists or that are kept or locked. With "
        "`revision`, the files of that revision count as current, and later entries are omitted.",
        query=(
            *READ_QUERY,
            LIMIT,
            CURSOR,
            Parameter("path", "List this path and everything below it.", PATH_SCHEMA | {"default": "/"}),
            Parameter("paths", "List exactly these paths instead, joined with slashes: `/a/b//c`."),
            Parameter("after", "Start behind this path."),
            Parameter("until", "End with this path."),
            Parameter("newest", "Allow omitting all but this many entries of each path.", int_schema(1)),
            Parameter("all_files", "Also list the paths that have only a current file without a lock.", FLAG_SCHEMA),
            Parameter("positions", "Also list the other entries of the history, as hidden markers.", FLAG_SCHEMA),
            Parameter("chunks", "Include the digests of each version's chunks.", FLAG_SCHEMA),
            Parameter(
                "data_since", "With `chunks`, include the content of small versions above this revision.", int_schema()
            ),
        ),
        responses={200: ResponseSpec("One page of versions.", shapes.VersionExportPage, READ_HEADERS)},
        raises=(errors.Pruned,),
    )
    async def export_versions(self, request: Request) -> Response:
        query = request.query
        selected = VersionExportRequest(
            path=normalize(query.get("path") or ROOT),
            only=parse_paths(query.get("paths")),
            after=query.get("after"),
            all_files=bool(query.get("all_files")),
            chunks=bool(query.get("chunks")),
            since=query.get("data_since"),
            positions=bool(query.get("positions")),
            until=query.get("until"),
            newest=query.get("newest"),
            cursor=query.get("cursor"),
            limit=query.get("limit"),
        )
        page, info = await self.service.files.export_versions(selected, parse_read_options(request))
        if len(page.versions) > limits.EXPORT_PATHS_MAX:
            return await to_thread(_page_response, page, info)
        return _page_response(page, info)


def parse_paths(text: str | None) -> list[str]:
    if text is None:
        return []
    found = text.split("//")
    if len(found) > limits.EXPORT_PATHS_MAX:
        raise errors.InvalidRequest(f"query parameter 'paths' can have at most {limits.EXPORT_PATHS_MAX} paths")
    return [normalize("/" + path.removeprefix("/")) for path in found]


def _page_response(page: VersionExportPage, info: ReadInfo) -> Response:
    versions = list(map(_version_json, page.versions))
    for fields in versions:
        if (author := page.authors.get(fields["revision"])) is not None:
            fields["author"] = author_json(author)
    body = {"versions": versions, "next": page.next, "revision": page.revision, "truncated": page.truncated}
    return json_read_response(body, info)


def _version_json(one: ExportedVersion) -> dict[str, Any]:
    if one.marker is not None:
        return {
            "path": one.marker.path,
            "position": one.position,
            "revision": one.marker.revision,
            "modified_ms": one.marker.removed_ms,
            "is_marker": True,
            "is_hidden": one.is_hidden,
            "is_kept": one.is_kept,
            "is_former": one.is_former,
            "version_id": one.marker.version_id or None,
        }
    assert one.file is not None
    stat = one.file.stat
    return {
        "path": stat.path,
        "position": one.position,
        "revision": stat.revision,
        "modified_ms": stat.modified_ms,
        "version_id": stat.version_id or None,
        "stored_id": one.stored_id or None,
        "contents_revision": stat.contents_revision,
        "at": one.at,
        "is_kept": one.is_kept,
        "created_ms": stat.created_ms,
        "ended_ms": one.ended_ms,
        "size": stat.size,
        "content_type": stat.content_type,
        "metadata": stat.metadata,
        "public": stat.is_public,
        "object_lock": None if one.lock is None else object_lock_json(one.lock),
        "offset": one.file.offset,
        "more": one.file.more,
        "chunks": [(chunk.digest.hex(), chunk.length) for chunk in one.file.chunks],
        "data": one.file.data,  # encoded as base64
    }
