"""``raftfs serve``: run a complete store, set up from the environment, in the foreground."""

import os
from pathlib import Path
from typing import Annotated

import typer

from raftfs.errors import ConfigError
from raftfs_cli.commands.servers.node_and_frontend import ExitWithStdin, LogFormat, Workers
from raftfs_cli.process.resources import choose_worker_count
from raftfs_cli.process.startup import gc_paused
lazy from raftfs.common.net.addresses import is_loopback


def serve(
    dir: Annotated[
        Path,
        typer.Option("--dir", help="Directory for the data, the root token and the backup key, created if missing."),
    ] = Path("raftfs-data"),
    listen: Annotated[
        str, typer.Option(metavar="HOST:PORT", help="Address of the HTTP API and the dashboard.")
    ] = "127.0.0.1:7400",
    s3_listen: Annotated[str, typer.Option(metavar="HOST:PORT", help="Address of the S3 API.")] = "127.0.0.1:7410",
    s3_url: Annotated[
        str | None,
        typer.Option(
            metavar="URL",
            envvar="RAFTFS_S3_URL",
            help="URL at which clients reach the S3 API, for the dashboard. By default, a loopback --s3-listen.",
        ),
    ] = None,
    peer_port: Annotated[int, typer.Option(min=1, max=65_535, help="Port for Raft, on loopback only.")] = 7411,
    insecure: Annotated[
        bool, typer.Option("--insecure", help="Allow connections from other hosts without TLS.")
    ] = False,
    apply: Annotated[
        Path | None, typer.Option(metavar="FILE", envvar="RAFTFS_APPLY", help="File to apply at each start.")
    ] = None,
    config: Annotated[
        Path | None,
        typer.Option(
            "--config",
            "-c",
            metavar="FILE",
            envvar="RAFTFS_NODE_CONFIG",
            help="Node configuration, for TLS or several nodes. It replaces --listen and --peer-port.",
        ),
    ] = None,
    gateway_options: Annotated[
        list[str] | None, typer.Argument(metavar="[-- OPTION...]", help="Further options for `raftfs s3 run`.")
    ] = None,
    workers: Workers = 0,
    log_format: LogFormat = "plain",
    exit_with_stdin: ExitWithStdin = False,
) -> None:
    """Run a node and an S3 gateway, set up from the environment.

    RAFTFS_S3_KEY and RAFTFS_S3_SECRET define an S3 key with all permissions; there is no default. RAFTFS_BUCKETS lists
    buckets to create, separated by commas. Append _FILE to a variable's name to read its value from a file.

    The S3 port opens when the key and the buckets exist. The command runs until SIGTERM or SIGINT, and fails if the
    node or the gateway does. --workers applies to the gateway.
    """
    with gc_paused():
        from raftfs_cli.process import serving
        from raftfs_cli.provisioning.environment import load_desired_state

        wanted, key_id = load_desired_state(apply)
        from raftfs_cli.provisioning.backup_key import with_backup_key
        from raftfs_cli.provisioning.standalone import StandaloneServer, StoreDirectory

    defaults = {"--workers": str(choose_worker_count(workers)), "--log-format": log_format}
    if day := os.environ.get("RAFTFS_S3_LIFECYCLE_DAY"):  # the gateway does not inherit raftfs's variables
        defaults["--lifecycle-day"] = day
    options = ["--listen", s3_listen, *["--insecure"] * insecure, *_with_defaults(gateway_options or [], defaults)]
    has_tls = any(word.startswith("--tls-cert") for word in options)
    _check_address("--s3-listen", s3_listen, insecure or has_tls)
    directory = StoreDirectory(dir.absolute())
    if config is None:
        _check_address("--listen", listen, insecure)
        node = directory.single_node_config(
            listen, f"127.0.0.1:{peer_port}", s3_url or _loopback_url(s3_listen, has_tls)
        )
    else:
        node = directory.load_node_config(config, s3_url)
    serving.set_up_logging(node.log_level, log_format, node.id)
    node = with_backup_key(node, directory.path)
    server = StandaloneServer(directory, node, wanted, key_id=key_id, is_alone=config is None, gateway_options=options)
    serving.serve(server, StandaloneServer.wait, exit_with_stdin)


def _with_defaults(options: list[str], defaults: dict[str, str]) -> list[str]:
    """Add the defaults that ``options`` does not override: a repeated option is an error."""
    given = {word.partition("=")[0] for word in options}
    return [*(f"{name}={value}" for name, value in defaults.items() if name not in given), *options]


def _loopback_url(address: str, has_tls: bool) -> str | None:
    """Clients may reach any other address through a proxy or a mapped port."""
    scheme = "https" if has_tls else "http"
    return f"{scheme}://{address}" if is_loopback(address) else None


def _check_address(option: str, address: str, may_be_exposed: bool) -> None:
    try:
        is_exposed = not is_loopback(address)
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint=option) from None
    if is_exposed and not may_be_exposed:
        raise ConfigError(
            f"{option} {address} is reachable from other hosts: enable TLS, or pass --insecure if the network is "
            "private and trusted"
        )
