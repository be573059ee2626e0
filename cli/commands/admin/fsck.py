"""``raftfs cluster fsck``: verify all data of a running cluster or of one stopped node, and repair corruption."""

from pathlib import Path
from typing import Annotated, Final

import typer

from raftfs import limits
from raftfs.common.wording import plural
from raftfs.errors import DeadlineExceeded, Unavailable
from raftfs_cli.arguments import connection
from raftfs_cli.arguments.deadline import WaitDeadline
from raftfs_cli.terminal import exit_codes, output
lazy from raftfs.client import AsyncClient
lazy from raftfs.models import Damage, ScrubReport
lazy from raftfs.server.data_directory import explaining_permission_errors, offline_access
lazy from raftfs.server.offline.fsck import Report, as_json, examine
lazy from raftfs.server.offline.fsck import repair as repair_all
lazy from raftfs_cli.commands.admin.recover import resolve_data_dir

FSCK_POLL_S: Final = 0.5
FSCK_REPAIR_S_MAX: Final = 30.0  # how long the command waits for the repair of corrupt chunks

_SCRUB_REQUESTS_MAX: Final = 5  # each makes the members that have finished read everything again


@connection.with_client_options
def fsck(
    config: Annotated[Path | None, typer.Option("--config", "-c", help="Configuration file of a stopped node.")] = None,
    node_id: Annotated[
        str | None, typer.Option("--id", metavar="ID", help="With --config: ID of the member, as for `node run`.")
    ] = None,
    data_dir: Annotated[
        Path | None, typer.Option(help="Data directory of a stopped node, instead of --config.")
    ] = None,
    repair: Annotated[
        bool,
        typer.Option(
            "--repair",
            help="Move corrupt data aside. At its next start, the node fetches that data from the other members.",
        ),
    ] = False,
    chunks: Annotated[bool, typer.Option("--chunks", help="Also verify the content of every chunk.")] = False,
) -> None:
    """Check all stored data for corruption.

    In a running cluster, every member verifies its data and repairs corruption from the other replicas. With --config
    or --data-dir, the command checks one stopped node instead, and modifies it only with --repair.

    Exits with code 9 if corruption remains, and with code 5 if a member is unreachable.
    """
    if config is None and data_dir is None:
        if repair or chunks:
            raise typer.BadParameter(
                "--repair and --chunks apply only to a stopped node: specify it with --config or --data-dir"
            )
        return _scrub_cluster_and_report()
    directory, values = resolve_data_dir(config, data_dir, node_id)
    if not directory.is_dir():
        raise FileNotFoundError(f"the data directory {directory} does not exist")
    with offline_access(directory), explaining_permission_errors(directory):
        report = examine(directory, chunks=chunks)
        done = repair_all(report, values) if repair and report.findings else []
    output.result(as_json(report, done), *_offline_check_report_lines(report, done))
    if report.findings and not repair:
        raise typer.Exit(exit_codes.CORRUPT_DATA)


def _scrub_cluster_and_report() -> None:
    reports = connection.run_with_client(_scrub_members)
    output.result({"members": reports}, *(line for report in reports for line in _scrub_report_lines(report)))
    if any(report.lost_chunks or _count_unrepaired(report) for report in reports):
        raise typer.Exit(exit_codes.CORRUPT_DATA)
    if not all(report.reachable for report in reports):
        raise typer.Exit(exit_codes.UNAVAILABLE)


class _RequestedScrub:
    """The passes that this command has requested. A member that missed the request, or lost it in a crash, reports an
    earlier pass, which says nothing about its data now."""

    def __init__(self, client: AsyncClient) -> None:
        self._cluster = client.admin.cluster
        self._requests = 0
        self._began_ms: dict[str, int] = {}  # by member, and by its own clock
        self._repairs: dict[str, list[Damage]] = {}  # by member, from passes that a repeated request has replaced

    async def start(self) -> list[ScrubReport]:
        self._requests += 1
        reports = await self._cluster.scrub(start=True)
        for report in reports:
            if report.reachable:
                self._began_ms[report.id] = report.began_ms or 0
        return [self._result_of(report) for report in reports]

    async def poll(self) -> list[ScrubReport]:
        reports = await self._cluster.scrub()
        if self._requests >= _SCRUB_REQUESTS_MAX or not any(map(self._is_stale, reports)):
            return [self._result_of(report) for report in reports]
        for report in reports:
            self._repairs[report.id] = [damage for damage in self._damages_of(report) if damage.repaired_from]
        return await self.start()

    def _is_stale(self, report: ScrubReport) -> bool:
        if not report.reachable:
            return False
        if report.id not in self._began_ms or (report.began_ms or 0) < self._began_ms[report.id]:
            return True
        return not report.running and report.part != "done"

    def _damages_of(self, report: ScrubReport) -> list[Damage]:
        earlier = [damage for damage in self._repairs.get(report.id, ()) if damage not in report.damages]
        return earlier + report.damages

    def _result_of(self, report: ScrubReport) -> ScrubReport:
        if self._is_stale(report):
            return report.model_copy(update={"reachable": False, "running": False})
        return report.model_copy(update={"damages": self._damages_of(report)})


