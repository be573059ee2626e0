"""The translation of IAM policies into grants. tests/system/s3_clients/test_minio_policies.py compares with MinIO."""

import json
import re
from typing import Any

import pytest

from raftfs import limits
from raftfs.models.bucket_policy import MalformedPolicy, UnsupportedPolicy
from raftfs.models.iam_policy import CANNED_POLICIES, translate_policy
from tests.support.iam_policies import allow, deny, lakekeeper_policy, polaris_policy, policy, unity_policy, with_prefix


def grants(document: str) -> list[str]:
    return [f"{grant.role}:{grant.prefix}" for grant in translate_policy(document).grants]


def test_canned_policies() -> None:
    assert {name: grants(document) for name, document in CANNED_POLICIES.items()} == {
        "readwrite": ["writer:/"],
        "readonly": ["get,get-versions,get-location:/"],
        "writeonly": ["put:/"],
        "consoleAdmin": ["admin:/"],
    }


@pytest.mark.parametrize(
    ("statements", "expected"),
    [
        ([], []),
        ([allow("*", "app app/*")], ["writer:/app"]),
        ([allow("*", "app/*")], ["writer:/app"]),
        (
            [allow("GetObject PutObject DeleteObject", "app/*"), allow("ListBucket", "app")],
            ["get,list,get-versions,list-versions,put,delete:/app"],
        ),
        ([allow("GetObject PutObject", "app")], []),
        ([allow("ListBucket DeleteBucket", "app/in/*")], []),
        ([allow("PutObject", "app/in/* app/in/ app/in/x*")], ["put,below:/app/in"]),
        ([allow("PutObject", "app/in/* app/in")], ["put:/app/in"]),
        ([allow("ListAllMyBuckets", "*")], ["list-buckets:/"]),
        ([allow("ListAllMyBuckets", "app")], []),
        ([allow("Delete*", "app/*")], ["delete,delete-versions,delete-bucket:/app"]),
        ([allow("Get* List*", "*")], ["reader,list-uploads,list-parts:/"]),
        (
            [allow("DeleteObject", "app/*"), allow("DeleteObjectVersion", "app/tmp/*")],
            ["delete:/app", "delete,delete-versions,below:/app/tmp"],
        ),
        ([with_prefix("app", "*", "")], ["list,list-versions:/app"]),
        ([with_prefix("app", "a/*", "a/", "b/c/*")], ["list,list-versions:/app/a", "list,list-versions:/app/b/c"]),
        ([{**allow("PutObject", "app/*"), "Principal": {"AWS": ["*"]}, "Condition": {}}], ["put:/app"]),
        ([allow("PutObject", "logs-*")], ["put,wildcard:/logs-"]),
        (
            [allow("PutObject", "logs-*/* logs-a/*"), allow("ListBucket", "logs-*")],
            ["list,list-versions,put,wildcard:/logs-"],
        ),
        ([allow("PutObject ListBucket", "app/in*")], ["put,wildcard:/app/in"]),
        ([allow("PutObject", "app/* app/*.png app/file")], ["put:/app"]),
        ([allow("PutObject", "app/${aws:userid}/*")], ["put,below:/app/${aws:username}"]),
        ([allow("PutObject", "${aws:username}-*")], ["put,wildcard:/${aws:username}-"]),
        ([allow("PutObject DeleteObject", "app/*"), deny("DeleteObject", "*")], ["put:/app"]),
        ([allow("PutObject", "app/* logs/*"), deny("*", "log*")], ["put:/app"]),
        ([allow("PutObject", "app/*"), deny("GetObject", "app/in/*")], ["put:/app"]),
    ],
)
def test_translation(statements: list[dict[str, Any]], expected: list[str]) -> None:
    assert grants(policy(*statements)) == expected


