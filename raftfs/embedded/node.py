"""``Node``, which gives both ways to run an embedded node one interface."""

import asyncio
import logging
import math
import os
import time
from collections.abc import Coroutine, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, Final, TypedDict, Unpack, cast, overload

from raftfs import limits
from raftfs.client import AsyncClient, Client
from raftfs.client.connections import Connection
from raftfs.client.options import StrPath
from raftfs.common.net.addresses import in_the_clear
from raftfs.common.redaction import redact_keywords
from raftfs.config import NodeConfig
from raftfs.config_warnings import find_node_warnings
from raftfs.embedded.log_level import apply_log_level
from raftfs.embedded.reloaders import choose_process
from raftfs.embedded.supervisor import NodeProcess
from raftfs.errors import ConfigError, DeadlineExceeded, Unavailable
from raftfs.server.node_status import NodeStatus
lazy from raftfs.embedded.in_process import InProcessNode
lazy from raftfs.server.service.service import Service

log = logging.getLogger(__name__)

_READY_POLL_S: Final = 0.05
_OPERATOR_NEEDED_AFTER_S: Final = 5.0  # several handshakes, because a peer may not have the newest membership yet


class ClientOptions(TypedDict, total=False):
    """The keyword arguments of ``Client``, except for those that select the cluster."""

    deadline_s: float
    attempt_s: float
    connect_s: float
    ca: StrPath | None
    cert: StrPath | None
    key: StrPath | None
    token: str | None
    direct: bool
    jwt: str | None


