"""Loads the configuration and runs a server in this process, for ``node run`` and ``frontend run``. For a fast start,
this module avoids typer and imports only what the chosen server needs."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from raftfs.errors import InvalidRequest
from raftfs_cli.process import config_warnings
from raftfs_cli.process.startup import block_cryptography_import, speed_up_server_imports

if TYPE_CHECKING:
    from raftfs.server.frontend import Frontend


def run_node(
    config: Path,
    log_format: str = "plain",
    exit_with_stdin: bool = False,
    node_id: str | None = None,
    s3_url: str | None = None,
) -> None:
    """Run a node until a signal arrives. Raises ConfigError, or the error that stopped the node."""
    with speed_up_server_imports():
        from raftfs.config import NodeConfig

        values = NodeConfig.load(config, id=node_id, s3_url=s3_url)
        with block_cryptography_import():
            from raftfs.server.node import Node
        from raftfs_cli.process.serving import serve, set_up_logging

    set_up_logging(values.log_level, log_format, values.id)
    _log_config_warnings(config_warnings.find_node_warnings(values))
    serve(Node(values), Node.wait, exit_with_stdin)


def run_frontend(
    config: Path | Mapping[str, Any], log_format: str = "plain", exit_with_stdin: bool = False, workers: int = 0
) -> None:
    """Run a frontend until a signal arrives. ``config`` is a file or the fields of a ``FrontendConfig``. ``workers``
    overrides its key, unless it is 0. Raises ConfigError and InvalidRequest."""
    with speed_up_server_imports():
        import asyncio

        from raftfs.config import FrontendConfig
        from raftfs.server.frontend import Frontend
        from raftfs_cli.process.serving import set_up_logging
        from raftfs_cli.process.workers import ProcessOptions, serve_in_workers

    if isinstance(config, Path):
        values = FrontendConfig.load(config)
    else:
        values = FrontendConfig.from_keys(config, InvalidRequest)
    set_up_logging(values.log_level, log_format, "frontend")
    _log_config_warnings(config_warnings.find_frontend_warnings(values))

    async def wait_forever(frontend: Frontend) -> None:
        logging.getLogger("raftfs.frontend").info(
            "frontend for nodes %s is listening on %s", ", ".join(values.nodes), frontend.url
        )
        await asyncio.Event().wait()

    workers = workers or values.workers
    process = ProcessOptions("frontend", values.listen, workers, log_format, exit_with_stdin, values.log_level)
    serve_in_workers(lambda: Frontend(values), wait_forever, process)


def _log_config_warnings(found: list[str]) -> None:
    for warning in found:
        logging.getLogger("raftfs").warning("configuration: %s", warning)
