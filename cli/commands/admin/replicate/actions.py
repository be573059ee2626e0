"""Connects to the source and the target, and passes an action to the module for that kind of target."""

import datetime
import logging
import re
from dataclasses import replace
from functools import partial
from typing import Any

import typer

from raftfs.client import connections
from raftfs.common.amounts import parse_size
from raftfs.errors import InvalidRequest
from raftfs_cli import selection
from raftfs_cli.arguments import connection
from raftfs_cli.commands.admin.replicate.arguments import Action, Options, TargetConnection
from raftfs_cli.commands.admin.replicate.bucket import require_bucket_support, run_bucket_replication_action
from raftfs_cli.commands.admin.replicate.reports import describe_lag_report
from raftfs_cli.commands.admin.replicate.standby import SourceAndStandby
from raftfs_cli.terminal import output
from raftfs_cli.terminal.journald import StderrHandler
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.options import create_client_ignoring_env, resolve_endpoints
lazy from raftfs.copying.replication import ScheduledRateLimit, forget_target, read_status


def perform_action(action: Action, source: str | None, target: TargetConnection, options: Options) -> None:
    if options.extras and options.without:
        raise typer.BadParameter("--with cannot be combined with --without")
    if source is not None:
        _select_source(source)
    if action != "status":
        connection.wait_for_first_contact()
    work = partial(_run_action, action, target, options, has_source=source is not None)
    connection.run_with_client(work, show_hint=False)


def _select_source(word: str) -> None:
    if word == selection.URI_PREFIX:
        return
    if (name := _parse_connection_name(word)) is not None:
        selection.add_path(name)
    else:
        connection.set_endpoints([word])


def _parse_connection_name(word: str) -> str | None:
    """Return the saved connection that ``NAME:`` or ``NAME`` refers to, or None for a URL. Raises ConfigError."""
    name, _, path = word.partition(":")
    if connections.is_saved(name) and path not in ("", "/"):
        raise typer.BadParameter(f"write the cluster as {name}:, and the paths as separate arguments")
    if connections.is_valid_name(name) and path in ("", "/"):
        return connections.load().require(name).name
    return None


async def _run_action(
    action: Action, target: TargetConnection, options: Options, client: AsyncClient, *, has_source: bool
) -> None:
    logging.basicConfig(level=logging.WARNING, format="%(asctime)s %(message)s", handlers=[StderrHandler()])
    logging.getLogger("raftfs.copying.replication").setLevel(logging.INFO)
    if target.url is None:
        return await _forget_target_and_print_lags(client, options.retired_target)
    paths = options.paths or ["/"]
    how = _replicator_arguments(options)
    if target.url.lower().startswith("s3://"):
        require_bucket_support(action, target, options, has_source=has_source)
        return await run_bucket_replication_action(
            client, target, options.encryption, action, paths, how, has_source=has_source
        )
    if options.encryption:
        raise typer.BadParameter("--to-encryption applies only to a bucket")
    standby = _create_target_client(client, target.url, **target.credentials._asdict())
    async with standby:
        return await SourceAndStandby(client, standby, has_source).run(action, paths, how, options)


def _replicator_arguments(options: Options) -> dict[str, Any]:
    """Return the keyword arguments for ``raftfs.copying.replication.follow``."""
    return {
        "jobs": options.jobs,
        "compare": options.compare,
        "once": options.once,
        "extras": _split_kinds(options.extras) or None,
        "without": _split_kinds(options.without),
        "change_paths": options.change_paths,
        "reseed": options.reseed,
        "delete_before": options.delete_before,
        "rates": [_parse_bandwidth_limit(text) for text in options.rates or ()],
    }


def _split_kinds(texts: list[str] | None) -> list[str]:
    return [kind.strip() for text in texts or () for kind in text.split(",")]


def _create_target_client(source: AsyncClient, url: str, *, ca: str | None, **secrets: Any) -> AsyncClient:
    """Return a client for the standby at ``url``, which may name a connection. The source's token and certificate are
    never sent to it."""
    if (name := _parse_connection_name(url)) is not None:
        return type(source)(connection=name, ca=ca, **secrets, **connection.transport_kwargs())
    endpoints = resolve_endpoints(url)
    options = replace(
        source.options, endpoints=endpoints, ca=ca or source.options.ca, jwt=None, connection=None, **secrets
    )
    return create_client_ignoring_env(type(source), options)


async def _forget_target_and_print_lags(source: AsyncClient, forget: str | None) -> None:
    """Print the lag reports stored on a cluster, after deleting the report for the target ``forget``, if given."""
    if forget is not None:
        await forget_target(source, forget)
    status = await read_status(source)
    lines = [
        f"{one.target} replicates from {one.source}; last report, {one.age_s:.0f} s ago: {describe_lag_report(one)}"
        for one in status.lags
    ]
    output.result({"lags": status.lags}, *lines or [f"no replicator is reporting to the cluster {status.cluster_id}"])


def _parse_bandwidth_limit(text: str) -> ScheduledRateLimit:
    found = re.fullmatch(r"(?:([01]?[0-9]|2[0-3]):([0-5][0-9])-([01]?[0-9]|2[0-4]):([0-5][0-9])=)?(.*)", text)
    invalid = InvalidRequest(
        f"--rate {text} is not a valid rate: specify bytes per second, such as 50M or 08:00-18:00=5M"
    )
    if found is None:
        raise invalid
    try:
        size = parse_size(found[5].removesuffix("/s"))
    except InvalidRequest:
        raise invalid from None
    if not size:
        raise invalid
    first, minute, last, last_minute = (int(number or 0) for number in found.groups()[:4])
    return ScheduledRateLimit(size, datetime.time(first, minute), datetime.time(last % 24, last_minute))
