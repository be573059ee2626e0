"""A gateway beside a node responds exactly like any other, and sends whatever is unusual to the leader."""

import asyncio
import io
import os
import random
import re
import shutil
import socket
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import boto3
import pytest
from boto3.s3.transfer import TransferConfig

from raftfs import limits
from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.gateway_client import GatewayClient
from raftfs.client.http.credentials import Credentials
from raftfs.client.http.routing.endpoints import CLIENT_SHORTCUT_REQUESTS
from raftfs.common.limit_waits import waits_at
from raftfs.common.net.tls import frontend_credentials
from raftfs.common.revisions import StoreRevision
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.config import FrontendTLS
from raftfs.errors import Pruned
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.call import S3GatewaySettings
from raftfs.interfaces.s3.local_reads import LocalReads
from raftfs.interfaces.s3.server import S3Config, S3Server
from raftfs.server.chunks import hash_chunk
from raftfs.server.chunks.store import chunk_path
from raftfs.server.local_replica import LocalReplica
from raftfs.testing import LocalCluster
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.gateway_pair import exchange, signed
from tests.server.api.fast_path_servers import requires_fast_path
from tests.support.clusters import SMALL_RESERVE_BYTES, run_cluster, wait_caught_up, wait_until
from tests.support.commands import run_recover
from tests.support.corruption import flip_bit_in_place
from tests.system.operations.short_log import SHORT_LOG, oldest_segment
from tests.system.tls.invalid_certificates import valid_certificate

pytestmark = requires_fast_path
CHUNK = limits.CHUNK_BYTES
LARGE = random.Random(1).randbytes(2 * CHUNK + 12_345)
MEDIUM = random.Random(2).randbytes(200_000)


