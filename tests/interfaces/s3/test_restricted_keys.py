"""Every S3 operation works with exactly its actions, and changes nothing without them."""

import itertools
import re
import time
from typing import Any

import pytest

from raftfs.common import permissions
from raftfs.interfaces.s3.operations import table
from tests.interfaces.s3.conftest import Endpoint
from tests.support.iam_policies import allow, policy
from tests.support.s3_requests import DENIED, Key, ObjectRequests, Request, bucket_requests, element

NEEDS = {
    "GetObject, version": "get,get-versions",
    "HeadObject, version": "get,get-versions",
    "PutObject, If-Match": "put,get",
    "PutObject, public": "put,publish",
    "PutObject, retention": "put,set-retention",
    "PutObject, legal hold": "put,set-legal-hold",
    "CreateMultipartUpload, legal hold": "put,set-legal-hold",
    "CopyObject": "put,get",
    "CopyObject, version": "put,get,get-versions",
    "UploadPartCopy": "put,get",
    "PutBucketPolicy": "publish,get,list",
    "DeleteObject, version": "delete-versions",
    "DeleteObject, bypass": "admin",
    "DeleteObjects": "delete",
    "DeleteObjects, version": "delete-versions",
    "CreateBucket, object lock": "admin",
    "DeleteBucket, forced": "writer",
    "ListBuckets": "list-buckets",
}
"""The requests that need other actions than the gateway's table has for their operation."""
SETTING_READS = ("get-location", "get-versioning", "get-lifecycle", "get-object-lock", "get-policy")
SUBSTITUTES = {
    **{action: {"get-settings"} for action in SETTING_READS},
    "list-buckets": {"list", "get-location"},
}
_numbers = itertools.count()


@pytest.fixture
def root(endpoint: Endpoint) -> Key:
    return Key(endpoint.url, endpoint.key, endpoint.secret)


def new_key(endpoint: Endpoint, *grants: str, **options: Any) -> Key:
    name = f"restricted-{next(_numbers)}"
    return Key(endpoint.url, name, endpoint.fs.admin.tokens.create(name, grants, s3=True, **options))


def test_each_operation_needs_exactly_its_actions(endpoint: Endpoint, root: Key) -> None:
    root.must("PUT", "/exact", **{"x-amz-bucket-object-lock-enabled": "true"})
    keys: dict[str, Key] = {}

    def key_with(actions: set[str]) -> Key:
        role = permissions.format_role(actions)
        if role not in keys:  # a temporary key, like a user, gets no allowance for probes
            grants = [f"{role}:/{bucket}" for bucket in ("exact", "exact-spare", "exact-spare-locked")]
            keys[role] = new_key(endpoint, *grants).assume_role()
        return keys[role]

    wrong = []
    requests = dict([*ObjectRequests(root, "exact", "in/"), *bucket_requests(root, "exact", "exact-spare")])
    requests["PutBucketEncryption"] = lambda: Request(
        "PUT", "/exact?encryption", "<ServerSideEncryptionConfiguration/>"
    )
    for name, prepare in requests.items():
        needs = NEEDS.get(name) or table.BY_NAME[name.partition(",")[0]].actions
        needed = permissions.actions_of(needs)
        if (outcome := key_with(set(needed)).outcome(prepare())) != (expected := root.outcome(prepare())):
            wrong.append(f"{name} with {needs}: {outcome}, not {expected}")
        if name == "PutObject, If-Match":
            needed -= {"get"}  # any action that reveals the ETag is enough
        for missing in {"admin": ["admin"], "writer": ["lock"]}.get(needs, needed):
            key = key_with(set(permissions.ACTIONS) - {missing} - SUBSTITUTES.get(missing, set()))
            request = prepare()
            before = endpoint.fs.history.bookmark().revision
            if (outcome := key.outcome(request)) != DENIED or endpoint.fs.history.bookmark().revision != before:
                wrong.append(f"{name} without {missing}: {outcome}")
    assert not wrong, "\n".join(wrong)
    operations = {name.partition(",")[0] for name in requests}
    listeners = {"ListenNotification", "ListenBucketNotification"}  # their responses have no end
    assert {one.name for one in table.OPERATIONS if one.on != "items"} - operations - listeners == set()


