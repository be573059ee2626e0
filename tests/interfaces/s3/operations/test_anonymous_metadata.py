"""Whoever reads through public access gets an object's attributes, but no tags and no bucket settings."""

from collections.abc import Iterator
from typing import Any

import pytest
import urllib3
from botocore import UNSIGNED

from raftfs import Client
from raftfs.common.http import header_names
from raftfs.common.net.tokens import public_share_name
from raftfs.common.protocol import key_listing
from tests.interfaces.s3.conftest import Endpoint, run_endpoint
from tests.interfaces.s3.operations.access_documents import policy

ORIGIN = "https://hidden.example"


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Endpoint]:
    """Its own, because the block of another test's bucket would keep a public root from being listed."""
    yield from run_endpoint(tmp_path_factory)


@pytest.fixture
def site(s3: Any, bucket: str) -> str:
    """A public bucket in which every tag and setting contains the word "hidden"."""
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": "project", "Value": "hidden"}]})
    cors = {"CORSRules": [{"AllowedOrigins": [ORIGIN], "AllowedMethods": ["GET"]}]}
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration=cors)
    rule = {"ID": "hidden", "Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 9}}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    s3.put_object(Bucket=bucket, Key="dir/", Tagging="a=hidden", ContentType="text/folder")
    s3.put_object(
        Bucket=bucket,
        Key="dir/k",
        Body=b"data",
        Tagging="a=hidden",
        Metadata={"color": "red"},
        CacheControl="no-store",
        ContentDisposition="inline",
        ContentEncoding="identity",
        ContentLanguage="en",
        Expires="Tue, 01 Jan 2030 00:00:00 GMT",
        WebsiteRedirectLocation="/other",
        ChecksumAlgorithm="SHA256",
    )
    s3.put_bucket_policy(Bucket=bucket, Policy=policy(bucket, {"*": ["GetObject"], "": ["ListBucket"]}))
    return bucket


def fetch(method: str, url: str, **headers: str) -> str:
    response = urllib3.request(method, url, headers=headers, retries=False)
    assert response.status == 200, (method, url)
    return f"{response.headers} {response.data!r}"


def read_everything(endpoint: Endpoint, bucket: str, query: str = "", **headers: str) -> list[str]:
    api = f"{endpoint.fs.options.endpoints[0]}/v1"
    return [
        fetch("GET", f"{api}/files/{bucket}/dir/k?{query}", **headers),
        *(fetch("HEAD", f"{api}/files/{bucket}{key}?{query}", **headers) for key in ("", "/dir", "/dir/k")),
        fetch("HEAD", f"{api}/dirs/{bucket}?{query}", **headers),
        fetch("GET", f"{api}/dirs/{bucket}?{query}", **headers),
        fetch("GET", f"{api}/dirs/{bucket}/dir?order=keys&{query}", **headers),
        fetch("GET", f"{api}/dirs/{bucket}/dir?order=keys&{query}", Accept=key_listing.MEDIA_TYPE, **headers),
    ]


def bearer(endpoint: Endpoint, name: str, grant: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {endpoint.fs.admin.tokens.create(name, [grant])}"}


def test_the_http_api_shows_them_only_to_tokens_for_the_path(endpoint: Endpoint, site: str) -> None:
    reader = bearer(endpoint, f"{site}-reader", f"reader:/{site}")
    assert all("hidden" in one for one in read_everything(endpoint, site, **reader))
    for responses in (
        read_everything(endpoint, site),
        read_everything(endpoint, site, **bearer(endpoint, f"{site}-stranger", "writer:/elsewhere")),
        read_everything(endpoint, site, "public=true", **reader),
    ):
        text = "\n".join(responses)
        assert "red" in responses[0]
        for word in ("hidden", "Enabled", header_names.LIFECYCLE_VERSION):
            assert word not in text


def test_a_public_root_or_directory_flag_shows_no_settings(endpoint: Endpoint, s3: Any, site: str) -> None:
    url = endpoint.fs.options.endpoints[0]
    s3.delete_bucket_policy(Bucket=site)
    flagged = urllib3.request(
        "POST",
        f"{url}/v1/public",
        json={"path": f"/{site}", "public": True},
        headers=bearer(endpoint, f"{site}-admin", "admin:/"),
    )
    assert flagged.status == 200
    assert "hidden" not in fetch("HEAD", f"{url}/v1/files/{site}")
    endpoint.fs.shares.create("/", public=True)
    try:
        with Client(url) as visitor:
            assert visitor.stat(f"/{site}").metadata == {}
        assert "hidden" not in fetch("GET", f"{url}/v1/dirs/?recursive=true")
    finally:
        endpoint.fs.shares.delete(public_share_name("/"))


def test_a_key_for_tags_alone_still_reads_those_of_public_objects(endpoint: Endpoint, site: str) -> None:
    secret = endpoint.fs.admin.tokens.create(f"{site}-tags", [f"get-tags:/{site}"], s3=True)
    tags = endpoint.client(f"{site}-tags", secret).get_object_tagging(Bucket=site, Key="dir/k")
    assert tags["TagSet"] == [{"Key": "a", "Value": "hidden"}]


@pytest.mark.parametrize("key", ["dir/k", "dir/"])
def test_anonymous_s3_reads_keep_all_other_attributes(endpoint: Endpoint, s3: Any, site: str, key: str) -> None:
    def headers_of(client: Any) -> dict[str, str]:
        found = client.head_object(Bucket=site, Key=key, ChecksumMode="ENABLED")["ResponseMetadata"]["HTTPHeaders"]
        return {name: value for name, value in found.items() if name not in ("date", "x-amz-request-id")}

    expected = headers_of(s3)
    del expected["x-amz-tagging-count"]
    expected.pop("x-amz-expiration", None)  # directories have none
    assert headers_of(endpoint.client(signature_version=UNSIGNED)) == expected


def test_anonymous_s3_requests_get_only_their_own_cors_headers(endpoint: Endpoint, site: str) -> None:
    url = f"{endpoint.url}/{site}"
    assert ORIGIN in fetch("GET", f"{url}/dir/k", Origin=ORIGIN)
    assert "hidden" not in fetch("GET", f"{url}/dir/k", **{"x-amz-tagging-directive": "ACCESS"})
    listing = fetch("GET", f"{url}?list-type=2&metadata=true")
    assert "red" in listing
    assert "hidden" not in listing


def test_anonymous_writers_learn_no_lifecycle_rule(endpoint: Endpoint, s3: Any, site: str) -> None:
    endpoint.fs.admin.cluster.set_settings({"allow_anonymous_writes": 1})
    try:
        s3.put_bucket_policy(Bucket=site, Policy=policy(site, {"*": ["GetObject", "PutObject"]}))
        url = f"{endpoint.url}/{site}/new"
        assert "hidden" not in fetch("PUT", url)
        assert "hidden" not in fetch("PUT", url, **{"x-amz-copy-source": f"{site}/dir/k"})
        assert "hidden" not in fetch("GET", url)
    finally:
        endpoint.fs.admin.cluster.set_settings({"allow_anonymous_writes": None})
