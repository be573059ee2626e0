"""Starts the systems that are compared. Each cluster's stored objects survive the loss of one storage server."""

import json
import secrets
import shutil
import ssl
import urllib.error
import urllib.request
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from bench import machine, namespace, processes
from bench.results import RAFTFS
from bench.run import Run
from bench.signing import BUCKET, REGION, Signer
from raftfs.common.net import certificates
from raftfs.testing import LocalCluster

_HOST: Final = "127.0.0.1"
_ACCESS_KEY, _SECRET_KEY = "benchmark", "benchmark-secret"
_MINIO_PORT, _SEAWEEDFS_PORT, _ETCD_PORT, _GARAGE_PORT = 9100, 9200, 9300, 9400
_MINIO_ENVIRONMENT: Final = {
    "MINIO_ROOT_USER": _ACCESS_KEY,
    "MINIO_ROOT_PASSWORD": _SECRET_KEY,
    "MINIO_CI_CD": "1",  # allows drives on the root file system
    "MINIO_BROWSER": "off",
    "MINIO_UPDATE": "off",
    "MINIO_CALLHOME_ENABLE": "off",
}
_OPENER: Final = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@dataclass(frozen=True)
class Endpoint:
    """The URL of a system, and the processes whose CPU time counts as its cost. ``node_pids`` are the raftfs nodes
    among them. ``ca`` has issued the certificate of an HTTPS URL. ``leader_pid`` is set if the leader is fixed."""

    url: str
    pids: list[int]
    access_key: str = _ACCESS_KEY
    secret_key: str = _SECRET_KEY
    node_pids: list[int] = field(default_factory=list)
    ca: Path | None = None
    leader_pid: int | None = None

    def signer(self) -> Signer:
        return Signer(urlsplit(self.url).netloc, self.access_key, self.secret_key)


def pids_of(cluster: LocalCluster, names: Iterable[str] | None = None) -> list[int]:
    """Return the processes of the named servers, or of all, including their workers."""
    parents = filter(None, map(cluster.pid, names or cluster.servers))
    return [pid for parent in parents for pid in machine.with_children(parent)]


@contextmanager
def s3_systems(run: Run) -> Iterator[dict[str, Endpoint]]:
    """Run raftfs, MinIO, SeaweedFS and Garage, each with an empty bucket."""
    run.result.peers = ["MinIO", "SeaweedFS", "Garage"]
    run.result.versions |= {
        "MinIO": processes.version("minio"),
        "SeaweedFS": processes.version("weed", "version"),
        "Garage": processes.version("garage"),
    }
    with ExitStack() as stack:
        # The peers start first, so that raftfs does not choose one of their fixed ports.
        minio_endpoint = stack.enter_context(minio(run.subdirectory("minio")))
        seaweedfs = stack.enter_context(_seaweedfs(run.subdirectory("seaweedfs")))
        garage = stack.enter_context(_garage(run.subdirectory("garage")))
        raftfs = stack.enter_context(raftfs_s3(run.directory / "raftfs"))
        yield {RAFTFS: raftfs, "MinIO": minio_endpoint, "SeaweedFS": seaweedfs, "Garage": garage}


@contextmanager
def raftfs_s3(directory: Path) -> Iterator[Endpoint]:
    with LocalCluster(nodes=3, dir=directory, s3=True) as cluster:
        yield raftfs_endpoint(cluster)


def raftfs_endpoint(cluster: LocalCluster) -> Endpoint:
    variables = cluster.s3_environment
    keys = variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"]
    node_pids = pids_of(cluster, cluster.nodes)
    return with_bucket(Endpoint(variables["AWS_ENDPOINT_URL"], pids_of(cluster), *keys, node_pids, cluster.ca))


def minio(directory: Path, *, tls: bool = False) -> AbstractContextManager[Endpoint]:
    host = namespace.second_address()
    addresses = [f"{host}:{_MINIO_PORT + number}" for number in range(3)]
    ca = issue_minio_certificate(directory, [host]) if tls else None
    return minio_cluster(directory, addresses, [["minio"]] * 3, ca)