def test_exact_translation_has_no_warning() -> None:
    documents = [*CANNED_POLICIES.values(), lakekeeper_policy("lake", "t"), polaris_policy("lake", "t")]
    documents.append(policy(allow("*", "app/*"), deny("DeleteObject", "app/*")))
    assert [translate_policy(document).warnings for document in documents] == [[]] * len(documents)


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        (deny("DeleteObject", "*"), ["delete,delete-versions:/"]),
        (deny("DeleteObjectVersion DeleteBucket", "app/*"), ["delete-versions,delete-bucket:/app"]),
        (deny("GetObjectVersion", "app/in/*"), ["get,get-versions,get-attributes,below:/app/in"]),
        (deny("GetObjectVersionTagging", "app*"), ["get-tags,wildcard:/app"]),
        (deny("BypassGovernanceRetention", "app/*"), ["admin:/"]),
        (deny("DeleteObject", "app"), []),
    ],
)
def test_denials(statement: dict[str, Any], expected: list[str]) -> None:
    denials = translate_policy(policy(statement)).denials
    assert [f"{denial.role}:{denial.prefix}" for denial in denials] == expected


def test_warning_names_what_a_deny_takes_along() -> None:
    assert translate_policy(policy(deny("DeleteBucketPolicy", "*"))).warnings == [
        "statement 1 denies more: it also takes away s3:PutBucketPolicy"
    ]


def test_session_policies_of_iceberg_catalogs() -> None:
    assert grants(lakekeeper_policy("lake", "db/t")) == [
        "get-location:/lake",
        "get,list,get-versions,list-versions,get-location,put,delete,abort-uploads,list-parts,below:/lake/db/t",
    ]
    assert grants(polaris_policy("lake", "db/t")) == [
        "get-location:/lake",
        "get,list,get-versions,list-versions,get-location,put,delete,below:/lake/db/t",
    ]
    unity = translate_policy(unity_policy("lake", "db/t"))
    assert {grant.prefix for grant in unity.grants} == {"/lake/db/t"}
    assert unity.warnings == [
        "statement 2 allows less: listings with the prefix 'db/t' are not whole directories (DIRECTORY/*)"
    ]


