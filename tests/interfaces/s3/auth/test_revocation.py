"""A revoked key is rejected from the next request on, with and without access control."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

import pytest
import urllib3

from raftfs import Client, Node, NodeConfig
from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.options import Options
from raftfs.common.net.tokens import digest_of, make_token
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.config import AuthConfig, MemberConfig, RaftTimes
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config
from raftfs.testing.ports import free_ports
from tests.interfaces.s3.auth.all_operations import call_all_operations
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.gateway_pair import CountingServer, GatewayPair, exchange, signed
from tests.interfaces.s3.operations.access_documents import policy
from tests.server.api.fast_path_servers import requires_fast_path
from tests.support import iam_policies
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.support.polling import wait_for
from tests.support.s3_requests import DENIED, Key, Request

without_access_control = pytest.mark.parametrize("ways", ["no access control"], indirect=True)


@pytest.fixture(scope="module", params=["access control", "no access control", "a token that the nodes ignore"])
def ways(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[GatewayPair]:
    (http, peer), root = free_ports(2), make_token()
    digest = digest_of(root)
    assert digest is not None
    config = NodeConfig(
        id="n1",
        cluster_id="revocation",
        data_dir=tmp_path_factory.mktemp("node") / "n1",
        members=[MemberConfig(id="n1", peer=f"127.0.0.1:{peer}", url=f"http://127.0.0.1:{http}")],
        times=RaftTimes(heartbeat_ms=20, election_timeout_ms_min=100, election_timeout_ms_max=200),
        reserve_bytes=SMALL_RESERVE_BYTES,
        **({"auth": AuthConfig(root_tokens=[digest.hex()])} if request.param == "access control" else {}),
    )
    token = None if request.param == "no access control" else root
    with ExitStack() as stack:
        thread, node = EventLoopThread(), Node(config)
        stack.callback(thread.stop)
        server = CountingServer(
            S3Config("127.0.0.1:0"), AccessKeyCache(Options((f"http://127.0.0.1:{http}",), token=token))
        )
        for one in (node, server):
            thread.run(one.__aenter__())
            stack.callback(lambda one=one: thread.run(one.__aexit__(None, None, None)))
        fs = stack.enter_context(Client(node.url, token=token))
        while fs.admin.cluster.status().format != FORMAT_VERSION:
            pass
        fs.write("/bucket/k", b"kept", parents=True)
        yield GatewayPair(Endpoint(server.url, fs, "", ""), server, server, root)


def new_key(ways: GatewayPair, name: str, expires_s: float | None = None) -> Endpoint:
    secret = ways.endpoint.fs.admin.tokens.create(name, ["writer:/"], s3=True, expires_s=expires_s)
    return ways.endpoint._replace(key=name, secret=secret)


@pytest.mark.sample(1)
def test_revoked_key_is_rejected_by_every_operation(ways: GatewayPair) -> None:
    key = new_key(ways, "every")
    s3 = key.client()
    upload = s3.create_multipart_upload(Bucket="bucket", Key="k")["UploadId"]
    form = s3.generate_presigned_post("bucket", "k")
    old_url = s3.generate_presigned_url("get_object", {"Bucket": "bucket", "Key": "k"})
    key.fs.admin.tokens.revoke("every")
    assert urllib3.request("POST", form["url"], fields={**form["fields"], "file": ("f", b"x")}).status == 403
    assert urllib3.request("GET", old_url).status == 403
    assert {
        (name, status) for name, status, _ in call_all_operations(s3, "bucket", "k", upload) if status != 403
    } == set()
    assert key.fs.read("/bucket/k") == b"kept"


@requires_fast_path
@pytest.mark.parametrize("url", [False, True])
def test_revoked_key_is_rejected_on_the_fast_path(ways: GatewayPair, url: bool) -> None:
    key = new_key(ways, "fast")
    request = signed(key, "/bucket/k", url=url)
    assert ways.via_fast_path(partial(bytes, request)).endswith(b"kept")
    with ThreadPoolExecutor(4) as pool:  # reads of the secret are in flight while the key is revoked
        earlier = [pool.submit(exchange, key.url, request) for _ in range(20)]
        key.fs.admin.tokens.revoke("fast")
        assert b"InvalidAccessKeyId" in exchange(key.url, request)
    assert {one.result().split()[1] for one in earlier} <= {b"200", b"403"}


def test_expired_key_is_rejected(ways: GatewayPair) -> None:
    key = new_key(ways, "expiring", expires_s=0.001)
    wait_for(lambda: b"InvalidAccessKeyId" in exchange(key.url, signed(key, "/bucket/k")))


def test_replaced_key_works_immediately_and_its_old_secret_does_not(ways: GatewayPair) -> None:
    old = new_key(ways, "replaced")
    assert exchange(old.url, signed(old, "/bucket/k")).endswith(b"kept")
    old.fs.admin.tokens.revoke("replaced")
    new = new_key(ways, "replaced")
    assert exchange(new.url, signed(new, "/bucket/k")).endswith(b"kept")
    assert exchange(old.url, signed(old, "/bucket/k")).startswith(b"HTTP/1.1 403 ")


@without_access_control
def test_secret_is_not_read_for_each_request(ways: GatewayPair) -> None:
    s3 = new_key(ways, "cached").client()
    before = ways.node_request_count("token/s3")
    for _ in range(10):
        s3.put_object(Bucket="bucket", Key="cached", Body=b"x")
        s3.head_object(Bucket="bucket", Key="cached")
    assert 1 <= ways.node_request_count("token/s3") - before <= 3


@without_access_control
def test_key_has_no_permissions_or_limits_without_access_control(ways: GatewayPair) -> None:
    fs = ways.endpoint.fs
    secret = fs.admin.tokens.create("narrow", ["reader:/other"], s3=True, expires_s=3600, requests_per_s=1)
    s3 = ways.endpoint._replace(key="narrow", secret=secret).client()
    for _ in range(5):
        s3.put_object(Bucket="bucket", Key="published", Body=b"x", ACL="public-read")
    s3.put_bucket_policy(Bucket="bucket", Policy=policy("bucket", {"*": ["GetObject"]}))
    assert [share.expires_ms for share in fs.shares.list()] == [None]
    s3.delete_bucket_policy(Bucket="bucket")


def test_anonymous_writes_end_with_the_setting(ways: GatewayPair) -> None:
    fs = ways.endpoint.fs
    fs.admin.cluster.set_settings({"allow_anonymous_writes": 1})
    fs.buckets.set_policy("bucket", policy("bucket", {"in/*": ["PutObject"]}))
    url = f"{ways.endpoint.url}/bucket/in/anonymous"
    assert urllib3.request("PUT", url, body=b"first").status == 200
    assert urllib3.request("PUT", url, headers={"x-amz-copy-source": "bucket/k"}).status == 403
    fs.admin.cluster.set_settings({"allow_anonymous_writes": 0})
    assert urllib3.request("PUT", url, body=b"second").status == 403
    assert fs.read("/bucket/in/anonymous") == b"first"
    fs.buckets.set_policy("bucket", None)
    fs.remove("/bucket/in", recursive=True)


@without_access_control
def test_actions_and_policies_apply_without_access_control(ways: GatewayPair) -> None:
    url, fs = ways.endpoint.url, ways.endpoint.fs
    reading = iam_policies.policy(iam_policies.allow("GetObject", "bucket/*"))
    fs.admin.users.set("user", secret="user-secret", policies=["readonly"])
    with_role = Key(url, "role", fs.admin.tokens.create("role", ["reader:/"], s3=True))
    restricted = [
        Key(url, "actions", fs.admin.tokens.create("actions", ["get:/bucket"], s3=True)),
        Key(url, "user", "user-secret"),
        Key(url, "parent", fs.admin.tokens.create("parent", ["admin:/"], s3=True)).assume_role(reading),
    ]
    for key in restricted * 2:  # the second time, the gateway has cached the key
        key.must("GET", "/bucket/k")
        for request in (Request("PUT", "/bucket/k", "lost"), Request("DELETE", "/bucket/k"), Request("GET", "/bucket")):
            assert key.outcome(request) == DENIED
    assert fs.read("/bucket/k") == b"kept"
    with_role.must("PUT", "/bucket/role", "as in earlier releases")