def issue_minio_certificate(home: Path, hosts: list[str]) -> Path:
    """Put a certificate where MinIO looks for one, which enables TLS. Return the certificate of its CA."""
    folder = home / ".minio" / "certs"
    (folder / "CAs").mkdir(parents=True)
    ca = certificates.make_ca(home)
    certificate = certificates.issue(home, "minio", hosts=hosts)
    shutil.copy(ca, folder / "CAs")
    shutil.copy(certificate, folder / "public.crt")
    shutil.copy(certificate.with_suffix(".key"), folder / "private.key")
    return ca


@contextmanager
def minio_cluster(
    directory: Path, addresses: list[str], programs: list[list[object]], ca: Path | None = None
) -> Iterator[Endpoint]:
    """Three servers with one drive each, which gives two data shards and one parity shard per object. ``programs`` has
    the command that runs ``minio`` for each address."""
    scheme = "http" if ca is None else "https"
    drives = [f"{scheme}://{address}{directory}/drive{number}" for number, address in enumerate(addresses)]
    commands = [
        [*program, "server", "--quiet", "--address", f":{address.partition(':')[2]}", *drives]
        for program, address in zip(programs, addresses, strict=True)
    ]
    with processes.running(commands, directory, _MINIO_ENVIRONMENT) as pids:
        for address in addresses:  # succeeds only if the cluster could lose this server, so all drives are online
            health_url = f"{scheme}://{address}/minio/health/cluster?maintenance=true"
            processes.wait_for(partial(succeeds, health_url, ca), "MinIO")
        yield with_bucket(Endpoint(f"{scheme}://{addresses[0]}", pids, ca=ca))


@contextmanager
def single_minio(directory: Path) -> Iterator[Endpoint]:
    """One server with one drive."""
    address = f"{_HOST}:{_MINIO_PORT}"
    command = ["minio", "server", "--quiet", "--address", address, directory / "drive"]
    with processes.running([command], directory, _MINIO_ENVIRONMENT) as pids:
        yield with_bucket(Endpoint(f"http://{address}", pids))


