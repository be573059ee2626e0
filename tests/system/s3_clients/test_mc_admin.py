"""``mc admin``, ``mc quota`` and ``mc anonymous`` with the real client."""

import json
from typing import Any

import pytest

from raftfs import Client, LocalCluster
from tests.support.http_requests import send
from tests.system.s3_clients.client_setup import use_mc
from tests.system.s3_clients.conftest import Shell


def add_alias(run: Shell, alias: str, key: str, secret: str) -> None:
    run.environment[f"MC_HOST_{alias}"] = run.environment["AWS_ENDPOINT_URL"].replace("://", f"://{key}:{secret}@")


def query(run: Shell, command: str) -> Any:
    return json.loads(run(f"mc --json {command}"))


def failure(run: Shell, command: str) -> str:
    return run(f"mc {command} 2>&1 && exit 1 || true")


def test_set_up_script(run: Shell, fs: Client) -> None:
    use_mc(run)
    for _ in range(2):
        run('bash -e "$JOBS/admin.sh"')
    assert fs.admin.quotas.show(f"/{run.bucket}").bytes_max == 2**20
    assert query(run, "admin user info r mc-alice")["policyName"] == "mc-app"
    add_alias(run, "worker", "mc-worker", "worker-secret")
    run("mc cp source/a worker/$BUCKET/a")
    usage = query(run, "stat r/$BUCKET")["Usage"]
    assert (usage["objectsCount"], usage["size"]) == (1, 1)
    assert "admin:/" in failure(run, "admin user list worker")
    assert "raftfs has no groups" in failure(run, "admin group add r team mc-alice")

    denial = {"Sid": "NoSecrets", "Effect": "Deny", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::*/secret"}
    (run.directory / "deny.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
    assert "statement 1 ('NoSecrets')" in failure(run, "admin policy create r mc-app deny.json")
    assert (
        query(run, "admin policy remove r mc-app || true")["error"]["cause"]["error"]["Code"] == "XMinioIAMPolicyInUse"
    )

    run("mc admin user remove r mc-alice")
    failure(run, "cp source/a worker/$BUCKET/b")
    run("mc admin policy remove r mc-app")


@pytest.mark.deep
def test_other_subcommands(run: Shell) -> None:
    use_mc(run)
    run("mc mb r/$BUCKET; mc admin user add r mc-bob bob-secret; mc admin policy attach r readwrite --user mc-bob")
    add_alias(run, "bob", "mc-bob", "bob-secret")
    assert "mc-bob" in run("mc admin user list r")
    assert "mc-bob" in run("mc admin policy entities r --policy readwrite")
    assert "s3:*" in run("mc admin user policy r mc-bob")
    assert {"readonly", "readwrite", "writeonly"} <= set(run("mc admin policy list r").split())
    assert "user does not exist" in failure(run, "admin policy attach r readwrite --user mc-nobody")
    assert "missing" in failure(run, "admin policy attach r missing --user mc-bob")

    created = query(run, "admin accesskey create bob --expiry-duration 24h --description nightly")
    key = created["accessKey"]
    add_alias(run, "job", key, created["secretKey"])
    run("mc ls job/$BUCKET")
    for listing in ("accesskey list bob", "accesskey list r", "user svcacct list r mc-bob"):
        assert key in run(f"mc admin {listing}")
    assert query(run, f"admin accesskey info bob {key}")["description"] == "nightly"
    assert "cannot be changed" in failure(run, f"admin accesskey edit bob {key} --expiry-duration 48h")
    for kind, name in (("accesskey", key), ("user", "mc-bob")):
        run(f"mc admin {kind} disable r {name}")
        failure(run, "ls job/$BUCKET")
        run(f"mc admin {kind} enable r {name}; mc ls job/$BUCKET")
    run(f"mc admin user svcacct edit r {key} --secret-key another-secret")
    failure(run, "ls job/$BUCKET")
    add_alias(run, "job", key, "another-secret")
    run("mc ls job/$BUCKET; mc admin policy detach r readwrite --user mc-bob")
    failure(run, "ls job/$BUCKET")
    run(f"mc admin accesskey remove bob {key}")
    failure(run, f"admin user svcacct info r {key}")

    run("mc admin accesskey create r --access-key mc-root-key --secret-key root-key-secret")
    add_alias(run, "second", "mc-root-key", "root-key-secret")
    run("mc quota set second/$BUCKET --size 1GiB; mc quota clear r/$BUCKET; mc admin accesskey remove r mc-root-key")
    assert not query(run, "quota info r/$BUCKET").get("quota")


def test_anonymous_uploads(run: Shell, fs: Client, cluster: LocalCluster) -> None:
    use_mc(run)
    run("mc mb r/$BUCKET")
    assert "allow_anonymous_writes=1" in failure(run, "anonymous set upload r/$BUCKET")
    fs.admin.cluster.set_settings({"allow_anonymous_writes": 1})
    try:
        run.environment["MC_HOST_anyone"] = cluster.url_of("s3")
        for permission, status in (("upload", 403), ("public", 200)):
            run(f"mc anonymous set {permission} r/$BUCKET/in")
            assert query(run, "anonymous get r/$BUCKET/in")["permission"] == permission
            run(f"mc pipe anyone/$BUCKET/in/{permission} <source/x/large")
            assert send(cluster.url_of("s3"), "HEAD", f"/{run.bucket}/in/{permission}").status == status
        failure(run, "pipe anyone/$BUCKET/out <source/a")
        run("mc anonymous set none r/$BUCKET/in")
        failure(run, "pipe anyone/$BUCKET/in/later <source/a")
    finally:
        fs.admin.cluster.set_settings({"allow_anonymous_writes": None})
