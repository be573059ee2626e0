"""S3 keys whose ID and secret the user chose."""

from typing import Any

import pytest
from botocore.exceptions import ClientError

from raftfs import Client, errors
from raftfs.common.net.tokens import s3_token
from tests.interfaces.s3.conftest import Endpoint


def error_of_put(client: Any, bucket: str) -> str | None:
    try:
        client.put_object(Bucket=bucket, Key="k", Body=b"data")
    except ClientError as error:
        return str(error.response["Error"]["Code"])
    return None


@pytest.mark.parametrize(
    ("key", "secret"),
    [("minioadmin", "minioadmin"), ("AKIAEXAMPLE", "wJal/K7+bPx="), ("my_app", ' p@ss "w\\$ '), ("a", "a1" * 20)],
)
def test_chosen_key_signs_requests_but_its_secret_alone_is_no_token(
    endpoint: Endpoint, bucket: str, key: str, secret: str
) -> None:
    assert endpoint.fs.admin.tokens.create(key, [f"writer:/{bucket}"], s3=True, token=secret) == secret
    s3 = endpoint.client(key, secret)
    for _ in range(2):  # the second time with the cached secret, on the fast paths
        assert error_of_put(s3, bucket) is None
        assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"data"
    with Client(endpoint.fs.options.endpoints, token=s3_token(secret)) as client, pytest.raises(errors.Unauthorized):
        client.auth.whoami()


def test_keys_with_the_same_secret_have_their_own_permissions(endpoint: Endpoint, bucket: str) -> None:
    for key, role in (("twin-1", "writer"), ("twin-2", "reader")):
        endpoint.fs.admin.tokens.create(key, [f"{role}:/{bucket}"], s3=True, token="same secret")
    writer, reader = endpoint.client("twin-1", "same secret"), endpoint.client("twin-2", "same secret")
    assert (error_of_put(writer, bucket), error_of_put(reader, bucket)) == (None, "AccessDenied")
    endpoint.fs.admin.tokens.revoke("twin-1")
    assert error_of_put(writer, bucket) == "InvalidAccessKeyId"
    assert reader.head_object(Bucket=bucket, Key="k")["ContentLength"] == 4


def test_replacing_a_key_takes_effect_with_the_next_request(endpoint: Endpoint, bucket: str) -> None:
    fs, grants = endpoint.fs, [f"writer:/{bucket}"]
    old = endpoint.client("rotated", fs.admin.tokens.create("rotated", grants, s3=True))
    new = endpoint.client("rotated", "new secret")
    assert error_of_put(old, bucket) is None
    with pytest.raises(errors.AlreadyExists):
        fs.admin.tokens.create("rotated", grants, s3=True, token="new secret")
    fs.admin.tokens.create("rotated", grants, s3=True, token="new secret", replace=True)
    assert error_of_put(old, bucket) is not None
    assert error_of_put(new, bucket) is None
    fs.admin.tokens.create("rotated", [f"reader:/{bucket}"], s3=True, token="new secret", replace=True)
    assert error_of_put(new, bucket) == "AccessDenied"


def test_replacing_a_key_requires_permission_to_revoke_it(endpoint: Endpoint) -> None:
    token = endpoint.fs.admin.tokens.create("team-admin", ["admin:/team"])
    with Client(endpoint.fs.options.endpoints, token=token) as team, pytest.raises(errors.Forbidden):
        team.admin.tokens.create(endpoint.key, ["reader:/team"], s3=True, token="new secret", replace=True)
    assert endpoint.fs.admin.tokens.s3_secret(endpoint.key) == endpoint.secret


@pytest.mark.parametrize("secret", ["", "7 chars", "x" * 129, "pässwörter", "two\nlines!", "half \udc80 pair"])
def test_invalid_secret_is_rejected(endpoint: Endpoint, secret: str) -> None:
    with pytest.raises(errors.InvalidRequest, match="8 to 128 printable"):
        endpoint.fs.admin.tokens.create("invalid", [], s3=True, token=secret)
