"""``/v1/history-policies``: for how long directories keep the versions of their files."""

from functools import partial

from raftfs.common import paths
from raftfs.common.disk.cached_reads import when_cached
from raftfs.common.http import Request, Response, json_response
from raftfs.errors import NotADirectory, NotFound
from raftfs.models import buckets as models
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_read_options
from raftfs.server.api.protocol.parameters import FRESHNESS_QUERY, LIMIT
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import has_role
from raftfs.server.state import Reader
from raftfs.server.state.commands import HistoryPolicy, SetHistoryPolicy
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.history import read_kept_usage
from raftfs.server.state.version_tables.history_policies import (
    StoredHistoryPolicy,
    find_history_policy,
    list_history_policies_in,
)

_STATUS_RESPONSE = ResponseSpec("The policy that applies to the path, if any.", models.HistoryPolicyStatus)


class HistoryPolicyRoutes(RouteGroup):
    @operation(
        "GET /v1/history-policies",
        "List the history policies of the directories that you are permitted to read.",
        text="The list includes the policies of directories that no longer exist.",
        query=(*FRESHNESS_QUERY, LIMIT, Parameter("after", "The `next` value from the previous page.")),
        responses={200: ResponseSpec("One page of policies, sorted by path.", models.HistoryPolicyList)},
    )
    async def list(self, request: Request) -> Response:
        read = partial(read_history_policy_page, request.query.get("after") or "", request.query.get("limit"))
        page, _ = await self.service.files.query(None, parse_read_options(request), read)
        return json_response(page)

    @operation(
        "GET /v1/history-policies/{path}",
        "Get the history policy that applies to a path.",
        query=FRESHNESS_QUERY,
        responses={200: _STATUS_RESPONSE},
        raises=(NotFound,),
    )
    async def get(self, request: Request) -> Response:
        path = paths.normalize(request.path)
        status, _ = await self.service.files.query(
            path, parse_read_options(request), partial(_read_status, path), needed="get-settings"
        )
        if not (status.exists or status.set_on == path or status.kept_files):
            raise NotFound(f"{path} does not exist")
        return json_response(status)

    @json_write_endpoint(
        "PUT /v1/history-policies/{path}",
        "Set the history policy of a directory.",
        text="Requires the `admin` role for the directory. An empty object keeps all versions. Lowering a limit "
        "permanently deletes the versions beyond it, unless the cluster's history retains them.",
        body=models.HistoryPolicy,
        responses={200: _STATUS_RESPONSE},
        raises=(NotFound, NotADirectory),
    )
    async def put(self, request: Request, write: WriteOptions, body: models.HistoryPolicy) -> Response:
        return await self._replace(request, HistoryPolicy(body.age_s, body.versions), write)

    @json_write_endpoint(
        "DELETE /v1/history-policies/{path}",
        "Remove the history policy of a directory, if it has one.",
        text="Requires the `admin` role for the directory. The versions that neither a policy above it nor the "
        "cluster's history retains are permanently deleted.",
        responses={200: _STATUS_RESPONSE},
    )
    async def delete(self, request: Request, write: WriteOptions) -> Response:
        return await self._replace(request, None, write)

    async def _replace(self, request: Request, policy: HistoryPolicy | None, write: WriteOptions) -> Response:
        path = paths.normalize(request.path)
        await self.service.proposer.write(SetHistoryPolicy(path, policy), write)
        return await when_cached(self._status_response, path)

    def _status_response(self, path: str) -> Response:
        with self.service.reader.transaction():
            return json_response(_read_status(path, self.service.reader))


def history_policy_model(stored: StoredHistoryPolicy | None) -> models.HistoryPolicy | None:
    if stored is None:
        return None
    return models.HistoryPolicy(age_s=stored.policy.age_s, versions=stored.policy.versions)


def read_history_policy_page(after: str, limit: int, reader: Reader) -> models.HistoryPolicyList:
    found = [
        one
        for one in reader.run_query(list_history_policies_in, paths.ROOT)
        if one.path > after and has_role("get-settings", one.path)
    ]
    policies = [_describe(one.path, one, reader) for one in found[:limit]]
    return models.HistoryPolicyList(policies=policies, next=policies[-1].path if len(found) > limit else None)


def _read_status(path: str, reader: Reader) -> models.HistoryPolicyStatus:
    stored = reader.run_query(find_history_policy, path)
    if stored is None and not _exists(path, reader):  # it may still have the policy of a deleted bucket
        stored = next((one for one in reader.run_query(list_history_policies_in, path) if one.path == path), None)
    return _describe(path, stored, reader)


def _describe(path: str, stored: StoredHistoryPolicy | None, reader: Reader) -> models.HistoryPolicyStatus:
    kept_files, kept_bytes = reader.run_query(read_kept_usage, path)
    return models.HistoryPolicyStatus(
        path=path,
        policy=history_policy_model(stored),
        set_on=None if stored is None else stored.path,
        exists=_exists(path, reader),
        ended_ms=None if stored is None else stored.ended_ms,
        kept_files=kept_files,
        kept_bytes=kept_bytes,
    )


def _exists(path: str, reader: Reader) -> bool:
    try:
        return reader.run_query(stat_path, path) is not None
    except NotADirectory:
        return False
