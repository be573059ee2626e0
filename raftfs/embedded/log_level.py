"""Applies a node's ``log_level`` to the loggers of the application, whose handlers receive the node's records."""

import logging
from contextlib import ExitStack
from typing import Final

from raftfs.config import NodeConfig

log = logging.getLogger(__name__)

_NODE_LOGGERS: Final = ("raftfs.server", "raftfs.common")  # not the client's, and not the audit log


def apply_log_level(config: NodeConfig, undo: ExitStack) -> None:
    """Set the levels until ``undo`` is closed. If the configuration omits the key, the application's levels apply."""
    if "log_level" not in config.model_fields_set:
        return
    loggers = [logging.getLogger(name) for name in _NODE_LOGGERS]
    for logger in loggers:
        undo.callback(logger.setLevel, logger.level)
        logger.setLevel(config.log_level)
    if all(logger.level < logging.WARNING and not logger.hasHandlers() for logger in loggers):
        message = "configuration: log_level %s has no effect without a log handler; call logging.basicConfig()"
        log.warning(message, config.log_level)
