"""The translation of IAM policies into grants. tests/system/s3_clients/test_minio_policies.py compares with MinIO."""

from __future__ import annotations

import json
from typing import Any

import pytest

from raftfs import limits
from raftfs.models.bucket_policy import MalformedPolicy, UnsupportedPolicy
from raftfs.models.iam_policy import CANNED_POLICIES, policy_grants
from tests.support.iam_policies import allow, lakekeeper_policy, polaris_policy, policy, with_prefix


def grants(document: str) -> list[str]:
    return [f"{grant.role}:{grant.prefix}" for grant in policy_grants(document)]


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
    ],
)
def test_translation(statements: list[dict[str, Any]], expected: list[str]) -> None:
    assert grants(policy(*statements)) == expected


def test_session_policies_of_iceberg_catalogs() -> None:
    assert grants(lakekeeper_policy("lake", "db/t")) == [
        "get-location:/lake",
        "get,list,get-versions,list-versions,get-location,put,delete,abort-uploads,list-parts,below:/lake/db/t",
    ]
    assert grants(polaris_policy("lake", "db/t")) == [
        "get-location:/lake",
        "get,list,get-versions,list-versions,get-location,put,delete,below:/lake/db/t",
    ]


@pytest.mark.parametrize(
    ("statement", "reason"),
    [
        ({**allow("GetObject", "app/*"), "Effect": "Deny"}, "Deny"),
        ({"Effect": "Allow", "NotAction": "s3:GetObject", "Resource": "*"}, "NotAction"),
        ({"Effect": "Allow", "Action": "s3:GetObject", "NotResource": "*"}, "NotResource"),
        ({**allow("GetObject", "app/*"), "Principal": {"AWS": "alice"}}, "Principal"),
        ({**allow("GetObject", "app/*"), "Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}}, "Condition"),
        ({**allow("GetObject", "app/*"), "Condition": None}, "Condition"),
        ({**allow("ListBucket", "app"), "Condition": {"StringEquals": {"s3:prefix": "a/"}}}, "Condition"),
        ({**with_prefix("app", "a/*"), "Action": ["s3:ListBucket", "s3:GetObject"]}, "Condition"),
        (with_prefix("app", "a*"), "whole directory"),
        (with_prefix("app", "a", "a/*"), "whole directory"),
        (with_prefix("app", "", "a/*"), "whole directory"),
        (with_prefix("*", "a/*"), "name each bucket"),
        (allow("GetObject", "app/file"), "whole directory"),
        (allow("GetObject", "app/a*"), "whole directory"),
        (allow("GetObject", "app//*"), "whole directory"),
        (allow("GetObject", "app/*.jpg"), "wildcard"),
        (allow("GetObject", "app/a?/*"), "wildcard"),
        (allow("GetObject", "app/${aws:username}/*"), "variable"),
        (allow("GetObject", "app-*/*"), "name each bucket"),
        (allow("GetObject", "*/public/*"), "name each bucket"),
        (allow("GetObject", "/*"), "not a valid name"),
        (allow("GetObject", "../*"), "not a valid name"),
        (allow("GetObject", "app/../*"), "not a valid name"),
        (allow("GetObject", "app/a//*"), "not a valid name"),
        (allow("GetObjekt", "app/*"), "unknown"),
        (allow("[G]etObject", "app/*"), "unknown"),
        (allow("BypassGovernanceRetention", "app/*"), "admin"),
        (allow("PutBucketPolicy", "app"), "together with s3:DeleteBucketPolicy"),
        (allow("DeleteObjectVersion", "app/*"), "together with s3:DeleteObject"),
        ({"Effect": "Allow", "Action": "admin:ServerInfo"}, "consoleAdmin"),
        ({"Effect": "Allow", "Action": "admin:*"}, r"together with s3:\*"),
    ],
)
def test_unsupported_statement_is_named(statement: dict[str, Any], reason: str) -> None:
    with pytest.raises(UnsupportedPolicy, match=rf"^statement 2 \('Second'\): .*{reason}"):
        policy_grants(policy(allow("GetObject", "other/*"), {**statement, "Sid": "Second"}))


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
        policy_grants(json.dumps({"Statement": [statement]}))


def test_number_of_paths_is_limited() -> None:
    buckets = " ".join(f"b{number}" for number in range(limits.TOKEN_GRANTS_MAX + 1))
    with pytest.raises(UnsupportedPolicy, match="more than"):
        policy_grants(policy(allow("ListBucket", buckets)))
    prefixes = [f"{number}/*" for number in range(1000)]
    with pytest.raises(UnsupportedPolicy, match="more than"):
        policy_grants(policy({**with_prefix("app", *prefixes), "Resource": allow("", buckets)["Resource"]}))
