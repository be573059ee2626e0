"""The routes with which a backup reads only what has changed, and reads it in batches."""

import re
from typing import Final

from raftfs import errors, limits, models
from raftfs.common.http import Request, Response, json_response
from raftfs.common.paths import ROOT
from raftfs.common.revisions import StoreRevision
from raftfs.models import version_export as shapes
from raftfs.server.api.files.reading import respond_with_export
from raftfs.server.api.files.version_export import parse_paths
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_read_options
from raftfs.server.api.protocol.parameters import FRESHNESS_QUERY, READ_HEADERS, READ_QUERY, int_schema
from raftfs.server.service.authorization import require_history_access
from raftfs.server.service.files.batch_reads import FileRange
from raftfs.server.state import Reader
from raftfs.server.state.queries.changed_paths import ChangedPathsPage, read_changed_paths

_PATHS: Final = Parameter("paths", f"Up to {limits.EXPORT_PATHS_MAX} paths, joined with slashes: `/a/b//c`.")
_RANGE: Final = re.compile(r"([0-9]{1,18})-([0-9]{1,18})-([1-9][0-9]{0,17})")


class BackupExportRoutes(RouteGroup):
    @operation(
        "GET /v1/export/changes",
        "List the paths whose exports may differ between two revisions.",
        text="Requires `reader:/`. Without parameters, the response has only the latest `revision` and `cursor`.",
        query=(
            *FRESHNESS_QUERY,
            Parameter("since", "Start after this revision. Defaults to `until`.", int_schema()),
            Parameter("until", "End at this revision. Defaults to the current revision.", int_schema()),
            Parameter("after", "Also list the changes without an event that follow this `cursor`."),
        ),
        responses={200: ResponseSpec("One page of paths.", shapes.ChangedPaths)},
        raises=(errors.Pruned,),
    )
    async def export_changes(self, request: Request) -> Response:
        require_history_access()
        since = request.query.get("since")
        until = request.query.get("until")
        after = request.query.get("after")

        def read(reader: Reader) -> Response:
            last = reader.revision() if until is None else until
            first = last if since is None else since
            page: ChangedPathsPage = reader.run_query(read_changed_paths, first, last, after, reader.revision())
            return json_response(vars(page))

        response, _ = await self.service.files.query(ROOT, parse_read_options(request), read)
        return response

    @operation(
        "GET /v1/export/entries",
        "Export single files and directories, without what is below them.",
        text="Paths that do not exist are omitted. If the page is full, `next` is the first path that it does not "
        "cover. For a file with `more`, get all chunks from `GET /v1/export`.",
        query=(
            *READ_QUERY,
            _PATHS,
            Parameter(
                "data_since", "Include the content of small files that changed after this revision.", int_schema()
            ),
        ),
        responses={200: ResponseSpec("The entries, in the order of `paths`.", models.ExportPage, READ_HEADERS)},
        raises=(errors.Pruned,),
    )
    async def export_entries(self, request: Request) -> Response:
        selected = parse_paths(request.query.get("paths"))
        since = request.query.get("data_since")
        page, info = await self.service.files.export_entries(selected, parse_read_options(request), since)
        return await respond_with_export(self.service, page, info)

    @operation(
        "GET /v1/export/ranges",
        "Read ranges of several files.",
        text="For each range, the body has the byte 1 and the data, or only the byte 0 if the range has to be read "
        "with `GET /v1/files/{path}` instead.",
        query=(
            *FRESHNESS_QUERY,
            _PATHS,
            Parameter("ranges", "`REVISION-OFFSET-LENGTH` for each path, joined with dots. At most 4 MiB in total."),
        ),
        responses={200: ResponseSpec("The data.")},
    )
    async def export_ranges(self, request: Request) -> Response:
        ranges = _parse_ranges(parse_paths(request.query.get("paths")), request.query.get("ranges") or "")
        parts = []
        for data in await self.service.files.read_ranges(ranges, parse_read_options(request)):
            parts += [b"\0"] if data is None else [b"\1", data]
        headers = {"Cache-Control": "no-store", "X-Content-Type-Options": "nosniff"}
        return Response(b"".join(parts), headers=headers, content_type="application/octet-stream")


def _parse_ranges(paths: list[str], text: str) -> list[FileRange]:
    matches = [match for one in text.split(".") if (match := _RANGE.fullmatch(one))]
    if not len(paths) == len(matches) == text.count(".") + 1:
        raise errors.InvalidRequest("query parameter 'ranges' must have one REVISION-OFFSET-LENGTH for each path")
    ranges = []
    for path, match in zip(paths, matches, strict=True):
        revision, offset, length = map(int, match.groups())
        ranges.append(FileRange(path, StoreRevision(revision), offset, offset + length))
    if sum(one.stop - one.start for one in ranges) > limits.CHUNK_BYTES:
        raise errors.InvalidRequest(f"the ranges of one request can have at most {limits.CHUNK_BYTES} bytes")
    return ranges
