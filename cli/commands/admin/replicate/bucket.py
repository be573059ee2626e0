"""The actions whose target is an S3 bucket."""

from typing import Any

import typer

from raftfs_cli.commands.admin.replicate.arguments import Action, Options, TargetConnection
from raftfs_cli.commands.admin.replicate.reports import describe_interruption, describe_lag, show_standby_state
from raftfs_cli.terminal import exit_codes
lazy from raftfs.client import AsyncClient
lazy from raftfs.copying.replication import read_status
lazy from raftfs.copying.replication.bucket import (
    Bucket,
    follow_to_bucket,
    measure_bucket_lag,
    promote_bucket,
    read_record,
)
lazy from raftfs.copying.replication.lag import report_lag, report_name


def require_bucket_support(action: Action, target: TargetConnection, options: Options, *, has_source: bool) -> None:
    unsupported: dict[str, object] = {
        "--to-token": target.credentials.token,
        "--to-cert": target.credentials.cert,
        "--to-key": target.credentials.key,
        "--with": options.extras,
        "--without": options.without,
        "--delete-before": options.delete_before,
        f"`replicate {action}`": action in ("failback", "restore-withheld", "purge-withheld"),
        "`replicate promote` with --from": action == "promote" and has_source,
    }
    if names := [name for name, value in unsupported.items() if value]:
        raise typer.BadParameter(f"a bucket target does not support {', '.join(names)}")


async def run_bucket_replication_action(
    source: AsyncClient,
    target: TargetConnection,
    encryption: str | None,
    action: Action,
    paths: list[str],
    how: dict[str, Any],
    *,
    has_source: bool,
) -> None:
    del how["extras"], how["without"], how["delete_before"]
    assert target.url is not None
    lag = None
    lines = []
    with Bucket(target.url, ca=target.credentials.ca, encryption=encryption) as bucket:
        if action in ("promote", "stop"):
            record = await promote_bucket(bucket)
            if has_source:
                await report_lag(source, record.marker.source, report_name(bucket.url, record.identity), None)
        elif action == "run":
            record = await follow_to_bucket(source, bucket, paths, **how)
        else:
            record = await read_record(bucket)
            if has_source:
                lag = await measure_bucket_lag(source, bucket, record)
                reports = {one.target: one for one in (await read_status(source)).lags}
                report = reports.get(report_name(bucket.url, record.identity))
                lines = [f"replication lag: {describe_lag(lag)}", *describe_interruption(report)]
    show_standby_state(record.marker, record.failures().entries, *lines, lag=lag)
    if action == "run" and record.left_out:
        raise typer.Exit(exit_codes.FAILURE)
