"""``raftfs s3 run``: run an S3 gateway in the foreground."""

import logging
from collections.abc import Collection
from pathlib import Path
from typing import Annotated

import typer

from raftfs.limits import LOCAL_READ_BUSY_READS_DEFAULT
from raftfs_cli.arguments import connection
from raftfs_cli.commands.servers.gateway import (
    Insecure,
    Listen,
    LocalDownloads,
    TlsCert,
    TlsKey,
    is_guarded,
    load_tls_credentials,
    serve_gateway,
)
from raftfs_cli.commands.servers.node_and_frontend import ExitWithStdin, LogFormat, Workers
from raftfs_cli.process.startup import gc_paused
lazy from raftfs.common.outgoing.webhook import Webhook
lazy from raftfs.common.protocol.local_reads import ReplicaReader
lazy from raftfs.interfaces.s3.notify.events import RecordFormat
lazy from raftfs.models.buckets import RECEIVER_NAME_PATTERN
lazy from raftfs.server.local_replica import LocalReplica

LISTEN_DEFAULT = "127.0.0.1:7410"
_DAY_S = 86_400

_NotifyToken = Annotated[
    list[str] | None,
    typer.Option(metavar="NAME=FILE", help="File with a token for a webhook's Authorization header; repeatable."),
]
_NotifyFormat = Annotated[
    list[str] | None,
    typer.Option(metavar="NAME=FORMAT", help="Format of a webhook's records: aws (the default) or minio; repeatable."),
]
_NodeDataDir = Annotated[
    Path | None,
    typer.Option(
        metavar="DIR",
        envvar="RAFTFS_NODE_DATA_DIR",
        help="Data directory of a node on this machine, from which the gateway then reads objects directly. "
        "--no-local-downloads overrides it.",
    ),
]
_LocalReadConcurrency = Annotated[
    int,
    typer.Option(
        metavar="N",
        min=1,
        envvar="RAFTFS_LOCAL_READ_CONCURRENCY",
        help="With --node-data-dir, read small objects directly once a worker has this many reads in progress.",
    ),
]

app = typer.Typer(help="Run an S3-compatible gateway.")


@app.command("run")
@connection.with_connection_options
def run(
    listen: Listen = LISTEN_DEFAULT,
    domain: Annotated[
        list[str] | None, typer.Option(help="Accept virtual-hosted-style requests to BUCKET.DOMAIN; repeatable.")
    ] = None,
    region: Annotated[str, typer.Option(help="Region name reported to clients.")] = "us-east-1",
    notify: Annotated[
        list[str] | None, typer.Option(metavar="NAME=URL", help="Webhook for bucket notifications; repeatable.")
    ] = None,
    notify_secret: Annotated[
        Path | None, typer.Option(metavar="FILE", help="File with the secret used to sign notifications.")
    ] = None,
    notify_token: _NotifyToken = None,
    notify_format: _NotifyFormat = None,
    lifecycle_day: Annotated[
        int,
        typer.Option(
            metavar="SECONDS",
            min=1,
            max=_DAY_S,
            envvar="RAFTFS_S3_LIFECYCLE_DAY",
            help="Length of a day in lifecycle rules. For tests only: a shorter day deletes objects sooner.",
        ),
    ] = _DAY_S,
    local_downloads: LocalDownloads = True,
    node_data_dir: _NodeDataDir = None,
    local_read_concurrency: _LocalReadConcurrency = LOCAL_READ_BUSY_READS_DEFAULT,
    tls_cert: TlsCert = None,
    tls_key: TlsKey = None,
    insecure: Insecure = False,
    workers: Workers = 0,
    log_format: LogFormat = "plain",
    exit_with_stdin: ExitWithStdin = False,
) -> None:
    """Run an S3 gateway until SIGTERM or SIGINT.

    The gateway is stateless, so you can run several. Its own access token needs the permission admin:/, because it
    reads the secrets of S3 access keys from the nodes. Each S3 client has the permissions of its access key.

    S3 clients refer to a --notify webhook as arn:raftfs:sqs::NAME:webhook. Configure the same webhooks on all gateways.
    """
    with gc_paused():
        from raftfs.client.gateway_client import GatewayClient
        from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
        from raftfs.interfaces.s3.call import S3GatewaySettings
        from raftfs.interfaces.s3.server import S3Config, S3Server
        from raftfs_cli.process.serving import set_up_logging
        from raftfs_cli.process.workers import ProcessOptions

        replica = None
        if node_data_dir is not None and local_downloads:
            replica = _local_replica(node_data_dir)

    receivers = _parse_webhooks(notify or [], notify_secret, notify_token or [])
    formats = _parse_record_formats(notify_format or [], receivers)
    set_up_logging("INFO", log_format, "s3")
    if lifecycle_day != _DAY_S:
        logging.getLogger("raftfs.interfaces.s3").warning(
            "a day in lifecycle rules lasts only %d seconds", lifecycle_day
        )
    cluster = GatewayClient(**connection.client_kwargs()).options
    guarded = is_guarded(listen, insecure=insecure)
    tls = load_tls_credentials(listen, tls_cert, tls_key, cluster_ca=cluster.ca, guarded=guarded)
    domains = tuple(name.lower() for name in domain or ["localhost"])
    settings = S3GatewaySettings(region, domains, lifecycle_day, local_read_concurrency=local_read_concurrency)
    config = S3Config(listen, settings, tls, receivers=receivers, record_formats=formats, local_replica=replica)

    def create_server() -> S3Server:
        keys = AccessKeyCache(cluster)
        if guarded:
            keys.gateway_store.require_access_control()
        if not local_downloads:
            keys.gateway_store.avoid_local_member()
        return S3Server(config, keys)

    process = ProcessOptions("s3", listen, workers, log_format, exit_with_stdin)
    serve_gateway(create_server, cluster, process, guarded=guarded)


