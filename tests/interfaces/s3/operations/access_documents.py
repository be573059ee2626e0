"""Builds bucket policies, and reads ACLs."""

import json
from typing import Any

OWNER_GRANT = ("CanonicalUser", "FULL_CONTROL")
READ_GRANT = ("Group", "READ")


def permissions(found: Any) -> list[tuple[str, str]]:
    return [(each["Grantee"]["Type"], each["Permission"]) for each in found["Grants"]]


def policy(bucket: str, patterns: dict[str, list[str]]) -> str:
    """Return a policy that allows these actions for each pattern; "" is the bucket itself."""
    statements = [
        {
            "Effect": "Allow",
            "Principal": "*",
            "Action": [f"s3:{action}" for action in actions],
            "Resource": f"arn:aws:s3:::{bucket}/{pattern}".removesuffix("/"),
        }
        for pattern, actions in patterns.items()
    ]
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def with_denial(bucket: str, allowed: dict[str, list[str]], denied: dict[str, list[str]]) -> str:
    document = json.loads(policy(bucket, allowed))
    document["Statement"] += [one | {"Effect": "Deny"} for one in json.loads(policy(bucket, denied))["Statement"]]
    return json.dumps(document)
