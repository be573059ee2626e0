"""``/v1/thumbnails``: thumbnails of stored images.

This is not a parameter of ``/v1/files`` because the content type, ETag and errors differ, and ranges are unsupported.
"""

from typing import Final

from raftfs import limits
from raftfs.common.http import Request, Response
from raftfs.common.http.conditions import etag_matches
from raftfs.errors import ChunkUnavailable, IsADirectory, NotADirectory, NotFound, NoThumbnail, Pruned
from raftfs.server.api.files.reading import add_freshness_headers
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_read_options
from raftfs.server.api.protocol.parameters import READ_HEADERS, READ_QUERY
from raftfs.server.service.files.thumbnails import ThumbnailService
lazy from raftfs.server.service.service import Service

_WEBP_TYPE: Final = "image/webp"
_ETAG: Final = Parameter("ETag", "Changes whenever the content of the image changes.", required=True)


class ThumbnailRoute(RouteGroup):
    def __init__(self, service: Service) -> None:
        super().__init__(service)
        self._thumbnails = ThumbnailService()

    @operation(
        "GET /v1/thumbnails/{path}",
        "Get a thumbnail of an image.",
        text=f"The thumbnail is generated on demand and is at most {limits.THUMBNAIL_SIDE_PIXELS} pixels wide and "
        "high.",
        query=READ_QUERY,
        headers=(Parameter("If-None-Match", "Return the thumbnail only if it has none of these ETags."),),
        responses={
            200: ResponseSpec("The thumbnail.", _WEBP_TYPE, (_ETAG, *READ_HEADERS)),
            304: ResponseSpec("The thumbnail has not been modified.", headers=(_ETAG, *READ_HEADERS)),
        },
        raises=(NotFound, NotADirectory, IsADirectory, Pruned, NoThumbnail, ChunkUnavailable),
    )
    async def get(self, request: Request) -> Response:
        opened = await self.service.files.open(request.path, parse_read_options(request))
        tag = f'"t{opened.stat.inode}-{opened.stat.contents_revision}"'
        response = Response(
            headers={"ETag": tag, "Cache-Control": "private, no-cache", "X-Content-Type-Options": "nosniff"}
        )
        add_freshness_headers(response.headers, opened.info)
        known = request.headers.get("If-None-Match")
        if known is not None and etag_matches("If-None-Match", known, tag):
            response.status = 304
            return response
        response.body = await self._thumbnails.get(opened, request.remaining_s())
        response.headers["Content-Type"] = _WEBP_TYPE
        return response
