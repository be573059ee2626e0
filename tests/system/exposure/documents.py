"""The S3 documents that the checker writes and reads: bucket policies and ACLs."""

import json
from collections.abc import Iterable
from typing import Any

from tests.system.exposure.model import Statement

ALL_USERS = "http://acs.amazonaws.com/groups/global/AllUsers"
_ARN = "arn:aws:s3:::"
JsonStatement = dict[str, Any]


def grants_everyone(acl: str) -> bool:
    return ALL_USERS in acl


def to_json(bucket: str, statement: Statement) -> list[JsonStatement]:
    common = {"Effect": "Deny" if statement.denies else "Allow", "Principal": {"AWS": ["*"]}}
    reading = common | {"Action": ["s3:GetObject"], "Resource": [f"{_ARN}{bucket[1:]}/{statement.prefix}*"]}
    listing = common | {"Action": ["s3:ListBucket"], "Resource": [f"{_ARN}{bucket[1:]}"]}
    if statement.prefix:
        listing["Condition"] = {"StringLike": {"s3:prefix": [f"{statement.prefix}*"]}}
    return [reading, listing] if statement.lists else [reading]


def policy_document(statements: Iterable[JsonStatement]) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": list(statements)})


def user_policy(bucket: str) -> str:
    resources = [f"{_ARN}{bucket[1:]}", f"{_ARN}{bucket[1:]}/*"]
    return policy_document([{"Effect": "Allow", "Action": ["s3:*"], "Resource": resources}])


def statements_in(document: str) -> list[JsonStatement]:
    return json.loads(document)["Statement"]


def is_for_prefix(statement: JsonStatement, bucket: str, prefix: str) -> bool:
    """Return True if a statement allows reading or listing exactly this prefix."""
    if statement["Effect"] != "Allow":
        return False
    if "s3:GetObject" in statement["Action"]:
        return f"{_ARN}{bucket[1:]}/{prefix}*" in statement["Resource"]
    listed = statement.get("Condition", {}).get("StringLike", {}).get("s3:prefix", ["*"])
    return listed == [f"{prefix}*"]
