"""``raftfs import`` after users and service accounts were removed from a real MinIO."""

import asyncio
import io
import json
import zipfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import boto3
import pytest
import urllib3
from aiohttp import web
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from minio import MinioAdmin
from minio.credentials import StaticProvider

from raftfs import AsyncClient, errors
from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.copying.migration import Difference, ImportReport, S3Source, import_buckets
from raftfs.copying.migration.report import DELETED_AT_SOURCE
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.configuration_writer import write_configuration
from raftfs.copying.portable.omissions import Omissions
from tests.interfaces.s3.conftest import Endpoint, run_endpoint
from tests.support.failing_proxy import failing_proxy
from tests.support.scripted_server import ScriptedServer
from tests.system.s3_clients import servers


def client_of(endpoint: Endpoint, url: str | None = None) -> AsyncClient:
    return AsyncClient(url or endpoint.fs.options.endpoints, token=endpoint.fs.options.token)


def iam_archive(users: Sequence[str], accounts: Mapping[str, str], **account_fields: str) -> bytes:
    """Return MinIO's export of users with the policy ``readwrite``, and of service accounts with these parents."""
    files: dict[str, dict[str, Any]] = {
        name: {} for name in ("policies", "users", "groups", "svcaccts", "user_mappings", "group_mappings")
    }
    files["policies"]["readwrite"] = {
        "Version": "2012-10-17",
        "Statement": [{"Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::*"]}],
    }
    for name in users:
        files["users"][name] = {"secretKey": f"{name}-secret", "status": "enabled"}
        files["user_mappings"][name] = {"version": 1, "policy": "readwrite"}
    for name, parent in accounts.items():
        key = {"parent": parent, "accessKey": name, "secretKey": f"{name}-secret", "status": "on"}
        files["svcaccts"][name] = key | {"claims": {"sa-policy": "inherited-policy"}} | account_fields
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as archive:
        for name, records in files.items():
            archive.writestr(f"iam-assets/{name}.json", json.dumps(records))
    return data.getvalue()


class Sites:
    """A MinIO with one version, and a cluster. The secret of each key is its name with ``-secret``."""

    def __init__(self, url: str, version_id: str, target: Endpoint) -> None:
        self.url = url
        self.version_id = version_id
        self.target = target
        credentials = StaticProvider(servers.KEY, servers.SECRET)
        self.minio = MinioAdmin(endpoint=url.removeprefix("http://"), credentials=credentials, secure=False)
        self.raftfs = target.fs.admin
        self.report = ImportReport()

    def add_keys(self, users: Sequence[str], accounts: Mapping[str, str]) -> None:
        """Create keys in MinIO. Its other routes encrypt their bodies, which takes a second for each key."""
        request = AWSRequest("PUT", f"{self.url}/minio/admin/v3/import-iam", data=iam_archive(users, accounts))
        S3SigV4Auth(Credentials(servers.KEY, servers.SECRET), "s3", "us-east-1").add_auth(request)
        response = urllib3.request("PUT", request.url, body=request.data, headers=dict(request.headers))
        assert response.status == 200, response.data

    def add_own_user(self, name: str) -> None:
        self.raftfs.users.set(name, secret=f"{name}-secret", policies=["readwrite"])

    def run(self, *, through: str | None = None, **options: Any) -> dict[str, str]:
        """Import, and return the reason for each key that differs."""
        differences = list[Difference]()

        async def run() -> ImportReport:
            source = S3Source(self.url, access_key=servers.KEY, secret=servers.SECRET)
            async with source, client_of(self.target, through) as client:
                return await import_buckets(client, source, on_difference=differences.append, **options)

        self.report = asyncio.run(run())
        return {one.name.removeprefix(f"{one.what} "): one.reason for one in differences}

    def readers(self, *keys: str) -> set[str]:
        """Return those of the keys with which the version can be read from raftfs."""
        return {key for key in keys if self._can_read(key)}

    def _can_read(self, key: str) -> bool:
        credentials = {"aws_access_key_id": key, "aws_secret_access_key": f"{key}-secret"}
        with closing(boto3.client("s3", endpoint_url=self.target.url, region_name="us-east-1", **credentials)) as s3:
            try:
                return s3.get_object(Bucket="data", Key="file", VersionId=self.version_id)["Body"].read() == b"data"
            except ClientError:
                return False


@pytest.fixture
def target(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Endpoint]:
    yield from run_endpoint(tmp_path_factory)


@pytest.fixture
def restored(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Endpoint]:
    yield from run_endpoint(tmp_path_factory)


@pytest.fixture
def sites(tmp_path: Path, target: Endpoint) -> Iterator[Sites]:
    with servers.running(servers.minio, tmp_path) as options, closing(boto3.client("s3", **options)) as s3:
        s3.create_bucket(Bucket="data")
        s3.put_bucket_versioning(Bucket="data", VersioningConfiguration={"Status": "Enabled"})
        version_id = s3.put_object(Bucket="data", Key="file", Body=b"data")["VersionId"]
        yield Sites(options["endpoint_url"], version_id, target)


