"""``raftfs doctor``: runs the checks of ``raftfs.diagnosis`` from a client."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from pydantic import BaseModel

from raftfs import limits
from raftfs.client.certificate_check import check_certificates
from raftfs.client.http.request import Request
from raftfs.client.transfer_check import TransferCheck, check_transfers
from raftfs.diagnosis import Diagnosis, HealthProblem, diagnose_cluster
from raftfs.models import ClusterStatus
from raftfs.models.buckets import Bucket, HistoryPolicyStatus
from raftfs.models.lifecycle import Lifecycle
from raftfs.models.monitoring import MemberUsage
from raftfs.models.replication import FollowStatus
from raftfs.models.sign_in import Binding
lazy from raftfs.client.async_client import AsyncClient

_TRANSFER_IDLE_S_MAX: Final = 10.0


async def diagnose(client: AsyncClient, extra: Sequence[HealthProblem] = ()) -> Diagnosis:
    """Diagnose the client's cluster. ``extra`` are findings from other sources to include in the result. Raises
    Unavailable or DeadlineExceeded if none of the client's endpoints responds."""
    found = await diagnose_cluster(_ClientQueries(client), extra)
    check = await check_certificates(client, found, partial(_connect_to, client, limits.DOCTOR_ASK_S_MAX))
    found = replace(found, unchecked_certificates=tuple(sorted(check.unchecked.items())))
    return _add_problems(found, check.problems)


async def diagnose_with_transfers(
    client: AsyncClient, extra: Sequence[HealthProblem] = ()
) -> tuple[Diagnosis, TransferCheck]:
    """Like ``diagnose``, but also write data and read it back. The diagnosis includes the problems of that check."""
    found = await diagnose(client, extra)
    check = await check_transfers(client, found, partial(_connect_to, client, _TRANSFER_IDLE_S_MAX))
    return _add_problems(found, check.problems), check


def _add_problems(found: Diagnosis, problems: Sequence[HealthProblem]) -> Diagnosis:
    findings = sorted([*found.findings, *problems], key=lambda finding: finding.severity)
    return replace(found, findings=tuple(findings))


def _connect_to(client: AsyncClient, timeout_s: float, url: str) -> AsyncClient:
    """Return a new client with the same credentials for exactly one server."""
    seconds = min(timeout_s, client.options.deadline_s)
    token = client._transport.credentials.token
    options = replace(
        client.options, endpoints=(url,), token=token, deadline_s=seconds, attempt_s=seconds, direct=False
    )
    return type(client)._from_options(options)


class _ClientQueries:
    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self.endpoints = client.options.endpoints if len(client.options.endpoints) > 1 else ()

    async def status(self) -> ClusterStatus:
        return await self._client.admin.cluster.status()

    async def status_at(self, url: str) -> ClusterStatus:
        return await self.get_at(url, "/v1/cluster", ClusterStatus)

    async def get_at[Model: BaseModel](self, url: str, target: str, model: type[Model]) -> Model:
        async with _connect_to(self._client, limits.DOCTOR_ASK_S_MAX, url) as own:
            return await own._fetch_json(Request("GET", target), model)

    async def disk_usage(self) -> Sequence[MemberUsage]:
        return await self._client.admin.cluster.usage(timeout=limits.USAGE_WAIT_S_MAX)

    async def bindings(self) -> Sequence[Binding]:
        return await self._client.admin.bindings.list(timeout=limits.DOCTOR_ASK_S_MAX)

    async def _follow_status(self) -> FollowStatus:
        request = Request("GET", "/v1/follow", timeout_s=limits.DOCTOR_ASK_S_MAX)
        return await self._client._fetch_json(request, FollowStatus)

    async def standby_paths(self) -> Sequence[str]:
        status = await self._follow_status()
        return status.marker.paths if status.marker is not None and status.is_read_only else ()

    async def buckets(self) -> Sequence[Bucket]:
        return await self._client.buckets.list(timeout=limits.DOCTOR_ASK_S_MAX)

    async def history_policies(self) -> Sequence[HistoryPolicyStatus]:
        return await self._client.admin.history_policies.list(timeout=limits.DOCTOR_ASK_S_MAX)

    async def diverged_standbys(self) -> list[tuple[str, str]]:
        status = await self._follow_status()
        return [(one.source, one.target) for one in status.lags if one.lag.is_diverged]

    async def lifecycles(self) -> Sequence[Lifecycle]:
        return await self._client.admin.lifecycle.list(timeout=limits.DOCTOR_ASK_S_MAX)
