"""Policies and set-up scripts of the kinds that other projects publish for MinIO work on raftfs.

They are written for this test, after the actions, resources and commands that the named projects use.
"""

import json
from pathlib import Path

import urllib3

from raftfs.models.iam_policy import CANNED_POLICIES
from tests.support.iam_policies import allow, deny, lakekeeper_policy, polaris_policy, policy, unity_policy, with_prefix
from tests.support.s3_requests import Key, Request
from tests.system.s3_clients import servers
from tests.system.s3_clients.client_setup import use_mc
from tests.system.s3_clients.conftest import Shell
from tests.system.s3_clients.policy_comparison import DIRECTORIES, SPARE_BUCKETS, Case, Server, running

OBJECTS = "GetObject PutObject DeleteObject"
PARTS = "AbortMultipartUpload ListMultipartUploadParts"
LOCKS = "GetObjectRetention PutObjectRetention GetObjectLegalHold PutObjectLegalHold"
EXACT_PREFIXES = {"StringEquals": {"s3:prefix": ["", "in"], "s3:delimiter": "/"}}
POLICIES = {
    "restic": [policy(allow(OBJECTS, "app/*"), allow("ListBucket GetBucketLocation", "app"))],
    "Velero": [policy(allow(f"{OBJECTS} {PARTS} PutObjectTagging", "app/*"), allow("ListBucket", "app"))],
    "Tempo": [policy(allow(f"{OBJECTS} ListBucket GetObjectTagging PutObjectTagging", "app/* app"))],
    "Veeam with immutability": [
        policy(
            allow(f"{OBJECTS} {LOCKS} GetObjectVersion DeleteObjectVersion", "app/*"),
            allow("GetBucketLocation GetBucketVersioning GetBucketObjectLockConfiguration ListBucketVersions", "app"),
            allow("ListAllMyBuckets ListBucket", "*"),
        )
    ],
    "Mastodon": [policy(allow("*", "app/*"))],
    "Synology with a subfolder": [
        policy(allow("ListAllMyBuckets GetBucketLocation", "*"), allow("ListBucket", "app"), allow("*", "app/in/*"))
    ],
    "read-write template": [
        policy(allow(f"{OBJECTS} {PARTS}", "app/*"), allow("GetBucketLocation ListBucket*", "app"))
    ],
    "Terraform, one bucket": [policy(allow("*", "app app/*"))],
    "Terraform, read-only": [policy(allow("Get* List*", "app app/* app2 app2/*"))],
    "every action": [policy({**allow("", "*"), "Action": "*"})],
    "Kopia": [
        CANNED_POLICIES["readwrite"],
        policy(deny("DeleteBucket DeleteBucketPolicy DeleteObject DeleteObjectVersion", "*")),
    ],
    "clickhouse-backup": [policy(allow("*", "app/*"), deny("DeleteObject", "app/*"))],
    "MinIO's chart": [
        policy(
            allow(f"{OBJECTS} {PARTS}", "app*/*"),
            allow("CreateBucket DeleteBucket GetBucketLocation ListBucket ListBucketMultipartUploads", "app*"),
        )
    ],
    "read-only template": [policy(allow("GetObject GetBucketLocation ListBucket", "app*"))],
    "Terraform with a prefix": [policy(allow(OBJECTS, "app/in/*"), with_prefix("app", "in", "in/", "in/*"))],
    "rclone with a folder": [
        policy(
            {**allow("ListBucket", "app"), "Condition": EXACT_PREFIXES},
            with_prefix("app", "in/*"),
            allow("*", "app/in/*"),
        )
    ],
    "MinIO's guide": [
        policy(with_prefix("app", "${aws:username}/*"), allow("GetObject PutObject", "app/${aws:username}/*"))
    ],
    "own service accounts": [
        policy({"Effect": "Allow", "Action": ["admin:CreateServiceAccount"]}, allow("*", "app/*"))
    ],
}
SESSION_POLICIES = {
    "Lakekeeper": lakekeeper_policy("app", "in"),
    "Polaris": polaris_policy("app", "in"),
    "Unity Catalog": unity_policy("app", "in"),
}
WORKLOAD: list[Case] = [
    *((path, name) for path in DIRECTORIES for name in ("GetObject", "PutObject", "ListObjectsV2", "DeleteObject")),
    *(("app/in/", name) for name in ("CreateMultipartUpload", "AbortMultipartUpload", "GetObject, version")),
    *((bucket, name) for bucket in SPARE_BUCKETS for name in ("GetBucketLocation", "CreateBucket", "DeleteBucket")),
    ("app", "ListBuckets"),
]