def _local_replica(data_dir: Path) -> ReplicaReader:
    """Only a gateway with local reads imports the server. The result opens nothing yet, so workers can inherit it."""
    return LocalReplica(data_dir)


def _parse_webhooks(pairs: list[str], secret: Path | None, token_pairs: list[str]) -> dict[str, Webhook]:
    """Return the ``--notify`` webhooks by name. Raises BadParameter and ConfigError."""
    urls = _parse_pairs("--notify", "URL", pairs)
    tokens = {name: Path(file) for name, file in _parse_pairs("--notify-token", "FILE", token_pairs, urls).items()}
    if secret is not None and not urls:
        raise typer.BadParameter("--notify-secret requires --notify")
    if secret is None and urls.keys() != tokens.keys():
        raise typer.BadParameter(
            "--notify requires --notify-secret, or a --notify-token for each webhook; create a secret with "
            '`echo "whsec_$(openssl rand -base64 32)" > FILE`'
        )
    return {name: Webhook(url, secret, tokens.get(name)) for name, url in urls.items()}


def _parse_record_formats(pairs: list[str], webhooks: Collection[str]) -> dict[str, RecordFormat]:
    formats: dict[str, RecordFormat] = {}
    for name, value in _parse_pairs("--notify-format", "FORMAT", pairs, webhooks).items():
        if value not in ("aws", "minio"):
            raise typer.BadParameter(f"--notify-format takes the format aws or minio, not {value!r}")
        formats[name] = "minio" if value == "minio" else "aws"
    return formats


def _parse_pairs(option: str, metavar: str, pairs: list[str], names: Collection[str] | None = None) -> dict[str, str]:
    """Return the values of a repeated option by webhook name, which must be one of ``names`` if those are given."""
    found = dict[str, str]()
    for name, is_pair, value in (pair.partition("=") for pair in pairs):
        if not is_pair or RECEIVER_NAME_PATTERN.fullmatch(name) is None:
            raise typer.BadParameter(f"{option} takes NAME={metavar}, with a name of up to 64 letters, digits, - and _")
        if name in found:
            raise typer.BadParameter(f"{option} specifies the name {name} more than once")
        if names is not None and name not in names:
            raise typer.BadParameter(f"{option} names the webhook {name}, which no --notify defines")
        found[name] = value
    return found
