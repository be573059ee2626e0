"""``/v1/markdown``: the dashboard's preview of a Markdown file."""

import asyncio
import codecs
from typing import Final

import msgspec

from raftfs import errors
from raftfs.common.http import Request, Response
from raftfs.common.thread_pool import to_thread
from raftfs.limits import MARKDOWN_BYTES_MAX
from raftfs.server.api.files.markdown_tree import parse_markdown
from raftfs.server.api.files.reading import add_freshness_headers
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_read_options
from raftfs.server.api.protocol.parameters import READ_HEADERS, READ_QUERY, int_schema
from raftfs.server.service.files.reads import OpenFile
lazy from raftfs.server.service.service import Service

_REQUESTS_MAX: Final = 16  # in progress or waiting
_JSON_TYPE: Final = "application/json"
# A browser's decoders for these names also cover Windows's extensions.
_CODECS: Final = {"shift_jis": "cp932", "euc-kr": "cp949", "gbk": "gb18030", "big5": "big5hkscs"}


class MarkdownRoute(RouteGroup):
    def __init__(self, service: Service) -> None:
        super().__init__(service)
        self._requests = 0
        self._parser = asyncio.Lock()  # each further thread would take another share of the GIL from the event loop

    @operation(
        "GET /v1/markdown/{path}",
        "Parse the start of a Markdown file.",
        query=(
            *READ_QUERY,
            Parameter("length", "The number of bytes to parse.", int_schema(1, MARKDOWN_BYTES_MAX)),
            Parameter("encoding", "The file's encoding. The default is UTF-8."),
        ),
        responses={200: ResponseSpec("A tree of HTML elements, as JSON.", "*/*", READ_HEADERS)},
        raises=(errors.NotFound, errors.NotADirectory, errors.IsADirectory, errors.Pruned, errors.ChunkUnavailable),
    )
    async def get(self, request: Request) -> Response:
        opened = await self.service.files.open(request.path, parse_read_options(request))
        length = min(opened.stat.size, request.query.get("length") or MARKDOWN_BYTES_MAX)
        encoding = request.query.get("encoding") or "utf-8"
        if self._requests >= _REQUESTS_MAX:
            raise errors.Overloaded("too many Markdown files were requested at once", retry_after_s=1.0)
        self._requests += 1
        try:
            body = await self._parse_in_turn(opened, length, encoding)
        finally:
            self._requests -= 1
        headers = {"Cache-Control": "no-store", "X-Content-Type-Options": "nosniff"}
        add_freshness_headers(headers, opened.info)
        return Response(body=body, content_type=_JSON_TYPE, headers=headers)

    async def _parse_in_turn(self, opened: OpenFile, length: int, encoding: str) -> bytes:
        async with self._parser:
            data = b"".join([piece async for piece in opened.read(0, length)])
            parsing = asyncio.ensure_future(to_thread(_parse_to_json, data, encoding))
            try:
                return await asyncio.shield(parsing)
            finally:
                await asyncio.wait([parsing])  # a cancellation does not stop the thread


def _parse_to_json(data: bytes, encoding: str) -> bytes:
    try:
        name = codecs.lookup(_CODECS.get(encoding, encoding)).name
        text = data.decode(name, "replace").removeprefix("\N{ZERO WIDTH NO-BREAK SPACE}")
        return msgspec.json.encode(parse_markdown(text))
    except LookupError, ValueError:
        raise errors.InvalidRequest(f"the encoding {encoding!r} is not supported") from None