def test_delete_removes_only_the_keys_that_an_import_created(sites: Sites) -> None:
    users = sites.raftfs.users
    accounts = {"leaked": "stays", "of-leaver": "leaver", "of-root": servers.KEY}
    sites.add_keys(["stays", "leaver", "recreated", "rotated", "twin", "parent"], accounts)
    sites.raftfs.tokens.create(servers.KEY, ["admin:/"], s3=True)
    sites.add_own_user("own")
    sites.add_own_user("twin")
    assert sites.run() == {}

    users.delete("recreated")
    sites.add_own_user("recreated")
    users.set("rotated", secret="chosen in raftfs")
    for parent in ("stays", "parent"):
        sites.raftfs.service_accounts.create(f"own-of-{parent}", f"own-of-{parent}-secret", parent=parent)
    for name in ("leaver", "recreated", "rotated", "twin", "parent"):
        sites.minio.user_remove(name)
    for name in ("leaked", "of-root"):
        sites.minio.delete_service_account(name)

    removed = {"leaver", *accounts}
    kept = {"stays", "own", "recreated", "twin", "parent", "own-of-stays", "own-of-parent"}
    for options in ({}, {"verify": True, "delete": True}):
        differences = sites.run(**options)
        assert "own-of-parent" in differences.pop("parent")
        assert differences == dict.fromkeys(removed, DELETED_AT_SOURCE)
    assert sites.run(delete=True, dry_run=True).keys() == {"parent"}
    assert sites.report.deleted_identities == len(removed)
    assert sites.readers(*removed, *kept) == removed | kept

    assert sites.run(delete=True, overwrite=True).keys() == {"parent"}
    assert sites.report.deleted_identities == len(removed)
    assert {user.name for user in users.list()} == {"stays", "own", "recreated", "rotated", "twin", "parent"}
    assert {account.name for account in sites.raftfs.service_accounts.list()} == {"own-of-stays", "own-of-parent"}
    users.delete("parent")
    assert sites.run(verify=True) == {}
    assert sites.readers(*removed, *kept) == kept - {"parent", "own-of-parent"}


def test_expired_service_account_counts_as_removed(target: Endpoint) -> None:
    """MinIO sets no expiry that is less than 15 minutes ahead, so a script takes its place."""
    accounts = {"imported": "user", "own": "user"}
    export = iam_archive(["user"], {"imported": "user"})

    async def respond(request: web.BaseRequest) -> web.StreamResponse:
        body = b"<ListAllMyBucketsResult/>" if request.path == "/" else export
        return web.Response(body=body, headers={"Server": "MinIO"})

    thread = EventLoopThread()
    server = thread.run(ScriptedServer([respond]).start())
    try:
        sites = Sites(server.url, "", target)
        assert sites.run() == {}
        sites.raftfs.service_accounts.create("own", "own-secret", parent="user")
        export = iam_archive(["user"], accounts, expiration="2020-01-01T00:00:00Z")
        assert sites.run(verify=True).keys() == {"imported", "own"}
        assert "has expired at the source" in sites.run(delete=True).pop("own")
        assert [account.name for account in sites.raftfs.service_accounts.list()] == ["own"]
    finally:
        thread.run(server.stop())
        thread.stop()


def test_interrupted_import_and_keys_without_a_record(sites: Sites) -> None:
    sites.add_keys(["new", "earlier"], {"account": "earlier"})
    sites.add_own_user("earlier")  # as release 0.3.0 has imported it
    assert sites.run(skip=["users"]) == {}
    node = sites.target.fs.options.endpoints[0]
    with failing_proxy(node, "POST /v1/configuration") as url, pytest.raises(errors.StorageFull):
        sites.run(through=url)
    assert sites.raftfs.users.show("new").policies == ["readwrite"]
    assert sites.run(verify=True).keys() == {"new", "account"}

    assert sites.run() == {}
    assert any(note.endswith("--overwrite records them: earlier.") for note in sites.report.notes)
    assert sites.run(overwrite=True) == {}
    assert sites.readers("new", "earlier", "account") == {"new", "earlier", "account"}

    sites.minio.user_remove("earlier")
    assert sites.run(delete=True) == {}
    assert [user.name for user in sites.raftfs.users.list()] == ["new"]
    assert sites.readers("new", "earlier", "account") == {"new"}


@pytest.mark.deep
def test_record_belongs_to_one_source_and_survives_a_restore(sites: Sites, restored: Endpoint, tmp_path: Path) -> None:
    async def copy_keys() -> None:
        omissions = Omissions()
        async with client_of(sites.target) as old, client_of(restored) as new:
            keys = await read_configuration(old, omissions, ["access_policies", "tokens"])
            await write_configuration(new, keys, omissions, replace=False)

    sites.add_keys(["stays", "leaver"], {})
    assert sites.run() == {}
    asyncio.run(copy_keys())
    (tmp_path / "other").mkdir()
    with servers.running(servers.minio, tmp_path / "other") as options:
        assert Sites(options["endpoint_url"], "", restored).run(delete=True, overwrite=True) == {}

    sites.target = restored
    sites.minio.user_remove("leaver")
    assert sites.run(delete=True) == {}
    assert sites.report.deleted_identities == 1
    assert sites.readers("stays", "leaver") == {"stays"}
