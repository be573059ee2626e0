"""Which node sends the bytes of a download. All share this machine, so the gateways' only endpoint, n2, is nearest."""

import io
import json
from collections.abc import Iterator
from contextlib import closing

import pytest
from botocore.exceptions import ClientError

from tests.support.clusters import wait_until
from tests.system.downloads.site import GATEWAYS, MIB, Site

pytestmark = pytest.mark.cluster
INNER_RANGE = f"bytes=1-{2 * MIB}"  # S3 and WebDAV request it without asking the leader first


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with closing(Site(tmp_path_factory.mktemp("site"), None)) as site:
        site.start()
        site.start_gateway("frontend", "n2", endpoints=["n2"])
        # These start first, so that they have had as long to find n2 as the others.
        site.start_gateway(
            "s3", "n3", "--no-local-downloads", f"--node-data-dir={site.folder / 'n2'}", endpoints=["n2"]
        )
        site.start_gateway("webdav", "n3", "--no-local-downloads", endpoints=["n2"])
        site.wait_routed("frontend", "n2", "n1")
        for kind in GATEWAYS:
            site.wait_routed(kind, "n3", "n1")
            site.start_gateway(kind, "n2", endpoints=["n2"])
        for kind in GATEWAYS:
            site.wait_routed(kind, "n2", "n2")
        yield site


@pytest.mark.parametrize("kind", GATEWAYS)
def test_long_reads_come_from_the_local_member(site: Site, kind: str) -> None:
    with site.expecting(n2=8):
        assert site.get(kind, "n2", "medium") == site.large[: 2 * MIB]
        assert site.get(kind, "n2", "large", Range=INNER_RANGE) == site.large[1 : 2 * MIB + 1]
        assert site.get(kind, "n2", "large", Range=f"bytes=-{2 * MIB}") == site.large[-2 * MIB :]
        outdated = {"Range": "bytes=0-9", "If-Range": '"other"'}  # takes the slow path
        assert site.get(kind, "n2", "medium", **outdated) == site.large[: 2 * MIB]


@pytest.mark.parametrize("kind", GATEWAYS)
def test_reads_that_a_frame_can_hold_stay_with_the_leader(site: Site, kind: str) -> None:
    with site.counting() as sent:
        for size in (MIB, 300_000, 10):
            assert site.get(kind, "n2", "large", Range=f"bytes=0-{size - 1}") == site.large[:size]
    assert set(sent) == {"n1"}


@pytest.mark.parametrize("kind", GATEWAYS)
def test_gateway_can_opt_out(site: Site, kind: str) -> None:
    with site.expecting(n1=42):
        assert site.get(kind, "n3", "large") == site.large
        assert site.get(kind, "n3", "large", Range=INNER_RANGE) == site.large[1 : 2 * MIB + 1]


def test_parts_of_boto3(site: Site) -> None:
    target = io.BytesIO()
    with site.expecting(n2=40):
        site.s3("n2").download_fileobj("bucket", "large", target)
    assert target.getvalue() == site.large


def test_old_version(site: Site) -> None:
    s3 = site.s3("n2")
    data = site.large[: 2 * MIB]
    s3.create_bucket(Bucket="versioned")
    s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    version = s3.put_object(Bucket="versioned", Key="key", Body=data)["VersionId"]
    s3.delete_object(Bucket="versioned", Key="key")
    with site.expecting(n2=2):
        assert s3.get_object(Bucket="versioned", Key="key", VersionId=version)["Body"].read() == data
    with pytest.raises(ClientError, match="NoSuchKey") as missing:
        s3.get_object(Bucket="versioned", Key="key", Range=INNER_RANGE)
    assert missing.value.response["ResponseMetadata"]["HTTPHeaders"]["x-amz-delete-marker"] == "true"


def test_anonymous_client_reads_only_what_is_public(site: Site) -> None:
    url = site.url("s3", "n2") + "/bucket/medium"
    site.fs.shares.set_public("/bucket/medium")
    with site.expecting(n2=2):
        assert site.fetch(url) == site.large[: 2 * MIB]
    site.fs.shares.set_public("/bucket/medium", public=False)
    with pytest.raises(OSError, match="status 403"):
        site.fetch(url, Range=INNER_RANGE)


def test_frontend_stays_with_the_leader(site: Site) -> None:
    link = site.fs.shares.create("/bucket/large").replace(site.url("node", "n1"), site.url("frontend", "n2"))
    with site.expecting(n1=80):
        assert site.fetch(link) == site.large
        assert site.get("frontend", "n2", "large") == site.large


def test_rejections_do_not_change_the_route(site: Site) -> None:
    s3 = site.s3_as("n2", "limited", site.fs.admin.tokens.create("limited", ["reader:/bucket/medium"], s3=True))
    with pytest.raises(ClientError, match="AccessDenied"):
        s3.get_object(Bucket="bucket", Key="large", Range=INNER_RANGE)
    with pytest.raises(ClientError, match="InvalidRange"):
        s3.get_object(Bucket="bucket", Key="medium", Range=f"bytes={4 * MIB}-{8 * MIB}")
    site.fs.admin.tokens.revoke("limited")
    with pytest.raises(ClientError, match="InvalidAccessKeyId"):
        s3.get_object(Bucket="bucket", Key="medium", Range=INNER_RANGE)
    with site.expecting(n2=2):
        site.get("s3", "n2", "medium")


@pytest.mark.parametrize("kind", GATEWAYS)
def test_download_outlasts_an_overwrite_and_a_delete(site: Site, kind: str) -> None:
    site.fs.copy("/bucket/large", "/bucket/changing")
    with site.expecting(n2=40), site.open(kind, "n2", "changing") as response:
        site.fs.write("/bucket/changing", b"new")
        site.fs.remove("/bucket/changing")
        assert response.read() == site.large


def test_neither_a_frontend_nor_a_witness_offers_downloads(site: Site) -> None:
    def offers(kind: str, machine: str) -> bool:
        return json.loads(site.fetch(site.url(kind, machine) + "/v1/cluster/leader")).get("serves_downloads", False)

    assert not offers("frontend", "n2")
    wait_until("n3 to have all chunks", lambda: offers("node", "n3"))
    site.fs.admin.cluster.place(copies=2, witness="n3")
    wait_until("the witness to decline", lambda: not offers("node", "n3"))