def test_upload_only_key_writes_in_every_way_and_reads_nothing(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    key = new_key(endpoint, f"put:/{bucket}/inbox")
    uploader = endpoint.client(key.id, key.secret)
    s3.put_object(Bucket=bucket, Key="inbox/secret", Body=b"x")
    sizes = {"inbox/a/small": 1, "inbox/a/fast": 1, "inbox/b/buffered": 100_000, "inbox/c/staged": 4_200_000}
    for name, size in sizes.items():
        uploader.put_object(Bucket=bucket, Key=name, Body=b"x" * size)
        assert s3.head_object(Bucket=bucket, Key=name)["ContentLength"] == size

    target = {"Bucket": bucket, "Key": "inbox/parts"}
    target["UploadId"] = uploader.create_multipart_upload(**target)["UploadId"]
    parts = {"Parts": [{"PartNumber": 1, "ETag": uploader.upload_part(**target, PartNumber=1, Body=b"x")["ETag"]}]}
    for _ in range(2):  # the second is the retry after a lost response
        uploader.complete_multipart_upload(**target, MultipartUpload=parts)

    for method, path in itertools.product(("GET", "HEAD", "DELETE"), ("secret", "missing", "a/")):
        assert key.outcome(Request(method, f"/{bucket}/inbox/{path}")) == DENIED
    copy = Request("PUT", f"/{bucket}/inbox/copy", "", {"x-amz-copy-source": f"{bucket}/inbox/secret"})
    assert key.outcome(copy) == DENIED
    assert key.outcome(Request("PUT", f"/{bucket}/inbox/secret", "data", {"If-Match": "guess"})) == DENIED


def test_copy_needs_no_read_access_to_its_target(endpoint: Endpoint, root: Key, bucket: str) -> None:
    etag = root.must("PUT", f"/{bucket}/from/a", "data").headers["ETag"]
    key = new_key(endpoint, f"get:/{bucket}/from", f"put:/{bucket}/to")
    copied = key.must("PUT", f"/{bucket}/to/a", **{"x-amz-copy-source": f"{bucket}/from/a"})
    assert etag.strip('"') in element(copied, "ETag")


def test_key_that_can_only_list_cannot_describe_objects(endpoint: Endpoint, root: Key, bucket: str) -> None:
    root.must("PUT", f"/{bucket}/a", "data")
    key = new_key(endpoint, f"list:/{bucket}")
    for _ in range(3):  # the fast path takes the later ones
        assert key.outcome(Request("HEAD", f"/{bucket}/a")) == DENIED
        assert key.outcome(Request("GET", f"/{bucket}/a")) == DENIED


def test_deleting_without_listing_leaves_no_directories(endpoint: Endpoint, root: Key, bucket: str) -> None:
    key = new_key(endpoint, f"delete:/{bucket}")
    for _ in range(2):
        root.must("PUT", f"/{bucket}/a/b/c", "data")
        key.must("DELETE", f"/{bucket}/a/b/c")
        assert list(endpoint.fs.list(f"/{bucket}")) == []


def test_missing_bucket_is_reported_and_not_created(endpoint: Endpoint) -> None:
    for grant in ("get,put:/absent", "get,put:/absent/in", "get,put:/"):
        key = new_key(endpoint, grant)
        for request in (Request("PUT", "/absent/in/a/b", "data"), Request("GET", "/absent/in/a")):
            assert key.outcome(request) == "404 NoSuchBucket"
    assert not endpoint.fs.exists("/absent")


def test_probes_need_no_action_unless_a_policy_decides(endpoint: Endpoint, root: Key, bucket: str) -> None:
    for probe in (Request("HEAD", f"/{bucket}"), Request("GET", f"/{bucket}?location")):
        assert new_key(endpoint, f"put:/{bucket}/inbox").outcome(probe) == "200"
        assert new_key(endpoint, "put:/another").outcome(probe) == DENIED
        assert root.assume_role(policy(allow("PutObject", f"{bucket}/*"))).outcome(probe) == DENIED


def test_list_buckets_shows_only_permitted_buckets(endpoint: Endpoint, root: Key, bucket: str) -> None:
    def listed(*grants: str) -> list[str]:
        return re.findall("<Name>(.*?)</Name>", new_key(endpoint, *grants).must("GET", "/").data.decode())

    root.must("PUT", f"/{bucket}-other")
    assert listed(f"list:/{bucket}", f"put:/{bucket}-other", "list:/absent") == [bucket]
    assert listed(f"reader:/{bucket}/directory", f"put:/{bucket}-other") == [bucket]
    assert {bucket, f"{bucket}-other"} <= set(listed("list-buckets:/"))


def test_restricted_key_reads_what_is_public(endpoint: Endpoint, root: Key, bucket: str) -> None:
    root.must("PUT", f"/{bucket}/public", "data", **{"x-amz-acl": "public-read"})
    root.must("PUT", f"/{bucket}/private", "data")
    for grant in ("put:/another", f"list:/{bucket}"):
        key = new_key(endpoint, grant)
        for method in ("GET", "HEAD", "GET", "HEAD"):
            assert key.outcome(Request(method, f"/{bucket}/public")) == "200"
            assert key.outcome(Request(method, f"/{bucket}/private")) == DENIED
        assert key.outcome(Request("GET", f"/{bucket}/public?tagging")) == DENIED


def test_lookups_with_the_token_of_the_gateway_count_against_the_rate_limit(endpoint: Endpoint, bucket: str) -> None:
    key = new_key(endpoint, f"get-versioning:/{bucket}", requests_per_s=2)
    started_s = time.monotonic()
    for _ in range(3):  # the gateway waits and retries when the nodes reject the third
        key.must("GET", f"/{bucket}?versioning")
    assert time.monotonic() - started_s > 0.4


def test_revoked_key_gets_no_lookups(endpoint: Endpoint, bucket: str) -> None:
    key = new_key(endpoint, f"get-versioning:/{bucket}")
    key.must("GET", f"/{bucket}?versioning")
    endpoint.fs.admin.tokens.revoke(key.id)
    assert key.outcome(Request("GET", f"/{bucket}?versioning")) == "403 InvalidAccessKeyId"


def test_listening_needs_its_action(endpoint: Endpoint, bucket: str) -> None:
    key = new_key(endpoint, "get,list:/")
    for path in ("", bucket):
        assert key.outcome(Request("GET", f"/{path}?events=s3%3AObjectCreated%3APut")) == DENIED


def test_key_reads_a_public_object_that_it_may_only_write(endpoint: Endpoint, bucket: str) -> None:
    endpoint.fs.write(f"/{bucket}/a", b"data")
    endpoint.fs.shares.create(f"/{bucket}", public=True, listing=False)
    key = new_key(endpoint, f"put:/{bucket}/a")
    assert [key.outcome(Request("GET", f"/{bucket}/a")) for _ in range(5)] == ["200"] * 5  # also on the fast path


def test_headers_with_locks_and_tags_need_their_own_actions(endpoint: Endpoint, root: Key) -> None:
    root.must("PUT", "/headers", **{"x-amz-bucket-object-lock-enabled": "true"})
    for name, header, value, action in (
        ("held", "x-amz-object-lock-legal-hold", "ON", "get-retention"),
        ("tagged", "x-amz-tagging", "k=v", "get-tags"),
    ):
        path = f"/headers/{name}"
        root.must("PUT", path, "data", **{header: value, "x-amz-acl": "public-read"})
        for role, expected in (("get", None), ("put", None), (f"get,{action}", value), ("reader", value)):
            key = new_key(endpoint, f"{role}:/headers")
            for method in ("GET", "HEAD", "GET"):  # the fast path takes the later ones
                assert key.must(method, path, **{"x-amz-tagging-directive": "ACCESS"}).headers.get(header) == expected
