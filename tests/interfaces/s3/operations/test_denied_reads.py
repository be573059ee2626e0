"""A bucket policy's ``Deny`` of reads overrides every kind of anonymous access."""

import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest
import urllib3
from botocore import UNSIGNED
from botocore.exceptions import ClientError

import raftfs
from raftfs import errors
from raftfs.common.buckets import PublicAccessBlock
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.operations.access_documents import READ_GRANT, permissions, policy, with_denial
from tests.support.s3_errors import error_code

OPEN = {"open/a", "private.txt"}
DENIED = {"private/", "private/a", "open/a.key"}
DENIAL = {"private/*": ["GetObject"], "*.key": ["GetObject"]}
EVERYTHING = {"*": ["GetObject"], "": ["ListBucket"]}


class Site:
    def __init__(self, endpoint: Endpoint, bucket: str) -> None:
        self.fs = endpoint.fs
        self.s3 = endpoint.client()
        self.anyone = endpoint.client(signature_version=UNSIGNED)
        self.bucket = bucket
        self._s3_url = f"{endpoint.url}/{bucket}"
        self._api_url = f"{endpoint.fs.options.endpoints[0]}/v1"
        for key in sorted(OPEN | DENIED):
            self.s3.put_object(Bucket=bucket, Key=key, Metadata={"note": f"about {key}"})

    def api(self, target: str, method: str = "GET", **headers: str) -> urllib3.BaseHTTPResponse:
        url = f"{self._api_url}/{target.format(self.bucket)}"
        return urllib3.request(method, url, headers=headers, retries=False)

    def readable(self) -> set[str]:
        """Return the keys that anyone can read. S3 and the HTTP API must agree."""
        found = {key for key in OPEN | DENIED if urllib3.request("GET", f"{self._s3_url}/{key}").status == 200}
        assert found == {key for key in OPEN | DENIED if self.api(f"files/{{}}/{key}", "HEAD").status == 200}
        return found

    def set_policy(self, allowed: dict[str, list[str]], denied: dict[str, list[str]]) -> None:
        self.s3.put_bucket_policy(Bucket=self.bucket, Policy=with_denial(self.bucket, allowed, denied))

    def publish(self, way: str) -> None:
        if way == "acl":
            for key in OPEN | DENIED:
                self.s3.put_object_acl(Bucket=self.bucket, Key=key, ACL="public-read")
        else:
            self.fs.shares.create(way.format(self.bucket), public=True)


@pytest.fixture
def site(endpoint: Endpoint, bucket: str) -> Iterator[Site]:
    yield Site(endpoint, bucket)
    with suppress(errors.NotFound):
        endpoint.fs.shares.delete("/")


@pytest.mark.parametrize("way", ["acl", "/{}", "/"])
@pytest.mark.parametrize("is_denied_first", [False, True])
def test_a_denial_wins_whenever_access_was_granted(site: Site, way: str, is_denied_first: bool) -> None:
    if is_denied_first:
        site.set_policy({}, DENIAL)
    site.publish(way)
    if not is_denied_first:
        assert site.readable() == OPEN | DENIED
        site.set_policy({}, DENIAL)
    assert site.readable() == OPEN
    assert site.api("files/{}/private/a", **{"Raftfs-Acl-Only": "all"}).status == 401
    site.fs.shares.set_public(f"/{site.bucket}/open/a.key", False)  # succeeds, because nothing keeps it readable

    site.fs.buckets.set(site.bucket, public_access_block=PublicAccessBlock(restrict_public_buckets=True))
    assert site.readable() == OPEN


def test_a_denial_changes_neither_acls_nor_credentials(site: Site) -> None:
    site.publish("acl")
    site.set_policy({}, DENIAL)
    assert READ_GRANT in permissions(site.s3.get_object_acl(Bucket=site.bucket, Key="private/a"))
    site.s3.get_object(Bucket=site.bucket, Key="private/a")
    assert urllib3.request("GET", site.fs.shares.create(f"/{site.bucket}/private/a") + "?download").status == 200


def test_listings_and_archives_reveal_no_contents_or_metadata(site: Site) -> None:
    site.set_policy(EVERYTHING, {"private/*": ["GetObject"]})
    assert site.readable() == OPEN | {"open/a.key"}
    listed = site.anyone.list_objects_v2(Bucket=site.bucket)["Contents"]
    assert {one["Key"] for one in listed} == OPEN | DENIED
    listing = site.api("dirs/{}?recursive=true").data
    assert b"about open/a" in listing
    assert b"about private/" not in listing
    assert site.api("archive/{}/open").status == 200
    site.publish("/")
    for target in ("", "{}", "{}?names=private", "{}/private", "{}/private/a"):
        assert site.api(f"archive/{target}").status == 401, target
    assert b"about private/" not in site.api("dirs/?recursive=true&glob={}/**").data


