"""Which bucket policies are accepted, and what they grant."""

import json
import random
import re
from typing import Any

import pytest

from raftfs.copying.migration.policy import supported_part
from raftfs.models.bucket_policy import (
    AnonymousAccess,
    MalformedPolicy,
    UnsupportedPolicy,
    denied_reads,
    has_exceptions,
    parse_new_policy,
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
        (deny("*", "b/*.key"), "deny s3:PutObject", "statement 4 allows it"),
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


@pytest.mark.parametrize(
    "statement",
    [
        deny("DeleteObject", "b/*"),
        deny("GetObject DeleteObjectVersion", "b/*"),
        deny("DeleteBucket", "b"),
        deny("*", "b/private/*"),
        deny_all_but("GetObject", "b/*"),
    ],
)
def test_only_a_stored_policy_can_deny_changes_and_allow_nothing(statement: dict[str, Any]) -> None:
    assert parse_policy(document(statement), "b") == NOTHING
    assert parse_new_policy(document(READ, statement), "b") == READS
    with pytest.raises(UnsupportedPolicy, match=r"^statement 1: cannot deny .*does not restrict access keys"):
        parse_new_policy(document(statement), "b")


@pytest.mark.parametrize(
    ("statement", "denied", "others"),
    [
        (deny("gET?bject", "b/p*"), ["p", "pub/a"], ["a/p"]),
        (deny("*", "b/*.key"), ["a.key", "a/b\n.key"], ["a.keys"]),
        (deny("GetObject", "b/[ab]?"), ["[ab]c"], ["ac", "[ab]"]),
        (deny("Get*", "b/home/${aws:username}/x"), ["home/a/x"], ["homes"]),
        (deny_all_but("PutObject", "b/a"), ["a"], ["a/b"]),
    ],
)
def test_denied_keys(statement: dict[str, Any], denied: list[str], others: list[str]) -> None:
    text = document(READ, statement)
    found = denied_reads(text, "b")
    assert found is not None
    assert list(filter(found.denies_key, denied + others)) == denied
    assert has_exceptions(text, "b")
    assert not has_exceptions(document(statement), "b")


def test_the_checks_of_a_prefix_agree_with_those_of_its_keys() -> None:
    rng = random.Random(1)
    keys = ["".join(rng.choices("ab/", k=rng.randint(1, 4))) for _ in range(200)]
    for _ in range(300):
        pattern = "".join(rng.choices("aabb/*?", k=rng.randint(1, 3)))
        prefix = "".join(rng.choices("ab/", k=rng.randint(0, 2)))
        denied = denied_reads(document(deny("GetObject", f"b/{pattern}")), "b")
        assert denied is not None
        outcomes = [denied.denies_key(prefix + key) for key in keys]
        assert denied.may_deny_keys(prefix) or not any(outcomes)
        assert all(outcomes) or not denied.denies_all_keys(prefix)


def test_an_import_keeps_the_reads_that_no_denial_restricts() -> None:
    everything = allow("*", "b/*")
    part = supported_part(document(everything, deny("DeleteObject", "b/*")), "b")
    assert part is not None
    assert parse_policy(part, "b") == READS
    part = supported_part(document(everything, deny("GetObject", "b/secret")), "b")
    assert part is not None
    assert has_exceptions(part, "b")
    assert supported_part(document(everything, deny("PutObject", "b/*", NotPrincipal="*")), "b") is None
