"""Builds IAM policies, including the session policies of three Iceberg catalogs."""

import json
from typing import Any


def policy(*statements: dict[str, Any]) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def allow(actions: str, resources: str) -> dict[str, Any]:
    """Return a statement. Both arguments are separated by spaces, and lack the prefixes of actions and ARNs."""
    return {
        "Effect": "Allow",
        "Action": [f"s3:{name}" for name in actions.split()],
        "Resource": [f"arn:aws:s3:::{name}" for name in resources.split()],
    }


def deny(actions: str, resources: str) -> dict[str, Any]:
    return {**allow(actions, resources), "Effect": "Deny"}


def with_prefix(bucket: str, *patterns: str) -> dict[str, Any]:
    return {**allow("ListBucket", bucket), "Condition": {"StringLike": {"s3:prefix": patterns}}}


def lakekeeper_policy(bucket: str, table: str) -> str:
    actions = "GetObject GetObjectVersion PutObject DeleteObject AbortMultipartUpload ListMultipartUploadParts"
    return policy(
        allow(actions, f"{bucket}/{table}/ {bucket}/{table}/*"),
        with_prefix(bucket, f"{table}/*"),
        allow("GetBucketLocation", bucket),
    )


def polaris_policy(bucket: str, table: str) -> str:
    return policy(
        allow("PutObject DeleteObject", f"{bucket}/{table}/*"),
        with_prefix(bucket, f"{table}/*"),
        allow("GetBucketLocation", bucket),
        allow("GetObject GetObjectVersion", f"{bucket}/{table}/*"),
    )


def unity_policy(bucket: str, table: str) -> str:
    return policy(
        allow("GetO* PutO* DeleteO* *Multipart*", f"{bucket}/{table}/* {bucket}/{table}"),
        with_prefix(bucket, table, f"{table}/", f"{table}/*"),
    )
