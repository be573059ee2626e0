"""``raftfs doctor``: diagnose a cluster and suggest a fix for each problem."""

import math
from pathlib import Path
from typing import Annotated
lazy import asyncio

import typer

from raftfs import limits
from raftfs.common.wording import plural
from raftfs.errors import DeadlineExceeded, RaftfsError, Unavailable
from raftfs_cli.arguments import connection
from raftfs_cli.terminal import exit_codes, output
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.doctor import diagnose_with_transfers
lazy from raftfs.client.http.request import Request
lazy from raftfs.client.transfer_check import TransferCheck
lazy from raftfs.config import NodeConfig
lazy from raftfs.diagnosis import Diagnosis, HealthProblem
lazy from raftfs.models.replication import FollowStatus
lazy from raftfs.server.offline.check import check_files


@connection.with_client_options
def doctor(
    config: Annotated[
        Path | None,
        typer.Option("--config", "-c", help="Also check this node configuration file and the files that it refers to."),
    ] = None,
) -> None:
    """Check the health of every member, and report each problem with a suggested fix. Exits with code 1 if there are
    problems.

    This host must be able to reach the client port of every member. Problems that may be transient are checked again
    before they are reported. On a standby cluster, it also lists what is not replicated, which counts as no problem.

    If the credentials may write, it also uploads 5 MiB and downloads them from every member and endpoint, without
    creating a file. A transfer that stalls or is slow is a problem. Administrators also see what uses the fullest disk.
    """
    local = [] if config is None else _find_node_config_problems(config)
    try:
        found, transfers, not_replicated = connection.run_with_client(lambda client: _diagnose(client, local))
    except Unavailable, DeadlineExceeded:
        for line in (line for finding in local for line in _finding_lines(finding)):  # may explain the outage
            output.say(line)
        raise
    output.result(
        found.as_json()
        | {
            "transfers": {"served_by": transfers.served_by, "not_checked": transfers.not_checked},
            "not_replicated": not_replicated,
        },
        *_diagnosis_lines(found),
        *_transfer_lines(transfers),
        _usage_line(found),
        *(f"note: {note}" for note in found.notes),
        *(f"not replicated: {line}" for line in not_replicated),
    )
    if found.findings:
        raise typer.Exit(exit_codes.FAILURE)


async def _diagnose(client: AsyncClient, local: list[HealthProblem]) -> tuple[Diagnosis, TransferCheck, list[str]]:
    found, transfers = await diagnose_with_transfers(client, local)
    can_read = any(probe.serves_requests and probe.status is not None and probe.status.quorum for probe in found.probes)
    return found, transfers, await _list_not_replicated(client) if can_read else []


async def _list_not_replicated(client: AsyncClient) -> list[str]:
    """Describe what a standby lacks. Much of it is left out by choice, so it must not fail the diagnosis."""
    try:
        async with asyncio.timeout(limits.DOCTOR_ASK_S_MAX):
            status = await client._fetch_json(Request("GET", "/v1/follow"), FollowStatus)
    except RaftfsError, TimeoutError:
        return []  # the diagnosis makes the same request, and reports its failure
    if status.marker is None or status.marker.is_promoted:
        return []
    skipped = [f"{plural(one.files, 'file')} ({one.path}): {one.reason}" for one in status.failures or ()]
    try:
        from raftfs.copying.replication import list_left_out
    except ImportError:  # only the client is installed
        return [*skipped, "possibly versions and settings; to list them, run this with the package raftfs on Linux"]
    return skipped + list_left_out(status).lines()


def _find_node_config_problems(config: Path) -> list[HealthProblem]:
    try:
        notes = check_files(NodeConfig.load(config))
    except RaftfsError as error:
        do = (
            "fix this before restarting the node, or it will fail to start; `raftfs node check --files` repeats only "
            "this check"
        )
        return [HealthProblem("critical", "config", str(config), error.detail, do)]
    return [
        HealthProblem("warning", "config", str(config), note, "change the configuration if this is not intended")
        for note in notes
    ]


def _diagnosis_lines(found: Diagnosis) -> list[str]:
    responding = sum(view.status is not None for view in found.probes)
    head = f"cluster {found.cluster_id}: {responding} of {len(found.probes)} members responding; "
    if not found.findings:
        return [head + "no problems found", *([found.witness.describe()] if found.witness else [])]
    return [
        head + f"{plural(len(found.findings), 'problem')} found",
        *(line for one in found.findings for line in _finding_lines(one)),
    ]


def _transfer_lines(check: TransferCheck) -> list[str]:
    lines = [f"writing and reading back was not checked: {reason}" for reason in check.not_checked]
    if check.served_by:
        size = output.human_bytes(limits.DOCTOR_TRANSFER_BYTES)
        lines.insert(0, f"wrote {size}, and read as much from {', '.join(check.served_by)}")
    return lines


def _usage_line(found: Diagnosis) -> str:
    if found.usage_unknown is not None:
        return found.usage_unknown
    free_bytes = {probe.id: probe.report.free_bytes for probe in found.probes if probe.report is not None}
    return min(found.usage, key=lambda member: free_bytes.get(member.id, math.inf)).describe()


def _finding_lines(finding: HealthProblem) -> tuple[str, str]:
    return f"{finding.severity}: {finding.where}: {finding.what}", f"  fix: {finding.do}"
