"""Options and helpers shared by the gateway commands ``s3`` and ``webdav``."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from raftfs.errors import ConfigError

if TYPE_CHECKING:
    from raftfs.common.http.gateway_server import GatewayServer
    from raftfs.common.net.tls import Credentials
    from raftfs_cli.process.workers import ProcessOptions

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
    from raftfs.common.net.addresses import is_loopback
    from raftfs.common.net.tls import frontend_credentials
    from raftfs.config import FrontendTLS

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
    from raftfs_cli.process.workers import serve_in_workers

    async def wait_forever(running: GatewayServer) -> None:
        logging.getLogger(f"raftfs.{running.route}").info(
            "%s, cluster endpoints: %s", running.describe(), ", ".join(endpoints)
        )
        await asyncio.Event().wait()

    serve_in_workers(create_server, wait_forever, process)
