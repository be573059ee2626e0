"""After the same set-up script, raftfs allows no key an S3 operation that MinIO denies it."""

from collections.abc import Callable
from pathlib import Path

from tests.support.iam_policies import allow, lakekeeper_policy, policy, with_prefix
from tests.support.s3_requests import DENIED, Key, ObjectRequests, bucket_requests
from tests.system.s3_clients import servers
from tests.system.s3_clients.client_setup import use_mc
from tests.system.s3_clients.conftest import Shell
from tests.system.s3_clients.policy_comparison import MISSING_FROM_MINIO

POLICIES = {
    "service": policy(allow("GetObject PutObject DeleteObject", "app/*"), allow("ListBucket", "app")),
    "owner": policy(allow("*", "app/*")),
    "tenant": policy(allow("*", "app/in/*"), with_prefix("app", "in/*")),
    "audit": policy(
        allow("ListAllMyBuckets", "*"),
        allow("ListBucketVersions ListBucketMultipartUploads GetBucketVersioning GetLifecycleConfiguration", "app"),
        allow("GetBucketObjectLockConfiguration GetBucketPolicy GetObjectRetention GetObjectLegalHold", "app app/*"),
    ),
    "tagging": policy(allow("GetObjectTagging PutObjectTagging", "app/in/*")),
    "maintenance": policy(
        allow("CreateBucket DeleteBucket", "spare"),
        allow("PutBucketVersioning PutLifecycleConfiguration PutBucketNotification", "app"),
        allow("AbortMultipartUpload DeleteObject DeleteObjectVersion PutObjectRetention PutObjectLegalHold", "app/*"),
    ),
}
WORKER_POLICY = policy(allow("GetObject PutObject PutObjectTagging", "app/in/*"), allow("CreateBucket", "*"))
USERS = ("newcomer", "service", "operator", "viewer", "uploader", "owner", "tenant", "auditor", "maintainer")
CONFINED = ("tenant", "worker", "catalog")
"""The keys whose permissions differ between two directories."""

STRICTER = {
    # A policy must name DeleteObjectVersion, as on AWS.
    "DeleteObject, version": {"service", "catalog"},
    "DeleteObjects, version": {"service", "catalog"},
    # As on AWS, a condition on the ETag needs GetObject.
    "PutObject, If-Match": {"uploader"},
    # MinIO ignores the ACL, and lets anyone who may write set a legal hold.
    "PutObject, public": {"service", "uploader", "tenant", "worker", "catalog"},
    "PutObject, legal hold": {"service", "uploader", "worker", "catalog"},
    "CreateMultipartUpload, legal hold": {"service", "uploader", "worker", "catalog"},
    # These need the role admin, which s3:* does not include.
    "DeleteObject, bypass": {"operator", "owner", "tenant"},
    "CreateBucket, object lock": {"operator"},
    "PutObjectLockConfiguration": {"operator", "owner"},
}
"""The requests that only raftfs denies, and to which keys. docs/how-to/users.md lists them."""

Outcomes = dict[tuple[str, str, str], str]
"""Key, directory and request → outcome."""


def set_up_and_try_everything(run: Shell, server: Callable[..., list[str | Path]], directory: Path) -> Outcomes:
    directory.mkdir()
    with servers.running(server, directory) as options:
        url = options["endpoint_url"]
        run.environment |= {
            "AWS_ENDPOINT_URL": url,
            "AWS_ACCESS_KEY_ID": servers.KEY,
            "AWS_SECRET_ACCESS_KEY": servers.SECRET,
        }
        run('bash -e "$JOBS/users.sh"')
        root = Key(url, servers.KEY, servers.SECRET)
        keys = {"root": root} | {name: Key(url, name, f"{name}-secret") for name in (*USERS, "worker")}
        keys["catalog"] = keys["operator"].assume_role(lakekeeper_policy("app", "in"))

        requests = {
            "in/": dict(ObjectRequests(root, "app", "in/")),
            "inbox/": dict(ObjectRequests(root, "app", "inbox/")),
            "": dict(bucket_requests(root, "app", "spare")),
        }
        outcomes = {}
        for name, key in keys.items():
            for prefix, preparations in requests.items():
                if prefix == "inbox/" and name not in ("root", *CONFINED):
                    continue
                for request, prepare in preparations.items():
                    if not request.endswith(MISSING_FROM_MINIO):
                        outcomes[name, prefix, request] = key.outcome(prepare())
        return outcomes


def test_raftfs_never_allows_what_minio_denies(run: Shell, tmp_path: Path) -> None:
    use_mc(run)
    (tmp_path / "policies").mkdir()
    for name, document in POLICIES.items():
        (tmp_path / "policies" / f"{name}.json").write_text(document)
    (tmp_path / "worker.json").write_text(WORKER_POLICY)

    minio = set_up_and_try_everything(run, servers.minio, tmp_path / "minio")
    raftfs = set_up_and_try_everything(run, servers.raftfs, tmp_path / "raftfs")

    denied_by_minio = {case for case, outcome in minio.items() if outcome in (DENIED, "403")}
    denied_by_raftfs = {case for case, outcome in raftfs.items() if outcome == DENIED}
    assert denied_by_minio - denied_by_raftfs == set()

    stricter: dict[str, set[str]] = {}
    for name, _, request in denied_by_raftfs - denied_by_minio:
        stricter.setdefault(request, set()).add(name)
    assert stricter == STRICTER

    # What is allowed also works. Reads of settings depend on whether the key could change them before.
    for (name, prefix, request), outcome in raftfs.items():
        assert name != "root" or outcome != DENIED
        if outcome != DENIED and not outcome.startswith(("2", "404")):
            assert outcome == raftfs["root", prefix, request], (name, prefix, request)
