"""Fixtures: a single-node cluster with an S3 gateway, and clients for both."""

import itertools
from collections.abc import Iterator
from typing import Any, NamedTuple

import boto3
import pytest
from botocore.config import Config

from raftfs import Client, Node, NodeConfig
from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.options import Options
from raftfs.common.net.tokens import digest_of, make_token
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.config import COLLECT_PERIOD_S_DEFAULT, AuthConfig, MemberConfig, RaftTimes
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from raftfs.testing.ports import free_ports
from tests.support.clusters import SMALL_RESERVE_BYTES

_numbers = itertools.count(1)


class Endpoint(NamedTuple):
    """An S3 gateway's URL, an administrator's store client ``fs``, and an administrator's access key and secret."""

    url: str
    fs: Client
    key: str
    secret: str

    def client(self, key: str = "", secret: str = "", **options: Any) -> Any:
        """Return a boto3 client that does not retry."""
        return boto3.client(
            "s3",
            endpoint_url=self.url,
            region_name="us-east-1",
            aws_access_key_id=key or self.key,
            aws_secret_access_key=secret or self.secret,
            config=Config(retries={"max_attempts": 0}, s3={"addressing_style": "path"}, **options),
        )


@pytest.fixture(scope="package")  # not the session: an idle node would use CPU time during all later tests
def endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Endpoint]:
    yield from run_endpoint(tmp_path_factory)


def run_endpoint(
    tmp_path_factory: pytest.TempPathFactory, collect_period_s: float = COLLECT_PERIOD_S_DEFAULT, **auth: Any
) -> Iterator[Endpoint]:
    http, peer = free_ports(2)
    root = make_token()
    digest = digest_of(root)
    assert digest is not None
    config = NodeConfig(
        id="n1",
        cluster_id="s3-tests",
        data_dir=tmp_path_factory.mktemp("node") / "n1",
        members=[MemberConfig(id="n1", peer=f"127.0.0.1:{peer}", url=f"http://127.0.0.1:{http}")],
        times=RaftTimes(heartbeat_ms=20, election_timeout_ms_min=100, election_timeout_ms_max=200),
        collect_period_s=collect_period_s,
        reserve_bytes=SMALL_RESERVE_BYTES,
        auth=AuthConfig(root_tokens=[digest.hex()], **auth),
    )
    thread = EventLoopThread()
    node = Node(config)
    thread.run(node.__aenter__())
    server = S3Server(S3Config("127.0.0.1:0"), AccessKeyCache(Options((node.url,), token=root)))
    try:
        with Client(node.url, token=root) as fs:
            while fs.admin.cluster.status().format != FORMAT_VERSION:  # a new cluster starts at the first format
                pass
            secret = fs.admin.tokens.create("everything", ["admin:/"], s3=True)
            thread.run(server.__aenter__())
            yield Endpoint(server.url, fs, "everything", secret)
    finally:
        thread.run(server.__aexit__(None, None, None))
        thread.run(node.__aexit__(None, None, None))
        thread.stop()


@pytest.fixture
def s3(endpoint: Endpoint) -> Any:
    return endpoint.client()


@pytest.fixture
def bucket(s3: Any) -> str:
    """Create an empty bucket and return its name."""
    name = f"bucket-{next(_numbers)}"
    s3.create_bucket(Bucket=name)
    return name
