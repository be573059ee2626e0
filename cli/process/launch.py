"""Loads the configuration and runs a server in this process, for ``node run`` and ``frontend run``. For a fast start,
this module avoids typer and imports only what the chosen server needs."""

import logging
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final
lazy import asyncio

from raftfs import config_warnings
from raftfs.errors import InvalidRequest
from raftfs_cli.process.startup import gc_paused
lazy from raftfs.server.node import Node
lazy from raftfs_cli.process.saved_config import keep_or_adopt, wait_until_safe_to_restart

_SAVED_CONFIG_VARIABLE: Final = "RAFTFS_SAVED_CONFIG"


def run_node(
    config: Path,
    log_format: str = "plain",
    exit_with_stdin: bool = False,
    node_id: str | None = None,
    s3_url: str | None = None,
) -> None:
    """Run a node until a signal arrives. Raises ConfigError, or the error that stopped the node."""
    with gc_paused():
        from raftfs.config import NodeConfig
        from raftfs.server.node import Node
        from raftfs_cli.process.serving import serve, set_up_logging

        kept = None
        if saved := os.environ.get(_SAVED_CONFIG_VARIABLE):
            kept = keep_or_adopt(config, Path(saved), node_id)
        values = kept or NodeConfig.load(config, id=node_id, s3_url=s3_url)

    set_up_logging(values.log_level, log_format, values.id)
    _log_config_warnings(config_warnings.find_node_warnings(values))
    if kept is None:
        serve(Node(values), Node.wait, exit_with_stdin)
    else:
        message = "keeping the previous configuration in %s until all other members are ready; %s has changed"
        logging.getLogger("raftfs").warning(message, saved, config)
        serve(Node(values), _run_until_config_can_change, exit_with_stdin)


async def _run_until_config_can_change(node: Node) -> None:
    """Return, so that the service manager restarts the node with the new configuration, once that is safe."""
    tasks = [asyncio.create_task(node.wait()), asyncio.create_task(wait_until_safe_to_restart(node.config))]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()  # raises the error that stopped the node
    finally:
        for task in tasks:
            task.cancel()
    logging.getLogger("raftfs").warning("all other members are ready: exiting to restart with the new configuration")


def run_frontend(
    config: Path | Mapping[str, Any], log_format: str = "plain", exit_with_stdin: bool = False, workers: int = 0
) -> None:
    """Run a frontend until a signal arrives. ``config`` is a file or the fields of a ``FrontendConfig``. ``workers``
    overrides its key, unless it is 0. Raises ConfigError and InvalidRequest."""
    with gc_paused():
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
