"""Options and helpers shared by the gateway commands ``s3`` and ``webdav``."""

import asyncio
import logging
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Annotated

import typer

from raftfs.errors import ConfigError
lazy from raftfs.common.http.gateway_server import GatewayServer
lazy from raftfs.common.net.addresses import is_loopback
lazy from raftfs.common.net.tls import Credentials, frontend_credentials
lazy from raftfs.config import FrontendTLS
lazy from raftfs_cli.process.workers import ProcessOptions, serve_in_workers

Listen = Annotated[
    str, typer.Option(metavar="HOST:PORT", help="Address to listen on; :PORT means all IPv4 and IPv6 addresses.")
]
TlsCert = Annotated[Path | None, typer.Option(help="TLS certificate of the server (PEM).")]
TlsKey = Annotated[Path | None, typer.Option(help="Private key of the TLS certificate (PEM).")]
Insecure = Annotated[bool, typer.Option("--insecure", help="Allow connections from other hosts without TLS.")]
LocalDownloads = Annotated[
    bool,
    typer.Option(
        "--local-downloads/--no-local-downloads",
        help="Take large downloads from the node on this machine. Disable this if its disk is slower than the network.",
    ),
]


def load_tls_credentials(
    listen: str, cert: Path | None, key: Path | None, *, cluster_ca: str | None, insecure: bool
) -> Credentials | None:
    """Return the listener's TLS credentials, or None without TLS. Raises BadParameter and ConfigError."""
    if cert is not None and key is not None:
        return frontend_credentials(FrontendTLS(cert=cert, key=key), Path(cluster_ca) if cluster_ca else None)
    if cert is not None or key is not None:
        raise typer.BadParameter("--tls-cert and --tls-key must be used together")
    try:
        is_exposed = not insecure and not is_loopback(listen)
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint="--listen") from None
    if is_exposed:
        raise ConfigError(
            f"{listen} is reachable from other hosts: enable TLS with --tls-cert and --tls-key, or pass --insecure"
        )
    return None


def serve_gateway(
    create_server: Callable[[], GatewayServer], endpoints: Iterable[str], process: ProcessOptions
) -> None:
    """Run a gateway until a signal arrives. Each worker calls ``create_server``. ``endpoints`` are the cluster's URLs,
    used only in the log."""

    async def wait_forever(running: GatewayServer) -> None:
        logging.getLogger(f"raftfs.{running.route}").info(
            "%s, cluster endpoints: %s", running.describe(), ", ".join(endpoints)
        )
        await asyncio.Event().wait()

    serve_in_workers(create_server, wait_forever, process)