def test_a_denied_listing(site: Site) -> None:
    site.publish("/")
    (statement,) = json.loads(with_denial(site.bucket, {}, {"": ["ListBucket"]}))["Statement"]
    statement["Condition"] = {"StringLike": {"s3:prefix": "private/*"}}
    site.s3.put_bucket_policy(Bucket=site.bucket, Policy=json.dumps({"Statement": [statement]}))
    for prefix in ("", "priv", "private/", "private/a"):
        assert error_code(site.anyone.list_objects_v2, Bucket=site.bucket, Prefix=prefix) == "AccessDenied"
    for target in ("dirs/?recursive=true", "dirs/{}/private", "archive/{}"):
        assert site.api(target).status == 401, target
    assert site.anyone.list_objects_v2(Bucket=site.bucket, Prefix="open/")["KeyCount"] == 2
    site.anyone.get_object(Bucket=site.bucket, Key="private/a")


def test_an_anonymous_writer_cannot_copy_a_denied_key(site: Site) -> None:
    site.fs.admin.cluster.set_settings({"allow_anonymous_writes": 1})
    try:
        site.set_policy({"*": ["GetObject"], "in/*": ["PutObject"]}, DENIAL)
        target = {"Bucket": site.bucket, "Key": "in/copy"}
        site.anyone.copy_object(**target, CopySource=f"{site.bucket}/open/a")
        assert error_code(site.anyone.copy_object, **target, CopySource=f"{site.bucket}/private/a") == "AccessDenied"
    finally:
        site.fs.admin.cluster.set_settings({"allow_anonymous_writes": None})


def test_revoking_the_shares_of_a_bucket_keeps_its_denials(site: Site) -> None:
    site.publish("acl")
    site.publish("/{}")
    site.set_policy({}, DENIAL)
    site.fs.shares.delete(f"/{site.bucket}")
    assert site.readable() == OPEN
    site.set_policy(EVERYTHING, DENIAL)
    with pytest.raises(errors.Conflict, match="its Deny"):
        site.fs.shares.delete(f"/{site.bucket}")
    assert site.readable() == OPEN


@pytest.mark.parametrize("option", ["shares", "descendants"])
def test_revoking_the_author_of_a_policy_keeps_only_its_denials(site: Site, option: str) -> None:
    name = f"{site.bucket}-author"
    token = site.fs.admin.tokens.create(name, [f"writer:/{site.bucket}"])
    with raftfs.connect(site.fs.options.endpoints[0], token=token) as author:
        author.buckets.set_policy(site.bucket, with_denial(site.bucket, EVERYTHING, DENIAL))
    site.fs.admin.tokens.revoke(name, **{option: True})
    assert site.readable() == set()
    site.publish("acl")
    assert site.readable() == OPEN
    statements = json.loads(site.s3.get_bucket_policy(Bucket=site.bucket)["Policy"])["Statement"]
    assert {statement["Effect"] for statement in statements} == {"Deny"}


def test_a_denial_cannot_expire_with_its_token(site: Site) -> None:
    token = site.fs.admin.tokens.create(f"{site.bucket}-short", [f"writer:/{site.bucket}"], expires_s=3600)
    with raftfs.connect(site.fs.options.endpoints[0], token=token) as short_lived:
        short_lived.buckets.set_policy(site.bucket, policy(site.bucket, EVERYTHING))
        with pytest.raises(errors.InvalidRequest, match="does not expire"):
            short_lived.buckets.set_policy(site.bucket, with_denial(site.bucket, {}, DENIAL))


def test_a_policy_that_only_denies_changes_is_rejected(site: Site) -> None:
    document = with_denial(site.bucket, {}, {"*": ["DeleteObject"]})
    with pytest.raises(ClientError, match="cannot deny s3:DeleteObject: a policy does not restrict access keys"):
        site.s3.put_bucket_policy(Bucket=site.bucket, Policy=document)
    with pytest.raises(errors.InvalidRequest, match="does not restrict access keys"):
        site.fs.buckets.set_policy(site.bucket, document)
    assert site.fs.buckets.show_policy(site.bucket) is None


@pytest.mark.parametrize("allowed", [{}, EVERYTHING], ids=["only denials", "with permissions"])
@pytest.mark.parametrize("is_root_shared", [False, True])
def test_making_a_bucket_private_never_exposes_a_denied_key(site: Site, allowed: Any, is_root_shared: bool) -> None:
    site.publish("acl")
    site.set_policy(allowed, DENIAL)
    if is_root_shared:
        site.publish("/")
        with pytest.raises(errors.Conflict, match=r"still public through the public share of /[ :]"):
            site.fs.buckets.make_private(site.bucket)
    else:
        site.fs.buckets.make_private(site.bucket)
    assert site.readable() == (OPEN if is_root_shared else set())
    assert (site.fs.buckets.show_policy(site.bucket) is None) == (bool(allowed) and not is_root_shared)
