"""Options and helpers shared by the gateway commands ``s3`` and ``webdav``."""

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Final

import typer

from raftfs.errors import ConfigError, RaftfsError, Unavailable, UpgradeUnfinished
lazy from raftfs.client.format_check import require_served_format
lazy from raftfs.client.gateway_client import GatewayClient
lazy from raftfs.client.http.request import Request
lazy from raftfs.client.options import Options
lazy from raftfs.common.http.gateway_server import GatewayServer
lazy from raftfs.common.net.addresses import is_loopback
lazy from raftfs.common.net.tls import Credentials, frontend_credentials
lazy from raftfs.common.workers import worker_index
lazy from raftfs.config import FrontendTLS
lazy from raftfs.models import Whoami
lazy from raftfs_cli.process.workers import ProcessOptions, serve_in_workers

_CHECK_TIMEOUT_S: Final = 10.0

Listen = Annotated[
    str, typer.Option(metavar="HOST:PORT", help="Address to listen on; :PORT means all IPv4 and IPv6 addresses.")
]
TlsCert = Annotated[Path | None, typer.Option(help="TLS certificate of the server (PEM).")]
TlsKey = Annotated[Path | None, typer.Option(help="Private key of the TLS certificate (PEM).")]
Insecure = Annotated[
    bool, typer.Option("--insecure", help="Allow connections from other hosts without TLS, and nodes without [auth].")
]
LocalDownloads = Annotated[
    bool,
    typer.Option(
        "--local-downloads/--no-local-downloads",
        help="Take large downloads from the node on this machine. Disable this if its disk is slower than the network.",
    ),
]


def is_guarded(listen: str, *, insecure: bool) -> bool:
    """Return True if the gateway needs TLS and nodes with access control, as a frontend would. Raises BadParameter."""
    try:
        return not is_loopback(listen) and not insecure
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint="--listen") from None


def load_tls_credentials(
    listen: str, cert: Path | None, key: Path | None, *, cluster_ca: str | None, guarded: bool
) -> Credentials | None:
    """Return the listener's TLS credentials, or None without TLS. Raises BadParameter and ConfigError."""
    if cert is not None and key is not None:
        return frontend_credentials(FrontendTLS(cert=cert, key=key), Path(cluster_ca) if cluster_ca else None)
    if cert is not None or key is not None:
        raise typer.BadParameter("--tls-cert and --tls-key must be used together")
    if guarded:
        raise ConfigError(
            f"{listen} is reachable from other hosts: enable TLS with --tls-cert and --tls-key, or pass --insecure"
        )
    return None


def serve_gateway(
    create_server: Callable[[], GatewayServer], cluster: Options, process: ProcessOptions, *, guarded: bool
) -> None:
    """Run a gateway until a signal arrives. Each worker calls ``create_server``. Raises ConfigError and
    UpgradeUnfinished."""

    def check_and_create_server() -> GatewayServer:
        if worker_index() == 0:  # the other workers start after it
            asyncio.run(_check_data_format(cluster))
            if guarded:
                asyncio.run(_check_access_control(cluster, process.listen))
        return create_server()

    async def wait_forever(running: GatewayServer) -> None:
        logging.getLogger(f"raftfs.{running.route}").info(
            "%s, cluster endpoints: %s", running.describe(), ", ".join(cluster.endpoints)
        )
        await asyncio.Event().wait()

    serve_in_workers(check_and_create_server, wait_forever, process)


async def _check_data_format(cluster: Options) -> None:
    """A gateway must also start while its cluster is down, and one for WebDAV needs no token of its own."""
    try:
        async with GatewayClient._from_options(cluster) as client:
            await require_served_format(client, timeout=_CHECK_TIMEOUT_S, on_retry=_give_up)
    except UpgradeUnfinished:
        raise
    except RaftfsError as error:
        logging.getLogger("raftfs").info("the cluster's data format was not checked: %s", error.detail)


async def _check_access_control(cluster: Options, listen: str) -> None:
    """Refuse to start if the cluster reports that it has none. Any other outcome grants nothing: the gateway marks each
    request, so that such a cluster rejects it."""
    request = Request("GET", "/v1/whoami", timeout_s=_CHECK_TIMEOUT_S, on_retry=_give_up)
    try:
        async with GatewayClient._from_options(cluster) as client:
            identity = await client._fetch_json(request, Whoami)
    except RaftfsError:
        return
    if identity.name is None:
        raise ConfigError(
            f"{listen} is reachable from other hosts, but the cluster has no access control: configure [auth] on every "
            "node, or pass --insecure if the network is private and trusted"
        )


def _give_up(reason: str) -> None:
    raise Unavailable(reason)
