"""Bucket policies, their interplay with ACLs and shares, and the cluster's default CORS origins."""

import json
import re
from functools import partial
from typing import Any

import pytest
import urllib3
from botocore.exceptions import ClientError

from raftfs import Client, errors
from raftfs.client.gateway_client import GatewayClient
from raftfs.interfaces.s3.bucket_settings import BucketSettingsCache
from raftfs.interfaces.s3.protocol.errors import S3Error
from tests.interfaces.s3.conftest import Endpoint
from tests.support.s3_errors import error_code

KEYS = ("dir/a", "dir/sub/b", "dirx/c", "dir.txt", "top")


def allow(action: Any, resource: Any, **more: Any) -> dict[str, Any]:
    arns = [f"arn:aws:s3:::{one}" for one in ([resource] if isinstance(resource, str) else resource)]
    return {"Effect": "Allow", "Principal": {"AWS": ["*"]}, "Action": action, "Resource": arns, **more}


def put_policy(s3: Any, bucket: str, *statements: dict[str, Any]) -> str:
    document = json.dumps({"Version": "2012-10-17", "Statement": statements}, indent=1)
    s3.put_bucket_policy(Bucket=bucket, Policy=document)
    return document


def status(url: str, method: str = "GET") -> int:
    return urllib3.request(method, url, retries=False).status


def readable(endpoint: Endpoint, bucket: str) -> set[str]:
    """Return the keys that anonymous clients can read, which must be the same over S3 and the HTTP API."""
    s3, api = (
        {key for key in KEYS if status(f"{base}/{bucket}/{key}") == 200}
        for base in (endpoint.url, f"{endpoint.fs.options.endpoints[0]}/v1/files")
    )
    assert s3 == api
    return s3


def listable(endpoint: Endpoint, bucket: str) -> set[str]:
    found = {one: status(f"{endpoint.url}/{bucket}?prefix={one}") for one in ("", "d", "dir", "dir/", "dir/sub/")}
    assert set(found.values()) <= {200, 403}
    return {prefix for prefix, code in found.items() if code == 200}


def is_public(s3: Any, bucket: str) -> bool:
    return bool(s3.get_bucket_policy_status(Bucket=bucket)["PolicyStatus"]["IsPublic"])


@pytest.fixture
def filled(endpoint: Endpoint, bucket: str) -> str:
    for key in KEYS:
        endpoint.fs.write(f"/{bucket}/{key}", b"x", parents=True)
    return bucket


