"""A change that one worker of a gateway has acknowledged holds for the next request to another worker."""

import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import urllib3

from raftfs.interfaces.s3.notify.position import STATE_DIRECTORY
from raftfs.testing.ports import free_ports
from raftfs.testing.processes import Process, raftfs_command, raftfs_environment
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.operations.versioned_buckets import set_versioning
from tests.interfaces.s3.temporary_keys import assume, s3_with, sts
from tests.interfaces.s3.webhooks import PUT, Receiver, configure, receiver, rule, secret  # noqa: F401
from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.s3_errors import error_code

pytestmark = pytest.mark.cluster

WARM_UP_REQUESTS = 20  # after these, a worker has cached everything, and uses its fast paths


class TwoWorkers:
    """A gateway that runs as a command, with two workers."""

    def __init__(self, url: str, supervisor: Process) -> None:
        self.url = url
        self._supervisor = supervisor

    def on_each[T](self, connect: Callable[[], T]) -> list[T]:
        """Call ``connect`` while only the first worker runs, and while only the second does. A connection that it opens
        stays with that worker."""
        found = []
        for frozen in self._supervisor.children():
            assert frozen.freeze(WAIT_S_MAX)
            try:
                found.append(connect())
            finally:
                frozen.send(signal.SIGCONT)
        return found


@contextmanager
def two_workers(endpoint: Endpoint, command: str, *options: str) -> Iterator[TwoWorkers]:
    (port,) = free_ports(1)
    words = [command, "run", f"--listen=127.0.0.1:{port}", "--workers=2", "--exit-with-stdin", *options]
    store = {"RAFTFS_ENDPOINTS": endpoint.fs.options.endpoints[0], "RAFTFS_TOKEN": endpoint.fs.options.token or ""}
    with subprocess.Popen([*raftfs_command(), *words], env=raftfs_environment() | store, stdin=subprocess.PIPE) as run:
        supervisor = Process.find(run.pid)
        assert supervisor is not None
        wait_until("two workers", lambda: len(supervisor.children()) == 2)
        yield TwoWorkers(f"http://127.0.0.1:{port}", supervisor)


@pytest.fixture(scope="module")
def gateway(endpoint: Endpoint) -> Iterator[TwoWorkers]:
    with two_workers(endpoint, "s3") as gateway:
        yield gateway


def clients(gateway: TwoWorkers, endpoint: Endpoint, bucket: str, *credentials: str) -> list[Any]:
    """Return a client of each worker. A request that fails may close its connection."""

    def connect() -> Any:
        client = endpoint._replace(url=gateway.url).client(*credentials)
        for _ in range(WARM_UP_REQUESTS):
            client.put_object(Bucket=bucket, Key="k", Body=b"warm")
            client.head_object(Bucket=bucket, Key="k")
        return client

    return gateway.on_each(connect)


def test_bucket_settings_and_uploads(gateway: TwoWorkers, endpoint: Endpoint, bucket: str) -> None:
    one, other = clients(gateway, endpoint, bucket)
    key = {"Bucket": bucket, "Key": "k"}
    set_versioning(one, bucket, "Enabled")
    version = other.put_object(**key, Body=b"new")["VersionId"]
    assert one.head_object(**key)["VersionId"] == version

    expiry = {"ID": "soon", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 3}}
    one.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [expiry]})
    assert 'rule-id="soon"' in other.head_object(**key)["Expiration"]

    upload = {**key, "UploadId": one.create_multipart_upload(**key)["UploadId"]}
    part = {"PartNumber": 1, "ETag": other.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}
    completed = one.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    assert other.get_object(**key, VersionId=completed["VersionId"])["Body"].read() == b"part"


def test_recreated_bucket_has_no_settings(gateway: TwoWorkers, endpoint: Endpoint, s3: Any, bucket: str) -> None:
    set_versioning(s3, bucket, "Enabled")
    one, other = clients(gateway, endpoint, bucket)
    endpoint.fs.remove(f"/{bucket}", recursive=True)
    one.create_bucket(Bucket=bucket)
    assert "VersionId" not in other.put_object(Bucket=bucket, Key="k")


def test_public_access_and_cors(gateway: TwoWorkers, endpoint: Endpoint, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="k", ACL="public-read")
    url = f"{gateway.url}/{bucket}/k"

    def connect() -> urllib3.PoolManager:
        browser = urllib3.PoolManager(headers={"Origin": "https://a"})
        assert browser.request("GET", url).status == 200
        return browser

    browsers = gateway.on_each(connect)

    def allowed_origins() -> set[str | None]:
        return {browser.request("GET", url).headers.get("Access-Control-Allow-Origin") for browser in browsers}

    endpoint.fs.admin.cluster.set_cors(["https://a"])
    try:
        assert allowed_origins() == {"https://a"}
    finally:
        endpoint.fs.admin.cluster.set_cors([])
    assert allowed_origins() == {None}
    s3.put_bucket_cors(
        Bucket=bucket, CORSConfiguration={"CORSRules": [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}]}
    )
    assert allowed_origins() == {"*"}
    s3.put_object_acl(Bucket=bucket, Key="k", ACL="private")
    assert [browser.request("GET", url).status for browser in browsers] == [403, 403]


def test_sessions_and_revocation(gateway: TwoWorkers, endpoint: Endpoint, bucket: str) -> None:
    through_workers = endpoint._replace(url=gateway.url)
    credentials = bucket, endpoint.fs.admin.tokens.create(bucket, [f"writer:/{bucket}"], s3=True)
    response = assume(sts(through_workers, *credentials))

    def connect() -> Any:
        session = s3_with(through_workers, response)
        session.list_objects_v2(Bucket=bucket)
        return session

    users = [*gateway.on_each(connect), *clients(gateway, endpoint, bucket, *credentials)]
    endpoint.fs.admin.tokens.revoke(bucket)
    assert {error_code(user.get_object, Bucket=bucket, Key="k") for user in users} == {"InvalidAccessKeyId"}


def test_any_worker_configures_notifications_and_one_delivers_them(
    endpoint: Endpoint,
    bucket: str,
    secret: Path,  # noqa: F811
    receiver: Receiver,  # noqa: F811
) -> None:
    with two_workers(endpoint, "s3", f"--notify=workers={receiver.url}", f"--notify-secret={secret}") as gateway:
        wait_until("the notifier to start", lambda: endpoint.fs.exists(f"{STATE_DIRECTORY}/workers.json"))
        for number, client in enumerate(clients(gateway, endpoint, bucket)):
            configure(client, bucket, rule("workers"))
            client.put_object(Bucket=bucket, Key=f"new-{number}")
            assert receiver.next_events(1) == [(PUT, f"new-{number}")]


def test_webdav_lock(endpoint: Endpoint, bucket: str) -> None:
    headers = {"Authorization": f"Bearer {endpoint.fs.options.token}"}
    lock = '<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>'
    with two_workers(endpoint, "webdav") as gateway:
        url = f"{gateway.url}/{bucket}/file"

        def connect() -> urllib3.PoolManager:
            pool = urllib3.PoolManager(headers=headers)
            assert pool.request("PUT", url, body=b"old").status in (201, 204)
            return pool

        one, other = gateway.on_each(connect)
        token = one.request("LOCK", url, body=lock).headers["Lock-Token"]
        assert other.request("PUT", url, body=b"new").status == 423
        assert other.request("UNLOCK", url, headers=headers | {"Lock-Token": token}).status == 204
        assert one.request("PUT", url, body=b"new").status == 204