async def _scrub_members(client: AsyncClient) -> list[ScrubReport]:
    """Have every member verify all its data, then allow a limited time for repairs."""
    deadline = WaitDeadline()
    last_line = ""
    polls_left = round(FSCK_REPAIR_S_MAX / FSCK_POLL_S)
    scrub = _RequestedScrub(client)
    reports = await scrub.start()
    while any(report.running for report in reports) or (
        polls_left > 0 and any(map(_is_scrub_result_provisional, reports))
    ):
        polls_left -= not any(report.running for report in reports)
        awaited = ", ".join(report.id for report in reports if report.running or _is_scrub_result_provisional(report))
        read = [report.bytes for report in reports]
        await deadline.sleep(FSCK_POLL_S, read, f"verification of the data on {awaited}")
        failure = ""
        try:
            reports = await scrub.poll()
        except (Unavailable, DeadlineExceeded) as error:
            failure = f"progress unknown: {error.detail}"
        busy = [report for report in reports if report.running and report.bytes > limits.CHUNK_BYTES]
        line = failure or ", ".join(f"{report.id}: {output.human_bytes(report.bytes)}" for report in busy)
        if line and line != last_line:
            output.say(f"reading: {line}")
            last_line = line
    return reports


def _is_scrub_result_provisional(report: ScrubReport) -> bool:
    """True if repairs are pending or the member is unreachable, as it is while restarting with a new database."""
    return not report.reachable or _count_unrepaired(report) > report.lost_chunks + report.lost_contents


def _count_unrepaired(report: ScrubReport) -> int:
    return sum(damage.repaired_from is None for damage in report.damages)


def _scrub_report_lines(report: ScrubReport) -> list[str]:
    if not report.reachable:
        return [f"{report.id}: unreachable, not checked"]
    found = plural(len(report.damages), "corrupt item") if report.damages else "no corruption found"
    lines = [f"{report.id}: {output.human_bytes(report.bytes)} read, {found}"]
    for damage in report.damages:
        source = damage.repaired_from
        lines.append(f"  {damage.what}: {f'repaired from {source}' if source else 'NOT REPAIRED YET'}")
    if report.lost_chunks:
        lines.append(
            f"  no member has an intact replica of {plural(report.lost_chunks, 'chunk')}: the log of "
            f"{report.id} lists the affected files"
        )
    if report.lost_contents:
        lines.append(
            f"  no member has an intact replica of {plural(report.lost_contents, 'small file version')}: restore the "
            "affected files from a backup, overwrite them or delete them, then remove their old versions with `raftfs "
            "history delete`"
        )
    return lines


def _offline_check_report_lines(report: Report, done: list[str]) -> list[str]:
    lines = [f"corrupt {finding.part}: {finding.detail}" for finding in report.findings]
    lines += [f"note: {note}" for note in report.notes]
    if report.log is not None:
        lines.append(f"log: entries {report.log[0]} to {report.log[1]}")
    if report.applied is not None:
        lines.append(f"state: applied up to entry {report.applied.index}")
    if report.chunks is not None:
        lines.append(f"chunks: {report.chunks} read")
    lines += done
    if done:
        lines.append(
            "start the node: it will fetch the missing data from the other members; `raftfs cluster status` shows the "
            "progress"
        )
    elif report.findings:
        lines.append(
            f"{report.data_dir} is corrupt; run with --repair so that the node fetches the data from the other members"
        )
    else:
        lines.append(f"no corruption found in {report.data_dir}")
    return lines
