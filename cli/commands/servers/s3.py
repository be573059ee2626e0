"""``raftfs s3 run``: run an S3 gateway in the foreground."""

from __future__ import annotations

import logging
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from raftfs_cli.arguments import connection
from raftfs_cli.commands.servers.gateway import Insecure, Listen, TlsCert, TlsKey, load_tls_credentials, serve_gateway
from raftfs_cli.commands.servers.node_and_frontend import ExitWithStdin, LogFormat
from raftfs_cli.process.startup import speed_up_server_imports

if TYPE_CHECKING:
    from raftfs.outgoing.webhook import Webhook

LISTEN_DEFAULT = "127.0.0.1:7410"
_DAY_S = 86_400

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
    tls_cert: TlsCert = None,
    tls_key: TlsKey = None,
    insecure: Insecure = False,
    log_format: LogFormat = "plain",
    exit_with_stdin: ExitWithStdin = False,
) -> None:
    """Run an S3 gateway until SIGTERM or SIGINT.

    The gateway is stateless, so you can run several. Its own access token needs the permission admin:/, because it
    reads the secrets of S3 access keys from the nodes. Each S3 client has the permissions of its access key.

    S3 clients refer to a --notify webhook as arn:raftfs:sqs::NAME:webhook. Configure the same webhooks on all gateways.
    """
    with speed_up_server_imports():
        from raftfs.client.gateway_client import GatewayClient
        from raftfs.s3.auth.access_keys import AccessKeyCache
        from raftfs.s3.call import S3GatewaySettings
        from raftfs.s3.server import S3Config, S3Server
        from raftfs_cli.process.serving import set_up_logging

    tls = load_tls_credentials(listen, tls_cert, tls_key, insecure=insecure)
    receivers = _parse_webhooks(notify or [], notify_secret)
    set_up_logging("INFO", log_format, "s3")
    if lifecycle_day != _DAY_S:
        logging.getLogger("raftfs.s3").warning("a day in lifecycle rules lasts only %d seconds", lifecycle_day)
    keys = AccessKeyCache(GatewayClient(**connection.client_kwargs()).options)
    settings = S3GatewaySettings(region, tuple(name.lower() for name in domain or ["localhost"]), lifecycle_day)
    serve_gateway(S3Server(S3Config(listen, settings, tls, receivers=receivers), keys), keys.endpoints, exit_with_stdin)


def _parse_webhooks(pairs: list[str], secret: Path | None) -> dict[str, Webhook]:
    """Return the ``--notify`` webhooks by name. Raises BadParameter and ConfigError."""
    from raftfs.models.buckets import RECEIVER_NAME_PATTERN
    from raftfs.outgoing.webhook import Webhook

    if bool(pairs) != (secret is not None):
        raise typer.BadParameter(
            "--notify and --notify-secret must be used together; create a secret with "
            '`echo "whsec_$(openssl rand -base64 32)" > FILE`'
        )
    found = dict[str, Webhook]()
    for name, is_pair, url in (pair.partition("=") for pair in pairs):
        if not is_pair or RECEIVER_NAME_PATTERN.fullmatch(name) is None:
            raise typer.BadParameter("--notify takes NAME=URL, with a name of up to 64 letters, digits, - and _")
        if name in found:
            raise typer.BadParameter(f"--notify specifies the name {name} more than once")
        assert secret is not None
        found[name] = Webhook(url, secret)
    return found
