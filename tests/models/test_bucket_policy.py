"""Which bucket policies are accepted, and what they grant."""

import json
import random
import re
from fnmatch import fnmatchcase
from typing import Any

import pytest

from raftfs.copying.migration.policy import supported_part
from raftfs.models.bucket_policy import (
    AnonymousAccess,
    MalformedPolicy,
    UnsupportedPolicy,
    matches,
    parse_policy,
    supported_access,
    with_bucket_name,
)

NOTHING = AnonymousAccess([], [], False, [])
READS = NOTHING._replace(readable=["*"])


def allow(actions: str, resources: str, **more: Any) -> dict[str, Any]:
    return {
        "Effect": "Allow",
        "Principal": "*",
        "Action": [f"s3:{one}" for one in actions.split()],
        "Resource": [f"arn:aws:s3:::{one}" for one in resources.split()],
        **more,
    }


def deny(actions: str, resources: str, **more: Any) -> dict[str, Any]:
    return allow(actions, resources, Effect="Deny", **more)


def deny_all_but(actions: str, resources: str) -> dict[str, Any]:
    statement = deny(actions, resources)
    statement["NotAction"] = statement.pop("Action")
    return statement


def on_prefix(*prefixes: str, operator: str = "StringLike") -> dict[str, Any]:
    return {"Condition": {operator: {"s3:prefix": prefixes}}}


def document(*statements: dict[str, Any]) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


READ = allow("GetObject", "b/*")
READ_PUBLIC = allow("GetObject", "b/pub/*")
LIST = allow("ListBucket", "b")


@pytest.mark.parametrize(
    ("statements", "access"),
    [
        ([READ, deny("PutObject DeleteObject", "b/*")], READS),
        ([deny("Put* Delete* List*", "b b/*"), READ], READS),
        ([READ, deny_all_but("GetObject", "b b/*")], READS),
        ([READ, allow("GetObjectVersion", "b/*"), deny("GetObjectVersion", "b/*")], READS),
        ([READ_PUBLIC, deny("*", "b/pub b/public/* b/home/${aws:username}/*")], NOTHING._replace(readable=["pub/*"])),
        (
            [READ, LIST | on_prefix("pub/*"), deny("ListBucket", "b", **on_prefix("", "private/*"))],
            READS._replace(listable=["pub/*"]),
        ),
        ([deny("*", "b b/*")], NOTHING),
        ([allow("GetObject", "b/**")], READS),
        ([READ, LIST | on_prefix("pub/***")], READS._replace(listable=["pub/*"])),
        ([allow("GetObject", "b/**"), LIST | on_prefix("*", operator="StringEquals")], READS),
        ([allow("GetObject GetObjectVersion", "b/*")], READS),
        ([allow("GetObjectVersion", "b/*")], NOTHING),
        ([allow("GetObject ListMultipartUploadParts ListBucketMultipartUploads", "b b/*")], READS),
        ([allow("ListMultipartUploadParts", "b/key")], NOTHING),
        (
            [allow("ListMultipartUploadParts ListBucketMultipartUploads", "b b/in/*"), allow("PutObject", "b/in/**")],
            NOTHING._replace(writable=[("list-parts", "in/*"), ("list-uploads", "*"), ("put", "in/*")]),
        ),
    ],
)
def test_accepted_policies(statements: list[dict[str, Any]], access: AnonymousAccess) -> None:
    text = document(*statements)
    assert parse_policy(text, "b") == supported_access(text, "b") == access
    assert parse_policy(with_bucket_name(text, "b", "new"), "new") == access


