"""Reduces a bucket policy to what raftfs can enforce, without ever granting more than the original."""

import json
from fnmatch import fnmatchcase
from typing import Any, Final

from raftfs.models.bucket_policy import MalformedPolicy, UnsupportedPolicy, parse_policy

_ACTIONS: Final = ("s3:GetObject", "s3:GetBucketLocation", "s3:ListBucket")
"""Listing comes last, because it is supported only for keys that are readable."""


def supported_part(document: str, bucket: str) -> str | None:
    """Return a policy with the permissions of ``document`` that raftfs supports, or None if there are none. It has none
    if one of its denials is not supported: without that statement, they could allow more."""
    try:
        policy = json.loads(document)
        statements = sorted(as_list(policy["Statement"]), key=canonical_text)
        denials = [statement for statement in statements if statement["Effect"] != "Allow"]
    except ValueError, KeyError, TypeError:
        return None
    accepted = list[dict[str, Any]]()
    for action in _ACTIONS:
        for statement in statements:
            patterns = as_list(statement.get("Action", []))
            if statement in denials or not any(fnmatchcase(action.lower(), str(one).lower()) for one in patterns):
                continue
            part = {name: value for name, value in statement.items() if name != "Sid"} | {"Action": [action]}
            if _render_if_supported(policy, [*accepted, part], bucket) is not None:
                accepted.append(part)
    return _render_if_supported(policy, [*accepted, *denials], bucket) if accepted else None


def may_deny_reads(policy: bytes) -> bool:
    """Return True unless it is certain that a bucket policy overrides no object's ACL, which a ``Deny`` can."""
    try:
        for statement in as_list(json.loads(policy)["Statement"]):
            if statement["Effect"] == "Allow":
                continue
            patterns = as_list(statement.get("Action", "*"))  # with NotAction, it can be any
            if any(fnmatchcase("s3:getobject", str(pattern).lower()) for pattern in patterns):
                return True
    except ValueError, KeyError, TypeError:
        return True
    return False


def _render_if_supported(policy: dict[str, Any], statements: list[Any], bucket: str) -> str | None:
    document = json.dumps({**policy, "Statement": statements}, separators=(",", ":"))
    try:
        parse_policy(document, bucket)
    except MalformedPolicy, UnsupportedPolicy:
        return None
    return document


def canonical_text(value: Any) -> str:
    """Return the same text for JSON values that differ only in their order, as MinIO's responses do."""
    if isinstance(value, list):
        return f"[{','.join(sorted(map(canonical_text, value)))}]"
    if isinstance(value, dict):
        return f"{{{','.join(f'{json.dumps(name)}:{canonical_text(value[name])}' for name in sorted(value))}}}"
    return json.dumps(value)


def as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]
