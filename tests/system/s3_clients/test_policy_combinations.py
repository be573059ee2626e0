"""With random combinations of policies, raftfs allows no request that MinIO denies, and denies others only with a
warning or a documented reason."""

import random
import re
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from raftfs.models.bucket_policy import UnsupportedPolicy
from raftfs.models.iam_policy import CANNED_POLICIES, translate_policy
from tests.support.iam_policies import allow, deny, policy
from tests.support.s3_requests import Key, Request
from tests.support.seeds import choose_seed
from tests.system.s3_clients import servers
from tests.system.s3_clients.policy_comparison import MISSING_FROM_MINIO, Server, running

ACTIONS = [
    "AbortMultipartUpload", "BypassGovernanceRetention", "CreateBucket", "DeleteBucket", "DeleteBucketPolicy",
    "DeleteObject", "DeleteObjectTagging", "DeleteObjectVersion", "DeleteObjectVersionTagging", "ForceDeleteBucket",
    "GetBucketCors", "GetBucketLocation", "GetBucketNotification", "GetBucketObjectLockConfiguration",
    "GetBucketPolicy", "GetBucketTagging", "GetBucketVersioning", "GetLifecycleConfiguration", "GetObject",
    "GetObjectAttributes", "GetObjectLegalHold", "GetObjectRetention", "GetObjectTagging", "GetObjectVersion",
    "GetObjectVersionTagging", "HeadBucket", "ListAllMyBuckets", "ListBucket", "ListBucketMultipartUploads",
    "ListBucketVersions", "ListMultipartUploadParts", "PutBucketPolicy", "PutBucketTagging", "PutBucketVersioning",
    "PutLifecycleConfiguration", "PutObject", "PutObjectLegalHold", "PutObjectRetention", "PutObjectTagging",
]  # fmt: skip
COMMON_ACTIONS = ["*", "GetObject", "PutObject", "DeleteObject", "ListBucket"]
RESOURCES = [
    "*", "*", "app", "app/*", "app/*", "app*", "app*/*", "app2/*", "app/in/*", "app/in*", "app/${aws:username}/*",
    "app/${aws:userid}/*", "${aws:username}-*",
]  # fmt: skip
INEXACT_RESOURCES = ["*/in/*", "app/in/file", "app/*/file", "app?/*", "app/${jwt:sub}/*"]
PREFIXES = ["in/*", "in/*", "in/", "in", "in*", "", "*", "${aws:username}/*"]
EVERYDAY = (
    "GetObject",
    "HeadObject",
    "PutObject",
    "CopyObject",
    "CompleteMultipartUpload",
    "DeleteObject",
    "DeleteObjects",
    "ListObjectsV2",
    "CreateBucket",
    "GetBucketVersioning",
)
"""raftfs decides these exactly as MinIO does, unless it has warned."""
REQUESTS_PER_ROUND = 60


def random_statement(generator: random.Random) -> dict[str, Any]:
    is_denial = generator.random() < 0.3
    actions = generator.sample(ACTIONS, generator.randint(0, 2 if is_denial else 6))
    actions += generator.sample(COMMON_ACTIONS, generator.randint(0 if actions else 1, 1 if is_denial else 3))
    resources = generator.sample(RESOURCES, generator.randint(1, 2))
    if generator.random() < 0.1:
        resources.append(generator.choice(INEXACT_RESOURCES))
    statement = (deny if is_denial else allow)(" ".join(actions), " ".join(resources))
    if is_denial and generator.random() < 0.05:
        statement["Action"] = "*"
    elif generator.random() < 0.15:
        operator = generator.choice(["StringLike", "StringLike", "StringEquals", "StringNotLike"])
        statement["Action"] = ["s3:ListBucket"]
        statement["Resource"] = allow("", generator.choice(["app", "app", "app*"]))["Resource"]
        statement["Condition"] = {operator: {"s3:prefix": generator.sample(PREFIXES, generator.randint(1, 3))}}
    return statement


def random_policy(generator: random.Random) -> str:
    if generator.random() < 0.15:
        return CANNED_POLICIES[generator.choice(["readwrite", "readwrite", "readonly", "writeonly"])]
    return policy(*(random_statement(generator) for _ in range(generator.randint(1, 3))))


def is_accepted_session_policy(document: str) -> bool:
    try:
        translate_policy(document).grants_for("ann")
    except UnsupportedPolicy:
        return False
    return True


def visible_buckets(key: Key) -> set[str]:
    names = re.findall("<Name>(.*?)</Name>", key.send(Request("GET", "/")).data.decode())
    return {name for name in names if name in ("app", "app2", "ann-data")}


def compare_round(minio: Server, raftfs: Server, generator: random.Random) -> str:
    """Return what the round has tested."""
    documents = [random_policy(generator) for _ in range(generator.randint(1, 3))]
    if minio.give_policies(documents):
        return "invalid"
    if rejection := raftfs.give_policies(documents):
        assert any("Deny" in document for document in documents), (documents, rejection)
        assert not raftfs.allowed(raftfs.user, [("app/in/", "GetObject")])
        return "rejected"

    on_minio, on_raftfs = minio.user, raftfs.user
    session = random_policy(generator)
    if generator.random() < 0.3 and is_accepted_session_policy(session) and "Condition" not in session:
        on_minio, on_raftfs = on_minio.assume_role(session), on_raftfs.assume_role(session)
        documents.append(session)

    comparable = [case for case in raftfs.requests if not case[1].endswith(MISSING_FROM_MINIO)]
    cases = generator.sample(comparable, REQUESTS_PER_ROUND - 15)
    cases += generator.sample([case for case in comparable if case[1] in EVERYDAY], 15)
    by_minio = minio.allowed(on_minio, cases)
    by_raftfs = raftfs.allowed(on_raftfs, cases)
    assert by_raftfs - by_minio == set(), documents
    assert visible_buckets(on_raftfs) <= visible_buckets(on_minio), documents
    if not any(translate_policy(document).warnings for document in documents):
        assert {case for case in by_minio - by_raftfs if case[1] in EVERYDAY} == set(), documents
    if not by_raftfs:
        return "nothing allowed"
    return "with Deny" if any("Deny" in document for document in documents) else "without Deny"


@pytest.mark.parametrize("rounds", [25, pytest.param(600, marks=pytest.mark.deep)])
def test_generated_policies_never_allow_more_than_on_minio(rounds: int, tmp_path: Path) -> None:
    generator = random.Random(choose_seed())
    with running(servers.minio, tmp_path / "minio") as minio, running(servers.raftfs, tmp_path / "raftfs") as raftfs:
        tested = Counter(compare_round(minio, raftfs, generator) for _ in range(rounds))
    print(tested)
    assert min(tested["with Deny"], tested["without Deny"], tested["rejected"]) > 0, tested
