"""Starts raftfs as the playbooks deploy it, and MinIO with TLS, with one storage server on each of three machines."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import tomli_w

from bench import machine, processes, servers
from bench.network import Host
from bench.results import RAFTFS
from bench.run import verify
from bench.servers import Endpoint
from raftfs import Client
from raftfs.common.net import certificates
from raftfs.common.net.tokens import digest_of, read_or_create_token
from raftfs.errors import RaftfsError
from raftfs.testing.processes import raftfs_command

MINIO: Final = "MinIO"
AT_FOLLOWER: Final = "raftfs, gateway at a follower"
SETTINGS: Final = "the S3 gateways have the playbooks' defaults, without local reads"

_MINIO_PORT: Final = 9000


class Deployment:
    """Configures a node and an S3 gateway for each machine, with TLS and access control. They use three ports from
    ``port`` on."""

    def __init__(self, hosts: list[Host], directory: Path, *, port: int = 7400, local_reads: bool = False) -> None:
        self._hosts = hosts
        self._directory = directory
        self._peer_port = port + 1
        self._s3_port = port + 2
        self._local_reads = local_reads
        self.urls = [f"https://{host.address}:{port}" for host in hosts]
        self._ca = directory / "ca.crt"
        self._token_file = directory / "token"
        self.environment = {"RAFTFS_CA": str(self._ca), "RAFTFS_TOKEN": f"@{self._token_file}"}

    def _configure(self, number: int) -> Path:
        name = f"n{number}"
        certificate = certificates.issue(self._directory, name, hosts=[self._hosts[number].address])
        tls = {"cert": str(certificate), "key": str(certificate.with_suffix(".key")), "ca": str(self._ca)}
        token_digest = digest_of(read_or_create_token(self._token_file))
        assert token_digest is not None
        members = [
            {"id": f"n{position}", "peer": f"{host.address}:{self._peer_port}", "url": self.urls[position]}
            for position, host in enumerate(self._hosts)
        ]
        settings = {
            "id": name,
            "cluster_id": "benchmark",
            "data_dir": str(self._directory / name),
            "members": members,
            "peer_tls": tls,
            "client_tls": tls,
            "auth": {"root_tokens": [token_digest.hex()]},
        }
        path = self._directory / f"{name}.toml"
        path.write_text(tomli_w.dumps(settings))
        return path

    def _gateway_arguments(self, number: int) -> list[str]:
        """Like deploy/roles/raftfs/templates/endpoint.j2: the default number of workers, and all nodes in one order."""
        address = self._hosts[number].address
        certificate = certificates.issue(self._directory, f"s3-{number}", hosts=[address])
        arguments = [
            "s3",
            "run",
            f"--listen={address}:{self._s3_port}",
            f"--tls-cert={certificate}",
            f"--tls-key={certificate.with_suffix('.key')}",
            f"--endpoint={','.join(self.urls)}",
        ]
        if self._local_reads:
            arguments.append(f"--node-data-dir={self._directory / f'n{number}'}")
        return arguments

    @contextmanager
    def _client(self) -> Iterator[Client]:
        """Yield an administrator's client. Its errors become OSError, after which ``wait_for`` tries again."""
        try:
            with Client(self.urls, ca=self._ca, token=f"@{self._token_file}") as client:
                yield client
        except RaftfsError as error:
            raise OSError(str(error)) from error

    def _first_node_leads(self) -> bool:
        with self._client() as client:
            leader = client.admin.cluster.status().leader
        return leader is not None and leader.url == self.urls[0]

    def _transfer_leadership(self) -> bool:
        if not self._first_node_leads():
            with self._client() as client:
                client.admin.cluster.transfer("n0")
        return self._first_node_leads()


class RaftfsCluster(Deployment):
    """Runs this tree. The first machine's node leads. ``gateways`` are in the order of the machines."""

    gateways: list[Endpoint]

    @contextmanager
    def running(self, policy: str = "readwrite") -> Iterator[None]:
        """``policy`` is that of the gateways' key. Raises VerificationError if another node leads at the end, because
        the figures would be mislabelled."""
        certificates.make_ca(self._directory)
        commands = []
        for number, host in enumerate(self._hosts):
            commands.append(host.command(*raftfs_command(), "node", "run", "--config", self._configure(number)))
            commands.append(host.command(*raftfs_command(), *self._gateway_arguments(number)))
        with processes.running(commands, self._directory, self.environment) as parents:
            urls = [f"https://{host.address}:{self._s3_port}" for host in self._hosts]
            for url in (*self.urls, *urls):
                processes.wait_for(partial(servers.succeeds, f"{url}/readyz", self._ca), "raftfs")
            processes.wait_for(self._transfer_leadership, "raftfs")
            pids = [pid for parent in parents for pid in machine.with_children(parent)]
            self.gateways = [Endpoint(url, pids, ca=self._ca, leader_pid=parents[0]) for url in urls]
            processes.wait_for(partial(self._create_user, self.gateways[0], policy), "raftfs")
            servers.with_bucket(self.gateways[0])
            yield
            verify(self._first_node_leads(), "the leader changed during the measurement")

    def _create_user(self, gateway: Endpoint, policy: str) -> bool:
        with self._client() as client:
            client.admin.users.set(gateway.access_key, secret=gateway.secret_key, policies=[policy])
        return True


class Site(NamedTuple):
    """Both systems on the same machines. ``minio`` has the server of each machine."""

    hosts: list[Host]
    raftfs: RaftfsCluster
    minio: list[Endpoint]

    def columns(self, round_number: int) -> dict[str, Endpoint]:
        """Return the endpoint of each column, in the order of their turns in this round."""
        turns = [(RAFTFS, self.raftfs.gateways[0]), (AT_FOLLOWER, self.raftfs.gateways[1]), (MINIO, self.minio[0])]
        if round_number % 2:
            turns.reverse()
        return dict(turns)


@contextmanager
def site(hosts: list[Host], directory: Path) -> Iterator[Site]:
    for name in ("raftfs", "minio"):
        (directory / name).mkdir()
    raftfs = RaftfsCluster(hosts, directory / "raftfs")
    addresses = [f"{host.address}:{_MINIO_PORT}" for host in hosts]
    ca = servers.issue_minio_certificate(directory / "minio", [host.address for host in hosts])
    programs = [host.command("minio") for host in hosts]
    with servers.minio_cluster(directory / "minio", addresses, programs, ca) as minio, raftfs.running():
        yield Site(hosts, raftfs, [replace(minio, url=f"https://{address}") for address in addresses])
