"""Lets the program that the reloader of Flask or Django runs use the reloader's node.

A reloader runs the whole program again in a child process, which enters the same block. That child inherits the node's
request socket, and then behaves like a fork. No other child does so, because it might outlive the node, as the new main
process of gunicorn does after SIGUSR2.
"""

import hashlib
import os
from typing import Final

import msgspec

from raftfs.config import NodeConfig
from raftfs.embedded.supervisor import NodeProcess
from raftfs.errors import ConfigError, RaftfsError, Unavailable

_RELOADER_VARIABLES: Final = ("WERKZEUG_RUN_MAIN", "RUN_MAIN")
_FAILURE_POLL_S: Final = 0.5


class _Offer(msgspec.Struct):
    """Describes a running node to the application's children, in an environment variable."""

    application_pid: int
    url: str
    config_digest: str
    socket_fd: int
    socket_inode: int


def choose_process(config: NodeConfig, probe_delay_s: float) -> NodeProcess:
    """Return the reloader's node if that uses the same data directory, and otherwise a new one."""
    offer = _find_offer(config)
    if offer is None:
        return _OfferedProcess(config, probe_delay_s)
    if offer.config_digest != _config_digest(config):
        raise ConfigError(f"the configuration of node {config.id} has changed; restart the development server")
    return _InheritedProcess(config, probe_delay_s, offer)


class _OfferedProcess(NodeProcess):
    """The application's own node. It is always offered, because a reloader only starts inside the block."""

    _variable: str | None = None

    def start(self) -> None:
        super().start()
        self._requests.set_inheritable(True)
        fd = self._requests.fileno()
        offer = _Offer(os.getpid(), self.url, _config_digest(self._config), fd, os.fstat(fd).st_ino)
        self._variable = _variable_name(self._config)
        os.environ[self._variable] = msgspec.json.encode(offer).decode()

    def stop(self) -> None:
        if self._variable is not None:
            os.environ.pop(self._variable, None)
        super().stop()


class _InheritedProcess(NodeProcess):
    """The reloader's node, which this process neither starts nor stops."""

    def __init__(self, config: NodeConfig, probe_delay_s: float, offer: _Offer) -> None:
        super().__init__(config, probe_delay_s)
        self.url = offer.url
        self._application_pid = offer.application_pid
        os.dup2(offer.socket_fd, self._requests.fileno(), inheritable=False)

    def start(self) -> None:
        self._child_channel.close()
        self._child_requests.close()

    def stop(self) -> None:
        self._exited.set()
        super().stop()

    def wait(self) -> None:
        while not self._exited.wait(_FAILURE_POLL_S):
            try:
                role = self.status().role
            except Unavailable:  # the machine may only be overloaded
                continue
            if role == "stopped" and not self._exited.is_set():
                raise RaftfsError(f"node {self._config.id} has stopped; restart the development server")


def _find_offer(config: NodeConfig) -> _Offer | None:
    if not any(os.environ.get(name) == "true" for name in _RELOADER_VARIABLES):
        return None
    text = os.environ.get(_variable_name(config))
    if text is None:
        return None
    offer = msgspec.json.decode(text, type=_Offer)
    if offer.application_pid != os.getppid():
        return None
    try:
        inode = os.fstat(offer.socket_fd).st_ino
    except OSError:  # the parent has not passed its descriptors on
        return None
    return offer if inode == offer.socket_inode else None


def _variable_name(config: NodeConfig) -> str:
    return f"_RAFTFS_NODE_{_digest(os.path.realpath(config.data_dir))}"


def _config_digest(config: NodeConfig) -> str:
    return _digest(repr(config.model_dump(include=set(NodeConfig.model_fields))))


def _digest(text: str) -> str:
    return hashlib.sha256(os.fsencode(text)).hexdigest()[:16]
