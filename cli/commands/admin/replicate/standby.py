"""The actions whose target is a standby cluster."""

import time
from dataclasses import asdict, dataclass
from typing import Any

import typer

from raftfs import limits
from raftfs.common.wording import plural
from raftfs.errors import NotFound
from raftfs_cli.commands.admin.replicate.arguments import Action, Options
from raftfs_cli.commands.admin.replicate.reports import (
    describe_interruption,
    describe_lag,
    describe_lag_report,
    show_standby_state,
)
from raftfs_cli.terminal import exit_codes, output
lazy from raftfs.client import AsyncClient
lazy from raftfs.copying import replication as following
lazy from raftfs.copying.replication import (
    FailbackChange,
    FollowStatus,
    Marker,
    count_missing,
    list_left_out,
    measure_lag,
    preview_failback,
    promote,
    purge_withheld,
    read_status,
    restore_withheld,
    switch_over,
)
lazy from raftfs.copying.replication.failback.record import require_merged
lazy from raftfs.copying.replication.left_out import to_left_out, to_omission
lazy from raftfs.models.replication import LagReport

type _Client = AsyncClient  # in a field, it would be imported with the dataclass


@dataclass
class SourceAndStandby:
    """A source cluster and its standby. ``has_source`` is True if --from was given, so the source is reachable."""

    source: _Client
    target: _Client
    has_source: bool

    async def run(self, action: Action, paths: list[str], how: dict[str, Any], options: Options) -> None:
        if action == "status":
            return await self._show_status()
        if action == "promote":
            return await self._switch_or_fail_over(how["jobs"])
        if action == "stop":
            marker = await following.detach(self.target, self.source if self.has_source else None)
            lines = [] if self.has_source else ["if the source is still running, repeat this command with --from"]
            await self._show_state(marker, *lines)
            return None
        if action in ("restore-withheld", "purge-withheld"):
            return await self._release_withheld(paths, restore=action == "restore-withheld")
        named = options.merge or []
        if action == "failback":
            choice: dict[str, Any] = {"force": options.force, "merge": named, "auto_merge": options.auto_merge}
            if options.dry_run:
                return await self._preview_failback(choice)
            paths = await following.fail_back(self.source, self.target, **choice, rates=how["rates"], jobs=options.jobs)
        marker = await following.follow(self.source, self.target, paths, **how)
        status = await (self._show_failback(marker) if action == "failback" else self._show_state(marker))
        require_merged(status, named)
        if how["once"] and count_missing(status):
            raise typer.Exit(exit_codes.FAILURE)
        return None

    async def _preview_failback(self, choice: dict[str, Any]) -> None:
        printer = output.JsonListPrinter()
        counts = {"merged": 0, "not_merged": 0}

        def show(change: FailbackChange) -> None:
            counts["merged" if change.is_merged else "not_merged"] += 1
            if output.is_json_mode():
                printer.add([asdict(change)])
            else:
                output.print_lines(f"would {'merge' if change.is_merged else 'NOT merge'} {change}")

        await preview_failback(self.source, self.target, show, **choice)
        if output.is_json_mode():
            printer.finish(**counts)
        else:
            output.print_lines(f"dry run: would merge {counts['merged']} of {plural(sum(counts.values()), 'change')}")

    async def _show_failback(self, marker: Marker) -> FollowStatus:
        progress = (await read_status(self.target)).progress
        unmerged = [] if progress is None else progress.unmerged
        lines = [f"NOT merged: {to_omission(one)}" for one in unmerged]
        return await self._show_state(marker, *lines, unmerged=unmerged)

    async def _show_state(self, marker: Marker, *more: str, **fields: object) -> FollowStatus:
        """Like ``show_standby_state``, with all else that the standby lacks or withholds. Return its status."""
        status = await read_status(self.target)
        omissions = list_left_out(status)
        lines = [*more, *omissions.lines("not replicated: ")]
        if status.withheld is not None and status.withheld.first_due_ms is not None:
            lines.append(
                f"withheld: {plural(status.withheld.versions, 'version')} that the source lacks "
                f"({output.human_bytes(status.withheld.bytes)}), kept until at least "
                f"{output.local_time(status.withheld.first_due_ms)}; see `raftfs replicate restore-withheld`"
            )
        fields |= {"omissions": to_left_out(omissions), "withheld": status.withheld}
        show_standby_state(marker, status.failures or [], *lines, **fields)
        return status

    async def _release_withheld(self, paths: list[str], *, restore: bool) -> None:
        release = restore_withheld if restore else purge_withheld
        count = sum([await release(self.target, path) for path in paths])
        action = "restored" if restore else "erased"
        output.result({action: count}, f"{action} {plural(count, 'withheld version')}")
        if restore and not count and not output.is_json_mode():
            output.say(
                "only permanent deletions are withheld. To undo ordinary ones, such as those of `mc rm -r`, use "
                "`raftfs trash restore PATH`, or `raftfs snapshot restore PATH --at TIME` for a whole bucket"
            )

    async def _show_status(self) -> None:
        status = await read_status(self.target)
        if (marker := status.marker) is None:
            raise NotFound(f"the cluster {status.cluster_id} is not a standby, and never has been")
        report = _own_report(status)
        fields = _report_fields(report)
        lines = []
        if self.has_source and not marker.is_promoted and not marker.is_returning:
            fields["lag"] = lag = await measure_lag(self.source, marker, self.target)
            lines = [f"replication lag: {describe_lag(lag)}", *describe_interruption(report)]
        elif report is not None:
            lines = [f"last report, {report.age_s:.0f} s ago: {describe_lag_report(report)}"]
        if report is not None and report.age_s > 6 * limits.LAG_REPORT_S:
            lines.append(f"NO replicator has reached both clusters for {report.age_s:.0f} s")
        await self._show_state(marker, *lines, **fields)

    async def _switch_or_fail_over(self, jobs: int) -> None:
        if self.has_source:
            marker = await switch_over(self.source, self.target, jobs=jobs)
            line = f"the cluster {marker.source} is now read-only; use `raftfs replicate failback` to make it a standby"
            await self._show_state(marker, line)
            return
        report = _own_report(await read_status(self.target))
        lines = []
        if report is not None:
            when = output.local_time(round((time.time() - report.age_s) * 1000))
            lines = [f"last report, at {when}: {describe_lag_report(report)}"]
        await self._show_state(await promote(self.target), *lines, **_report_fields(report))


def _own_report(status: FollowStatus) -> LagReport | None:
    return next((one for one in status.lags if one.target == status.cluster_id), None)


def _report_fields(report: LagReport | None) -> dict[str, object]:
    if report is None:
        return {"lag": None, "report_age_s": None, "interruption": None}
    return {"lag": report.lag, "report_age_s": report.age_s, "interruption": report.interruption}
