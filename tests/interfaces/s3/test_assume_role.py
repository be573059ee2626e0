"""``AssumeRole``: temporary keys that depend on the key that requested them."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
import urllib3

from raftfs import limits
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.temporary_keys import ROLE, assume, s3_with, sts
from tests.support.iam_policies import allow, lakekeeper_policy, polaris_policy, policy
from tests.support.s3_errors import error_of
from tests.support.s3_requests import DENIED, Key, Request


@pytest.mark.parametrize("session_policy", [lakekeeper_policy, polaris_policy])
def test_session_of_an_iceberg_catalog(endpoint: Endpoint, s3: Any, bucket: str, session_policy: Any) -> None:
    s3.put_object(Bucket=bucket, Key="db/table2/data", Body=b"other")
    response = assume(sts(endpoint), Policy=session_policy(bucket, "db/table"), ExternalId="ignored")
    session = s3_with(endpoint, response)

    target = {"Bucket": bucket, "Key": "db/table/metadata/1.json"}
    session.get_bucket_location(Bucket=bucket)
    session.put_object(**target, Body=b"table", IfNoneMatch="*")
    assert session.get_object(**target)["Body"].read() == b"table"
    assert session.list_objects_v2(Bucket=bucket, Prefix="db/table/")["KeyCount"] == 1
    assert "Errors" not in session.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": target["Key"]}]})

    assert error_of(session.get_object, Bucket=bucket, Key="db/table2/data")[0] == "AccessDenied"
    for key in ("db/table", "db/table2/x", "x"):
        assert error_of(session.put_object, Bucket=bucket, Key=key, Body=b"x")[0] == "AccessDenied"
    for prefix in ("", "db/", "db/table"):
        assert error_of(session.list_objects_v2, Bucket=bucket, Prefix=prefix)[0] == "AccessDenied"


def test_session_never_exceeds_or_outlives_its_parent(endpoint: Endpoint, bucket: str) -> None:
    parent = Key(endpoint.url, bucket, endpoint.fs.admin.tokens.create(bucket, [f"writer:/{bucket}/a"], s3=True))
    sessions = [parent.assume_role(), parent.assume_role(policy(allow("*", "*")))]
    for session in sessions:
        session.must("PUT", f"/{bucket}/a/x", "data")
        session.must("GET", f"/{bucket}?location")
        assert session.outcome(Request("PUT", f"/{bucket}/b/x", "data")) == DENIED
        assert error_of(assume, sts(endpoint, session.id, session.secret))[0] == "AccessDenied"

    endpoint.fs.admin.tokens.revoke(parent.id)
    for session in sessions:
        assert session.outcome(Request("GET", f"/{bucket}/a/x")) == "403 InvalidAccessKeyId"
    assert error_of(assume, sts(endpoint, parent.id, parent.secret))[0] == "InvalidClientTokenId"


def test_session_follows_the_policy_of_its_user(endpoint: Endpoint, bucket: str) -> None:
    fs = endpoint.fs
    fs.admin.policies.set(bucket, policy(allow("*", f"{bucket}/*")))
    fs.admin.users.set(bucket, secret="user-secret", policies=[bucket])
    session = Key(endpoint.url, bucket, "user-secret").assume_role(polaris_policy(bucket, "table"))
    requests = [Request(method, f"/{bucket}/table/x") for method in ("PUT", "GET", "HEAD")]
    listing = Request("GET", f"/{bucket}?prefix=table%2F")

    def outcomes() -> list[str]:
        return [session.outcome(request) for request in (*requests, listing)]

    assert outcomes() == ["200"] * 4
    fs.admin.policies.set(bucket, policy(allow("ListBucket", bucket)))
    assert outcomes() == [DENIED, DENIED, DENIED, "200"]
    fs.admin.policies.set(bucket, policy(allow("GetObject", f"{bucket}/*")))
    assert outcomes() == [DENIED, "200", "200", DENIED]
    fs.admin.users.set(bucket, enabled=False)
    assert outcomes()[1] == "403 InvalidAccessKeyId"


def test_lifetime(endpoint: Endpoint) -> None:
    def lifetime_s(client: Any, **parameters: Any) -> Any:
        remaining = assume(client, **parameters)["Credentials"]["Expiration"] - datetime.now(UTC)
        return pytest.approx(remaining / timedelta(seconds=1), abs=100)

    client = sts(endpoint)
    assert lifetime_s(client) == 3600
    assert lifetime_s(client, DurationSeconds=900) == 900
    assert lifetime_s(client, DurationSeconds=10**8) == limits.TEMPORARY_KEY_S_MAX
    secret = endpoint.fs.admin.tokens.create("expiring-catalog", ["reader:/"], s3=True, expires_s=1000)
    assert lifetime_s(sts(endpoint, "expiring-catalog", secret)) == 1000


def test_rejections(endpoint: Endpoint) -> None:
    client = sts(endpoint)
    code, message = error_of(assume, client, Policy=policy({**allow("GetObject", "a/file"), "Effect": "Deny"}))
    assert code == "MalformedPolicyDocument"
    assert message.startswith("statement 1: ")
    assert error_of(assume, client, Policy="{")[0] == "MalformedPolicyDocument"
    assert error_of(assume, client, PolicyArns=[{"arn": ROLE}])[0] == "ValidationError"
    assert error_of(assume, client, SerialNumber="123456789", TokenCode="123456")[0] == "ValidationError"
    assert error_of(assume, sts(endpoint, secret="wrong-secret"))[0] == "SignatureDoesNotMatch"
    assert error_of(assume, sts(endpoint, "unknown"))[0] == "InvalidClientTokenId"
    assert urllib3.request("GET", f"{endpoint.url}/?Action=AssumeRole").status == 403


def test_signature_must_cover_the_policy_and_be_meant_for_sts(endpoint: Endpoint) -> None:
    def drop_policy(request: Any, **_: Any) -> None:
        request.body = request.body.replace("Policy=", "Pxxxxx=")

    client = sts(endpoint)
    client.meta.events.register("before-send", drop_policy)
    assert error_of(assume, client, Policy=policy())[0] == "SignatureDoesNotMatch"
    signed_for_s3 = Key(endpoint.url, endpoint.key, endpoint.secret).outcome(Request("GET", "/?Action=AssumeRole"))
    assert signed_for_s3 == "400 IncompleteSignature"
