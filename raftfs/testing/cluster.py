"""LocalCluster: nodes and a frontend as real processes on loopback, for tests, demonstrations and development."""

import http.client
import json
import os
import shutil
import tempfile
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from signal import SIGCONT, SIGKILL, SIGTERM
from types import TracebackType
from typing import Any, Self

from raftfs.common.disk import remote_spellings
from raftfs.common.net.tls import client_context
from raftfs.common.net.tokens import make_s3_secret, read_or_create_token
from raftfs.common.redaction import redact_keywords
from raftfs.errors import AlreadyExists, ConfigError, RaftfsError, UpgradeUnfinished
from raftfs.testing.layout import FRONTEND, S3, ClusterLayout, format_dir_option, lock_cluster_directory
from raftfs.testing.ports import PORTS_PER_BLOCK, free_block, is_port_free
from raftfs.testing.processes import ParentExitPipe, Process, spawn, stop_processes
lazy from raftfs.client import Client

STOP_S_MAX = 15.0
"""A server that has not stopped after this time is killed."""

READY_S_MAX = 120.0
_REQUEST_S_MAX = 2.0
_S3_KEY_NAME = "dev"
_FREEZE_S_MAX = 30.0
_POLL_S = 0.03
_LOG_TAIL_LINES = 15


class ClusterError(RaftfsError):
    """A server of a local cluster did not start, or crashed. ``detail`` ends with the last lines of its log."""

    code = "cluster_error"
    title = "The local cluster does not work"