def test_a_policy_without_listing_exposes_objects_but_no_names(endpoint: Endpoint, s3: Any, filled: str) -> None:
    assert not is_public(s3, filled)
    statement = {"Sid": "Read", "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    document = json.dumps({"Statement": {**statement, "Resource": f"arn:aws:s3:::{filled}/*"}})
    s3.put_bucket_policy(Bucket=filled, Policy=document)
    assert (s3.get_bucket_policy(Bucket=filled)["Policy"], is_public(s3, filled)) == (document, True)
    assert (readable(endpoint, filled), listable(endpoint, filled)) == (set(KEYS), set())
    url = f"{endpoint.url}/{filled}"
    assert [status(f"{url}/{key}") for key in ("missing", "dir", "top/below")] == [404] * 3
    assert status(f"{url}/dir/") == status(f"{url}/missing/") != 200
    assert [status(url, "HEAD"), *(status(f"{url}?{part}") for part in ("location", "policy", "versions"))] == [403] * 4
    assert status(f"{url}/new", "PUT") == 403
    s3.delete_bucket_policy(Bucket=filled)
    assert (readable(endpoint, filled), is_public(s3, filled)) == (set(), False)
    assert error_code(s3.get_bucket_policy, Bucket=filled) == "NoSuchBucketPolicy"


@pytest.mark.parametrize(
    ("pattern", "condition", "keys", "prefixes"),
    [
        ("*", {}, set(KEYS), {"", "d", "dir", "dir/", "dir/sub/"}),
        ("dir*", {"StringEquals": {"s3:prefix": ["dir"]}}, set(KEYS) - {"top"}, {"dir"}),
        ("dir/*", {"StringEquals": {"s3:prefix": ["dir/"]}}, {"dir/a", "dir/sub/b"}, {"dir/"}),
        ("dir/*", {"StringLike": {"s3:prefix": "dir/*"}}, {"dir/a", "dir/sub/b"}, {"dir/", "dir/sub/"}),
    ],
)
def test_patterns_and_prefix_conditions_apply_as_on_minio(
    endpoint: Endpoint, s3: Any, filled: str, pattern: str, condition: Any, keys: set[str], prefixes: set[str]
) -> None:
    put_policy(
        s3,
        filled,
        allow(["s3:GetBucketLocation"], filled),
        allow(["s3:ListBucket"], filled, Condition=condition),
        allow(["s3:GetObject"], f"{filled}/{pattern}"),
    )
    assert (readable(endpoint, filled), listable(endpoint, filled)) == (keys, prefixes)
    assert status(f"{endpoint.url}/{filled}?location") == 200
    for query in ("", "&marker=a", "&marker=dis", "&delimiter=t"):
        listing = urllib3.request("GET", f"{endpoint.url}/{filled}?prefix={min(prefixes)}{query}").data.decode()
        found = set(re.findall("<Key>(.*?)</Key>", listing))
        assert found <= keys if query else found == keys


def test_a_listable_prefix_opens_no_other_listing_of_the_http_api(endpoint: Endpoint, s3: Any, filled: str) -> None:
    listing = allow("s3:ListBucket", filled, Condition={"StringEquals": {"s3:prefix": "dir"}})
    put_policy(s3, filled, listing, allow("s3:GetObject", f"{filled}/dir*"))
    api = f"{endpoint.fs.options.endpoints[0]}/v1"
    assert status(f"{api}/dirs/{filled}?order=keys&prefix=dir") == 200
    for target in ("dirs/{}", "dirs/{}?prefix=dir", "dirs/{}?order=keys&prefix=dir&prefix=", "archive/{}?prefix=dir"):
        assert status(f"{api}/{target.format(filled)}") in (400, 401)


@pytest.mark.parametrize(
    ("change", "code", "reason"),
    [
        ({"Principal": {"AWS": "arn:aws:iam::1:root"}}, "NotImplemented", "principal"),
        ({"Action": ["s3:GetObject", "s3:PutObjectAcl"]}, "NotImplemented", "s3:PutObjectAcl"),
        ({"Action": "s3:*"}, "NotImplemented", "s3:*"),
        ({"NotResource": "x"}, "NotImplemented", "NotResource"),
        ({"Condition": {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}}, "NotImplemented", "Condition"),
        ({"Condition": {"StringEquals": {"s3:prefix": "dir"}}}, "NotImplemented", "Condition"),
        ({"Resource": "arn:aws:s3:::BUCKET/*.jpg"}, "NotImplemented", "wildcard"),
        ({"Action": "s3:ListBucket", "Resource": "arn:aws:s3:::BUCKET"}, "NotImplemented", "also covers"),
        ({"Resource": "arn:aws:s3:::BUCKET-other/*"}, "MalformedPolicy", "resource"),
        ({"Resource": "arn:aws:s3:::BUCKET"}, "MalformedPolicy", "needs a resource"),
        ({"Conditions": {}}, "MalformedPolicy", "Conditions"),
        ({"Action": [1]}, "MalformedPolicy", "Action"),
    ],
)
def test_other_statements_are_rejected_by_name(
    endpoint: Endpoint, bucket: str, s3: Any, change: dict[str, Any], code: str, reason: str
) -> None:
    good = allow("s3:GetObject", f"{bucket}/top")
    before = put_policy(s3, bucket, good)
    with pytest.raises(ClientError, match=rf"\({code}\).*statement 2 \('Bad'\): .*{re.escape(reason)}"):
        put_policy(s3, bucket, good, {**good, "Sid": "Bad", **json.loads(json.dumps(change).replace("BUCKET", bucket))})
    assert s3.get_bucket_policy(Bucket=bucket)["Policy"] == before


def test_malformed_documents_and_missing_buckets_are_rejected(s3: Any, bucket: str) -> None:
    empty = '{"Statement": []}'
    for text in ("", "{}", "[" * 20_000, '{"Statement": [], "Statement": []}', '{"Statement": [], "Id": "\\ud800"}'):
        assert error_code(s3.put_bucket_policy, Bucket=bucket, Policy=text) == "MalformedPolicy"
    assert error_code(s3.put_bucket_policy, Bucket=bucket, Policy=empty + " " * 30_000) == "MalformedPolicy"
    assert error_code(s3.put_bucket_policy, Bucket="none-of-these", Policy=empty) == "NoSuchBucket"
    for call in (s3.get_bucket_policy, s3.get_bucket_policy_status, s3.delete_bucket_policy):
        assert error_code(call, Bucket="none-of-these") == "NoSuchBucket"


def test_acls_and_the_policy_are_independent(endpoint: Endpoint, s3: Any, filled: str) -> None:
    document = put_policy(s3, filled, allow(["s3:GetObject", "s3:ListBucket"], [filled, f"{filled}/*"]))
    for body in (b"small", b"small", bytes(2 * 2**20)):
        s3.put_object(Bucket=filled, Key="top", Body=body, ACL="private")
    s3.copy_object(Bucket=filled, Key="dir/a", CopySource=f"{filled}/dirx/c", ACL="private")
    s3.put_bucket_acl(Bucket=filled, ACL="private")
    s3.put_object_acl(Bucket=filled, Key="top", ACL="public-read")
    assert len(s3.get_bucket_acl(Bucket=filled)["Grants"]) == 1
    assert readable(endpoint, filled) == set(KEYS)
    s3.put_bucket_acl(Bucket=filled, ACL="public-read")
    assert s3.get_bucket_policy(Bucket=filled)["Policy"] == document
    s3.delete_bucket_policy(Bucket=filled)
    assert (readable(endpoint, filled), is_public(s3, filled)) == ({"top"}, True)
    assert "" in listable(endpoint, filled)
    s3.delete_bucket_policy(Bucket=filled)  # without a policy, this can only mean the ACL
    assert (readable(endpoint, filled), listable(endpoint, filled)) == ({"top"}, set())
    put_policy(s3, filled, allow("s3:GetObject", f"{filled}/dir/a"))
    rules = {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    s3.put_bucket_ownership_controls(Bucket=filled, OwnershipControls=rules)
    assert readable(endpoint, filled) == {"dir/a"}


def test_deleting_a_missing_policy_ends_the_acl(endpoint: Endpoint, s3: Any, filled: str) -> None:
    secret = endpoint.fs.admin.tokens.create(f"{filled}-publisher", [f"publish:/{filled}"], s3=True)
    reader = endpoint.fs.admin.tokens.create(f"{filled}-reader", [f"reader:/{filled}"], s3=True)
    endpoint.fs.shares.create(f"/{filled}", public=True)
    assert error_code(endpoint.client(f"{filled}-reader", reader).delete_bucket_policy, Bucket=filled) == "AccessDenied"
    assert readable(endpoint, filled) == set(KEYS)
    endpoint.client(f"{filled}-publisher", secret).delete_bucket_policy(Bucket=filled)
    assert readable(endpoint, filled) == set()


def test_policy_status_agrees_with_the_other_interfaces(endpoint: Endpoint, s3: Any, filled: str) -> None:
    fs = endpoint.fs
    fs.shares.create("/", public=True, listing=False)
    try:
        assert (is_public(s3, filled), readable(endpoint, filled)) == (True, set(KEYS))
    finally:
        fs.shares.delete("/")
    fs.shares.create(f"/{filled}/dir", public=True)
    s3.put_public_access_block(Bucket=filled, PublicAccessBlockConfiguration={"IgnorePublicAcls": True})
    assert (is_public(s3, filled), readable(endpoint, filled)) == (False, set())


def test_a_policy_neither_shows_nor_replaces_shares(endpoint: Endpoint, s3: Any, filled: str) -> None:
    fs = endpoint.fs
    fs.shares.create(f"/{filled}/dir", public=True)
    assert error_code(s3.get_bucket_policy, Bucket=filled) == "NoSuchBucketPolicy"
    assert is_public(s3, filled)
    document = put_policy(s3, filled, allow("s3:GetObject", f"{filled}/top"))
    assert s3.get_bucket_policy(Bucket=filled)["Policy"] == document
    assert readable(endpoint, filled) == {"dir/a", "dir/sub/b", "top"}
    fs.shares.delete(f"/{filled}/dir")
    assert readable(endpoint, filled) == {"top"}
    fs.shares.create(f"/{filled}/dir", public=True)
    s3.delete_bucket_policy(Bucket=filled)
    assert readable(endpoint, filled) == set()


def test_a_share_without_listing_outlasts_private_uploads(endpoint: Endpoint, s3: Any, filled: str) -> None:
    endpoint.fs.shares.create(f"/{filled}", public=True, listing=False)
    s3.put_object(Bucket=filled, Key="top", ACL="private")
    assert (readable(endpoint, filled), listable(endpoint, filled)) == (set(KEYS), set())


def test_a_new_bucket_inherits_no_policy(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    put_policy(s3, bucket, allow("s3:GetObject", f"{bucket}/*"))
    s3.delete_bucket(Bucket=bucket)
    endpoint.fs.mkdir(f"/{bucket}")
    assert not is_public(s3, bucket)
    put_policy(s3, bucket, allow("s3:GetObject", f"{bucket}/*"))
    endpoint.fs.rmdir(f"/{bucket}")
    s3.create_bucket(Bucket=bucket)
    assert not is_public(s3, bucket)


def test_a_policy_needs_a_writer_of_the_bucket_and_ends_with_its_key(endpoint: Endpoint, filled: str) -> None:
    def client(name: str, grant: str) -> Any:
        return endpoint.client(
            f"{filled}-{name}", endpoint.fs.admin.tokens.create(f"{filled}-{name}", [grant], s3=True)
        )

    writer, partial = client("writer", f"writer:/{filled}"), client("partial", f"writer:/{filled}/dir/sub")
    document = put_policy(writer, filled, allow("s3:GetObject", f"{filled}/*"))
    for other in (partial, client("reader", f"reader:/{filled}")):
        assert error_code(other.put_bucket_policy, Bucket=filled, Policy=document) == "AccessDenied"
        assert error_code(other.delete_bucket_policy, Bucket=filled) == "AccessDenied"
    assert [one["Key"] for one in partial.list_objects_v2(Bucket=filled)["Contents"]] == ["dir/sub/b"]
    partial.head_object(Bucket=filled, Key="top")
    endpoint.fs.admin.tokens.revoke(f"{filled}-writer", shares=True)
    assert readable(endpoint, filled) == set()


def test_a_policy_outlasts_the_rotation_of_its_key(endpoint: Endpoint, filled: str) -> None:
    create_key = partial(endpoint.fs.admin.tokens.create, filled, [f"writer:/{filled}"], s3=True, replace=True)
    put_policy(endpoint.client(filled, create_key()), filled, allow("s3:GetObject", f"{filled}/top"))
    create_key()
    endpoint.fs.admin.tokens.revoke(filled)
    assert readable(endpoint, filled) == {"top"}


def test_default_cors_origins_apply_to_buckets_without_rules(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    def allowed(origin: str, target: str = f"{bucket}/key") -> bool:
        headers = {"Origin": origin, "Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "x-a"}
        response = urllib3.request("OPTIONS", f"{endpoint.url}/{target}", headers=headers)
        return response.headers.get("Access-Control-Allow-Origin") == origin

    fs, origin = endpoint.fs, "https://app.example.org"
    assert fs.admin.cluster.cors() == []
    with pytest.raises(errors.InvalidRequest, match="not an origin"):
        fs.admin.cluster.set_cors([f"{origin}/"])
    with (
        Client(fs.options.endpoints, token=fs.admin.tokens.create("cors", ["writer:/"])) as writer,
        pytest.raises(errors.Forbidden),
    ):
        writer.admin.cluster.set_cors(["*"])
    assert not allowed(origin)
    fs.admin.cluster.set_cors(["https://*.example.org"])
    try:
        assert allowed(origin)
        fs.admin.cluster.set_cors(["https://example.net"])
        assert not allowed(origin)
        fs.admin.cluster.set_cors(["https://*.example.org"])
        assert allowed(origin)
        assert (allowed(origin, ""), allowed("https://example.com")) == (True, False)
        response = urllib3.request("GET", f"{endpoint.url}/{bucket}/key", headers={"Origin": origin})
        assert (response.status, response.headers["Access-Control-Expose-Headers"][:4]) == (403, "ETag")
        rule = {"AllowedOrigins": ["https://example.com"], "AllowedMethods": ["PUT"], "AllowedHeaders": ["*"]}
        s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})
        assert (allowed(origin), allowed("https://example.com")) == (False, True)
    finally:
        fs.admin.cluster.set_cors([])


async def test_a_bucket_with_unreadable_settings_does_not_get_the_default_cors(endpoint: Endpoint, bucket: str) -> None:
    token = endpoint.fs.admin.tokens.create(f"{bucket}-elsewhere", ["reader:/missing"])
    async with GatewayClient(endpoint.fs.options.endpoints, token=token) as store:
        cache = BucketSettingsCache(store, lifecycle_day_s=86_400)
        assert (await cache.read("/missing")).metadata == {}
        with pytest.raises(S3Error, match="ServiceUnavailable: The gateway cannot read the bucket's settings"):
            await cache.read(f"/{bucket}")
