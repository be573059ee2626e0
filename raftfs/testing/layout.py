"""The files and ports of a local cluster, which any process can derive from the cluster's directory.

    DIR/cluster.json        the cluster's settings (class ClusterLayout)
    DIR/frontend/           raftfs.toml, log, pid
    DIR/n1/ n2/ ...         raftfs.toml, log, pid, and data/ (the node's data directory)
    DIR/s3/                 log, pid, and key (the secret access key for S3 clients)

The frontend listens on port P, the nodes' HTTP APIs on P+1, P+2, ..., S3 on P+10, and peers on P+11, P+12, ...
"""

import fcntl
import json
import os
import secrets
import shlex
import textwrap
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

import psutil
import tomli_w

from raftfs.common.net.tokens import digest_of, read_or_create_token
from raftfs.common.wording import plural
from raftfs.common.workers import WORKERS_VARIABLE
from raftfs.errors import ConfigError, NotFound
from raftfs.limits import WORKERS_MAX
from raftfs.testing.ports import HOST, PORTS_PER_BLOCK, free_block
lazy from raftfs.common.net import certificates
lazy from raftfs.config import FrontendConfig, NodeConfig

NODES_MAX = 9
FRONTEND = "frontend"
S3 = "s3"
_PEER_PORT_OFFSET = 10
_COMMAND_CHARS_MAX = 80
_RESERVE_BYTES = 16 * 1024 * 1024  # per node; small, because the nodes share a disk with everything else


class NoCluster(NotFound):
    code = "no_cluster"
    title = "There is no local cluster in this directory"


