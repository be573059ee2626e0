"""Temporary credentials: ``AssumeRoleWithWebIdentity``, and S3 requests with the keys that it returns."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import boto3
import pytest
import urllib3
from botocore.exceptions import ClientError

from tests.interfaces.s3.conftest import Endpoint, run_endpoint
from tests.interfaces.s3.temporary_keys import NO_RETRIES, ROLE, s3_with
from tests.support.identity_providers import CLIENT_ID, lemonldap, oidc_provider
from tests.support.issuer import Issuer, new_key
from tests.support.polling import wait_for
from tests.support.s3_errors import error_of


@pytest.fixture(scope="module")
def issuers() -> Iterator[tuple[Issuer, Issuer]]:
    with Issuer() as working, Issuer() as broken:
        broken.metadata.clear()
        yield working, broken


@pytest.fixture(scope="module")
def issuer(issuers: tuple[Issuer, Issuer]) -> Issuer:
    return issuers[0]


@pytest.fixture(scope="module")
def gateway(tmp_path_factory: pytest.TempPathFactory, issuers: tuple[Issuer, Issuer]) -> Iterator[Endpoint]:
    with contextmanager(run_endpoint)(
        tmp_path_factory, providers=[issuers[0].provider(), issuers[1].provider("broken")]
    ) as found:
        found.fs.admin.bindings.create("staff", "company", "groups", "staff", ["writer:/team"])
        found.fs.mkdir("/team")
        yield found


def sts(gateway: Endpoint) -> Any:
    return boto3.client(
        "sts",
        endpoint_url=gateway.url,
        region_name="us-east-1",
        aws_access_key_id=gateway.key,
        aws_secret_access_key=gateway.secret,
        config=NO_RETRIES,
    )


def assume(gateway: Endpoint, jwt: str, **parameters: Any) -> Any:
    return sts(gateway).assume_role_with_web_identity(
        RoleArn=ROLE, RoleSessionName="job", WebIdentityToken=jwt, **parameters
    )


def test_key_has_the_permissions_of_its_binding_until_that_is_deleted(gateway: Endpoint, issuer: Issuer) -> None:
    gateway.fs.admin.bindings.create("job", "company", "sub", "repo:a/b", ["writer:/builds"])
    before = datetime.now(UTC)
    response = assume(gateway, issuer.jwt(sub="repo:a/b", groups=None), DurationSeconds=900)
    assert (response["SubjectFromWebIdentityToken"], response["Provider"]) == ("repo:a/b", "company")
    issued = response["Credentials"]["Expiration"] - timedelta(seconds=900)
    assert before - timedelta(seconds=60) < issued < datetime.now(UTC) + timedelta(seconds=60)
    s3 = s3_with(gateway, response)
    s3.create_bucket(Bucket="builds")
    for _ in range(3):  # the fast paths need cached settings and a connection
        s3.put_object(Bucket="builds", Key="log", Body=b"ok")
        assert s3.get_object(Bucket="builds", Key="log")["Body"].read() == b"ok"
    assert error_of(s3.put_object, Bucket="team", Key="f")[0] == "AccessDenied"
    gateway.fs.admin.bindings.delete("job")
    for call in (s3.get_object, s3.put_object):
        assert error_of(call, Bucket="builds", Key="log")[0] == "InvalidAccessKeyId"


@pytest.mark.parametrize("version", ["s3", "s3v4"])
def test_presigned_urls_and_forms_carry_the_session_token(gateway: Endpoint, issuer: Issuer, version: str) -> None:
    s3 = s3_with(gateway, assume(gateway, issuer.jwt()), signature_version=version)
    form = s3.generate_presigned_post("team", version)
    assert "x-amz-security-token" in form["fields"]
    with urllib3.PoolManager() as http:
        assert http.request("POST", form["url"], fields={**form["fields"], "file": ("f", b"form")}).status == 204
        get, put = (
            s3.generate_presigned_url(name, {"Bucket": "team", "Key": version}) for name in ("get_object", "put_object")
        )
        assert http.request("GET", get).data == b"form"
        assert http.request("PUT", put, body=b"url").status == 200
        assert http.request("GET", get).data == b"url"


def test_expired_key_is_reported_as_expired(gateway: Endpoint, issuer: Issuer) -> None:
    form = f"Action=AssumeRoleWithWebIdentity&DurationSeconds=1&WebIdentityToken={issuer.jwt()}"
    text = urllib3.request("POST", f"{gateway.url}/?{form}").data.decode()  # boto3 insists on 900 seconds
    names = ("AccessKeyId", "SecretAccessKey", "SessionToken")
    s3 = s3_with(gateway, {"Credentials": {name: text.split(f"<{name}>")[1].partition("<")[0] for name in names}})

    def is_reported_as_expired() -> bool:
        try:
            s3.list_buckets()
        except ClientError as error:
            return bool(error.response["Error"]["Code"] == "ExpiredToken")
        return False

    wait_for(is_reported_as_expired)
    url = s3.generate_presigned_url("get_object", {"Bucket": "team", "Key": "f"})
    assert b"<Code>ExpiredToken</Code>" in urllib3.request("GET", url).data


def test_errors_have_the_codes_of_sts(gateway: Endpoint, issuers: tuple[Issuer, Issuer]) -> None:
    issuer, broken = issuers
    for jwt, code in (
        ("not a JWT", "InvalidIdentityToken"),
        (issuer.jwt(aud="other"), "InvalidIdentityToken"),
        (issuer.jwt(iss="https://other.example.org"), "InvalidIdentityToken"),
        (issuer.jwt(key=new_key()), "InvalidIdentityToken"),
        (issuer.jwt(groups=["other"]), "AccessDenied"),
        (issuer.jwt(exp=int(time.time()) - 3600), "ExpiredTokenException"),
        (broken.jwt(), "IDPCommunicationError"),
    ):
        assert error_of(assume, gateway, jwt)[0] == code


def test_session_policies_and_other_actions_are_rejected_by_name(gateway: Endpoint, issuer: Issuer) -> None:
    for name, value in (("Policy", "{}"), ("PolicyArns", [{"arn": ROLE}]), ("ProviderId", "example.org")):
        code, message = error_of(assume, gateway, issuer.jwt(), **{name: value})
        assert (code, name in message) == ("ValidationError", True)
    code, message = error_of(sts(gateway).get_caller_identity)
    assert (code, "GetCallerIdentity" in message) == ("InvalidAction", True)


@pytest.mark.parametrize(
    ("form", "code"),
    [
        (b"", "MissingAction"),
        (b"Action=AssumeRoleWithWebIdentity", "MissingParameter"),
        (b"Action=AssumeRoleWithWebIdentity&WebIdentityToken=x&DurationSeconds=1h", "ValidationError"),
        (b"Action=AssumeRoleWithWebIdentity&WebIdentityToken=x&DurationSeconds=0", "ValidationError"),
        (b"Action=AssumeRoleWithWebIdentity&WebIdentityToken=" + b"x" * 40_000, "ValidationError"),
        (b"Action=\xff", "ValidationError"),
    ],
    ids=lambda value: str(value)[-20:],
)
def test_malformed_requests(gateway: Endpoint, form: bytes, code: str) -> None:
    with urllib3.PoolManager() as http:
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        response = http.request("POST", gateway.url, body=form, headers=headers)
    assert (response.status, f"<Code>{code}</Code>" in response.data.decode()) == (400, True), response.data


@pytest.mark.sample(1)
@pytest.mark.cluster
@pytest.mark.parametrize("run_provider", [oidc_provider, lemonldap])
def test_boto3_exchanges_a_real_provider_s_token_by_itself(
    run_provider, tmp_path_factory: pytest.TempPathFactory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with run_provider(tmp_path) as provider:
        config = {"name": "company", "issuer": provider.issuer, "audiences": [CLIENT_ID]}
        with contextmanager(run_endpoint)(tmp_path_factory, providers=[config]) as gateway:
            gateway.fs.admin.bindings.create("job", "company", "sub", "editor", ["writer:/team"])
            (tmp_path / "jwt").write_text(provider.id_token("editor") + "\n")
            for name in [name for name in os.environ if name.startswith("AWS_")]:
                monkeypatch.delenv(name)
            for name, value in {
                "AWS_ENDPOINT_URL_S3": gateway.url,
                "AWS_ENDPOINT_URL_STS": gateway.url,
                "AWS_ROLE_ARN": ROLE,
                "AWS_WEB_IDENTITY_TOKEN_FILE": str(tmp_path / "jwt"),
                "AWS_DEFAULT_REGION": "us-east-1",
                "AWS_EC2_METADATA_DISABLED": "true",
                "AWS_CONFIG_FILE": os.devnull,
                "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
            }.items():
                monkeypatch.setenv(name, value)
            session = boto3.Session()
            assert session.client("sts").meta.endpoint_url == gateway.url  # before anything is sent
            s3 = session.client("s3")
            s3.create_bucket(Bucket="team")
            s3.put_object(Bucket="team", Key="f", Body=b"x")
            author = gateway.fs.history.list("/team/f").versions[0].author
            assert (author.provider, author.subject) == ("company", "editor")
