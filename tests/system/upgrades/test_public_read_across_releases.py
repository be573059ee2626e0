"""The ACL ``public-read`` while a cluster and its gateway are upgraded from data format 5."""

from pathlib import Path

import pytest
import urllib3

from raftfs import errors
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.testing import LocalCluster
from tests.support.clusters import wait_until
from tests.support.releases import extract_release
from tests.support.s3_errors import error_code
from tests.system.upgrades.gateway_clients import s3_client


@pytest.mark.deep
def test_acls_keep_their_meaning_during_an_upgrade(tmp_path: Path) -> None:
    old = extract_release(5, tmp_path / "old")
    cluster = LocalCluster(nodes=1, dir=tmp_path / "cluster", s3=True)
    (node,) = cluster.nodes

    def is_public(key: str) -> bool:
        return urllib3.request("GET", f"{cluster.s3_environment['AWS_ENDPOINT_URL']}/media/{key}").status == 200

    try:
        for name in (node, "frontend"):
            cluster.start(name, wait=False, program=old.program)
        cluster.up()  # starts this release's gateway
        with cluster.client() as fs:
            wait_until("the format of the old release", lambda: fs.admin.cluster.status().format == 5)
            s3 = s3_client(cluster)
            s3.create_bucket(Bucket="media")
            for key in ("kept", "withdrawn", "overwritten"):
                s3.put_object(Bucket="media", Key=key, ACL="public-read")
            s3.put_object(Bucket="media", Key="overwritten", ACL="private")
            assert [is_public("kept"), is_public("overwritten")] == [True, False]
            s3.put_public_access_block(Bucket="media", PublicAccessBlockConfiguration={"IgnorePublicAcls": False})
            ignoring = {"Bucket": "media", "PublicAccessBlockConfiguration": {"IgnorePublicAcls": True}}
            assert error_code(s3.put_public_access_block, **ignoring) == "NotImplemented"
            for publish in (
                lambda: fs.write("/media/new", b"x", public=True),
                lambda: fs.compose("/media/new", [b"x"], public=True),
                lambda: fs.copy("/media/kept", "/media/new", public=True),
                lambda: fs.shares.set_public("/media/kept"),
            ):
                with pytest.raises((errors.InvalidRequest, errors.UpgradeUnfinished)):
                    publish()
            assert not fs.exists("/media/new")

            cluster.stop(node)  # the frontend stays old
            cluster.start(node)
            wait_until("the switch of the format", lambda: fs.admin.cluster.status().format == FORMAT_VERSION)
            s3.put_object(Bucket="media", Key="new", ACL="public-read")
            s3.put_object_acl(Bucket="media", Key="withdrawn", ACL="private")
            assert fs.stat("/media/new").public
            assert [is_public("kept"), is_public("withdrawn"), is_public("new")] == [True, False, True]

            cluster.stop("s3")
            cluster.start("s3", program=old.program)
            assert is_public("new")
            private = {"Bucket": "media", "Key": "new", "ACL": "private"}
            assert error_code(s3.put_object_acl, **private) == "AccessControlListNotSupported"
            fs.admin.cluster.set_settings({"ignore_public_acls": 1})
            assert [is_public("kept"), is_public("new")] == [False, False]
    finally:
        cluster.down()