@dataclass(frozen=True)
class ClusterLayout:
    """The settings of a local cluster, and the locations of its files and ports.

    ``options`` are NodeConfig settings for all nodes. ``tls`` enables TLS on all ports, with the cluster's own CA.
    ``auth`` enables access control, with an administrator's token in the file ``token``. ``s3`` adds an S3 gateway.
    ``workers`` is described in ``LocalCluster``.
    """

    dir: Path
    nodes: int
    port: int
    cluster_id: str = field(default_factory=lambda: f"dev-{secrets.token_hex(4)}")
    options: dict[str, Any] = field(default_factory=dict)
    tls: bool = False
    auth: bool = False
    s3: bool = False
    workers: int | None = None

    def __post_init__(self) -> None:
        if not 1 <= self.nodes <= NODES_MAX:
            raise ConfigError(f"a local cluster has 1 to {NODES_MAX} nodes, not {self.nodes}")
        if not 0 <= (self.workers or 0) <= WORKERS_MAX:
            raise ConfigError(f"a server has 1 to {WORKERS_MAX} workers, not {self.workers}")
        if not 0 < self.port < 65_536 - PORTS_PER_BLOCK:
            raise ConfigError(
                f"port {self.port} is out of range: the cluster needs {PORTS_PER_BLOCK} consecutive ports below 65536"
            )

    @property
    def node_ids(self) -> list[str]:
        return [f"n{number}" for number in range(1, self.nodes + 1)]

    @property
    def servers(self) -> list[str]:
        """The names of all servers, in the order in which they are started."""
        return [*self.node_ids, FRONTEND, *([S3] if self.s3 else [])]

    @property
    def _scheme(self) -> str:
        return "https" if self.tls else "http"

    @property
    def tls_dir(self) -> Path:
        """The directory with the certificates, which are named ``ca``, ``n1``, ..., ``frontend``."""
        return self.dir / "tls"

    @property
    def token_file(self) -> Path:
        return self.dir / "token"

    @property
    def url(self) -> str:
        return f"{self._scheme}://{HOST}:{self.port}"

    @property
    def s3_address(self) -> str:
        return f"{HOST}:{self.port + _PEER_PORT_OFFSET}"

    @property
    def s3_url(self) -> str:
        return f"{self._scheme}://{self.s3_address}"

    @property
    def s3_secret_file(self) -> Path:
        return self.dir / S3 / "key"

    def node_url(self, node: str) -> str:
        return f"{self._scheme}://{HOST}:{self.port + self._node_number(node)}"

    def peer_address(self, node: str) -> str:
        return f"{HOST}:{self.port + _PEER_PORT_OFFSET + self._node_number(node)}"

    def server_dir(self, name: str) -> Path:
        """Return the directory of a server. Raise ConfigError for an unknown name."""
        if name not in self.servers:
            self._node_number(name)
        return self.dir / name

    def data_dir(self, node: str) -> Path:
        return self.server_dir(node) / "data"

    def config_file(self, name: str) -> Path:
        return self.server_dir(name) / "raftfs.toml"

    def log_file(self, name: str) -> Path:
        return self.server_dir(name) / "log"

    def pid_file(self, name: str) -> Path:
        return self.server_dir(name) / "pid"

    def _node_number(self, node: str) -> int:
        try:
            return self.node_ids.index(node) + 1
        except ValueError:
            known = ", ".join(self.servers)
            raise ConfigError(f"there is no {node!r} in this cluster; it has {known}") from None

    def ports(self) -> list[int]:
        bases = (self.port, self.port + _PEER_PORT_OFFSET)
        return [*bases, *(base + number for base in bases for number in range(1, self.nodes + 1))]

    def write(self) -> None:
        """Write cluster.json and all configuration files. Raise ConfigError for options that NodeConfig rejects."""
        self.dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        if self.tls:
            self._write_certificates()
        members = [{"id": node, "peer": self.peer_address(node), "url": self.node_url(node)} for node in self.node_ids]
        for node in self.node_ids:
            values: dict[str, Any] = {"id": node, "cluster_id": self.cluster_id, "data_dir": str(self.data_dir(node))}
            values |= {"reserve_bytes": _RESERVE_BYTES, **self.options}
            values.pop("providers", None)  # belongs in [auth]
            self._write_config(
                node, {**values, **self._node_tls_config(node), **self._auth_config(), "members": members}
            )
            NodeConfig.load(self.config_file(node))
        if self.s3:
            self.server_dir(S3).mkdir(mode=0o700, exist_ok=True)
        common = {key: value for key, value in self.options.items() if key in FrontendConfig.model_fields}
        nodes = [member["url"] for member in members]
        values = {**common, "listen": f"{HOST}:{self.port}", "nodes": nodes, **self._frontend_tls_config()}
        self._write_config(FRONTEND, values)
        FrontendConfig.load(self.config_file(FRONTEND))
        values = asdict(self) | {"version": 1}
        del values["dir"]  # the directory may be moved
        if self.workers is None:
            del values["workers"]  # which older releases reject
        _manifest_path(self.dir).write_text(json.dumps(values, indent=2) + "\n", encoding="utf-8")

    def _write_certificates(self) -> None:
        tls_dir = self.tls_dir
        if not (tls_dir / "ca.crt").exists():
            certificates.make_ca(tls_dir, subject=f"raftfs {self.cluster_id}")
        for name in self.servers:
            if not (tls_dir / f"{name}.crt").exists():
                certificates.issue(tls_dir, name, hosts=[HOST, "localhost"])

    def _cert_and_key_paths(self, name: str) -> dict[str, str]:
        tls_dir = self.tls_dir
        return {"cert": str(tls_dir / f"{name}.crt"), "key": str(tls_dir / f"{name}.key")}

    def s3_arguments(self) -> list[str]:
        """Return the ``raftfs`` arguments that run the S3 gateway."""
        found = ["s3", "run", "--listen", self.s3_address, "--endpoint", self.url]
        if self.tls:
            own = self._cert_and_key_paths(S3)
            found += ["--tls-cert", own["cert"], "--tls-key", own["key"], "--ca", str(self.tls_dir / "ca.crt")]
        return [*found, "--token", f"@{self.token_file}"] if self.auth else found

    def worker_environment(self) -> dict[str, str]:
        """Return the variable that sets the number of workers. Unlike an option, older releases ignore it."""
        default = 1 if self.workers is None else 0
        return {WORKERS_VARIABLE: str(self.workers or os.environ.get(WORKERS_VARIABLE) or default)}

    def _node_tls_config(self, node: str) -> dict[str, Any]:
        if not self.tls:
            return {}
        files = {**self._cert_and_key_paths(node), "ca": str(self.tls_dir / "ca.crt")}
        return {"peer_tls": files, "client_tls": files}

    def _frontend_tls_config(self) -> dict[str, Any]:
        if not self.tls:
            return {}
        own, ca = self._cert_and_key_paths(FRONTEND), {"ca": str(self.tls_dir / "ca.crt")}
        return {"tls": own | (ca if self.auth else {}), "nodes_tls": own | ca}

    def _auth_config(self) -> dict[str, Any]:
        if not self.auth:
            return {}
        digest = digest_of(read_or_create_token(self.token_file))
        if digest is None:
            raise ConfigError(
                f"{self.token_file} no longer contains a token: delete the file, and a new token will be created"
            )
        providers = {"providers": self.options["providers"]} if self.options.get("providers") else {}
        return {"auth": {"root_tokens": [digest.hex()], "frontends": [FRONTEND], **providers}}

    def _write_config(self, name: str, values: dict[str, Any]) -> None:
        self.server_dir(name).mkdir(mode=0o700, exist_ok=True)
        new = self.server_dir(name) / "raftfs.toml.new"
        new.write_text(tomli_w.dumps(values), encoding="utf-8")
        new.replace(self.config_file(name))  # atomically, because a starting server may be reading it

    @staticmethod
    def describe_port_owner(port: int) -> str:
        """Return a message for users that names the program using a port and says how to stop it."""
        with suppress(psutil.Error):  # it has exited, or belongs to another user
            for found in psutil.net_connections("tcp"):
                if found.pid is None or not found.laddr or found.laddr.port != port:
                    continue
                process = psutil.Process(found.pid)
                top = Path(process.cwd()).parent  # each server runs in its own directory
                if ClusterLayout.exists(top):
                    return f"the cluster in {top}: stop it with `raftfs dev down {format_dir_option(top)}`"
                command = textwrap.shorten(" ".join(process.cmdline()), _COMMAND_CHARS_MAX)
                return f"`{command}`: stop it with `kill {found.pid}`"
        return "another program: stop that program"

    @staticmethod
    def exists(directory: Path) -> bool:
        """Return True if there is a cluster in this directory, running or not."""
        return _manifest_path(directory).exists()

    @classmethod
    def load_or_create(
        cls,
        directory: Path,
        nodes: int | None,
        port: int | None,
        options: dict[str, Any],
        tls: bool | None = None,
        auth: bool | None = None,
        s3: bool | None = None,
        workers: int | None = None,
    ) -> ClusterLayout:
        """Return the directory's layout with the given arguments applied, or a new layout if it has no cluster yet.

        None keeps the stored value; a new cluster defaults to 3 nodes and free ports. Raise ConfigError for changes
        that an existing cluster cannot make, such as a different number of nodes.
        """
        if options.get("providers"):
            if auth is False:
                raise ConfigError("identity providers require access control")
            auth = True
        if not cls.exists(directory):
            nodes = 3 if nodes is None else nodes
            return cls(
                directory.resolve(),
                nodes,
                port or free_block(),
                options=options,
                tls=bool(tls),
                auth=bool(auth),
                s3=bool(s3),
                workers=workers,
            )
        old = cls.load(directory)
        if nodes not in (None, old.nodes):
            raise ConfigError(
                f"the cluster in {directory} has {plural(old.nodes, 'node')}, not {nodes}: omit the option to "
                "start it unchanged, or choose another directory"
            )
        if port and port != old.port and old.nodes > 1:
            raise ConfigError(
                f"the cluster in {directory} uses port {old.port}, which is part of its members' addresses: omit "
                "the option to start it unchanged, or choose another directory"
            )
        if tls not in (None, old.tls):
            raise ConfigError(
                f"the cluster in {directory} {'uses' if old.tls else 'does not use'} TLS, which determines its "
                "members' URLs: omit the option to start it unchanged, or choose another directory"
            )
        auth = old.auth if auth is None else auth
        s3 = old.s3 if s3 is None else s3
        workers = old.workers if workers is None else workers
        return replace(old, port=port or old.port, options=old.options | options, auth=auth, s3=s3, workers=workers)

    @classmethod
    def load(cls, directory: Path) -> ClusterLayout:
        """Read the layout of a directory. Raise NoCluster if there is none, and ConfigError if it is corrupt."""
        path = _manifest_path(directory)
        try:
            values = json.loads(path.read_text(encoding="utf-8"))
            if values.pop("version") != 1:
                raise ConfigError(
                    f"{path} was written by a different version of raftfs: start a new cluster in another directory"
                )
            return cls(dir=directory.resolve(), **values)
        except FileNotFoundError:
            raise NoCluster(
                f"there is no local cluster in {directory}: start one with `raftfs dev up "
                f"{format_dir_option(directory)}`"
            ) from None
        except (ValueError, KeyError, TypeError) as error:
            if isinstance(error, ConfigError):
                raise
            raise ConfigError(f"{path} is corrupt ({error}): delete the directory to start a new cluster") from None


def format_dir_option(directory: Path) -> str:
    """Return the shell-quoted ``--dir`` option of ``raftfs dev`` for this directory."""
    return f"--dir {shlex.quote(str(directory))}"


def _manifest_path(directory: Path) -> Path:
    return directory / "cluster.json"


@contextmanager
def lock_cluster_directory(directory: Path) -> Iterator[None]:
    """Hold a blocking file lock, so that only one process at a time starts and stops a cluster's servers."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    with (directory / "lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