@pytest.mark.parametrize(
    ("statement", "start", "reason"),
    [
        (deny("GetObject", "b/pub/secret"), "deny s3:GetObject", "statement 1 allows it"),
        (deny("gET?bject", "b/p*"), "deny s3:GetObject", "statement 1 allows it"),
        (deny("*", "b/*.key"), "deny s3:GetObject", "statement 1 allows it"),
        (deny("Get*", "b/${aws:username}/*"), "deny s3:GetObject", "statement 1 allows it"),
        (deny_all_but("PutObject", "b/*"), "deny s3:GetObject", "statement 1 allows it"),
        (deny("List*", "b/*"), "deny s3:ListBucket", "statement 3 allows it"),
        (deny("ListBucket", "b", **on_prefix("pub/a/")), "deny s3:ListBucket", "statement 3 allows it"),
        (deny("PutObject", "b/in/kept"), "deny s3:PutObject", "statement 4 allows it"),
        (deny("DeleteObject", "b/*", Principal={"AWS": "arn:aws:iam::1:root"}), "deny s3:DeleteObject", "principal"),
        (deny("DeleteObject", "b/*", NotPrincipal={"AWS": "x"}), "deny s3:DeleteObject", "NotPrincipal"),
        (deny("DeleteObject", "b/*", NotResource="x"), "deny s3:DeleteObject", "NotResource"),
        (deny("*", "b/x/*", Condition={"Bool": {"aws:SecureTransport": "false"}}), "deny s3:*", "Condition"),
        (deny("", "b/*", Action="GetObject"), "deny GetObject", "not an action"),
        (allow("GetObject", "b/*.jpg"), "allow s3:GetObject", "wildcard"),
        (allow("GetObject", "b/*/**"), "allow s3:GetObject", "wildcard"),
        (allow("GetObject", "b/*", Principal={"AWS": "x"}), "allow s3:GetObject", "principal"),
        (allow("GetObjectAcl", "b/*"), "allow s3:GetObjectAcl", "not supported"),
        (LIST, "allow s3:ListBucket", "also covers"),
    ],
)
def test_a_rejection_names_the_statement_and_action(statement: dict[str, Any], start: str, reason: str) -> None:
    text = document(READ_PUBLIC, statement | {"Sid": "Bad"}, LIST | on_prefix("pub/*"), allow("PutObject", "b/in/*"))
    with pytest.raises(UnsupportedPolicy, match=rf"^statement 2 \('Bad'\): cannot {re.escape(start)}: .*{reason}"):
        parse_policy(text, "b")


def test_anonymous_writers_need_a_prefix() -> None:
    text = document(allow("PutObject", "b/*"), allow("ListMultipartUploadParts", "b/key"))
    with pytest.raises(UnsupportedPolicy, match=r"^statement 2: .*single key.*s3:ListMultipartUploadParts"):
        parse_policy(text, "b")


@pytest.mark.parametrize(
    "change", [{"NotAction": "s3:GetObject"}, {"Action": []}, {"Resource": "arn:aws:s3:::other/*"}, {"Resource": None}]
)
def test_malformed_denials(change: dict[str, Any]) -> None:
    with pytest.raises(MalformedPolicy, match="statement 1"):
        parse_policy(document(deny("PutObject", "b/*") | change), "b")


def test_an_accepted_policy_never_grants_a_denied_key() -> None:
    rng = random.Random(1)
    keys = ["".join(rng.choices("ab/", k=rng.randint(1, 4))) for _ in range(200)]
    accepted = 0
    for _ in range(1000):
        allowed = "".join(rng.choices("ab/", k=rng.randint(1, 3))) + "*" * rng.randint(0, 2)
        denied = "".join(rng.choices("aabb/*?", k=rng.randint(1, 3)))
        try:
            access = parse_policy(document(allow("GetObject", f"b/{allowed}"), deny("Get*", f"b/{denied}")), "b")
        except UnsupportedPolicy:
            continue
        accepted += 1
        for key in keys:
            assert matches(access.readable, key) == (fnmatchcase(key, allowed) and not fnmatchcase(key, denied))
    assert accepted > 300


def test_an_import_keeps_the_reads_that_no_denial_restricts() -> None:
    everything = allow("*", "b/*")
    part = supported_part(document(everything, deny("DeleteObject", "b/*")), "b")
    assert part is not None
    assert parse_policy(part, "b") == READS
    assert supported_part(document(everything, deny("GetObject", "b/secret")), "b") is None
    assert supported_part(document(everything, deny("PutObject", "b/*", NotPrincipal="*")), "b") is None
