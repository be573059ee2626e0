"""``/v1/cluster/doctor``: runs the checks of ``raftfs doctor`` on a node, for browsers, which can reach only one."""

import asyncio
import os
from collections.abc import Sequence
from dataclasses import asdict
from functools import partial
from typing import Final

from pydantic import BaseModel, ValidationError

from raftfs import limits
from raftfs.common.http import Request, Response, header_names, json_response
from raftfs.common.net.tls import explain
from raftfs.common.outgoing.sessions import ATTEMPT_ERRORS
from raftfs.common.paths import ROOT
from raftfs.diagnosis import diagnose_cluster
from raftfs.errors import BY_CODE, RaftfsError, Unavailable
from raftfs.models import ClusterStatus, Problem
from raftfs.models.buckets import Bucket, HistoryPolicyStatus
from raftfs.models.lifecycle import Lifecycle
from raftfs.models.monitoring import HealthReport, MemberUsage
from raftfs.models.sign_in import Binding
from raftfs.server.api.access.bindings import binding_json
from raftfs.server.api.files.buckets import read_bucket_page
from raftfs.server.api.files.history_policies import read_history_policy_page
from raftfs.server.api.files.lifecycle import read_lifecycle_page
from raftfs.server.api.protocol.operations import ResponseSpec, RouteGroup, operation
from raftfs.server.frontend import Forwarder
from raftfs.server.frontend.upstream import RequestHead, forward_headers, read_small_body
from raftfs.server.service import ReadOptions
from raftfs.server.service.authorization import has_role, require_role
from raftfs.server.service.service import Service
from raftfs.server.state.reads.access import read_bindings
from raftfs.server.state.reads.standby import is_standby_read_only, read_lag_reports, read_standby_marker

_READ_OPTIONS: Final = ReadOptions(timeout_s=limits.DOCTOR_ASK_S_MAX)


class DoctorRoute(RouteGroup):
    def __init__(self, service: Service, forwarder: Forwarder) -> None:
        super().__init__(service)
        self._forwarder = forwarder

    @operation(
        "GET /v1/cluster/doctor",
        "Check the health of every member, like `raftfs doctor`.",
        text="Requires the `admin` role on `/`, and works without a quorum. The responding node queries the other "
        "members at their URLs, with your credentials. It checks transient problems again, which takes a few seconds. "
        "Unlike the command, it does not test uploads and downloads.",
        responses={200: ResponseSpec("The problems that were found.", HealthReport)},
    )
    async def doctor(self, request: Request) -> Response:
        require_role("admin", ROOT)
        queries = _NodeQueries(self.service, self._forwarder, request)
        found = await diagnose_cluster(queries, repeat_s=request.remaining_s() / 2)
        findings = [asdict(finding) for finding in found.findings]
        return json_response({"node": self.service.cluster.node_id, "findings": findings, "notes": found.notes})


def _describe_failure(error: BaseException) -> str:
    if isinstance(error, RaftfsError):
        return str(error)
    if isinstance(error, OSError) and (error.errno or 0) > 0:  # the errors of DNS have negative numbers
        return os.strerror(error.errno or 0)
    return str(error) or f"no response within {limits.DOCTOR_ASK_S_MAX:g} s"


class _NodeQueries:
    endpoints: Sequence[str] = ()

    def __init__(self, service: Service, forwarder: Forwarder, request: Request) -> None:
        self._service, self._forwarder, self._request = service, forwarder, request

    async def status(self) -> ClusterStatus:
        return await self._service.cluster.status(with_readers=has_role("reader", ROOT))

    async def status_at(self, url: str) -> ClusterStatus:
        cluster = self._service.cluster
        if any((one.id, one.url) == (cluster.node_id, url) for one in cluster.members):
            return await self.status()  # behind NAT, a node may be unable to reach its own URL
        return await self.get_at(url, "/v1/cluster", ClusterStatus)

    async def get_at[Model: BaseModel](self, url: str, target: str, model: type[Model]) -> Model:
        if not self._forwarder.directory.is_allowed_url(url):
            raise Unavailable("this node sends no credentials to another host without TLS")
        headers = forward_headers(self._request, timeout_s=limits.DOCTOR_ASK_S_MAX, requires_auth=False)
        try:
            async with asyncio.timeout(limits.DOCTOR_ASK_S_MAX):
                head = RequestHead(url.rstrip("/"), "GET", target, headers)
                response = await self._forwarder.upstream.send(head, None)
                async with response:
                    body = await read_small_body(response)
        except ATTEMPT_ERRORS as error:
            raise Unavailable(explain(error) or _describe_failure(error)) from None
        try:
            if (code := response.headers.get(header_names.ERROR)) is not None:
                raise BY_CODE.get(code, RaftfsError)(Problem.model_validate_json(body).detail)
            return model.model_validate_json(body)
        except ValidationError:
            raise RaftfsError(f"the response (HTTP {response.status}) is not a valid {model.__name__}") from None

    async def disk_usage(self) -> Sequence[MemberUsage]:
        return await self._service.disk_usage.collect_member_reports(limits.DOCTOR_ASK_S_MAX)

    async def bindings(self) -> Sequence[Binding]:
        return [Binding(**binding_json(self._service, one)) for one in self._service.reader.run_query(read_bindings)]

    async def diverged_standbys(self) -> list[tuple[str, str]]:
        reports, _ = await self._service.files.query(
            None, _READ_OPTIONS, lambda reader: reader.run_query(read_lag_reports)
        )
        return [(one.source, one.target) for one in reports if one.lag.is_diverged]

    async def standby_paths(self) -> Sequence[str]:
        reader = self._service.reader
        stored = reader.run_query(read_standby_marker)
        return stored.marker.paths if stored is not None and reader.run_query(is_standby_read_only) else ()

    async def buckets(self) -> Sequence[Bucket]:
        found = list[Bucket]()
        cursor = None
        now_ms = self._service.context.consensus.clocks.time_ms()
        while True:
            read = partial(read_bucket_page, cursor, limits.PAGE_BUCKETS_MAX, now_ms)
            page, _ = await self._service.files.query(None, _READ_OPTIONS, read, cursor=cursor)
            found += page.buckets
            if page.next is None:
                return found
            cursor = page.next

    async def history_policies(self) -> Sequence[HistoryPolicyStatus]:
        found = list[HistoryPolicyStatus]()
        after = ""
        while True:
            read = partial(read_history_policy_page, after, limits.PAGE_ENTRIES_DEFAULT)
            page, _ = await self._service.files.query(None, _READ_OPTIONS, read)
            found += page.policies
            if page.next is None:
                return found
            after = page.next

    async def lifecycles(self) -> Sequence[Lifecycle]:
        found, after = list[Lifecycle](), ""
        now_ms = self._service.context.consensus.clocks.time_ms()
        while True:
            page, _ = await self._service.files.query(None, _READ_OPTIONS, partial(read_lifecycle_page, after, now_ms))
            found += page.directories
            if page.next is None:
                return found
            after = page.next
