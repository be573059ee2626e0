"""The queries that a diagnosis sends, and the probes of members and endpoints."""

import asyncio
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Final, Protocol
from urllib.parse import urlsplit

from pydantic import BaseModel

from raftfs import limits
from raftfs.common.net.addresses import split_address
from raftfs.common.net.resolver import RESOLVER
from raftfs.diagnosis.results import HealthProblem, MemberProbe, ProblemTemplate
from raftfs.errors import Forbidden, RaftfsError
from raftfs.models import ClusterStatus, Member
from raftfs.models.buckets import Bucket, HistoryPolicyStatus
from raftfs.models.lifecycle import Lifecycle
from raftfs.models.monitoring import MemberUsage
from raftfs.models.sign_in import Binding

_ENDPOINT_DOWN: Final = ProblemTemplate(
    "warning", "endpoint", "start the node or frontend at this URL, or remove the URL from the client's endpoints"
)
_CHECK_FAILED: Final = ProblemTemplate(
    "warning", "unchecked", "run the diagnosis again; if the check keeps failing, read the logs of the nodes"
)


class ClusterQueries(Protocol):
    """The queries on which a diagnosis is based. Each raises RaftfsError if it fails."""

    @property
    def endpoints(self) -> Sequence[str]:
        """URLs that should respond in addition to those of the members."""

    async def status(self) -> ClusterStatus:
        """Return the cluster status from any server."""

    async def status_at(self, url: str) -> ClusterStatus:
        """Return the cluster status from exactly this server, within DOCTOR_ASK_S_MAX."""

    async def get_at[Model: BaseModel](self, url: str, target: str, model: type[Model]) -> Model:
        """Return exactly this server's response to a GET request, within DOCTOR_ASK_S_MAX."""

    async def disk_usage(self) -> Sequence[MemberUsage]: ...

    async def bindings(self) -> Sequence[Binding]: ...

    async def diverged_standbys(self) -> list[tuple[str, str]]:
        """Return the source and target of each replication that has stopped because the source has lost changes."""

    async def lifecycles(self) -> Sequence[Lifecycle]: ...

    async def buckets(self) -> Sequence[Bucket]: ...

    async def history_policies(self) -> Sequence[HistoryPolicyStatus]: ...

    async def standby_paths(self) -> Sequence[str]:
        """Return the paths that are read-only because the cluster is a standby for them."""


@contextmanager
def record_failure(failed_checks: list[HealthProblem], where: str, subject: str) -> Iterator[None]:
    """Add a problem if the check of ``subject`` in the ``with`` block fails: it must not pass for a healthy result."""
    try:
        yield
    except Forbidden:
        pass  # the check does not apply to this token
    except RaftfsError as error:
        failed_checks.append(_CHECK_FAILED.make_problem(where, f"cannot check {subject}: {error.detail}"))


async def probe_members(queries: ClusterQueries, members: Iterable[Member]) -> list[MemberProbe]:
    """Query every member at its own URL and test its peer port, all concurrently."""
    members = list(members)
    probes = asyncio.gather(
        *(_probe_server(queries, member.id, member.configured_url or member.url) for member in members)
    )
    peer_errors = await asyncio.gather(*(_probe_for_connect_error(member.peer) for member in members))
    return [replace(view, peer_error=error) for view, error in zip(await probes, peer_errors, strict=True)]


async def _probe_for_connect_error(address: str) -> str:
    """Try to connect to an address. Return the error message, or an empty string on success."""
    try:
        host, port = split_address(address)
        _, writer = await RESOLVER.connect(host, lambda ip: asyncio.open_connection(ip, port), limits.DOCTOR_ASK_S_MAX)
    except TimeoutError:
        return f"no response within {limits.DOCTOR_ASK_S_MAX:g} s"
    except (OSError, ValueError) as error:
        return getattr(error, "strerror", None) or str(error)
    writer.close()
    return ""


async def _probe_server(queries: ClusterQueries, name: str, url: str) -> MemberProbe:
    with suppress(OSError, ValueError):  # the request fails with the same error
        await RESOLVER.resolve(urlsplit(url).hostname or "")  # slow DNS must not look like an unresponsive member
    requested_ms = time.time() * 1000
    try:
        status, error = await queries.status_at(url), ""
    except RaftfsError as problem:
        status, error = None, problem.detail
    return MemberProbe(name, url, status, error, requested_ms, time.time() * 1000)


async def find_unresponsive_endpoints(queries: ClusterQueries) -> list[HealthProblem]:
    """Return a finding for each unresponsive endpoint of the client, including frontends."""
    probes = await asyncio.gather(*(_probe_server(queries, url, url) for url in queries.endpoints))
    return [
        _ENDPOINT_DOWN.make_problem(one.url, f"this endpoint does not respond: {one.error}")
        for one in probes
        if one.status is None
    ]
