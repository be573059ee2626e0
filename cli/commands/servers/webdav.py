"""``raftfs webdav run``: serve the store as a network drive in the foreground."""

import typer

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
from raftfs_cli.commands.servers.node_and_frontend import ExitWithStdin, HostName, LogFormat, Workers
from raftfs_cli.process.startup import gc_paused

LISTEN_DEFAULT = "127.0.0.1:7420"

app = typer.Typer(help="Run a WebDAV gateway, to use the store as a network drive.")


@app.command("run")
@connection.with_connection_options
def run(
    listen: Listen = LISTEN_DEFAULT,
    tls_cert: TlsCert = None,
    tls_key: TlsKey = None,
    insecure: Insecure = False,
    host_name: HostName = None,
    local_downloads: LocalDownloads = True,
    workers: Workers = 0,
    log_format: LogFormat = "plain",
    exit_with_stdin: ExitWithStdin = False,
) -> None:
    """Run a WebDAV gateway for Finder, Windows Explorer and other clients, until SIGTERM or SIGINT.

    The gateway is stateless, so you can run several. Clients log in with any user name and an access token as the
    password. The gateway's own token grants no permissions to clients; if it has reader:/, the gateway can see the
    locks of all clients.
    """
    with gc_paused():
        from raftfs.client.caller_authenticator import CallerAuthenticator
        from raftfs.client.gateway_client import GatewayClient
        from raftfs.interfaces.webdav.server import WebdavConfig, WebdavServer
        from raftfs_cli.process.serving import set_up_logging
        from raftfs_cli.process.workers import ProcessOptions

    set_up_logging("INFO", log_format, "webdav")
    cluster = GatewayClient(**connection.client_kwargs()).options
    guarded = is_guarded(listen, insecure=insecure)
    tls = load_tls_credentials(listen, tls_cert, tls_key, cluster_ca=cluster.ca, guarded=guarded)
    config = WebdavConfig(listen, tls, host_names=tuple(host_name or ()))

    def create_server() -> WebdavServer:
        client = GatewayClient._from_options(cluster)
        if guarded:
            client.require_access_control()
        if not local_downloads:
            client.avoid_local_member()
        return WebdavServer(config, CallerAuthenticator(cluster, client))

    process = ProcessOptions("webdav", listen, workers, log_format, exit_with_stdin)
    serve_gateway(create_server, cluster, process, guarded=guarded)
