"""The gateway starts an operation on a key's last known grants. If they are outdated, that must have no effect."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest
from botocore.exceptions import ClientError

from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.client.gateway_client import KnownGrants
from raftfs.client.http.routing.endpoints import CLIENT_SHORTCUT_REQUESTS
from raftfs.client.options import Options
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from raftfs.models import Grant, Whoami
from tests.interfaces.s3.auth.all_operations import SECRET, call_all_operations
from tests.interfaces.s3.conftest import Endpoint

USER_SECRET = "the-secret-of-a-user"


@pytest.fixture(scope="module")
def gateway(endpoint: Endpoint) -> Iterator[tuple[Endpoint, AccessKeyCache]]:
    keys = AccessKeyCache(
        Options(endpoint.fs.options.endpoints, token=endpoint.fs.admin.tokens.create("outdated", ["admin:/"]))
    )
    server = S3Server(S3Config("127.0.0.1:0"), keys)
    thread = EventLoopThread()
    thread.run(server.__aenter__())
    yield endpoint._replace(url=server.url), keys
    thread.run(server.__aexit__(None, None, None))
    thread.stop()


def demoted_client(gateway: tuple[Endpoint, AccessKeyCache], name: str, secret: str = USER_SECRET) -> Any:
    """Return a client for which the gateway remembers an administrator's grants before each request."""
    endpoint, keys = gateway
    s3 = endpoint.client(name, secret)
    with pytest.raises(ClientError):
        s3.get_bucket_tagging(Bucket="missing")
    store = keys.client_for_key(name, secret)
    writer = store.acting_as(replace(store._caller_credentials, grants_digest="outdated"))
    old_grants = KnownGrants(Whoami(name=name, grants=[Grant(role="admin", prefix="/")]), "outdated", writer)

    def restore_old_grants(**_: object) -> None:
        store.last_grants = old_grants

    s3.meta.events.register("before-send.s3", restore_old_grants)
    return s3


@pytest.mark.parametrize("change", ["loses its policies", "is deleted"])
def test_no_operation_succeeds_or_reveals_anything(gateway, s3: Any, bucket: str, change: str) -> None:
    fs = gateway[0].fs
    s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": SECRET, "Value": SECRET}]})
    for key in ("k", "d/", f"d/{SECRET}"):
        s3.put_object(Bucket=bucket, Key=key, Metadata={SECRET: SECRET}, Tagging=f"{SECRET}=1")
    upload = s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]
    fs.admin.users.set(bucket, secret=USER_SECRET, policies=["readwrite"])
    demoted = demoted_client(gateway, bucket)
    if change == "is deleted":
        fs.admin.tokens.revoke(bucket)
    else:
        fs.admin.users.set(bucket, policies=[])

    revision = fs.revision()
    for key in ("k", "d/", "missing"):
        for operation, status, text in call_all_operations(demoted, bucket, key, upload):
            assert SECRET not in text, (operation, key)
            assert status == 403 or operation in ("ListBuckets", "DeleteObjects"), (operation, key, text)
    assert fs.revision() == revision
    s3.abort_multipart_upload(Bucket=bucket, Key="k", UploadId=upload)


def test_change_that_only_the_gateway_forbids_waits_for_the_current_grants(gateway, s3: Any, bucket: str) -> None:
    """The nodes cannot tell the deletion of tags from any other change of them."""
    fs = gateway[0].fs
    s3.put_object(Bucket=bucket, Key="k", Tagging="a=1")
    secret = fs.admin.tokens.create(bucket, [f"get,tag:/{bucket}"], s3=True)
    demoted = demoted_client(gateway, bucket, secret)
    with pytest.raises(ClientError, match="AccessDenied"):
        demoted.delete_object_tagging(Bucket=bucket, Key="k")
    assert s3.get_object_tagging(Bucket=bucket, Key="k")["TagSet"] == [{"Key": "a", "Value": "1"}]


def test_grant_that_was_added_applies_to_the_next_request(gateway, bucket: str) -> None:
    endpoint, _ = gateway
    endpoint.fs.admin.users.set(bucket, secret=USER_SECRET, policies=["writeonly"])
    s3 = endpoint.client(bucket, USER_SECRET)
    with pytest.raises(ClientError, match="AccessDenied"):
        s3.list_objects_v2(Bucket=bucket)
    endpoint.fs.admin.users.set(bucket, policies=["readwrite"])
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0


def test_leader_rejects_a_write_that_the_gateway_has_checked_with_outdated_grants(gateway, s3, bucket: str) -> None:
    """The nodes themselves would ask for the permission to lock the object only at the completion."""
    locked = f"{bucket}-locked"
    s3.create_bucket(Bucket=locked, ObjectLockEnabledForBucket=True)
    secret = gateway[0].fs.admin.tokens.create(bucket, [f"put:/{locked}"], s3=True)
    demoted = demoted_client(gateway, bucket, secret)
    with pytest.raises(ClientError, match="AccessDenied"):
        demoted.create_multipart_upload(Bucket=locked, Key="k", ObjectLockLegalHoldStatus="ON")
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=locked)


def test_write_that_the_new_grants_allow_too_is_applied_once(gateway, s3: Any, bucket: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=bucket, Key="k", Body=b"data")
    gateway[0].fs.admin.users.set(bucket, secret=USER_SECRET, policies=["readwrite"])
    demoted = demoted_client(gateway, bucket)
    copied = demoted.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/k")["VersionId"]
    assert [one["VersionId"] for one in s3.list_object_versions(Bucket=bucket, Prefix="copy")["Versions"]] == [copied]
    demoted.delete_object(Bucket=bucket, Key="copy", VersionId=copied)
    assert "Versions" not in s3.list_object_versions(Bucket=bucket, Prefix="copy")


@pytest.mark.parametrize("actions", ["put", "list"])
def test_key_without_get_learns_nothing_from_a_miss(gateway, bucket: str, actions: str) -> None:
    endpoint, _ = gateway
    s3 = endpoint.client(bucket, endpoint.fs.admin.tokens.create(bucket, [f"{actions}:/{bucket}"], s3=True))
    for _ in range(2 * CLIENT_SHORTCUT_REQUESTS):  # the later ones take the fast path
        with pytest.raises(ClientError, match="403"):
            s3.head_object(Bucket=bucket, Key="missing")
