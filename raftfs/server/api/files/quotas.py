"""``/v1/quotas``: the usage and limits of directories, in files and bytes."""

from collections.abc import Sequence
from functools import partial
from typing import Any

from raftfs import models
from raftfs.common.disk.cached_reads import when_cached
from raftfs.common.http import Request, Response, json_response
from raftfs.common.paths import normalize
from raftfs.errors import NotADirectory, NotFound
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_read_options
from raftfs.server.api.protocol.parameters import FRESHNESS_QUERY, LIMIT, PATH_SCHEMA
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import readable_roots
from raftfs.server.state import Reader
from raftfs.server.state.chunks.uploads import sum_upload_bytes
from raftfs.server.state.commands import Quota, SetQuota
from raftfs.server.state.files.quota_list import list_quotas
from raftfs.server.state.files.quotas import load_quota
from raftfs.server.state.reads.entries import stat_path

_QUOTA_RESPONSE = ResponseSpec("The directory's quota and current usage.", models.Quota)


class QuotaRoutes(RouteGroup):
    """Routes for quotas. Setting one requires admin on the parent, so a directory's own admins cannot lift it."""

    @operation(
        "GET /v1/quotas",
        "List the quotas of the directories that you are permitted to read.",
        text="A page can be short, or even empty, and still be followed by another page; check `next`.",
        query=(*FRESHNESS_QUERY, LIMIT, Parameter("after", "The `next` value from the previous page.", PATH_SCHEMA)),
        responses={200: ResponseSpec("One page of quotas, sorted by path.", models.QuotaList)},
    )
    async def list(self, request: Request) -> Response:
        after, limit = request.query.get("after"), request.query.get("limit")
        last = normalize(after) if after else ""
        (found, next_after), _ = await self.service.files.query(
            None,
            parse_read_options(request),
            lambda reader: reader.run_query(list_quotas, readable_roots("get-settings"), last, limit),
        )
        return json_response({"quotas": await self._describe(found), "next": next_after})

    @operation(
        "GET /v1/quotas/{path}",
        "Get a directory's quota and current usage.",
        query=FRESHNESS_QUERY,
        responses={200: _QUOTA_RESPONSE},
        raises=(NotFound, NotADirectory),
    )
    async def get(self, request: Request) -> Response:
        path = normalize(request.path)
        read = partial(_require_quota, path)
        quota, _ = await self.service.files.query(path, parse_read_options(request), read, needed="get-settings")
        (described,) = await self._describe([quota])
        return json_response(described)

    @json_write_endpoint(
        "PUT /v1/quotas/{path}",
        "Set the quota of a directory.",
        body=models.QuotaRequest,
        responses={200: _QUOTA_RESPONSE},
        raises=(NotFound, NotADirectory),
    )
    async def put(self, request: Request, write: WriteOptions, body: models.QuotaRequest) -> Response:
        command = SetQuota(normalize(request.path), body.files_max, body.bytes_max)
        await self.service.proposer.write(command, write)
        quota = await when_cached(_require_quota, command.path, self.service.reader)
        (described,) = await self._describe([quota])
        return json_response(described)

    async def _describe(self, quotas: Sequence[Quota]) -> Sequence[dict[str, Any]]:
        """The count of unfinished bytes scans all uploads, so directories without a limit on bytes go without it."""
        limited = [one.path for one in quotas if one.bytes_max is not None]
        unfinished: dict[str, int] = {}
        if limited:
            unfinished = await self.service.list_thread.call_repeatable(
                lambda reader: reader.run_query(sum_upload_bytes, limited)
            )
        return [quota_json(one, unfinished.get(one.path)) for one in quotas]


def _require_quota(path: str, reader: Reader) -> Quota:
    quota = reader.run_query(load_quota, path)
    if quota is None:
        raise (
            NotFound(f"{path} does not exist")
            if reader.run_query(stat_path, path) is None
            else NotADirectory(f"{path} is a file")
        )
    return quota


def quota_json(quota: Quota, unfinished_bytes: int | None = None) -> dict[str, Any]:
    stored = {name: getattr(quota, name) for name in models.Quota.model_fields if name != "unfinished_bytes"}
    return {**stored, "unfinished_bytes": unfinished_bytes}
