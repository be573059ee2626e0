"""Bucket policies: the subset of the AWS policy language that lets anonymous clients read, list and write.

A policy is reduced to *patterns*. A pattern is a key, or a key prefix followed by ``*``. The nodes parse the document
themselves, so the stored document always describes the access that they grant.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from raftfs import limits
from raftfs.models.base import _Request, _Response

ARN: Final = "arn:aws:s3:::"
_VERSIONS: Final = ("2012-10-17", "2008-10-17")
EVERYONE: Final = ("*", {"AWS": "*"}, {"AWS": ["*"]})
_GET: Final = "s3:GetObject"
_LIST: Final = "s3:ListBucket"
_LOCATE: Final = "s3:GetBucketLocation"
_LIST_UPLOADS: Final = "s3:ListBucketMultipartUploads"
_OBJECT_WRITES: Final = {
    "s3:PutObject": "put",
    "s3:DeleteObject": "delete",
    "s3:AbortMultipartUpload": "abort-uploads",
    "s3:ListMultipartUploadParts": "list-parts",
}
"""S3 action → action of ``raftfs.common.permissions``."""
_ACTIONS: Final = (_GET, _LIST, _LOCATE, _LIST_UPLOADS, *_OBJECT_WRITES)
_UNSUPPORTED_IN_PATTERN: Final = re.compile(r"\?|\*.|\$\{", re.DOTALL)


class PolicyRequest(_Request):
    """The body of ``PUT /v1/policies/{name}``. ``document`` is the JSON text of an S3 bucket policy."""

    document: str


class PolicyEntry(_Response):
    """A bucket's policy. ``document`` is its JSON text, or null if the bucket has none."""

    document: str | None


class MalformedPolicy(ValueError):
    """The document is not a valid policy for the bucket."""


class UnsupportedPolicy(ValueError):
    """The policy is valid on AWS, but raftfs cannot enforce it."""


class AnonymousAccess(NamedTuple):
    """The permissions of a policy: the patterns of readable keys and of listable prefixes, and GetBucketLocation.
    ``writable`` has pairs of an action (see ``raftfs.common.permissions``) and a pattern that ends with ``*``."""

    readable: list[str]
    listable: list[str]
    reveals_location: bool
    writable: list[tuple[str, str]]

    def covers_bucket(self, *, with_listing: bool) -> bool:
        return "*" in self.readable and ("*" in self.listable or not with_listing)


def matches(patterns: Iterable[str], key: str) -> bool:
    return any(key.startswith(one[:-1]) if one.endswith("*") else key == one for one in patterns)


def parse_policy(document: str, bucket: str) -> AnonymousAccess:
    """Raises MalformedPolicy or UnsupportedPolicy, with a message that names the statement."""
    granted: list[tuple[str, AnonymousAccess]] = []
    for number, statement in enumerate(load_statements(document), 1):
        label = statement_label(number, statement)
        try:
            granted.append((label, _parse_statement(statement, bucket)))
        except (MalformedPolicy, UnsupportedPolicy) as error:
            raise type(error)(f"{label}: {error}") from None
    combined = _combine([access for _, access in granted])
    prefixes = tuple(one[:-1] for one in combined.readable if one.endswith("*"))
    for label, access in granted:
        # The listings and archives of the HTTP API reveal metadata and contents, not only names.
        if not all(one.removesuffix("*").startswith(prefixes) for one in access.listable):
            raise UnsupportedPolicy(
                f"{label}: {_LIST} is supported only for keys that {_GET} also covers; allow {_GET} for them, or "
                "restrict the listing with a condition on s3:prefix"
            )
    return combined


def supported_access(document: str | None, bucket: str) -> AnonymousAccess:
    """Like ``parse_policy``, for a policy as the nodes return it. The statements that they append for other public
    shares need not be supported, and are then skipped. Such statements allow no writes."""
    granted = []
    for statement in _statements_of(document):
        with suppress(MalformedPolicy, UnsupportedPolicy):
            granted.append(_parse_statement(statement, bucket))
    return _combine(granted)


def _combine(granted: Sequence[AnonymousAccess]) -> AnonymousAccess:
    return AnonymousAccess(
        readable=sorted({one for access in granted for one in access.readable}),
        listable=sorted({one for access in granted for one in access.listable}),
        reveals_location=any(access.reveals_location for access in granted),
        writable=sorted({one for access in granted for one in access.writable}),
    )


def _statements_of(document: str | None) -> list[Any]:
    """Like ``load_statements``, for a valid document, which appended statements may have made longer than the limit."""
    return [] if document is None else list_statements(json.loads(document))


def list_statements(policy: dict[str, Any]) -> list[Any]:
    """A policy with a single statement can have it without a list."""
    statements = policy["Statement"]
    return statements if isinstance(statements, list) else [statements]


def with_bucket_name(document: str, old: str, new: str) -> str:
    """Return a valid policy of the bucket ``old`` with resources that name the bucket ``new`` instead."""

    def rename(resource: str) -> str:
        arn, slash, pattern = resource.partition("/")
        return ARN + new + slash + pattern if arn == ARN + old else resource

    policy = json.loads(document)
    for statement in list_statements(policy):
        resources = statement["Resource"]
        statement["Resource"] = rename(resources) if isinstance(resources, str) else list(map(rename, resources))
    return json.dumps(policy, ensure_ascii=False, separators=(",", ":"))


def statement_label(number: int, statement: Any) -> str:
    sid = statement.get("Sid") if isinstance(statement, dict) else None
    return f"statement {number}" + (f" ({sid!r})" if sid else "")