@contextmanager
def _seaweedfs(directory: Path) -> Iterator[Endpoint]:
    """One master, three volume servers that each store a replica, and one filer with the S3 gateway. Fsync is enabled,
    but release 4.18 ignores that for S3 requests."""
    master_port, filer_port, s3_port, *volume_ports = range(_SEAWEEDFS_PORT, _SEAWEEDFS_PORT + 6)
    master, listen = f"{_HOST}:{master_port}", [f"-ip={_HOST}", f"-ip.bind={_HOST}"]
    credentials = [{"accessKey": _ACCESS_KEY, "secretKey": _SECRET_KEY}]
    identity = {"name": _ACCESS_KEY, "credentials": credentials, "actions": ["Admin"]}
    (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
    for port in (master_port, *volume_ports):
        (directory / str(port)).mkdir()
    commands = [
        [
            "weed",
            "master",
            *listen,
            f"-port={master_port}",
            f"-mdir={master_port}",
            "-peers=none",
            "-defaultReplication=002",
            "-volumeSizeLimitMB=1024",
            "-telemetry=false",
        ],
        *(
            ["weed", "volume", *listen, f"-port={port}", f"-dir={port}", "-max=30", f"-mserver={master}"]
            for port in volume_ports
        ),
        [
            "weed",
            "filer",
            *listen,
            f"-port={filer_port}",
            f"-master={master}",
            f"-localSocket={directory}/filer.sock",
            "-s3",
            f"-s3.port={s3_port}",
            "-s3.port.iceberg=0",
            "-s3.config=s3.json",
            f"-s3.localSocket={directory}/s3.sock",
        ],
    ]
    shell = ["weed", "shell", f"-master={master}", f"-filer={_HOST}:{filer_port}"]
    enable_fsync = "fs.configure -locationPrefix=/buckets/ -fsync -apply\n"
    with processes.running(commands, directory) as pids:
        processes.wait_for(partial(succeeds, urllib.request.Request(f"http://{_HOST}:{filer_port}/")), "SeaweedFS")
        home = {"HOME": str(directory)}
        processes.wait_for(lambda: '"fsync":' in processes.output(shell, home, enable_fsync), "SeaweedFS")
        yield with_bucket(Endpoint(f"http://{_HOST}:{s3_port}", pids))


@contextmanager
def _garage(directory: Path) -> Iterator[Endpoint]:
    """Three servers that each store a replica, with fsync enabled for data and metadata."""
    rpc_secret = secrets.token_hex(32)
    programs = [["garage", "--config", _configure_garage(directory, number, rpc_secret)] for number in range(3)]
    access_key = f"GK{secrets.token_hex(12)}"
    secret_key = secrets.token_hex(32)

    def administer(*arguments: str) -> str:
        return processes.output([*programs[0], *arguments])

    with processes.running([[*program, "server"] for program in programs], directory, {"RUST_LOG": "warn"}) as pids:
        for number, program in enumerate(programs):
            processes.wait_for(partial(processes.output, [*program, "status"]), "Garage")
            address = processes.output([*program, "node", "id", "--quiet"]).strip()
            if number:
                administer("node", "connect", address)
            administer("layout", "assign", "--zone", f"zone{number}", "--capacity", "100G", address.partition("@")[0])
        administer("layout", "apply", "--version", "1")
        processes.wait_for(partial(administer, "key", "import", "--yes", access_key, secret_key), "Garage")
        administer("key", "allow", "--create-bucket", access_key)
        yield with_bucket(Endpoint(f"http://{_HOST}:{_GARAGE_PORT}", pids, access_key, secret_key))


def _configure_garage(directory: Path, number: int, rpc_secret: str) -> Path:
    rpc_address = f"{_HOST}:{_GARAGE_PORT + 3 + number}"
    path = directory / f"garage{number}.toml"
    path.write_text(f"""
metadata_dir = "{directory}/metadata{number}"
data_dir = "{directory}/data{number}"
replication_factor = 3
metadata_fsync = true
data_fsync = true
rpc_bind_addr = "{rpc_address}"
rpc_public_addr = "{rpc_address}"
rpc_secret = "{rpc_secret}"

[s3_api]
s3_region = "{REGION}"
api_bind_addr = "{_HOST}:{_GARAGE_PORT + number}"
""")
    return path


def with_bucket(endpoint: Endpoint) -> Endpoint:
    """Create the bucket, and wait until it accepts an object."""
    for path, body in ((f"/{BUCKET}", b""), (f"/{BUCKET}/ready", bytes(4096))):
        headers = endpoint.signer().headers("PUT", path, payload_sha256="UNSIGNED-PAYLOAD")
        headers["Content-Type"] = "application/octet-stream"
        request = urllib.request.Request(endpoint.url + path, body, headers, method="PUT")
        processes.wait_for(partial(succeeds, request, endpoint.ca), endpoint.url)
    return endpoint


def succeeds(request: urllib.request.Request | str, ca: Path | None = None) -> bool:
    opener = _OPENER
    if ca is not None:
        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=ca))
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), https)
    try:
        with opener.open(request, timeout=30):
            return True
    except urllib.error.HTTPError as error:
        error.close()  # it holds the connection
        raise


@contextmanager
def etcd(directory: Path) -> Iterator[Endpoint]:
    """Run three etcd members, which fsync every commit, and yield the leader."""
    client_urls = [f"http://{_HOST}:{_ETCD_PORT + number}" for number in range(3)]
    peer_urls = {f"member{number}": f"http://{_HOST}:{_ETCD_PORT + 3 + number}" for number in range(3)}
    members = ",".join(f"{name}={url}" for name, url in peer_urls.items())
    commands = [
        [
            "etcd",
            f"--name={name}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster={members}",
            "--log-level=error",
        ]
        for client, (name, peer) in zip(client_urls, peer_urls.items(), strict=True)
    ]
    with processes.running(commands, directory) as pids:
        yield Endpoint(processes.wait_for(lambda: next(filter(_is_etcd_leader, client_urls), None), "etcd"), pids)


def _is_etcd_leader(url: str) -> bool:
    with _OPENER.open(f"{url}/v3/maintenance/status", b"{}", timeout=5) as response:
        status: dict[str, Any] = json.load(response)
    return bool(status.get("leader") == status["header"]["member_id"])
