"""``raftfs import`` of the users, policies and service accounts of a real MinIO."""

import asyncio
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.exceptions import ClientError
from minio import MinioAdmin
from minio.credentials import StaticProvider

from raftfs import AsyncClient
from raftfs.copying.migration import Difference, ImportReport, S3Source, import_buckets
from raftfs.copying.migration.report import DELETED_AT_SOURCE
from tests.interfaces.s3.conftest import Endpoint, run_endpoint
from tests.system.s3_clients import servers


def statement(effect: str, actions: list[str], resource: str) -> dict[str, Any]:
    return {"Effect": effect, "Action": actions, "Resource": [f"arn:aws:s3:::{resource}"]}


def document(*statements: dict[str, Any]) -> dict[str, Any]:
    return {"Version": "2012-10-17", "Statement": list(statements)}


POLICIES = {
    "app": document(statement("Allow", ["s3:GetObject", "s3:PutObject"], "data/*")),
    "no-secrets": document(statement("Deny", ["s3:GetObject"], "data/secret")),
    "images": document(statement("Allow", ["s3:DeleteObject"], "data/*.png")),
    "no-writes": document(statement("Deny", ["s3:PutObject"], "*")),
    "no-private": document(statement("Deny", ["s3:GetObject"], "data/private/*")),
    "by-name": document(statement("Allow", ["s3:GetObject", "s3:DeleteObject"], "${aws:username}*")),
}
USERS = {
    "plain": "app,images",
    "denied": "app,no-secrets",
    "reading": "app,no-writes",
    "conflicting": "app,no-private",
    "dat": "by-name",
    "everywhere": "readwrite",
    "member": "",
    "suspended": "app",
    "disabled": "app",
}
ACCOUNTS = {
    "inheriting": None,
    "narrowed": document(statement("Allow", ["s3:GetObject"], "*")),
    "denying": document(*POLICIES["app"]["Statement"], *POLICIES["no-secrets"]["Statement"]),
}


@pytest.fixture
def target(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Endpoint]:
    yield from run_endpoint(tmp_path_factory)


@pytest.fixture
def source(tmp_path: Path) -> Iterator[tuple[str, MinioAdmin]]:
    with servers.running(servers.minio, tmp_path) as options, closing(boto3.client("s3", **options)) as s3:
        s3.create_bucket(Bucket="data")
        s3.put_object(Bucket="data", Key="secret", Body=b"x")
        url = options["endpoint_url"]
        credentials = StaticProvider(servers.KEY, servers.SECRET)
        admin = MinioAdmin(endpoint=url.removeprefix("http://"), credentials=credentials, secure=False)
        for name, policy in POLICIES.items():
            admin.policy_add(name, policy=policy)
        for name, policies in USERS.items():
            admin.user_add(name, f"{name}-secret")
            if policies:
                admin.policy_set(policies, user=name)
        admin.user_disable("disabled")
        admin.group_add("team", ["member"])
        admin.policy_set("app", group="team")
        admin.group_add("former", ["suspended"])
        admin.group_disable("former")
        credentials = StaticProvider("plain", "plain-secret")
        plain = MinioAdmin(endpoint=url.removeprefix("http://"), credentials=credentials, secure=False)
        for name, policy in ACCOUNTS.items():
            plain.add_service_account(access_key=name, secret_key=f"{name}-secret", policy=policy)
        admin.add_service_account(access_key="of-root", secret_key="of-root-secret")
        yield url, admin


def run_import(
    url: str, target: Endpoint, key: str = servers.KEY, **options: Any
) -> tuple[ImportReport, dict[str, str]]:
    """Return the report, and the reason for each name that differs, other than those of objects."""
    differences = list[Difference]()

    async def run() -> ImportReport:
        source = S3Source(url, access_key=key, secret=f"{key}-secret")
        async with source, AsyncClient(target.fs.options.endpoints, token=target.fs.options.token) as client:
            return await import_buckets(client, source, on_difference=differences.append, **options)

    report = asyncio.run(run())
    return report, {one.name: one.reason for one in differences if not one.name.startswith("data/")}


def allowed_operations(url: str, key: str) -> set[str]:
    credentials = {"aws_access_key_id": key, "aws_secret_access_key": f"{key}-secret"}
    allowed = set()
    with closing(boto3.client("s3", endpoint_url=url, region_name="us-east-1", **credentials)) as s3:
        for operation, name in (("head_object", "secret"), ("put_object", "new"), ("delete_object", "new")):
            try:
                getattr(s3, operation)(Bucket="data", Key=name)
            except ClientError:
                continue
            allowed.add(operation.partition("_")[0])
    return allowed


def test_users_get_at_most_what_they_had(source: tuple[str, MinioAdmin], target: Endpoint) -> None:
    url, admin = source
    fs = target.fs
    fs.write("/team/private", b"not from MinIO", parents=True)
    planned, planned_differences = run_import(url, target, dry_run=True)
    assert (run_import(url, target, skip=["users"])[1], fs.admin.users.list()) == ({}, [])
    assert "admin:ExportIAM" in run_import(url, target, "everywhere", dry_run=True)[1]["users and policies"]

    report, differences = run_import(url, target)
    assert (report.identities, differences) == (planned.identities, planned_differences)
    reasons = {
        "policy no-secrets": "Deny",
        "user conflicting": "except in /data/private",
        "user denied": "no-secrets restricts the others",
        "user everywhere": "access to /team",
        "user suspended": "its group former is disabled",
        "service account denying": "Deny",
        "service account of-root": "no S3 key named",
    }
    assert differences.keys() == reasons.keys()
    assert all(reason in differences[name] for name, reason in reasons.items()), differences
    expected = {key: {"head", "put"} for key in ("plain", "member", "inheriting")} | {"narrowed": {"head"}}
    expected |= {"reading": {"head"}, "dat": {"head", "delete"}}
    assert any("policy images: statement 1 allows nothing" in note for note in report.notes), report.notes
    for key in (*USERS, *ACCOUNTS, "of-root"):
        allowed = allowed_operations(target.url, key)
        assert allowed == expected.get(key, set()), key
        assert allowed <= allowed_operations(url, key), key
    for options in ({}, {"verify": True}):
        repeated, repeated_differences = run_import(url, target, **options)
        assert (repeated.identities, repeated_differences) == (0, differences)

    admin.user_disable("member")
    admin.delete_service_account("inheriting")
    fs.admin.tokens.create(servers.KEY, ["admin:/"], s3=True)
    _, differences = run_import(url, target)
    assert "--overwrite" in differences["user member"]
    assert "access to /team" in differences["service account of-root"]
    assert differences["service account inheriting"] == DELETED_AT_SOURCE
    run_import(url, target, overwrite=True)
    assert not fs.admin.users.show("member").enabled
    assert allowed_operations(target.url, "everywhere") == allowed_operations(target.url, "of-root") != set()