class Site(NamedTuple):
    """A cluster, a gateway ``beside`` its node n1, and a gateway without local reads at ``plain.url``."""

    cluster: LocalCluster
    plain: Endpoint
    beside: str

    def request(self, target: str, **options: Any) -> bytes:
        return exchange(self.beside, signed(self.plain, target, **options))

    def get(self, target: str, **options: Any) -> bytes:
        head, _, body = self.request(target, **options).partition(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 20"), head
        return body

    def results(self, *nodes: str) -> Counter[str]:
        """Return the metric of local reads, summed over the nodes."""
        headers = {"Authorization": f"Bearer {self.cluster.token.read_text().strip()}"} if self.cluster.token else {}
        found = Counter[str]()
        for node in nodes or self.cluster.nodes:
            request = urllib.request.Request(f"{self.cluster.node_urls[node]}/metrics", headers=headers)
            with urllib.request.urlopen(request) as response:
                text = response.read().decode()
            for result, count in re.findall(r'raftfs_local_reads_total\{result="(\w+)"\} (\S+)', text):
                found[result] += int(float(count))
        return found

    def repeat_until(self, result: str, read: Callable[[], object], *nodes: str) -> None:
        """Repeat a read until the metric has counted one more with this result."""
        before = self.results(*nodes)[result]

        def is_counted() -> bool:
            for _ in range(4):  # a key's client needs some requests to find the leader
                read()
            return self.results(*nodes)[result] > before

        wait_until(f"a read with the result {result}", is_counted)

    def node_reads(self, method: str = "GET") -> int:
        """Return the number of requests for files that n1 has served itself."""
        assert self.cluster.token is not None
        headers = {"Authorization": f"Bearer {self.cluster.token.read_text().strip()}"}
        request = urllib.request.Request(f"{self.cluster.node_urls['n1']}/metrics", headers=headers)
        with urllib.request.urlopen(request) as response:
            pattern = rf'raftfs_http_request_seconds_count\{{method="{method}",route="files".*\}} (\S+)'
            return sum(int(float(count)) for count in re.findall(pattern, response.read().decode()))

    def locally(self, target: str, **options: Any) -> bytes:
        """Repeat a request until the node does not see it, and return that response."""
        method = options.get("method", "GET")

        def attempt() -> bytes | None:
            before = self.node_reads(method)
            response = self.request(target, **options)
            return response if self.node_reads(method) == before else None

        response = wait_until(f"a local read of {target}", attempt)
        assert response is not None
        return response


@contextmanager
def gateway(cluster: LocalCluster, data_dir: Path | None, concurrency: int = 1, endpoint: str = "") -> Iterator[str]:
    thread = EventLoopThread()
    settings = S3GatewaySettings(local_read_concurrency=concurrency)
    config = S3Config("127.0.0.1:0", settings, local_replica=None if data_dir is None else LocalReplica(data_dir))
    with cluster.client(endpoint or cluster.url) as client:
        server = S3Server(config, AccessKeyCache(client.options))
    thread.run(server.__aenter__())
    try:
        yield server.url
    finally:
        thread.run(server.__aexit__(None, None, None))
        thread.stop()


@contextmanager
def run_site(nodes: int, **options: Any) -> Iterator[Site]:
    with (
        run_cluster(nodes=nodes, reserve_bytes=SMALL_RESERVE_BYTES, **options) as cluster,
        cluster.client() as fs,
        gateway(cluster, None) as plain,
        gateway(cluster, cluster.data_dir("n1")) as beside,
    ):
        wait_until("the newest format", lambda: fs.admin.cluster.status().format == FORMAT_VERSION)
        endpoint = Endpoint(plain, fs, "everything", fs.admin.tokens.create("everything", ["admin:/"], s3=True))
        fs.mkdir("/bucket")
        fs.write("/bucket/small", b"small")
        yield Site(cluster, endpoint, beside)


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with run_site(1, auth=True, collect_period_s=0.2, chunk_grace_s=0.2) as site:
        s3 = site.plain.client()
        s3.put_object(Bucket="bucket", Key="empty", Body=b"")
        s3.put_object(Bucket="bucket", Key="packed", Body=MEDIUM[:4096], Metadata={"colour": "red"}, Tagging="a=b")
        s3.put_object(Bucket="bucket", Key="medium", Body=MEDIUM, ContentType="text/html")
        s3.put_object(Bucket="bucket", Key="large", Body=LARGE)
        site.plain.fs.write("/bucket/appended", MEDIUM)
        site.plain.fs.append("/bucket/appended", b"tail")
        site.locally("/bucket/small")
        yield site


def check_downloads_after_uploads(site: Site, s3: Any) -> None:
    data = LARGE[:2_000_000]

    def is_local_after(upload: Callable[[], object]) -> bool:
        upload()
        before = site.node_reads()
        assert s3.get_object(Bucket="bucket", Key="uploaded")["Body"].read() == data
        return site.node_reads() == before

    put = partial(s3.put_object, Bucket="bucket")
    in_parts = TransferConfig(multipart_threshold=1, use_threads=False)
    uploads = {
        "large": partial(put, Key="uploaded", Body=data),
        "medium": partial(put, Key="other", Body=data[:500_000]),
        "empty": partial(put, Key="other", Body=b""),
        "multipart": lambda: s3.upload_fileobj(io.BytesIO(data), "bucket", "uploaded", Config=in_parts),
    }
    for name, upload in uploads.items():
        # A read may go to the leader for other reasons, such as a replica that lags. Each attempt repeats the upload.
        wait_until(f"a local read after the {name} upload", partial(is_local_after, upload))


async def test_download_is_local_after_any_upload_of_boto3_on_its_tls_connection(site: Site, tmp_path: Path) -> None:
    files = valid_certificate(tmp_path / "ca", "gateway")
    tls = frontend_credentials(FrontendTLS(cert=files.cert, key=files.key))
    config = S3Config("127.0.0.1:0", tls=tls, local_replica=LocalReplica(site.cluster.data_dir("n1")))
    async with S3Server(config, AccessKeyCache(site.plain.fs.options)) as server:
        session = boto3.Session(site.plain.key, site.plain.secret, region_name="us-east-1")
        with closing(session.client("s3", endpoint_url=server.url, verify=str(files.ca))) as s3:
            await asyncio.to_thread(check_downloads_after_uploads, site, s3)


def fields(response: bytes) -> tuple[set[bytes], bytes]:
    head, _, body = response.partition(b"\r\n\r\n")
    return set(head.split(b"\r\n")), body


@pytest.mark.parametrize(
    ("key", "options"),
    [
        *((key, {}) for key in ("empty", "small", "packed", "medium", "appended", "large", "missing")),
        *((key, {"method": "HEAD"}) for key in ("packed", "large", "missing")),
        ("packed", {"url": True}),
        ("packed", {"Range": "bytes=-10"}),
        ("packed", {"If_None_Match": "*"}),
        ("large", {"If_Match": '"other"'}),
        ("large", {"Range": f"bytes={CHUNK - 10}-{CHUNK + 10}"}),
        ("large", {"Range": "bytes=100-", "x_amz_checksum_mode": "ENABLED"}),
    ],
    ids=str,
)
def test_local_response_equals_the_usual_one(site: Site, key: str, options: dict[str, Any]) -> None:
    usual = exchange(site.plain.url, signed(site.plain, f"/bucket/{key}", **options))
    assert fields(site.locally(f"/bucket/{key}", **options)) == fields(usual)


def test_every_read_sees_the_write_before_it(site: Site) -> None:
    site.locally("/bucket/small")
    before = site.results()["local"]
    for number in range(20):
        site.plain.fs.write("/bucket/counter", b"%d" % number * 1000)
        assert site.get("/bucket/counter") == b"%d" % number * 1000
    site.plain.fs.remove("/bucket/counter")
    assert site.request("/bucket/counter").startswith(b"HTTP/1.1 404")
    wait_until("the metric", lambda: site.results()["local"] > before)


def test_change_of_bucket_settings_applies_to_the_next_read(site: Site) -> None:
    s3 = site.plain.client()
    s3.create_bucket(Bucket="versioned")
    s3.put_object(Bucket="versioned", Key="key", Body=b"1")
    assert b"x-amz-version-id" not in site.locally("/versioned/key")
    s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    assert b"x-amz-version-id: null" in site.request("/versioned/key")
    version = s3.put_object(Bucket="versioned", Key="key", Body=b"2")["VersionId"]
    assert f"x-amz-version-id: {version}".encode() in site.locally("/versioned/key")


def test_locked_object_reports_its_lock(site: Site) -> None:
    s3 = site.plain.client()
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    s3.put_object(Bucket="locked", Key="key", Body=b"1")
    site.locally("/locked/key")
    s3.put_object_legal_hold(Bucket="locked", Key="key", LegalHold={"Status": "ON"})
    assert b"x-amz-object-lock-legal-hold: ON" in site.request("/locked/key")


def test_permissions_and_revocation_apply_to_the_next_read(site: Site) -> None:
    fs = site.plain.fs
    key = {"key": "limited", "secret": fs.admin.tokens.create("limited", ["reader:/bucket/small"], s3=True)}
    assert site.locally("/bucket/small", **key).endswith(b"small")
    for method in ("GET", "HEAD"):
        assert site.locally("/bucket/packed", method=method).startswith(b"HTTP/1.1 200")  # with another key
        assert site.request("/bucket/packed", method=method, **key).startswith(b"HTTP/1.1 403")
    assert re.search(r'caller="limited".*status=403', site.cluster.log_tail("n1", 200))
    fs.admin.tokens.revoke("limited")
    assert site.request("/bucket/small", **key).startswith(b"HTTP/1.1 403")


async def test_crowd_of_keys_is_split_into_batches_that_the_node_accepts(site: Site) -> None:
    tokens = site.plain.fs.admin.tokens
    names = [f"crowd{number}" for number in range(limits.LOCAL_READ_KEYS_MAX + 1)]
    secrets = await asyncio.to_thread(lambda: [tokens.create(name, ["reader:/"]) for name in names])
    waits = waits_at("local_read_batch")
    assert site.cluster.token is not None
    async with GatewayClient(site.cluster.url, token=site.cluster.token.read_text().strip()) as store:
        while store.cached_leader_url is None:
            await store.stat("/bucket/small")
        reads = LocalReads(LocalReplica(site.cluster.data_dir("n1")), store)
        results = asyncio.Queue[Any]()
        before_s = waits.total_s()
        try:
            for secret in secrets:
                client = store.acting_as(Credentials(secret))
                assert reads.try_start(client, "/bucket/small", True, None, results.put_nowait)
            assert None not in [await results.get() for _ in secrets]
        finally:
            await reads.close()
    assert waits.total_s() > before_s


def test_key_with_a_rate_limit_is_counted_by_the_node(site: Site) -> None:
    key = {
        "key": "metered",
        "secret": site.plain.fs.admin.tokens.create("metered", ["reader:/"], s3=True, requests_per_s=9999),
    }
    site.repeat_until("key", partial(site.get, "/bucket/small", **key))
    before = site.node_reads()
    assert site.get("/bucket/small", **key) == b"small"
    assert site.node_reads() == before + 1


def test_download_continues_at_the_node_from_a_corrupt_chunk(site: Site) -> None:
    data = random.Random(10).randbytes(CHUNK + 100_000)
    site.plain.fs.write("/bucket/corrupt", data)
    site.locally("/bucket/small")
    flip_bit_in_place(chunk_path(site.cluster.data_dir("n1") / "chunks", hash_chunk(data[CHUNK:])), 9)
    with start_download(site, "/bucket/corrupt", "bytes=0-") as connection:
        body = connection.recv(1000).partition(b"\r\n\r\n")[2]
        assert body + receive(connection, CHUNK - len(body)) == data[:CHUNK]
        wait_until("the node to find it", lambda: "is corrupt" in site.cluster.log_tail("n1", 20))
        site.plain.fs.write("/bucket/repair", data)  # there is no other member to repair it from
        assert receive(connection, 100_000) == data[CHUNK:]


@contextmanager
def start_download(site: Site, target: str, byte_range: str) -> Iterator[socket.socket]:
    host, port = site.beside.removeprefix("http://").split(":")
    with closing(socket.socket()) as connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
        connection.settimeout(60)
        connection.connect((host, int(port)))
        connection.sendall(signed(site.plain, target, Range=byte_range))
        yield connection


def receive(connection: socket.socket, size: int) -> bytes:
    received = bytearray()
    while len(received) < size and (piece := connection.recv(size - len(received))):
        received += piece
    return bytes(received)


def test_download_outlasts_the_history_of_its_file(site: Site) -> None:
    fs = site.plain.fs
    data = random.Random(3).randbytes(4 * CHUNK)
    earlier = fs.write("/bucket/replaced", b"earlier").revision
    fs.write("/bucket/replaced", data)
    site.locally("/bucket/small")
    with start_download(site, "/bucket/replaced", "bytes=0-") as connection:
        body = connection.recv(1000).partition(b"\r\n\r\n")[2]
        for _ in range(2):  # the second heartbeat was sent after the download had started
            site.repeat_until("local", partial(site.get, "/bucket/small"))
        garbage = random.Random(4).randbytes(100_000)
        fs.write("/bucket/replaced", garbage)
        fs.write("/bucket/replaced", b"new")
        fs.admin.cluster.set_settings({"history_age_s": 0})
        chunk = chunk_path(site.cluster.data_dir("n1") / "chunks", hash_chunk(garbage))
        wait_until("a later version's chunk to be deleted", lambda: not chunk.exists())
        with pytest.raises(Pruned):
            fs.read("/bucket/replaced", at=StoreRevision(earlier))
        assert body + receive(connection, len(data) - len(body)) == data
    fs.admin.cluster.set_settings({"history_age_s": None})


def test_only_long_reads_are_local_without_concurrency(site: Site) -> None:
    with gateway(site.cluster, site.cluster.data_dir("n1"), limits.LOCAL_READ_BUSY_READS_DEFAULT) as url:
        quiet = site._replace(beside=url)
        quiet.repeat_until("concurrency", partial(quiet.get, "/bucket/small"))
        before = site.node_reads()
        assert quiet.get("/bucket/small") == b"small"
        assert site.node_reads() == before + 1
        assert quiet.locally("/bucket/large").endswith(LARGE)
        assert quiet.locally("/bucket/large", Range="bytes=1-2000000").endswith(LARGE[1:2000001])


def test_key_that_only_downloads_gets_local_reads_after_a_few_requests(site: Site) -> None:
    with gateway(site.cluster, site.cluster.data_dir("n1")) as url:
        new = site._replace(beside=url)
        for _ in range(CLIENT_SHORTCUT_REQUESTS // 2):
            before = site.node_reads()
            assert new.get("/bucket/large") == LARGE
            if site.node_reads() == before:
                return
        pytest.fail("no download was local")


def test_wrong_directory_is_never_read(site: Site, tmp_path: Path) -> None:
    with gateway(site.cluster, tmp_path / "copy") as url:
        other = site._replace(beside=url)
        other.repeat_until("directory", partial(other.get, "/bucket/small"))
        ignore = shutil.ignore_patterns("chunks", "journal", "reserve*")
        shutil.copytree(site.cluster.data_dir("n1"), tmp_path / "copy", ignore=ignore)
        site.plain.fs.write("/bucket/after-the-copy", b"new")
        for _ in range(3):  # outlasts the pause after the missing directory
            other.repeat_until("directory", partial(other.get, "/bucket/after-the-copy"))


def require_local_reads_of_new_writes(site: Site, *nodes: str) -> None:
    """Check reads after writes, until two heartbeats have counted local ones."""

    def write_and_read() -> None:
        data = random.randbytes(random.choice((10, 5000, 100_000)))
        site.plain.fs.write("/bucket/latest", data)
        assert site.get("/bucket/latest") == data

    for _ in range(2):
        site.repeat_until("local", write_and_read, *nodes)


@pytest.mark.deep
def test_reads_stay_linearizable_while_the_node_fails_and_gets_other_files() -> None:
    with run_site(3, **SHORT_LOG) as site:
        cluster = site.cluster
        fs = site.plain.fs
        database = cluster.data_dir("n1") / "state.db"
        require_local_reads_of_new_writes(site)

        cluster.pause("n1")
        fs.write("/bucket/small", b"while frozen")
        assert site.get("/bucket/small") == b"while frozen"
        cluster.resume("n1")
        require_local_reads_of_new_writes(site)

        with database.open("rb") as old:  # keeps its inode from being reused
            cluster.kill("n1")
            behind = max(int(path.stem) for path in (cluster.data_dir("n1") / "journal").glob("*.segment"))

            def is_log_truncated() -> bool:
                for _ in range(10):
                    data = random.randbytes(30_000)
                    fs.write("/bucket/small", data)
                    assert site.get("/bucket/small") == data
                return all(oldest_segment(cluster.data_dir(node) / "journal") > behind + 50 for node in ("n2", "n3"))

            wait_until("the logs to be truncated", is_log_truncated)
            cluster.start("n1", wait=False)
            replaced = os.fstat(old.fileno()).st_ino

            def is_replaced() -> bool:
                assert site.get("/bucket/small") == fs.read("/bucket/small")
                with suppress(FileNotFoundError):
                    return database.stat().st_ino != replaced
                return False

            wait_until("the state snapshot", is_replaced)
            wait_caught_up(cluster)
            require_local_reads_of_new_writes(site)

        fs.write("/bucket/large", LARGE)
        wait_caught_up(cluster)
        for chunk in (1, 0):
            chunk_path(cluster.data_dir("n1") / "chunks", hash_chunk(LARGE[chunk * CHUNK :][:CHUNK])).unlink()
            assert site.get("/bucket/large") == LARGE


@pytest.mark.deep
def test_node_of_the_old_cluster_is_not_read_after_a_recovery() -> None:
    with run_site(3) as site:
        cluster = site.cluster
        wait_caught_up(cluster)
        cluster.stop("n3")
        run_recover("--config", str(cluster.data_dir("n3").parent / "raftfs.toml"), "--yes")
        cluster.start("n3", wait=False)
        with cluster.client(cluster.node_urls["n3"]) as recovered, ExitStack() as stack:
            recovered.write("/bucket/small", b"recovered", timeout=60)  # waits for the node to start
            url = stack.enter_context(gateway(cluster, cluster.data_dir("n1"), endpoint=cluster.node_urls["n3"]))
            other = site._replace(beside=url)

            def read() -> None:
                assert other.get("/bucket/small") == b"recovered"

            other.repeat_until("node", read, "n3")
            assert not other.results("n3")["local"]