ADD_USER = "mc admin user add store '{0}' '{0}-secret'; mc admin policy attach store {1} --user '{0}'"
SCRIPTS = {  # each creates a key with the secret KEY-secret
    "jobs of MinIO's chart": (
        "chart",
        "mc mb --ignore-existing store/app; mc version enable store/app; mc anonymous set none store/app; "
        "mc admin policy create store app app.json; " + ADD_USER.format("chart", "app"),
    ),
    "key of the root user": (
        "rooted",
        f"mc admin user svcacct add store {servers.KEY} --access-key rooted --secret-key rooted-secret",
    ),
    "user with a generated key": ("generated", ""),
    "upload-only user": ("uploader", ADD_USER.format("uploader", "writeonly")),
    "user per tenant": ("tenant", "mc admin policy create store own app.json; " + ADD_USER.format("tenant", "own")),
    "key ID with punctuation": ("ci!2024", ADD_USER.format("ci!2024", "readwrite")),
    "Terraform's service account": (
        "terraform",
        ADD_USER.format("deployer", "readwrite") + "; mc admin user svcacct add store deployer --access-key terraform "
        "--secret-key terraform-secret; mc admin user svcacct edit store terraform --policy inherit.json",
    ),
    "group": (
        "member",
        "mc admin user add store member member-secret; mc admin group add store team member; "
        "mc admin policy attach store readwrite --group team",
    ),
    "public bucket": ("", "mc anonymous set public store/app2"),
}
NOT_WORKING = {"group", "public bucket"}
"""raftfs has no groups, and anonymous writes need a setting."""


def try_policies(server: Server) -> dict[str, object]:
    results: dict[str, object] = {}
    for name, documents in POLICIES.items():
        results[name] = server.give_policies(documents) or server.allowed(server.user, WORKLOAD)
    assert server.give_policies([CANNED_POLICIES["readwrite"]]) is None
    for name, document in SESSION_POLICIES.items():
        results[name] = server.allowed(server.user.assume_role(document), WORKLOAD)
    return results


def try_scripts(server: Server, run: Shell) -> dict[str, object]:
    run(f"mc alias set store {server.url} {servers.KEY} {servers.SECRET}")
    results: dict[str, object] = {}
    for name, (key_id, script) in SCRIPTS.items():
        key = Key(server.url, key_id, f"{key_id}-secret")
        if not script:
            run(ADD_USER.format("owner", "readonly"))
            created = json.loads(run("mc --json admin user svcacct add store owner"))
            key = Key(server.url, created["accessKey"], created["secretKey"])
        elif "failed" in run(f'bash -ec "{script}" || echo failed'):
            results[name] = "failed"
            continue
        if key_id:
            results[name] = server.allowed(key, WORKLOAD)
        else:
            results[name] = urllib3.request("PUT", f"{server.url}/app2/anonymous", body=b"x").status
            server.root.send(Request("DELETE", "/app2?policy"))
    return results


def test_28_of_30_public_set_ups_work_as_on_minio(run: Shell, tmp_path: Path) -> None:
    use_mc(run)
    (tmp_path / "app.json").write_text(POLICIES["restic"][0])
    (tmp_path / "inherit.json").write_text('{"Version": "", "Statement": null}')
    results = []
    for program in (servers.minio, servers.raftfs):
        with running(program, tmp_path / program.__name__) as server:
            results.append(try_policies(server) | try_scripts(server, run))
    minio, raftfs = results

    assert len(minio) == 30
    assert all(result == 200 or (isinstance(result, set) and result) for result in minio.values()), minio
    # Exact values of s3:prefix allow nothing, and MinIO also shows a bucket to those who may list the empty prefix.
    minio["rclone with a folder"].remove(("app", "ListBuckets"))
    for name, expected in minio.items():
        assert raftfs[name] == ("failed" if name in NOT_WORKING else expected), name