def load_statements(document: str) -> list[Any]:
    try:
        if len(document.encode()) > limits.POLICY_BYTES_MAX:
            raise ValueError(f"it exceeds the limit of {limits.POLICY_BYTES_MAX} bytes")
        policy = json.loads(document, object_pairs_hook=_reject_duplicate_names)
        json.dumps(policy, ensure_ascii=False).encode()  # rejects escapes of lone surrogates
    except (ValueError, RecursionError) as error:
        raise MalformedPolicy(f"the policy cannot be parsed: {error}") from None
    if not isinstance(policy, dict) or not isinstance(policy.get("Statement"), list | dict):
        raise MalformedPolicy("the policy must be a JSON object with a Statement")
    if unknown := policy.keys() - {"Version", "Id", "ID", "Statement"}:
        raise MalformedPolicy(f"the policy has the unknown element {min(unknown)!r}")
    if policy.get("Version", _VERSIONS[0]) not in _VERSIONS:
        raise MalformedPolicy(f"the policy's Version must be {' or '.join(_VERSIONS)}")
    return list_statements(policy)


def _reject_duplicate_names(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(found := dict(pairs)) < len(pairs):
        raise ValueError("an object has two elements of the same name")
    return found


def check_elements(statement: Any) -> None:
    if not isinstance(statement, dict):
        raise MalformedPolicy("it is not a JSON object")
    for name in sorted(statement.keys() - {"Sid", "Effect", "Principal", "Action", "Resource", "Condition"}):
        if name in ("NotPrincipal", "NotAction", "NotResource"):
            raise UnsupportedPolicy(f"{name} is not supported")
        raise MalformedPolicy(f"the element {name!r} is unknown")


def _parse_statement(statement: Any, bucket: str) -> AnonymousAccess:
    check_elements(statement)
    if statement.get("Effect") == "Deny":
        raise UnsupportedPolicy("the effect Deny is not supported; allow only the keys that should be public")
    if statement.get("Effect") != "Allow" or "Principal" not in statement:
        raise MalformedPolicy("it needs a Principal, and the Effect Allow")
    if statement["Principal"] not in EVERYONE:
        raise UnsupportedPolicy("only the principal * is supported; give a named client an access key instead")
    actions = set(map(_parse_action, parse_strings(statement.get("Action"), "Action")))
    resources = [_parse_resource(one, bucket) for one in parse_strings(statement.get("Resource"), "Resource")]
    keys = [one for one in resources if one is not None]
    for action in sorted(actions):
        is_for_objects = action == _GET or action in _OBJECT_WRITES
        if not (keys if is_for_objects else None in resources):
            raise MalformedPolicy(f"{action} needs a resource such as {ARN}{bucket}{'/*' * is_for_objects}")
    listable = _parse_condition(statement["Condition"], actions) if statement.get("Condition", {}) != {} else ["*"]
    return AnonymousAccess(
        readable=keys if _GET in actions else [],
        listable=listable if _LIST in actions else [],
        reveals_location=_LOCATE in actions,
        writable=_writable_patterns(actions, keys),
    )


def _writable_patterns(actions: set[str], keys: list[str]) -> list[tuple[str, str]]:
    writable = [(_OBJECT_WRITES[action], key) for action in sorted(actions & _OBJECT_WRITES.keys()) for key in keys]
    for _, key in writable:
        if not key.endswith("*"):  # a permission for a path also applies below it
            raise UnsupportedPolicy(
                f"writes to the single key {key!r} are not supported; allow a prefix that ends in *"
            )
    if _LIST_UPLOADS in actions:
        writable.append(("list-uploads", "*"))
    return writable


def _parse_action(text: str) -> str:
    for action in _ACTIONS:
        if action.lower() == text.lower():
            return action
    raise UnsupportedPolicy(f"the action {text!r} is not supported; a policy can allow only {', '.join(_ACTIONS)}")


def _parse_resource(text: str, bucket: str) -> str | None:
    """Return the pattern of keys, or None for the bucket itself."""
    arn, slash, pattern = text.partition("/")
    if arn != ARN + bucket:
        raise MalformedPolicy(f"the resource {text!r} is neither {ARN}{bucket} nor inside it")
    return _check_pattern(pattern) if slash else None


def _parse_condition(condition: Any, actions: set[str]) -> list[str]:
    """Return the patterns of the prefixes that the condition allows to be listed."""
    if actions == {_LIST} and isinstance(condition, dict) and len(condition) == 1:
        ((operator, values),) = condition.items()
        if isinstance(values, dict) and [name.lower() for name in values] == ["s3:prefix"]:
            prefixes = parse_strings(next(iter(values.values())), "s3:prefix")
            if operator == "StringLike" or (operator == "StringEquals" and "*" not in "".join(prefixes)):
                return list(map(_check_pattern, prefixes))
    raise UnsupportedPolicy(
        f"the only supported Condition is StringEquals (without *) or StringLike on s3:prefix, for {_LIST} alone"
    )


def _check_pattern(pattern: str) -> str:
    if _UNSUPPORTED_IN_PATTERN.search(pattern):
        raise UnsupportedPolicy(f"{pattern!r} has a variable or a wildcard; only a final * is supported")
    return pattern


def parse_strings(value: Any, name: str) -> list[str]:
    values = value if isinstance(value, list) else [value]
    if not values or not all(isinstance(one, str) for one in values):
        raise MalformedPolicy(f"{name} must be a string or a list of strings")
    return values
