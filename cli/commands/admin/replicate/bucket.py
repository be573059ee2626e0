"""The actions whose target is an S3 bucket."""

from contextlib import suppress
from typing import Any

import typer

from raftfs.errors import NotFound
from raftfs_cli.commands.admin.replicate.arguments import Action, Options, TargetConnection
from raftfs_cli.commands.admin.replicate.reports import describe_lag, show_standby_state
from raftfs_cli.terminal import exit_codes
lazy from raftfs.client import AsyncClient
lazy from raftfs.copying.replication import forget_target, measure_lag
lazy from raftfs.copying.replication.bucket import Bucket, follow_to_bucket, promote_bucket, read_record, verify_bucket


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
    url: str,
    ca: str | None,
    action: Action,
    paths: list[str],
    how: dict[str, Any],
    *,
    has_source: bool,
) -> None:
    del how["extras"], how["without"], how["delete_before"]
    lag = None
    with Bucket(url, ca=ca) as bucket:
        if action in ("promote", "stop"):
            record = await promote_bucket(bucket)
            if has_source:
                with suppress(NotFound):
                    await forget_target(source, bucket.url)
        elif action == "run":
            record = await follow_to_bucket(source, bucket, paths, **how)
        else:
            record = await read_record(bucket)
            if has_source:
                lag = await measure_lag(source, await verify_bucket(source, bucket, record.marker))
    failures, lines = record.failures().entries, []
    if lag is not None:
        lag.failed_files = sum(one.files for one in failures)
        lines = [f"replication lag: {describe_lag(lag)}"]
    show_standby_state(record.marker, failures, *lines, lag=lag)
    if action == "run" and record.left_out:
        raise typer.Exit(exit_codes.FAILURE)
