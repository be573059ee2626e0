"""MinIO's admin API, through minio-py, whose encryption is independent of ours. tests/system/s3_clients uses mc."""

import asyncio
import io
import json
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import urllib3
from minio import MinioAdmin, crypto
from minio.credentials import StaticProvider
from minio.error import MinioAdminException

from raftfs.interfaces.s3.admin import encryption
from raftfs.interfaces.s3.auth.signature_v4 import sign_request
from raftfs.interfaces.s3.protocol.errors import S3Error
from tests.interfaces.s3.conftest import Endpoint
from tests.support.iam_policies import allow, policy

PREFIX = "/minio/admin/v3/"


def admin_client(endpoint: Endpoint, key: str = "", secret: str = "") -> MinioAdmin:
    credentials = StaticProvider(key or endpoint.key, secret or endpoint.secret)
    return MinioAdmin(endpoint=endpoint.url.removeprefix("http://"), credentials=credentials, secure=False)


def send(endpoint: Endpoint, method: str, path: str, region: str = "", **query: str) -> Any:
    headers = {"host": endpoint.url.removeprefix("http://")}
    target = sign_request(method, path, query, headers, endpoint.key, endpoint.secret, region)
    return urllib3.request(method, endpoint.url + target, headers=headers)


def rejection(call: Any, *arguments: Any, **options: Any) -> dict[str, str]:
    with pytest.raises(MinioAdminException) as caught:
        call(*arguments, **options)
    return json.loads(str(caught.value).partition("Body: ")[2])


def test_bodies_of_several_fragments_are_compatible_and_cannot_be_truncated() -> None:
    data = bytes(range(256)) * 128  # exactly two fragments
    body = crypto.encrypt(data, "a secret")
    key = encryption.derive_key("a secret", encryption.salt_of(body))
    assert encryption.decrypt(key, body) == data
    response = urllib3.HTTPResponse(io.BytesIO(encryption.encrypt(key, data + b"!")), preload_content=False)
    assert crypto.decrypt(response, "a secret") == data + b"!"
    for broken in (body[: -(16 * 1024 + 16)], body[:-1], body + b"x"):
        with pytest.raises(S3Error, match="cannot be decrypted"):
            encryption.decrypt(key, broken)
    for broken in (b"", body[:56], body[:32] + b"\x02" + body[33:]):
        with pytest.raises(S3Error, match="must be encrypted"):
            encryption.salt_of(broken)


def test_pending_derivations_are_limited() -> None:
    deriver = encryption.KeyDeriver(pending_max=1)

    async def derive_twice() -> list[Any]:
        return await asyncio.gather(*(deriver.derive("a secret", bytes(32)) for _ in range(2)), return_exceptions=True)

    first, second = asyncio.run(derive_twice())
    deriver.close()
    assert (len(first.key), second.code) == (32, "SlowDown")


def test_a_key_is_authorized_before_its_body_is_examined(endpoint: Endpoint) -> None:
    assert "must be encrypted" in send(endpoint, "PUT", f"{PREFIX}add-user", accessKey="x").json()["Message"]
    for grant in ("writer:/", "admin:/team"):
        secret = endpoint.fs.admin.tokens.create("not-an-admin", [grant], s3=True)
        limited = endpoint._replace(key="not-an-admin", secret=secret)
        for method, name in (("PUT", "add-user"), ("GET", "list-users"), ("GET", "info")):
            assert send(limited, method, PREFIX + name, accessKey="x").json()["Code"] == "AccessDenied"
        endpoint.fs.admin.tokens.revoke("not-an-admin")
        assert send(limited, "PUT", f"{PREFIX}add-service-account").json()["Code"] == "InvalidAccessKeyId"


def test_unsigned_and_presigned_requests_are_rejected(endpoint: Endpoint, s3: Any) -> None:
    presigned = s3.generate_presigned_url("get_object", {"Bucket": "minio", "Key": "admin/v3/info"})
    for url in (f"{endpoint.url}{PREFIX}info", presigned):
        assert urllib3.request("GET", url).json()["Code"] == "AccessDenied"


def test_other_routes_name_the_raftfs_command(endpoint: Endpoint) -> None:
    for method, name, command in (
        ("PUT", "set-config-kv", "raftfs s3 run --notify"),
        ("PUT", "update-group-members", "raftfs binding"),
        ("PUT", "site-replication/add", "raftfs replicate"),
        ("GET", "trace", "raftfs doctor"),
    ):
        response = send(endpoint, method, PREFIX + name)
        assert (response.status, response.json()["Code"]) == (501, "NotImplemented")
        assert command in response.json()["Message"]
    assert send(endpoint, "GET", "/minio/admin/v4/info").status == 426


def test_a_bucket_named_minio_keeps_its_keys(endpoint: Endpoint, s3: Any) -> None:
    assert send(endpoint, "GET", f"{PREFIX}info", "us-east-1").json()["mode"] == "online"
    s3.create_bucket(Bucket="minio")
    try:
        s3.put_object(Bucket="minio", Key="admin/v3/info", Body=b"an object")
        assert s3.get_object(Bucket="minio", Key="admin/v3/info")["Body"].read() == b"an object"
        assert send(endpoint, "GET", f"{PREFIX}info").json()["mode"] == "online"
    finally:
        endpoint.fs.buckets.delete("minio", force=True)


def test_quota_keeps_the_limit_on_files(endpoint: Endpoint, bucket: str) -> None:
    admin = admin_client(endpoint)
    endpoint.fs.admin.quotas.set(f"/{bucket}", files_max=7)
    for size, bytes_max in ((1000, 1000), (0, None)):
        admin.bucket_quota_set(bucket, size)
        quota = endpoint.fs.admin.quotas.show(f"/{bucket}")
        assert (quota.files_max, quota.bytes_max) == (7, bytes_max)
        assert json.loads(admin.bucket_quota_get(bucket))["quota"] == size
    assert rejection(admin.bucket_quota_set, "no-such-bucket", 1)["Code"] == "NoSuchBucket"
    assert rejection(admin.bucket_quota_set, bucket, -1)["Code"] == "InvalidRequest"


def test_requests_of_terraforms_provider_manage_a_service_account(endpoint: Endpoint, tmp_path: Path) -> None:
    """Without a policy, the provider sends Go's zero value of one. It recognizes a deletion by the error's text."""
    admin = admin_client(endpoint)
    accounts = endpoint.fs.admin.service_accounts
    file = tmp_path / "policy.json"
    zero_value = '{"Version": "", "Statement": null}'
    file.write_text(zero_value)
    admin.add_service_account(access_key="terraform", secret_key="a-secret", policy_file=str(file))
    inherited = accounts.show("terraform").grants
    assert inherited

    accounts.set("terraform", policy=policy(allow("GetObject", "team/*")))
    for mistake in (
        '{"Version": "2012-10-17", "Statement": []}',
        '{"Statement": []}',
        '{"Statements": [{"Effect": "Allow"}]}',
    ):
        file.write_text(mistake)
        with suppress(MinioAdminException):
            admin.update_service_account(access_key="terraform", policy_file=str(file))
        assert accounts.show("terraform").grants != inherited
    file.write_text(zero_value)
    admin.update_service_account(access_key="terraform", policy_file=str(file))
    assert accounts.show("terraform").grants == inherited

    admin.delete_service_account("terraform")
    message = rejection(admin.get_service_account, "terraform")["Message"]
    assert message == "The specified service account is not found (Specified service account does not exist)"
