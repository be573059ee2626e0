"""Three nodes and their gateways as processes, with TLS and access control."""

import http.client
import os
import re
import signal
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from pathlib import Path
from typing import Any

import boto3
import tomli_w
from botocore.config import Config

from raftfs import Client
from raftfs.testing.ports import free_ports
from raftfs.testing.processes import ParentExitPipe, Process, raftfs_command, spawn
from tests.fault_injection.nemesis.credentials import Credentials
from tests.fault_injection.nemesis.network import NamespaceNetwork
from tests.support.clusters import FAST_HOUSEKEEPING, NO_ELECTIONS, SMALL_RESERVE_BYTES, wait_until

MIB = 1024 * 1024
NODES = ("n1", "n2", "n3")
GATEWAYS = ("s3", "webdav")
_PORT_KINDS = ("node", "peer", "frontend", *GATEWAYS)
_WAIT_S = 90.0


class Site:
    """n1 leads. A machine has the name of its node. Without a ``network``, all are ``localhost``."""

    def __init__(self, folder: Path, network: NamespaceNetwork | None) -> None:
        self.folder = folder
        self.network = network
        self._hosts = dict.fromkeys(NODES, "localhost") if network is None else network.addresses
        servers = [(kind, machine) for kind in _PORT_KINDS for machine in self._hosts]
        self._ports = dict(zip(servers, free_ports(len(servers)), strict=True))
        self.credentials = Credentials(folder / "tls", self._hosts)
        self._exit_pipe = ParentExitPipe()
        self.processes: dict[tuple[str, str], Process] = {}
        self.fs = Client(self.url("node", "n1"), ca=self.credentials.ca, token=self.credentials.root_token)
        self.large = os.urandom(40 * MIB)  # more than all socket buffers hold
        self._secret = ""
        self._s3_clients: dict[str, Any] = {}

    def start(self, n2_program: Sequence[str] = ()) -> None:
        for node in NODES:
            self.start_node(node, n2_program if node == "n2" else ())
        for node in NODES:
            self.wait_ready("node", node)
        self.fs.admin.cluster.transfer("n1")
        self._secret = self.fs.admin.tokens.create("everything", ["admin:/"], s3=True)
        self.fs.mkdir("/bucket")
        self.fs.write("/bucket/small", b"small")
        self.fs.write("/bucket/medium", self.large[: 2 * MIB], ack="all")
        self.fs.write("/bucket/large", self.large, ack="all")

    def close(self) -> None:
        self.fs.close()
        for server in self.processes:
            self.kill(*server)
        self._exit_pipe.close()

    def kill(self, kind: str, machine: str) -> None:
        self.processes[kind, machine].send(signal.SIGKILL)
        assert self.processes[kind, machine].wait_gone(_WAIT_S)

    def port(self, kind: str, machine: str) -> int:
        return self._ports[kind, machine]

    def connect(self, kind: str, machine: str) -> closing[http.client.HTTPSConnection]:
        address = self._address(kind, machine)
        return closing(http.client.HTTPSConnection(address, timeout=_WAIT_S, context=self.credentials.tls))

    def _address(self, kind: str, machine: str) -> str:
        return f"{self._hosts[machine]}:{self._ports[kind, machine]}"

    def url(self, kind: str, machine: str) -> str:
        return f"https://{self._address(kind, machine)}"

    def log_path(self, kind: str, machine: str) -> Path:
        return self.folder / f"{kind}-{machine}.log"

    def start_node(self, node: str, program: Sequence[str] = ()) -> None:
        members = [{"id": one, "peer": self._address("peer", one), "url": self.url("node", one)} for one in NODES]
        settings = {"id": node, "cluster_id": "downloads", "data_dir": str(self.folder / node), "members": members}
        settings |= {"reserve_bytes": SMALL_RESERVE_BYTES, **NO_ELECTIONS, **FAST_HOUSEKEEPING}
        settings |= self.credentials.node_settings(node, [])
        self._spawn("node", node, [self._config_option(node, settings)], program)

    def start_gateway(self, kind: str, machine: str, *extra: str, endpoints: Sequence[str] = NODES) -> None:
        urls = [self.url("node", node) for node in endpoints]
        listen = self._address(kind, machine)
        tls = self.credentials.frontend_settings(machine)
        if kind == "frontend":
            options = [self._config_option(f"frontend-{machine}", {"listen": listen, "nodes": urls, **tls})]
        else:
            options = [f"--listen={listen}", f"--tls-cert={tls['tls']['cert']}", f"--tls-key={tls['tls']['key']}"]
            options += [f"--endpoint={','.join(urls)}", f"--ca={self.credentials.ca}"]
            options.append(f"--token=@{self.credentials.token_file}")
        self._spawn(kind, machine, [*options, *extra, "--workers=1"])

    def _config_option(self, name: str, settings: dict[str, Any]) -> str:
        path = self.folder / f"{name}.toml"
        path.write_text(tomli_w.dumps(settings))
        return f"--config={path}"

    def _spawn(self, kind: str, machine: str, options: list[str], program: Sequence[str] = ()) -> None:
        prefix = [] if self.network is None else self.network.nsenter_prefix(machine)
        command = [*prefix, *(program or raftfs_command())]
        log = self.log_path(kind, machine)
        self.processes[kind, machine] = spawn(
            [kind, "run", *options], log=log, exit_pipe=self._exit_pipe, program=command
        )

    def wait_ready(self, kind: str, machine: str) -> None:
        def is_ready() -> bool:
            assert self.processes[kind, machine].alive, self.log_path(kind, machine).read_text()
            try:
                return bool(self.fetch(self.url(kind, machine) + ("/?readyz" if kind == "webdav" else "/readyz")))
            except OSError:
                return False

        wait_until(f"{kind} on {machine}", is_ready, _WAIT_S)

    def wait_routed(self, kind: str, machine: str, source: str) -> None:
        """Wait until a gateway takes short reads from the leader, and long ones from ``source``."""

        def is_routed() -> bool:
            with self.counting() as short:
                for _ in range(8):
                    self.get(kind, machine, "small")
            with self.counting() as long:
                self.get(kind, machine, "medium")
            return set(short) == {"n1"} and long[source] >= 2 * MIB

        self.wait_ready(kind, machine)
        wait_until(f"{kind} on {machine} to download from {source}", is_routed, _WAIT_S)

    def s3(self, machine: str) -> Any:
        if machine not in self._s3_clients:
            self._s3_clients[machine] = self.s3_as(machine, "everything", self._secret)
        return self._s3_clients[machine]

    def s3_as(self, machine: str, key: str, secret: str) -> Any:
        return boto3.client(
            "s3",
            endpoint_url=self.url("s3", machine),
            region_name="us-east-1",
            aws_access_key_id=key,
            aws_secret_access_key=secret,
            verify=str(self.credentials.ca),
            config=Config(retries={"max_attempts": 0}, signature_version="s3v4", proxies={}),
        )

    @contextmanager
    def _open_url(self, url: str, **headers: str) -> Iterator[http.client.HTTPResponse]:
        """Not with urllib, whose ``Connection: close`` would keep every request off the fast paths."""
        address, _, target = url.removeprefix("https://").partition("/")
        connection = http.client.HTTPSConnection(address, timeout=_WAIT_S, context=self.credentials.tls)
        with closing(connection):
            connection.request("GET", f"/{target}", headers=headers)
            with connection.getresponse() as response:
                if response.status >= 300:
                    raise OSError(f"status {response.status}: {response.read()!r}")
                yield response

    def fetch(self, url: str, **headers: str) -> bytes:
        with self._open_url(url, **headers) as response:
            return response.read()

    def open(
        self, kind: str, machine: str, key: str, **headers: str
    ) -> AbstractContextManager[http.client.HTTPResponse]:
        if kind == "s3":
            url = self.s3(machine).generate_presigned_url("get_object", {"Bucket": "bucket", "Key": key})
            return self._open_url(url, **headers)
        headers.setdefault("Authorization", f"Bearer {self.credentials.root_token}")
        prefix = "" if kind == "webdav" else "/v1/files"
        return self._open_url(f"{self.url(kind, machine)}{prefix}/bucket/{key}", **headers)

    def get(self, kind: str, machine: str, key: str, **headers: str) -> bytes:
        with self.open(kind, machine, key, **headers) as response:
            return response.read()

    @contextmanager
    def counting(self) -> Iterator[Counter[str]]:
        """Yield a counter that, after the block, has the bytes of the file reads that each node has completed."""
        sent = Counter[str]()
        before = self._sent_bytes()
        yield sent
        sent.update(self._sent_bytes() - before)

    def _sent_bytes(self) -> Counter[str]:
        sent = Counter[str]()
        for node in NODES:
            text = self.fetch(
                f"{self.url('node', node)}/metrics", Authorization=f"Bearer {self.credentials.root_token}"
            )
            for size in re.findall(rb'raftfs_http_response_bytes_total\{route="(?:files|link)"\} (\S+)', text):
                sent[node] += int(float(size))
        return sent

    @contextmanager
    def expecting(self, **mib: int) -> Iterator[None]:
        """Assert how many MiB each node sends during the block."""
        with self.counting() as sent:
            yield
        assert {node: size // MIB for node, size in sent.items() if size >= MIB} == mib, sent