class Node[C = Client | AsyncClient]:
    """Runs a node for the duration of a block: ``with Node("node.toml") as node, node.client() as fs: ...``.

    ``config`` is the path of the file that ``raftfs node run`` reads, or a ``NodeConfig``. The file is read at once,
    which raises ConfigError if it is invalid. ``id`` overrides its key of that name, so that members can share a file.

    ``with`` runs it in a child process, which the application cannot stall, and which never outlives the application.
    ``async with`` runs it on the current event loop; ``wait`` and ``wait_ready`` must then be awaited.

    Entering the block raises ConfigError (invalid configuration or data directory), CorruptData (corruption on disk;
    the message names the file), DataTooNew or DataTooOld (this release does not support the data format), or OSError (a
    port cannot be bound). It does not wait for the other members.

    If loading the data takes longer than ``probe_delay_s``, the node responds to ``/livez`` meanwhile, and rejects all
    other requests as unavailable.
    """

    def __init__(
        self,
        config: NodeConfig | StrPath,
        *,
        id: str | None = None,
        probe_delay_s: float = limits.LOADING_LISTEN_DELAY_S,
    ) -> None:
        if not isinstance(probe_delay_s, int | float):
            raise TypeError(f"probe_delay_s must be a number of seconds, not {type(probe_delay_s).__name__}")
        config = _load_config(config, id)
        self.config: NodeConfig = config
        self._probe_delay_s = probe_delay_s
        self._ca = None if config.client_tls is None else os.path.abspath(config.client_tls.ca)
        self._run: NodeProcess | InProcessNode | None = None  # the current or last one
        self._is_entered = False
        self._owner_pid: int | None = None
        self._on_exit = ExitStack()

    def __repr__(self) -> str:
        return f"<Node {self.config.id} of {self.config.cluster_id}, {self.url}>"

    def __enter__(self) -> Node[Client]:
        with self._starting():
            self._run = choose_process(self.config, self._probe_delay_s)
            self._run.start()
        return cast("Node[Client]", self)

    def __exit__(self, *_: object) -> None:
        assert isinstance(self._run, NodeProcess)
        with self._on_exit:
            self._run.stop()

    async def __aenter__(self) -> Node[AsyncClient]:
        with self._starting():
            self._run = InProcessNode(self.config, self._probe_delay_s)
            await self._run.start()
        return cast("Node[AsyncClient]", self)

    async def __aexit__(self, *_: object) -> None:
        with self._on_exit:
            if self._on_loop is not None:
                await self._on_loop.stop()

    @property
    def url(self) -> str:
        """URL of the HTTP API."""
        return "" if self._run is None else self._run.url

    @property
    def loading(self) -> bool:
        """True while the node is loading its data and not serving requests: at startup, and after it has fetched a
        state snapshot."""
        return self._run is not None and self._run.loading

    @property
    def service(self) -> Service:
        if self._on_loop is None:
            raise AttributeError("only a node in an `async with` block has its service in this process")
        return self._on_loop.service

    @overload
    def client(self: Node[AsyncClient], **options: Unpack[ClientOptions]) -> AsyncClient: ...  # type: ignore[overload-overlap]

    @overload
    def client(self, **options: Unpack[ClientOptions]) -> Client: ...

    def client(self, **options: Unpack[ClientOptions]) -> Client | AsyncClient:
        """Return a new client that knows the members and the CA, and fails over. It is an ``AsyncClient`` if this
        process entered the node with ``async with``, and otherwise a ``Client``. The node need not have been entered.

        ``options`` are the keyword arguments of ``Client``, such as ``token``. The client uses neither the node's
        certificate nor credentials from the environment. Type checkers infer ``AsyncClient`` only for the target of
        ``async with ... as``; elsewhere, use ``async_client``.
        """
        redact_keywords(cast("dict[str, Any]", options))
        if self._on_loop is not None:
            return self.async_client(**options)
        return Client(None, connection=self._connection(), **options)

    def async_client(self, **options: Unpack[ClientOptions]) -> AsyncClient:
        """Like ``client``, but always return an ``AsyncClient``."""
        redact_keywords(cast("dict[str, Any]", options))
        return AsyncClient(None, connection=self._connection(), **options)

    def status(self) -> NodeStatus:
        """Return the node's role, the leader, and whether the node is ready. Does not contact other members. Raises
        Unavailable if the node's process does not respond within 5 seconds."""
        if self._run is None:
            return NodeStatus.inactive(self.config, "stopped", "this process has not started the node")
        return self._run.status()

    def describe(self) -> str:
        """Return a one-line status: the node's id, its role, and the current leader."""
        status = self.status()
        if self._run is None or status.role == "stopped":
            return status.summarize(self.config)
        return self._run.describe()

    def reload(self) -> None:
        """Reload the certificate files for new connections. If they are invalid, the previous ones remain in use."""
        if self._run is not None:
            self._run.reload()

    @overload
    def wait(self: Node[AsyncClient]) -> Coroutine[Any, Any, None]: ...

    @overload
    def wait(self: Node[Client]) -> None: ...

    @overload
    def wait(self) -> Any: ...

    def wait(self) -> Any:
        """Wait until the node fails, and raise the error that stopped it. Return if another thread or task leaves the
        block. Cancelling or interrupting this call does not stop the node."""
        if self._run is None or not self._is_owner:
            raise RuntimeError("only the process that has entered the node's block can wait for it")
        return self._run.wait()

    @overload
    def wait_ready(self: Node[AsyncClient], timeout: float | None = None) -> Coroutine[Any, Any, NodeStatus]: ...

    @overload
    def wait_ready(self: Node[Client], timeout: float | None = None) -> NodeStatus: ...

    @overload
    def wait_ready(self, timeout: float | None = None) -> Any: ...

    def wait_ready(self, timeout: float | None = None) -> Any:
        """Wait until the cluster has a quorum and this node serves requests, and return the ``NodeStatus``.

        Raises DeadlineExceeded, with the reason, after ``timeout`` seconds; None waits indefinitely. Raises ConfigError
        with the remedy if only an operator can help, for example because the node was removed, has moved, or has lost
        its data. The node keeps running, so you can call this again. A new member waits for ``raftfs cluster add``.
        Raises Unavailable if the node has stopped or failed.
        """
        if not isinstance(timeout, int | float | None):
            raise TypeError(f"timeout must be a number of seconds or None, not {type(timeout).__name__}")
        deadline_s = math.inf if timeout is None else time.monotonic() + timeout
        if self._on_loop is not None:
            return self._wait_ready_on_loop(deadline_s)
        statuses = self._poll_readiness(deadline_s)
        while not (status := next(statuses)).ready:
            time.sleep(_READY_POLL_S)
        return status

    async def _wait_ready_on_loop(self, deadline_s: float) -> NodeStatus:
        statuses = self._poll_readiness(deadline_s)
        while True:
            if (status := next(statuses)).ready:
                return status
            await asyncio.sleep(_READY_POLL_S)

    def _poll_readiness(self, deadline_s: float) -> Iterator[NodeStatus]:
        """Yield the current status for as long as waiting is useful, and then raise the error of ``wait_ready``."""
        give_up_s = math.inf
        while True:
            try:
                status = self.status()
            except Unavailable as error:  # the machine may only be overloaded
                status = NodeStatus.inactive(self.config, "loading", error.detail)
            now_s = time.monotonic()
            give_up_s = min(give_up_s, now_s + _OPERATOR_NEEDED_AFTER_S) if status.needs_operator else math.inf
            detail = f"node {status.id} is not ready: {status.reason}"
            if status.role == "removed" or now_s >= give_up_s:
                raise ConfigError(detail)
            if status.role == "stopped":
                raise Unavailable(detail)
            if now_s >= deadline_s and not status.ready:
                raise DeadlineExceeded(detail)
            yield status

    @property
    def _is_owner(self) -> bool:
        return os.getpid() == self._owner_pid

    @property
    def _on_loop(self) -> InProcessNode | None:
        """The node that this process has entered with ``async with``."""
        if isinstance(self._run, NodeProcess) or not self._is_owner:
            return None
        return self._run

    @contextmanager
    def _starting(self) -> Iterator[None]:
        if self._is_entered:
            raise ConfigError(f"node {self.config.id} is already running; leave its block before you enter it again")
        self._is_entered = True
        self._owner_pid = os.getpid()
        self._on_exit.callback(setattr, self, "_is_entered", False)
        try:
            apply_log_level(self.config, self._on_exit)
            for warning in find_node_warnings(self.config):
                log.warning("configuration: %s", warning)
            yield
        except BaseException:
            self._on_exit.close()
            self._run = None
            raise

    def _connection(self) -> Connection:
        """Return the members' URLs and the CA. A connection with a name takes no credentials from the environment."""
        members = {member.id: member.url for member in self.config.members}
        with suppress(Unavailable):
            members = dict(self.status().members)
        own_url = members.pop(self.config.id, None)
        urls = list(members.values())
        if own_url is not None and own_url.startswith("https://"):  # some members may not have switched to TLS yet
            urls = [url for url in urls if not in_the_clear(url)]
        if own_url is not None:
            has_assigned_port = self.url and own_url.endswith(":0")
            urls.insert(0, self.url if has_assigned_port else own_url)
        return Connection(f"embedded:{self.config.cluster_id}", tuple(urls), ca=self._ca)


def _load_config(config: object, node_id: str | None) -> NodeConfig:
    if isinstance(config, str | os.PathLike):
        return NodeConfig.load(config, id=node_id)
    if not isinstance(config, NodeConfig):
        raise TypeError(f"config must be the path of a TOML file or a NodeConfig, not {type(config).__name__}")
    return config if node_id is None else config.model_copy(update={"id": node_id})
