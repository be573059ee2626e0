"""Loads the configuration and runs a server in this process, for ``node run`` and ``frontend run``. For a fast start,
this module avoids typer and imports only what the chosen server needs."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from raftfs_cli.process import config_warnings
from raftfs_cli.process.startup import importing_server, without_cryptography

if TYPE_CHECKING:
    from raftfs.server.frontend import Frontend


def run_node(config: Path, log_format: str = "plain", exit_with_stdin: bool = False) -> None:
    """Run a node until a signal arrives. Raises ConfigError, or the error that stopped the node."""
    with importing_server():
        from raftfs.settings import NodeSettings

        values = NodeSettings.load(config)
        with without_cryptography():
            from raftfs.server.node import Node, import_rest
        from raftfs_cli.process.serving import importing_later, serve, set_up_logging

    async def until_end(node: Node) -> None:
        async with importing_later(import_rest):
            await node.wait()

    set_up_logging(values.log_level, log_format, values.id)
    _warn(config_warnings.of_node(values))
    serve(Node(values), until_end, exit_with_stdin)


def run_frontend(given: Path | Mapping[str, Any], log_format: str = "plain", exit_with_stdin: bool = False) -> None:
    """Run a frontend from a file or FrontendConfig keys until a signal. Raises ConfigError and InvalidRequest."""
    with importing_server():
        import asyncio

        from raftfs.server.frontend import Frontend
        from raftfs.settings import FrontendSettings
        from raftfs_cli.process.serving import serve, set_up_logging

    if isinstance(given, Path):
        values = FrontendSettings.load(given)
    else:
        from raftfs.config import checked
        from raftfs.errors import InvalidRequest

        values = checked(FrontendSettings, given, InvalidRequest)
    set_up_logging(values.log_level, log_format, "frontend")
    _warn(config_warnings.of_frontend(values))

    async def until_told(frontend: Frontend) -> None:
        logging.getLogger("raftfs.frontend").info(
            "frontend for nodes %s is listening on %s", ", ".join(values.nodes), frontend.url
        )
        await asyncio.Event().wait()

    serve(Frontend(values), until_told, exit_with_stdin)


def _warn(found: list[str]) -> None:
    for mistake in found:
        logging.getLogger("raftfs").warning("configuration: %s", mistake)
