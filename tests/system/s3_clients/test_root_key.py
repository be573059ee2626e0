"""The key from the environment behaves like MinIO's root key."""

from collections.abc import Callable
from pathlib import Path

import boto3

from raftfs import LocalCluster
from raftfs.testing.layout import ClusterLayout
from tests.support.s3_errors import outcome
from tests.system.s3_clients import servers
from tests.system.s3_clients.client_setup import use_mc
from tests.system.s3_clients.conftest import Shell

NEW_SECRET = "the-rotated-secret"
ACCOUNT, ACCOUNT_SECRET = "uploader", "uploader-secret"


def rotate_and_observe(run: Shell, server: Callable[[Path, int], list[str | Path]], directory: Path) -> dict[str, str]:
    directory.mkdir()
    with servers.running(server, directory) as options:
        run.environment["MC_HOST_root"] = options["endpoint_url"].replace("://", f"://{servers.KEY}:{servers.SECRET}@")
        run("mc mb root/uploads; mc cp source/a root/uploads/a")
        run(f"mc admin user svcacct add root {servers.KEY} --access-key {ACCOUNT} --secret-key {ACCOUNT_SECRET}")
    seen = {}
    with servers.running(server, directory, NEW_SECRET) as options:
        for key, secret in ((servers.KEY, servers.SECRET), (servers.KEY, NEW_SECRET), (ACCOUNT, ACCOUNT_SECRET)):
            s3 = boto3.client("s3", **options | {"aws_access_key_id": key, "aws_secret_access_key": secret})
            response = outcome(s3.get_object, Bucket="uploads", Key="a")
            seen[secret] = response if isinstance(response, str) else response["Body"].read().decode()
    return seen


def test_new_secret_keeps_the_service_accounts_as_on_minio(run: Shell, tmp_path: Path) -> None:
    use_mc(run)
    expected = rotate_and_observe(run, servers.minio, tmp_path / "minio")
    assert expected == {servers.SECRET: "SignatureDoesNotMatch", NEW_SECRET: "a", ACCOUNT_SECRET: "a"}
    assert rotate_and_observe(run, servers.raftfs, tmp_path / "raftfs") == expected


def test_development_cluster_rotates_its_key_if_the_secret_was_deleted(tmp_path: Path) -> None:
    with LocalCluster(nodes=1, dir=tmp_path, s3=True) as cluster, cluster.client() as fs:
        before = cluster.s3_environment
        account = fs.admin.service_accounts.create(ACCOUNT, ACCOUNT_SECRET, parent=before["AWS_ACCESS_KEY_ID"])
        ClusterLayout.load(tmp_path).s3_secret_file.unlink()
        cluster.up()
        secret = cluster.s3_environment["AWS_SECRET_ACCESS_KEY"]
        assert before["AWS_SECRET_ACCESS_KEY"] != secret == fs.admin.tokens.s3_secret(account.parent)
        assert fs.admin.service_accounts.list() == [account]
