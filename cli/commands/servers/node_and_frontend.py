"""``raftfs node`` and ``raftfs frontend``: run a server in the foreground, or check its configuration."""

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any, Literal

import typer

from raftfs import config_warnings
from raftfs.common.wording import plural
from raftfs.errors import ConfigError
from raftfs.limits import WORKERS_MAX
from raftfs_cli.process import launch
from raftfs_cli.terminal import output
lazy from raftfs.config import FrontendConfig, NodeConfig
lazy from raftfs.server.frontend.app import load_certificates
lazy from raftfs.server.offline.check import check_files

node_app = typer.Typer(help="Run a node of a cluster, or check its configuration.")
frontend_app = typer.Typer(help="Run a frontend, a proxy that routes requests to the current leader.")

LogFormat = Annotated[
    Literal["plain", "json"], typer.Option("--log-format", help="Format of the log on standard error.")
]
ExitWithStdin = Annotated[
    bool,
    typer.Option(
        "--exit-with-stdin",
        help="Exit when standard input is closed, so that the server does not outlive its parent process.",
    ),
]
WORKERS_DEFAULT_HELP = "Default: RAFTFS_WORKERS, or else half of the available CPU cores, at most 8."
Workers = Annotated[
    int,
    typer.Option(
        metavar="N",
        min=0,
        max=WORKERS_MAX,
        show_default=False,
        help=f"Number of worker processes. {WORKERS_DEFAULT_HELP}",
    ),
]
NodeId = Annotated[
    str | None,
    typer.Option("--id", metavar="ID", help="ID of this member, instead of the one in the configuration file."),
]

HostName = Annotated[
    list[str] | None,
    typer.Option(
        help="Additional host name that clients use for this server; repeatable. Needed only without TLS and "
        "access control."
    ),
]


@node_app.command("run")
def run_node(
    config: Annotated[Path, typer.Option("--config", "-c", help="Configuration file of the node.")],
    node_id: NodeId = None,
    s3_url: Annotated[
        str | None, typer.Option(metavar="URL", help="URL of the S3 gateways, instead of the configuration's s3_url.")
    ] = None,
    log_format: LogFormat = "plain",
    exit_with_stdin: ExitWithStdin = False,
) -> None:
    """Run a node until SIGTERM or SIGINT."""
    launch.run_node(config, log_format, exit_with_stdin, node_id, s3_url)


@frontend_app.command("run")
def run_frontend(
    config: Annotated[Path | None, typer.Option("--config", "-c", help="Configuration file of the frontend.")] = None,
    listen: Annotated[str | None, typer.Option(help="HOST:PORT to listen on, if --config is not used.")] = None,
    node: Annotated[list[str] | None, typer.Option(help="URL of any node of the cluster; repeatable.")] = None,
    insecure: Annotated[
        bool,
        typer.Option("--insecure", help="Allow connections from other hosts without TLS, and nodes without [auth]."),
    ] = False,
    host_name: HostName = None,
    workers: Workers = 0,
    log_format: LogFormat = "plain",
    exit_with_stdin: ExitWithStdin = False,
) -> None:
    """Run a frontend until SIGTERM or SIGINT. Requires either --config, or --listen and --node."""
    if config is not None:
        if listen or node or insecure or host_name:
            raise typer.BadParameter("--config cannot be combined with --listen, --node, --insecure or --host-name")
        launch.run_frontend(config, log_format, exit_with_stdin, workers)
    elif listen and node:
        given = {"listen": listen, "nodes": node, "insecure": insecure, "host_names": host_name or []}
        launch.run_frontend(given, log_format, exit_with_stdin, workers)
    else:
        raise typer.BadParameter("specify --config FILE, or --listen HOST:PORT and --node URL")


Files = Annotated[bool, typer.Option("--files", help="Also load the certificates, and check a node's data directory.")]


@node_app.command("check")
def check_node(
    config: Annotated[Path, typer.Option("--config", "-c", help="Configuration file of the node.")],
    node_id: NodeId = None,
    files: Files = False,
    json: output.Json = False,
) -> None:
    """Validate the configuration of a node. This changes nothing and is safe while the node is running.

    The check also rejects values that are probably mistakes, such as ~ in a path; a server would only log a warning for
    them. Without --files, the files that the configuration refers to do not have to exist yet.
    """

    values = NodeConfig.load(config, id=node_id)
    _fail_on_warnings(config, config_warnings.find_node_warnings(values))
    notes: list[str] = []
    if files:
        notes = check_files(values)
    shown = {
        "kind": "node",
        "id": values.id,
        "cluster_id": values.cluster_id,
        "data_dir": str(values.data_dir),
        "client_address": values.client_address,
        "peer_address": values.peer_address,
        "insecure": values.insecure,
        "auth": values.auth is not None,
        "members": [member.model_dump() for member in values.members],
    }
    what = f"node {values.id} of cluster {values.cluster_id}, {plural(len(values.members), 'member')}"
    _report_config_valid(config, what, shown, files, notes)


@frontend_app.command("check")
def check_frontend(
    config: Annotated[Path, typer.Option("--config", "-c", help="Configuration file of the frontend.")],
    files: Files = False,
    json: output.Json = False,
) -> None:
    """Validate the configuration of a frontend.

    Without --files, the files that the configuration refers to do not have to exist yet.
    """
    values = FrontendConfig.load(config)
    _fail_on_warnings(config, config_warnings.find_frontend_warnings(values))
    if files:
        load_certificates(values)
    shown = {"kind": "frontend", "listen": values.listen, "insecure": values.insecure, "nodes": values.nodes}
    _report_config_valid(config, f"frontend for {plural(len(values.nodes), 'node')}", shown, files)


def _fail_on_warnings(config: Path, found: list[str]) -> None:
    if found:
        raise ConfigError(f"configuration {config}: {'; '.join(found)}")


def _report_config_valid(
    config: Path, what: str, values: dict[str, Any], files: bool, notes: Sequence[str] = ()
) -> None:
    checked = "referenced files were checked" if files else "referenced files were not checked"
    output.result(
        {"ok": True, "config": str(config), **values, "files": files, "notes": notes},
        *(f"note: {note}" for note in notes),
        f"{config} is valid: {what}; {checked}",
    )
