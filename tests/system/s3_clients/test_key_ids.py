"""Access key IDs with the punctuation that MinIO allows work in every form of request, and in every copy."""

import json
from contextlib import closing
from pathlib import Path
from typing import Any

import boto3
import pytest
import urllib3
from botocore.config import Config

from raftfs import Client, LocalCluster, errors
from tests.copying.portable.conftest import clusters
from tests.support.clusters import run_raftfs
from tests.system.s3_clients import servers
from tests.system.s3_clients.client_setup import use_mc
from tests.system.s3_clients.conftest import Shell

__all__ = ["clusters"]

PUNCTUATION = "!#$&+^~"
SECRET = "the-secret-of-all"


def key_id(kind: str) -> str:
    return f"_{kind}{PUNCTUATION}id"


def s3_client(url: str, key: str, signature: str = "s3v4") -> closing[Any]:
    keys = {"aws_access_key_id": key, "aws_secret_access_key": SECRET}
    config = Config(signature_version=signature)
    return closing(boto3.client("s3", endpoint_url=url, region_name="us-east-1", config=config, **keys))


@pytest.mark.parametrize("signature", ["s3v4", "s3"])
def test_boto3_signs_headers_urls_and_forms(signature: str, cluster: LocalCluster, fs: Client) -> None:
    key, bucket = key_id(signature), f"key-ids-{signature}"
    fs.admin.tokens.create(key, [f"writer:/{bucket}"], token=SECRET, s3=True)
    with s3_client(cluster.url_of("s3"), key, signature) as s3:
        s3.create_bucket(Bucket=bucket)
        form = s3.generate_presigned_post(bucket, "form")
        assert urllib3.request("POST", form["url"], fields=form["fields"] | {"file": ("f", b"data")}).status == 204
        url = s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "form"})
        assert urllib3.request("GET", url).data == b"data"
    assert key in cluster.log_path("n1").read_text()  # in the audit log


def test_mc_and_the_command_manage_and_use_them(run: Shell, cluster: LocalCluster, fs: Client, tmp_path: Path) -> None:
    use_mc(run)
    root, user, account = key_id("root"), key_id("user"), key_id("account")
    (tmp_path / "secret").write_text(SECRET)
    (tmp_path / "store.toml").write_text(f'keys = [{{id = "{root}", secret_file = "secret", grants = ["admin:/"]}}]')
    assert run_raftfs(cluster, "apply", str(tmp_path / "store.toml")).returncode == 0
    before = fs.revision()
    run.environment |= {"ROOT": root, "USER_ID": user, "ACCOUNT": account, "SECRET": SECRET}
    run("""mc alias set root "$AWS_ENDPOINT_URL" "$ROOT" $SECRET
        mc mb root/$BUCKET
        mc admin user add root "$USER_ID" $SECRET
        mc admin policy attach root readwrite --user "$USER_ID"
        mc admin user svcacct add root "$USER_ID" --access-key "$ACCOUNT" --secret-key $SECRET
        mc alias set v4 "$AWS_ENDPOINT_URL" "$ACCOUNT" $SECRET --api s3v4
        mc alias set v2 "$AWS_ENDPOINT_URL" "$ACCOUNT" $SECRET --api s3v2
        mc cp source/a v4/$BUCKET/a
    """)
    for alias in ("v4", "v2"):
        link = json.loads(run(f"mc --json share download {alias}/$BUCKET/a"))["share"]
        assert urllib3.request("GET", link).data == b"a"
    assert json.loads(run('mc --json admin user svcacct info root "$ACCOUNT"'))["parentUser"] == user
    assert f"/{run.bucket}/a" in run_raftfs(cluster, "changes", account, "--since", str(before)).stdout

    assert run_raftfs(cluster, "token", "revoke", "--descendants", root).returncode == 0
    assert {root, user, account}.isdisjoint(one.name for one in fs.admin.tokens.list())


@pytest.mark.deep
def test_they_survive_an_import_a_backup_and_a_standby(run: Shell, tmp_path: Path) -> None:
    use_mc(run)
    user = key_id("imported")
    with (
        servers.running(servers.minio, tmp_path) as minio,
        LocalCluster(nodes=1, s3=True) as source,
        LocalCluster(nodes=1, s3=True) as restored,
        LocalCluster(nodes=1, s3=True) as standby,
    ):
        run.environment |= {"AWS_ACCESS_KEY_ID": servers.KEY, "AWS_SECRET_ACCESS_KEY": servers.SECRET}
        run.environment |= {"USER_ID": user, **source.environment}
        run(f"""mc alias set minio {minio["endpoint_url"]} {servers.KEY} {servers.SECRET}
            mc mb --with-versioning minio/data
            mc admin user add minio "$USER_ID" {SECRET}
            mc admin policy attach minio readwrite --user "$USER_ID"
            raftfs import {minio["endpoint_url"]}
        """)
        with s3_client(source.url_of("s3"), user) as s3:
            version_id = s3.put_object(Bucket="data", Key="a", Body=b"data")["VersionId"]
        run(f"""raftfs backup create backups --recipient $(raftfs backup keygen key)
            raftfs backup restore backups --identity key --endpoint {restored.url}
            raftfs replicate run --to {standby.url} --once
        """)
        for copy in (restored, standby):
            with s3_client(copy.url_of("s3"), user) as s3:
                assert s3.get_object(Bucket="data", Key="a", VersionId=version_id)["Body"].read() == b"data"


def test_characters_that_mean_something_in_paths_and_signatures_are_rejected(fs: Client) -> None:
    for name in (*(f"a{character}b" for character in "*?/{}:,= \t%\\\"'"), ".a", "-a", "!a", "a" * 64):
        with pytest.raises(errors.InvalidRequest, match="invalid token name"):
            fs.admin.tokens.create(name, s3=True)