class LocalCluster:
    """A local cluster of ``nodes`` nodes and a frontend, which runs for the duration of a ``with`` block::

        with LocalCluster(nodes=3) as cluster:
            client = cluster.client()
            cluster.kill(cluster.leader())

    The servers are named "n1", "n2", ..., "frontend" and "s3". Without ``dir``, the cluster uses a temporary directory
    that is deleted afterwards. An existing directory keeps its data, and its settings apply to omitted arguments. The
    defaults for a new directory are 3 nodes on free ports, without TLS, access control or S3.

    With ``detach``, the servers keep running after this process exits; otherwise they exit with it, even if it is
    killed. ``tls`` enables TLS on all ports, with a new CA (see ``ca``). ``auth`` enables access control, and writes an
    administrator's token to the file ``token``. ``s3`` starts an S3 gateway and creates an access key for it.
    ``node_options`` are NodeConfig settings for all nodes, such as ``chunk_grace_s=1`` or ``times={"heartbeat_ms": 20,
    ...}``. The option ``providers`` is a list of dicts for ``[[auth.providers]]``, and enables access control.

    ``workers`` is the number of worker processes of the frontend, and of the gateway. It defaults to RAFTFS_WORKERS, or
    else to 1. With 0, the servers choose it from the available CPU cores, as they do in production.

    Another process can control the same cluster with ``LocalCluster.open(dir)``. This class is not thread-safe.
    """

    def __init__(
        self,
        nodes: int | None = None,
        dir: Path | str | None = None,
        port: int | None = None,
        *,
        detach: bool = False,
        tls: bool | None = None,
        auth: bool | None = None,
        s3: bool | None = None,
        workers: int | None = None,
        **node_options: Any,
    ) -> None:
        self._temporary = dir is None
        directory = remote_spellings.require_local_destination(
            tempfile.mkdtemp(prefix="raftfs-") if dir is None else dir
        )
        # Only a new cluster can change its ports, because they are part of the members' addresses.
        self._may_change_ports = not port and not ClusterLayout.exists(directory)
        self._layout = ClusterLayout.load_or_create(directory, nodes, port, node_options, tls, auth, s3, workers)
        self._exit_pipe: ParentExitPipe | None = None
        self._detach = detach
        self._grown_nodes = 0

    @classmethod
    def open(cls, dir: Path | str) -> Self:
        """Open the cluster in an existing directory, whether or not it is running. Servers started through this object
        keep running after this process exits."""
        cluster = cls.__new__(cls)
        cluster._temporary = False
        cluster._layout = ClusterLayout.load(Path(dir))
        cluster._may_change_ports = False
        cluster._exit_pipe = None
        cluster._detach = True
        cluster._grown_nodes = 0
        return cluster

    def __repr__(self) -> str:
        return f"LocalCluster({str(self.dir)!r}, nodes={len(self.nodes)}, url={self.url!r})"

    def __enter__(self) -> Self:
        try:
            self.up()
        except BaseException:
            self._stop_and_remove_temp_dir()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stop_and_remove_temp_dir()

    def _stop_and_remove_temp_dir(self) -> None:
        self.down()
        if self._temporary:
            shutil.rmtree(self.dir, ignore_errors=True)

    # Addresses and files

    @property
    def dir(self) -> Path:
        return self._layout.dir

    @property
    def url(self) -> str:
        """The URL of the frontend."""
        return self._layout.url

    @property
    def nodes(self) -> list[str]:
        """The names of the nodes: "n1", "n2", ..."""
        return self._layout.node_ids

    @property
    def servers(self) -> list[str]:
        """The names of all servers."""
        return self._layout.servers

    @property
    def node_urls(self) -> dict[str, str]:
        """The URL of each node's HTTP API, by name."""
        return {node: self._layout.node_url(node) for node in self._layout.node_ids}

    @property
    def ca(self) -> Path | None:
        """The cluster's CA certificate file, or None without TLS. The other certificates are in the same directory."""
        return self._layout.tls_dir / "ca.crt" if self._layout.tls else None

    @property
    def token(self) -> Path | None:
        """The file that holds an access token with all permissions, or None without access control."""
        return self._layout.token_file if self._layout.auth else None

    @property
    def environment(self) -> dict[str, str]:
        """The environment variables that point raftfs clients at this cluster."""
        found = {"RAFTFS_ENDPOINTS": self.url}
        if self.ca is not None:
            found["RAFTFS_CA"] = str(self.ca)
        if self.token is not None:
            found["RAFTFS_TOKEN"] = f"@{self.token}"
        return found

    @property
    def s3_environment(self) -> dict[str, str]:
        """The environment variables that point S3 clients at this cluster. Empty without an S3 gateway."""
        if not self._layout.s3:
            return {}
        found = {
            "AWS_ENDPOINT_URL": self._layout.s3_url,
            "AWS_ACCESS_KEY_ID": _S3_KEY_NAME,
            "AWS_SECRET_ACCESS_KEY": self._layout.s3_secret_file.read_text(),
            "AWS_REGION": "us-east-1",
        }
        return found if self.ca is None else {**found, "AWS_CA_BUNDLE": str(self.ca)}

    def url_of(self, name: str) -> str:
        own = {FRONTEND: self.url, S3: self._layout.s3_url}
        return own[name] if name in own else self._layout.node_url(name)

    def data_dir(self, node: str) -> Path:
        return self._layout.data_dir(node)

    def log_path(self, name: str) -> Path:
        return self._layout.log_file(name)

    def client(self, *endpoints: str, **options: Any) -> Client:
        """Return a client for the frontend, or for the given URLs. The caller must close it."""
        redact_keywords(options)
        if self.ca is not None:
            options = {"ca": self.ca, **options}
        if self.token is not None:
            options = {"token": f"@{self.token}", **options}
        return Client(list(endpoints) or [self.url], **options)

    # Starting and stopping

    def up(self) -> None:
        """Start all stopped servers, resume paused ones, and wait until the cluster is ready.

        Raises ConfigError if a port is in use or an option is invalid, and ClusterError if a server crashes or does not
        become ready.
        """
        with lock_cluster_directory(self.dir):
            if self._may_change_ports and not all(map(is_port_free, self._layout.ports())):
                self._layout = replace(self._layout, port=free_block())
            self._may_change_ports = False
            missing = [name for name in self.servers if self.process(name) is None]
            for name in missing:
                self._require_free_ports(name)
            self._layout.write()  # after the check, as a new cluster may still get another port
            for name in missing:
                self._spawn(name)
            for name in self.servers:
                if (process := self.process(name)) and process.stopped:
                    process.send(SIGCONT)
        self.wait_ready()
        if self._layout.s3 and not self._layout.s3_secret_file.exists():
            self._create_s3_key()

    def _create_s3_key(self, secret: str | None = None) -> None:
        """Create the S3 access key, or give it a new secret if the file of the old one was deleted. A new cluster
        starts with the oldest format, so retry until it supports S3 keys."""
        deadline = time.monotonic() + READY_S_MAX
        with self.client() as client:
            while True:
                try:
                    secret = client.admin.tokens.create(_S3_KEY_NAME, ["admin:/"], token=secret, s3=True)
                    break
                except AlreadyExists:
                    secret = secret or make_s3_secret()
                    client.admin.tokens.rotate(_S3_KEY_NAME, secret)
                    break
                except UpgradeUnfinished:
                    if time.monotonic() > deadline:
                        raise
                    time.sleep(_POLL_S)
        with open(os.open(self._layout.s3_secret_file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
            file.write(secret)

    def down(self) -> None:
        """Stop all servers with SIGTERM, followed by SIGKILL for those that do not exit in time. The data is kept."""
        with lock_cluster_directory(self.dir):
            names = self.servers
            stop_processes([process for name in names if (process := self.process(name))], STOP_S_MAX)
            for name in names:
                self._layout.pid_file(name).unlink(missing_ok=True)
        if self._exit_pipe:
            self._exit_pipe.close()
            self._exit_pipe = None

    def reset(self) -> None:
        """Delete all data, including history, tokens and settings, and start the cluster as a new one. The URLs,
        certificates, ``token`` and S3 key stay the same. Nodes that this object has added with ``grow`` are removed."""
        with lock_cluster_directory(self.dir):
            running = [process for name in self.servers if (process := self.process(name))]
            running += [worker for name in self.servers for worker in self._workers(name)]
            for process in running:
                process.send(SIGKILL)  # nothing needs to be saved
            if not all(process.wait_gone(STOP_S_MAX) for process in running):
                raise ClusterError(f"a server did not exit within {STOP_S_MAX:g} s after SIGKILL")
            for name in self.servers:
                self._layout.pid_file(name).unlink(missing_ok=True)
            for node in self.nodes:
                if self.data_dir(node).exists():
                    shutil.rmtree(self.data_dir(node))
            self._layout = replace(self._layout, nodes=self._layout.nodes - self._grown_nodes)
            self._grown_nodes = 0
        has_s3_key = self._layout.s3 and self._layout.s3_secret_file.exists()
        self.up()
        if has_s3_key:
            self._create_s3_key(self._layout.s3_secret_file.read_text())

    def start(self, name: str, *, wait: bool = True, program: Sequence[str] | None = None) -> None:
        """Start a server and wait until it is ready. Has no effect if it is already running. ``program`` is the command
        with which to run the server, for testing another release of raftfs."""
        with lock_cluster_directory(self.dir):
            self._layout.server_dir(name)
            if self.process(name) is None:
                self._layout.write()
                self._require_free_ports(name)
                self._spawn(name, program)
        if wait:
            self.wait_ready(name)

    def grow(self) -> str:
        """Start one more node with an empty data directory, and return its name. To make it a member, call
        ``Client.admin.cluster.add``."""
        with lock_cluster_directory(self.dir):
            self._layout = replace(self._layout, nodes=self._layout.nodes + 1)
            self._grown_nodes += 1
            self._layout.write()
        name = self._layout.node_ids[-1]
        self.start(name, wait=False)
        return name

    def peer(self, node: str) -> str:
        """Return the ``host:port`` of a node's peer port."""
        return self._layout.peer_address(node)

    def stop(self, name: str) -> None:
        """Stop a server with SIGTERM, and wait until it has exited."""
        self.kill(name, SIGTERM)

    def kill(self, name: str, signal: int = SIGKILL) -> None:
        """Send a signal to a server, SIGKILL by default. For SIGKILL and SIGTERM, wait until the process has exited.

        Raises ConfigError for an unknown name, and ClusterError if the server is not running or does not exit.
        """
        with lock_cluster_directory(self.dir):
            process = self._require_running_process(name)
            workers = self._workers(name)
            process.send(signal)
            if signal not in (SIGKILL, SIGTERM):
                return
            if not all(each.wait_gone(STOP_S_MAX) for each in (process, *workers)):
                raise ClusterError(
                    f"{name} (pid {process.pid}) did not exit within {STOP_S_MAX:g} s; kill it with SIGKILL"
                )
            self._layout.pid_file(name).unlink(missing_ok=True)

    def pause(self, name: str) -> None:
        """Freeze a server with SIGSTOP. It keeps its connections open but does not respond. Returns when all its
        threads and workers have stopped."""
        is_frozen = self._require_running_process(name).freeze(_FREEZE_S_MAX)
        if not is_frozen or not all(worker.freeze(_FREEZE_S_MAX) for worker in self._workers(name)):
            raise ClusterError(
                f"{name} has not stopped {_FREEZE_S_MAX:g} s after SIGSTOP: it may be blocked on disk I/O"
            )

    @contextmanager
    def killing_leaders(self, every_s: float) -> Iterator[list[str]]:
        """Kill and restart the leader every ``every_s`` seconds for the duration of the ``with`` block. Yields a list
        to which the name of each killed leader is appended."""
        killed: list[str] = []
        over = threading.Event()

        def kill() -> None:
            while not over.wait(every_s):
                killed.append(self.leader())
                self.kill(killed[-1])
                self.start(killed[-1])

        with ThreadPoolExecutor(1) as pool:
            done = pool.submit(kill)
            try:
                yield killed
            finally:
                over.set()
            done.result()

    def resume(self, name: str) -> None:
        """Resume a paused server with SIGCONT."""
        self._require_running_process(name).send(SIGCONT)

    def _require_free_ports(self, name: str) -> None:
        config = self._layout
        addresses = [self.url_of(name), *([config.peer_address(name)] if name in self.nodes else [])]
        for port in (int(address.rsplit(":", 1)[1]) for address in addresses):
            if not is_port_free(port):
                other = "start a new cluster in another directory"
                if not ClusterLayout.exists(self.dir):
                    other = (
                        f"choose a base port other than {config.port} (a cluster uses {PORTS_PER_BLOCK} consecutive "
                        "ports)"
                    )
                raise ConfigError(
                    f"port {port}, needed for {name}, is in use by {ClusterLayout.describe_port_owner(port)}; or "
                    f"{other}"
                )

    def _spawn(self, name: str, program: Sequence[str] | None = None) -> None:
        if not self._detach and self._exit_pipe is None:
            self._exit_pipe = ParentExitPipe()
        kind = "frontend" if name == FRONTEND else "node"
        arguments = [kind, "run", "--config", str(self._layout.config_file(name))]
        if name == S3:
            arguments = self._layout.s3_arguments()
        elif kind == "node" and self._layout.s3 and program is None:
            # Not in the configuration file, which an older release must still be able to read.
            arguments += ["--s3-url", self._layout.s3_url]
        log = self._layout.log_file(name)
        variables = self._layout.worker_environment()
        if name == S3:  # not an option, which an older release would reject
            variables["RAFTFS_NODE_DATA_DIR"] = str(self._layout.data_dir("n1"))
        process = spawn(arguments, log=log, exit_pipe=self._exit_pipe, program=program, variables=variables)
        process.save(self._layout.pid_file(name))

    # Status

    def process(self, name: str) -> Process | None:
        """Return the process of a server, or None if it is not running."""
        process = Process.load(self._layout.pid_file(name))
        return process if process and process.alive else None

    def _require_running_process(self, name: str) -> Process:
        process = self.process(name)
        if process is None:
            raise ClusterError(
                f"{name} is not running; start it with `raftfs dev start {name} {format_dir_option(self.dir)}`"
            )
        return process

    def _is_expected_to_be_running(self, name: str) -> bool:
        process = Process.load(self._layout.pid_file(name))
        return process is not None and not process.stopped

    def pid(self, name: str) -> int | None:
        process = self.process(name)
        return process.pid if process else None

    def worker_pids(self, name: str) -> list[int]:
        """Return the PIDs of a server's workers, or an empty list if it is a single process or not running."""
        return [worker.pid for worker in self._workers(name)]

    def _workers(self, name: str) -> list[Process]:
        process = self.process(name)
        if process is None or name in self.nodes:
            return []
        return process.children()

    def rss_bytes(self, name: str) -> int:
        """Return the resident memory of a server and its workers in bytes, counting shared pages once per process.
        Raises ClusterError if it is not running."""
        return sum(each.rss_bytes() for each in (self._require_running_process(name), *self._workers(name)))

    def log_tail(self, name: str, lines: int = _LOG_TAIL_LINES) -> str:
        """Return the last lines of a server's log (its standard output and error); empty if there is none yet."""
        try:
            text = self._layout.log_file(name).read_text(encoding="utf-8", errors="replace")
        except FileNotFoundError:
            return ""
        return "\n".join(text.splitlines()[-lines:])

    def leader(self, timeout_s: float = READY_S_MAX) -> str:
        """Return the name of the leader; wait for one if necessary. Raises ClusterError if there is none after
        ``timeout_s``."""
        deadline = time.monotonic() + timeout_s
        while (leader := self._query_leader_and_roles()[0]) is None:
            if time.monotonic() > deadline:
                raise ClusterError(
                    f"no leader after {timeout_s:g} s; see `raftfs dev logs {format_dir_option(self.dir)}`"
                )
            time.sleep(_POLL_S)
        return leader

    def status(self) -> dict[str, Any]:
        """Return the state of all servers, as printed by ``raftfs dev status --json``.

        ``pid`` is None for a server that is not running, and ``role`` is None for a node that does not respond.
        """
        leader, roles = self._query_leader_and_roles()
        nodes = [
            {
                "id": node,
                "pid": self.pid(node),
                "url": self._layout.node_url(node),
                "peer": self._layout.peer_address(node),
                "data_dir": str(self._layout.data_dir(node)),
                "role": "leader" if node == leader else roles.get(node),
            }
            for node in self.nodes
        ]
        frontend = {"url": self.url, "pid": self.pid(FRONTEND)}
        ca, token = (None if path is None else str(path) for path in (self.ca, self.token))
        s3 = {"url": self.url_of(S3), "pid": self.pid(S3)} if self._layout.s3 else None
        return {"frontend": frontend, "s3": s3, "nodes": nodes, "dir": str(self.dir), "ca": ca, "token": token}

    def _query_leader_and_roles(self) -> tuple[str | None, dict[str, str | None]]:
        """Return the running node that leads in the highest term, and the role of each node that responds."""
        running = [node for node in self.nodes if (process := self.process(node)) and not process.stopped]
        with ThreadPoolExecutor(max_workers=max(1, len(running))) as pool:
            statuses = dict(zip(running, pool.map(self._query_status, running), strict=True))
        leader, newest = None, -1
        roles: dict[str, str | None] = {}
        for node, status in statuses.items():
            if status is None:
                continue
            own = [member["role"] for member in status["members"] if member["id"] == node]
            roles[node] = own[0] if own and own[0] != "leader" else "follower"
            if own == ["leader"] and status["term"] > newest:
                leader, newest = node, status["term"]
        return leader, roles

    def _query_status(self, node: str) -> dict[str, Any] | None:
        status, body = _http_get(self._layout.node_url(node) + "/v1/cluster", self.ca, self.token)
        if status != 200:
            return None
        view: dict[str, Any] = json.loads(body)
        return view

    def wait_ready(self, *names: str, timeout_s: float = READY_S_MAX) -> None:
        """Wait until the named servers report on /readyz that they are ready.

        By default, wait for all servers except those that were stopped, killed or paused. Raises ClusterError, with the
        last lines of the log, if a server crashes or is not ready after ``timeout_s``.
        """
        waiting = list(names) or [name for name in self.servers if self._is_expected_to_be_running(name)]
        if not waiting:
            raise ClusterError("no server of this cluster is running: start it with `up`, or in a `with` block")
        deadline = time.monotonic() + timeout_s
        while waiting:
            name = waiting[0]
            if self.process(name) is None:
                raise ClusterError(
                    f"{name} exited during startup; last lines of {self.log_path(name)}:\n{self.log_tail(name)}"
                )
            status, body = _http_get(self.url_of(name) + "/readyz?verbose", self.ca)
            if status == 200:
                waiting.pop(0)
                continue
            if time.monotonic() > deadline:
                reason = body.strip() or "it does not respond"
                raise ClusterError(
                    f"{name} is not ready after {timeout_s:g} s: {reason}\nlast lines of "
                    f"{self.log_path(name)}:\n{self.log_tail(name)}"
                )
            time.sleep(_POLL_S)


def _http_get(url: str, ca: Path | None, token: Path | None = None) -> tuple[int, str]:
    """Return the status and body of a GET request, or (0, "") if there is no response."""
    handlers: list[urllib.request.BaseHandler] = [urllib.request.ProxyHandler({})]
    if ca is not None:
        handlers.append(urllib.request.HTTPSHandler(context=client_context(ca)))
    request = urllib.request.Request(url)
    if token is not None:
        request.add_header("Authorization", f"Bearer {read_or_create_token(token)}")
    try:
        with urllib.request.build_opener(*handlers).open(request, timeout=_REQUEST_S_MAX) as response:
            return response.status, response.read().decode("utf-8", "replace")
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode("utf-8", "replace")
    except OSError, http.client.HTTPException:
        return 0, ""
