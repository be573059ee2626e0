"""Checks the certificates of frontends and S3 gateways for ``raftfs doctor``, by reading their metrics.

A cluster has no list of these servers, so only the client's endpoints and the nodes' ``s3_url`` are known. Either may
be a proxy that hides the metrics, and ``s3_url`` may be unreachable from here. Neither is a problem of the cluster,
so a server that cannot be checked gets a note instead of a finding.
"""

import asyncio
import json
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response
from raftfs.diagnosis import Diagnosis, HealthProblem
from raftfs.diagnosis.certificates import find_certificate_problems, make_expiry_problem
from raftfs.errors import NotTrusted, RaftfsError
from raftfs.models import CertificateReport
from raftfs.models.buckets import S3Address
lazy from raftfs.client.async_client import AsyncClient

_SAMPLE: Final = re.compile(  # not for the listeners of nodes, whose status has their certificates
    r'^raftfs_certificate_(\w+)\{(?:cause=(".*"),)?listener="(frontend|nodes)"\} (\S+)$', re.MULTILINE
)


@dataclass
class CertificateCheck:
    problems: list[HealthProblem] = field(default_factory=list)
    unchecked: dict[str, str] = field(default_factory=dict)  # URL → why its metrics could not be read


async def check_certificates(
    client: AsyncClient, diagnosis: Diagnosis, connect: Callable[[str], AsyncClient]
) -> CertificateCheck:
    """``connect`` returns a client with the same credentials for exactly one server."""
    members = {probe.url for probe in diagnosis.probes}
    reported = {finding.where for finding in diagnosis.findings}  # includes the endpoints that do not respond
    requests = {url: Request("GET", "/metrics") for url in set(client.options.endpoints) - members - reported}
    # With the system's CAs, the token could go to a third party that publishes the gateway, such as a CDN.
    if client.options.ca is not None:
        responding = [probe.url for probe in diagnosis.probes if probe.serves_requests]
        for url in await asyncio.gather(*(_fetch_s3_url(connect, member) for member in responding)):
            if url is not None and url.startswith("https://"):
                requests[url] = Request("GET", "/", query={"metrics": ""})
    check = CertificateCheck()
    await asyncio.gather(*(_check_server(connect, url, request, check) for url, request in requests.items()))
    check.problems.sort(key=lambda problem: problem.where)
    return check


async def _fetch_s3_url(connect: Callable[[str], AsyncClient], member_url: str) -> str | None:
    with suppress(RaftfsError):  # the diagnosis reports an outage
        async with connect(member_url) as member:
            address = await member._fetch_json(Request("GET", "/v1/cluster/s3"), S3Address)
            return address.url
    return None


async def _check_server(
    connect: Callable[[str], AsyncClient], url: str, request: Request, check: CertificateCheck
) -> None:
    try:
        async with connect(url) as server:
            metrics = await server._transport.send(request, read_response)
    except RaftfsError as error:
        if isinstance(error, NotTrusted) and error.is_expired:
            check.problems.append(make_expiry_problem(url, error.detail))
        else:
            check.unchecked[url] = error.detail
        return
    for report in _parse_reports(metrics.decode(errors="replace")):
        check.problems += find_certificate_problems(url, report)


def _parse_reports(metrics: str) -> list[CertificateReport]:
    reports: dict[str, CertificateReport] = {}
    for metric, cause, listener, value in _SAMPLE.findall(metrics):
        name = "tls" if listener == "frontend" else "nodes_tls"
        report = reports.setdefault(name, CertificateReport(name=name, expires_ms=None))
        if metric == "expiry_timestamp_seconds":
            report.expires_ms = round(1000 * float(value))
        elif metric == "warning_timestamp_seconds":
            report.warning_ms = round(1000 * float(value))
        elif metric == "rejected" and float(value):
            report.reload_problem = json.loads(cause, strict=False)  # a label's escapes are a subset of JSON's
    return list(reports.values())
