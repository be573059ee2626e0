"""Starts S3 servers on loopback, with the root key ``KEY``."""

import json
import os
import secrets
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import boto3
import tomli_w
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from raftfs.testing.ports import free_ports
from tests.support.clusters import wait_until
from tests.support.host_resources import skip_unsupported
from tests.system.s3_clients.conftest import CLIENTS_DIR

KEY, SECRET = "application", "application-secret"


def minio(directory: Path, port: int) -> list[str | Path]:
    return [
        CLIENTS_DIR / "minio/bin/minio",
        "server",
        "--quiet",
        "--address",
        f"127.0.0.1:{port}",
        str(directory / "data"),
    ]


def seaweedfs(directory: Path, port: int) -> list[str | Path]:
    identity = {"name": KEY, "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
    (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
    names = ["s3.port.grpc", *(f"{one}.port{kind}" for one in ("master", "volume", "filer") for kind in ("", ".grpc"))]
    ports = [f"-{name}={number}" for name, number in zip(names, free_ports(len(names)), strict=True)]
    return [
        CLIENTS_DIR / "seaweedfs/bin/weed",
        "server",
        f"-dir={directory}",
        "-ip=127.0.0.1",
        "-ip.bind=127.0.0.1",
        "-s3",
        "-s3.ip.bind=127.0.0.1",
        f"-s3.port={port}",
        "-s3.port.iceberg=0",
        f"-s3.config={directory / 's3.json'}",
        "-master.telemetry=false",
        "-master.volumeSizeLimitMB=100",
        "-volume.max=100",
        *ports,
    ]


def moto(directory: Path, port: int) -> list[str | Path]:
    return [CLIENTS_DIR / "moto/bin/moto_server", "--host", "127.0.0.1", "--port", str(port)]


def garage(directory: Path, port: int) -> list[str | Path]:
    """Garage chooses its keys itself, so it does not have ``KEY``."""
    (rpc_port,) = free_ports(1)
    settings = {
        "metadata_dir": str(directory / "meta"),
        "data_dir": str(directory / "data"),
        "replication_factor": 1,
        "rpc_bind_addr": f"127.0.0.1:{rpc_port}",
        "rpc_public_addr": f"127.0.0.1:{rpc_port}",
        "rpc_secret": secrets.token_hex(32),
        "s3_api": {"s3_region": "garage", "api_bind_addr": f"127.0.0.1:{port}"},
    }
    (directory / "garage.toml").write_text(tomli_w.dumps(settings))
    return [*_garage_command(directory), "server"]


def _garage_command(directory: Path) -> list[str | Path]:
    return [CLIENTS_DIR / "garage/bin/garage", "--config", directory / "garage.toml"]


def _set_up_garage(directory: Path) -> dict[str, str]:
    """Give the node its role, and create a key. Return the arguments for ``boto3.client`` that differ."""

    def run(*arguments: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        return subprocess.run([*_garage_command(directory), *arguments], capture_output=True, text=True, check=check)

    wait_until("garage to start", lambda: run("status", check=False).returncode == 0, timeout_s=180)
    node = run("node", "id", "--quiet").stdout.partition("@")[0]
    run("layout", "assign", "--zone", "test", "--capacity", "1G", node)
    run("layout", "apply", "--version", "1")
    key = json.loads(run("json-api", "CreateKey", json.dumps({"allow": {"createBucket": True}})).stdout)
    return {
        "region_name": "garage",
        "aws_access_key_id": key["accessKeyId"],
        "aws_secret_access_key": key["secretAccessKey"],
    }


def raftfs(directory: Path, port: int) -> list[str | Path]:
    http, peer = free_ports(2)
    return [
        sys.executable,
        "-m",
        "raftfs_cli",
        "serve",
        "--dir",
        directory / "data",
        "--s3-listen",
        f"127.0.0.1:{port}",
        "--listen",
        f"127.0.0.1:{http}",
        "--peer-port",
        str(peer),
    ]


@contextmanager
def running(
    server: Callable[[Path, int], list[str | Path]], directory: Path, secret: str = SECRET, **variables: str
) -> Iterator[dict[str, str]]:
    """Run a server with these further environment variables, and yield the arguments for ``boto3.client``."""
    (port,) = free_ports(1)
    command = server(directory, port)
    if not os.path.exists(command[0]):
        skip_unsupported(f"{command[0]} is not installed: see scripts/clients.sh")
    environment = {
        "HOME": str(directory),
        "PATH": os.environ["PATH"],
        "AWS_EC2_METADATA_DISABLED": "true",
        "MINIO_ROOT_USER": KEY,
        "MINIO_ROOT_PASSWORD": secret,
        "MINIO_UPDATE": "off",
        "MINIO_BROWSER": "off",
        "MINIO_CALLHOME_ENABLE": "off",
        "RAFTFS_S3_KEY": KEY,
        "RAFTFS_S3_SECRET": secret,
        **variables,
    }
    options = {
        "endpoint_url": f"http://127.0.0.1:{port}",
        "region_name": "us-east-1",
        "aws_access_key_id": KEY,
        "aws_secret_access_key": secret,
    }

    def is_serving() -> bool:
        assert process.poll() is None, (directory / "log").read_text()
        try:
            s3.list_buckets()
        except BotoCoreError, ClientError:
            return False
        return True

    with (
        (directory / "log").open("w") as log,
        subprocess.Popen(command, env=environment, cwd=directory, stdout=log, stderr=log) as process,
    ):
        try:
            if server is garage:
                options |= _set_up_garage(directory)
            s3 = boto3.client("s3", config=Config(retries={"max_attempts": 0}), **options)
            wait_until(f"{server.__name__} to start", is_serving, timeout_s=180)
            yield options
        finally:
            process.kill()