INEXACT = [
    ({"Effect": "Allow", "NotAction": "s3:GetObject", "Resource": "*"}, "NotAction"),
    ({"Effect": "Allow", "Action": "s3:GetObject", "NotResource": "*"}, "NotResource"),
    ({**allow("GetObject", "app/*"), "Principal": {"AWS": "alice"}}, "Principal"),
    ({**allow("GetObject", "app/*"), "Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}}, "Condition"),
    ({**allow("GetObject", "app/*"), "Condition": None}, "Condition"),
    (with_prefix("*", "a/*"), "Condition"),
    (with_prefix("app*", "a/*"), "Condition"),
    (allow("GetObject", "app/file"), "single objects"),
    (allow("GetObject", "app//*"), "not a valid name"),
    (allow("GetObject", "app/*.jpg"), "wildcard"),
    (allow("GetObject", "app/a?/*"), "wildcard"),
    (allow("GetObject", "app/$*"), "not supported"),
    (allow("GetObject", "app/${jwt:sub}/*"), "variable"),
    (allow("GetObject", "app*/public/*"), "wildcard"),
    (allow("GetObject", "*/public/*"), "wildcard"),
    (allow("GetObject", "/*"), "not a valid name"),
    (allow("GetObject", "../*"), "not a valid name"),
    (allow("GetObject", "app/.*"), "not a valid name"),
    (allow("GetObject", "app/../*"), "not a valid name"),
    (allow("GetObject", "app/a//*"), "not a valid name"),
    ({"Effect": "Allow", "Action": "admin:ServerInfo"}, "admin:ServerInfo"),
    ({"Effect": "Allow", "Action": "admin:CreateServiceAccount"}, "admin:CreateServiceAccount"),
    ({"Effect": "Allow", "Action": "admin:*"}, r"admin:\*"),
]


@pytest.mark.parametrize(
    ("statement", "reason"),
    [
        *INEXACT,
        ({**allow("ListBucket", "app"), "Condition": {"StringEquals": {"s3:prefix": ["", "a/*"]}}}, "'', 'a/\\*'"),
        (allow("BypassGovernanceRetention", "app/*"), "only administrators"),
        (allow("PutBucketPolicy", "app"), "together with s3:DeleteBucketPolicy"),
        (allow("DeleteObjectVersion", "app/*"), "together with s3:DeleteObject"),
        (allow("ForceDeleteBucket", "app"), r"together with s3:\*"),
    ],
)
def test_inexact_allow_grants_nothing_and_warns(statement: dict[str, Any], reason: str) -> None:
    document = policy(allow("PutObject", "other/*"), {**statement, "Sid": "Second"})
    assert grants(document) == ["put:/other"]
    (warning,) = translate_policy(document).warnings
    assert re.match(rf"statement 2 \('Second'\) allows (less|nothing): .*{reason}", warning), warning


@pytest.mark.parametrize(
    ("statement", "granted", "reason"),
    [
        (with_prefix("app", "", "a", "a/", "a/*"), "list,list-versions:/app/a", "the prefix '', 'a' are not"),
        (with_prefix("app", "a*"), "list,list-versions,wildcard:/app/a", "the prefix 'a' are not"),
        ({**with_prefix("app", "a/*"), "Action": "s3:*"}, "list,list-versions:/app/a", "only its actions that list"),
        (allow("PutObject", "app/a/* app/file"), "put,below:/app/a", "app/file"),
        (allow("PutObject GetBucketTagging", "app/*"), "put:/app", "s3:GetBucketTagging can be allowed only"),
    ],
)
def test_partly_exact_allow_grants_that_part(statement: dict[str, Any], granted: str, reason: str) -> None:
    assert grants(policy(statement)) == [granted]
    (warning,) = translate_policy(policy(statement)).warnings
    assert reason in warning


@pytest.mark.parametrize(
    ("statement", "reason"),
    [
        *INEXACT,
        (with_prefix("app", "a/*"), "Condition"),
        ({**allow("", "app/*"), "Action": "*"}, "ignores the Resource"),
    ],
)
def test_inexact_deny_is_rejected(statement: dict[str, Any], reason: str) -> None:
    with pytest.raises(UnsupportedPolicy, match=rf"^statement 2 \('Second'\): this Deny cannot .*{reason}"):
        translate_policy(policy(allow("GetObject", "other/*"), {**statement, "Effect": "Deny", "Sid": "Second"}))


@pytest.mark.parametrize(
    ("statements", "reason"),
    [
        ([allow("*", "*"), deny("PutObject", "app/*")], "put would be allowed in / except in /app"),
        ([allow("PutObject", "app*"), deny("PutObject", "app/*")], r"in /app\* except in /app,"),
        ([allow("PutObject", "app/in app/in/*"), deny("PutObject", "app/in/*")], "except in /app/in"),
        ([allow("*", "*"), {"Effect": "Allow", "Action": "admin:*"}, deny("DeleteBucket", "*")], "administrator"),
        ([allow("GetObjekt", "app/*")], "unknown"),
        ([deny("[G]etObject", "app/*")], "unknown"),
    ],
)
def test_rejected_policies(statements: list[dict[str, Any]], reason: str) -> None:
    with pytest.raises(UnsupportedPolicy, match=reason):
        translate_policy(policy(*statements))


@pytest.mark.parametrize(
    "statement",
    [
        "text",
        {"Action": "s3:GetObject", "Resource": "*"},
        {"Effect": "Allow", "Action": "s3:GetObject"},
        {"Effect": "Allow", "Action": [], "Resource": "*"},
        {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "app/*"},
        {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*", "Conditions": {}},
    ],
)
def test_malformed_statement_is_named(statement: Any) -> None:
    with pytest.raises(MalformedPolicy, match=r"^statement 1: "):
        translate_policy(json.dumps({"Statement": [statement]}))


def test_number_of_paths_is_limited() -> None:
    buckets = " ".join(f"b{number}" for number in range(limits.TOKEN_GRANTS_MAX + 1))
    with pytest.raises(UnsupportedPolicy, match="more than"):
        translate_policy(policy(allow("ListBucket", buckets)))
    prefixes = [f"{number}/*" for number in range(1000)]
    with pytest.raises(UnsupportedPolicy, match="more than"):
        translate_policy(policy({**with_prefix("app", *prefixes), "Resource": allow("", buckets)["Resource"]}))
