"""Public shares, described as statements of a bucket policy."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from raftfs.models.bucket_policy import ARN, list_statements

COVERING_SHARE_SID: Final = "RaftfsPublicShare"
_VERSION: Final = "2012-10-17"
_GET: Final = "s3:GetObject"
_LIST: Final = "s3:ListBucket"
_LOCATE: Final = "s3:GetBucketLocation"


class SharedKey(NamedTuple):
    """A public share inside a bucket. ``key`` is a file's key, or a directory's prefix (empty for the bucket)."""

    key: str
    is_directory: bool
    allows_listing: bool
    expires_at_ms: int | None


def add_statements(document: str | None, bucket: str, shares: Sequence[SharedKey]) -> str | None:
    """Return the document with statements that describe these shares; unchanged if there are none."""
    if not shares:
        return document
    statements = []
    for share in shares:
        pattern = re.sub(r"[*?$]", r"${\g<0>}", share.key) + "*" * share.is_directory
        condition = _expiry_condition(share.expires_at_ms)
        statements.append(_build_statement(_GET, f"{bucket}/{pattern}", condition))
        if share.is_directory and share.allows_listing:
            statements.append(_build_statement(_LIST, bucket, condition | {"StringLike": {"s3:prefix": [pattern]}}))
    return _append_statements(document, statements)


def add_covering_statements(document: str | None, bucket: str, *, lists: bool) -> str:
    """Return the document with statements for a share of the whole bucket, in the form that ``mc`` calls download.
    They omit the share's expiry, because ``mc`` cannot remove a statement with that condition."""
    statements = [{"Sid": COVERING_SHARE_SID, **_build_statement(_GET, f"{bucket}/*", {})}]
    if lists:
        statements.append(_build_statement(_LIST, bucket, {}) | {"Action": [_LOCATE, _LIST]})
    return _append_statements(document, statements)


def _append_statements(document: str | None, statements: list[dict[str, Any]]) -> str:
    policy = {"Version": _VERSION} if document is None else json.loads(document)
    existing = [] if document is None else list_statements(policy)
    policy["Statement"] = [*existing, *statements]
    return json.dumps(policy, ensure_ascii=False, separators=(",", ":"))


def _expiry_condition(expires_at_ms: int | None) -> dict[str, Any]:
    if expires_at_ms is None:
        return {}
    expiry = datetime.fromtimestamp(expires_at_ms // 1000, UTC)
    return {"DateLessThan": {"aws:CurrentTime": f"{expiry:%Y-%m-%dT%H:%M:%SZ}"}}


def _build_statement(action: str, resource: str, condition: dict[str, Any]) -> dict[str, Any]:
    statement = {"Effect": "Allow", "Principal": {"AWS": ["*"]}, "Action": [action], "Resource": [ARN + resource]}
    return {**statement, "Condition": condition} if condition else statement
