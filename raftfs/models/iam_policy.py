"""Translates the IAM policies of users and sessions into grants. The grants never allow more than the policy.

Policies are read as MinIO reads them, since that is what they were written for. A statement that grants cannot
represent is rejected. A wildcard in an action stands for those of its matches that can be granted.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from fnmatch import fnmatchcase
from typing import Any, Final, NamedTuple

from raftfs import limits, paths, permissions
from raftfs.errors import InvalidPath
from raftfs.models import Grant
from raftfs.models.bucket_policy import (
    EVERYONE,
    MalformedPolicy,
    UnsupportedPolicy,
    check_elements,
    check_pattern,
    load_statements,
    parse_strings,
    statement_label,
)

_ARN: Final = "arn:aws:s3:::"
_ADMINISTRATION: Final = "admin:*"
_LISTINGS: Final = frozenset({"ListBucket", "ListBucketVersions"})

# Each table maps an action of raftfs to the S3 actions whose operations it enables. A policy must allow all of them.
_OBJECT_ACTIONS: Final[Mapping[str, Sequence[str]]] = {
    "get": ["GetObject"],
    "get-versions": ["GetObjectVersion"],
    "get-attributes": ["GetObjectAttributes", "GetObject"],
    "get-tags": ["GetObjectTagging"],
    "get-retention": ["GetObjectRetention", "GetObjectLegalHold"],
    "put": ["PutObject"],
    "delete": ["DeleteObject"],
    # MinIO requires only DeleteObject. On AWS, leaving out DeleteObjectVersion protects the versions, so it does here.
    "delete-versions": ["DeleteObjectVersion", "DeleteObject"],
    "tag": ["PutObjectTagging"],
    "delete-tags": ["DeleteObjectTagging", "PutObjectTagging"],
    "list-parts": ["ListMultipartUploadParts"],
    "abort-uploads": ["AbortMultipartUpload"],
    "set-retention": ["PutObjectRetention"],
    "set-legal-hold": ["PutObjectLegalHold"],
}
_BUCKET_ACTIONS: Final[Mapping[str, Sequence[str]]] = {
    "list": ["ListBucket"],
    "list-versions": ["ListBucketVersions"],
    "list-uploads": ["ListBucketMultipartUploads"],
    "list-buckets": ["ListAllMyBuckets"],
    "listen": ["ListenBucketNotification", "ListBucket"],
    "get-location": ["GetBucketLocation"],
    "get-versioning": ["GetBucketVersioning"],
    "get-lifecycle": ["GetLifecycleConfiguration"],
    "get-object-lock": ["GetBucketObjectLockConfiguration"],
    "get-policy": ["GetBucketPolicy"],
    "get-settings": [
        "GetBucketCors", "GetBucketLocation", "GetBucketNotification", "GetBucketObjectLockConfiguration",
        "GetBucketPolicy", "GetBucketPolicyStatus", "GetBucketTagging", "GetBucketVersioning",
        "GetEncryptionConfiguration", "GetLifecycleConfiguration", "GetReplicationConfiguration",
    ],
    "publish": ["PutBucketPolicy", "DeleteBucketPolicy"],
    "create-bucket": ["CreateBucket"],
    "delete-bucket": ["DeleteBucket"],
    "set-versioning": ["PutBucketVersioning"],
    "set-lifecycle": ["PutLifecycleConfiguration"],
    "set-notifications": ["PutBucketNotification"],
    "configure": ["PutBucketTagging", "PutBucketCors", "PutEncryptionConfiguration", "PutReplicationConfiguration"],
}  # fmt: skip
_REQUIREMENTS: Final = {**_OBJECT_ACTIONS, **_BUCKET_ACTIONS}
_ON_OBJECTS: Final = frozenset(name for names in _OBJECT_ACTIONS.values() for name in names)
_ON_BUCKETS: Final = frozenset(name for names in _BUCKET_ACTIONS.values() for name in names)
_S3_ACTIONS: Final = _ON_OBJECTS | _ON_BUCKETS

_IMPLIED: Final = {"GetObject": "GetObjectVersion", "GetObjectVersion": "GetObject", "ListBucket": "ListBucketVersions"}
"""S3 action → another one that MinIO allows with it."""
_WITHOUT_EFFECT: Final = frozenset({
    "DeleteBucketCors", "DeleteObjectVersionTagging", "GetObjectVersionAttributes",
    "GetObjectVersionTagging", "HeadBucket", "PutObjectVersionTagging",
    "GetObjectVersionForReplication", "ReplicateDelete", "ReplicateObject", "ReplicateTags", "RestoreObject",
})  # fmt: skip
"""Actions whose operations need one of the actions above instead, or do not exist in raftfs."""
_ADMINISTRATOR_ONLY: Final = frozenset({"BypassGovernanceRetention", "PutBucketObjectLockConfiguration"})


def _document(*statements: Mapping[str, Sequence[str]]) -> str:
    allowed = [{"Effect": "Allow", **statement} for statement in statements]
    return json.dumps({"Version": "2012-10-17", "Statement": allowed}, separators=(",", ":"))


def _everywhere(*actions: str) -> dict[str, Sequence[str]]:
    return {"Action": actions, "Resource": [f"{_ARN}*"]}


CANNED_POLICIES: Final[Mapping[str, str]] = {
    "readwrite": _document(_everywhere("s3:*")),
    "readonly": _document(_everywhere("s3:GetBucketLocation", "s3:GetObject")),
    "writeonly": _document(_everywhere("s3:PutObject")),
    "consoleAdmin": _document({"Action": [_ADMINISTRATION]}, {"Action": ["kms:*"]}, _everywhere("s3:*")),
}
"""MinIO's built-in policies. Its ``diagnostics`` allows only routes that raftfs does not have."""


class _Scope(NamedTuple):
    """A subtree. With ``below``, it excludes an object whose key is the path itself."""

    path: str
    below: bool = False

    def includes(self, other: _Scope) -> bool:
        if self.path == other.path:
            return other.below or not self.below
        return paths.is_inside(other.path, self.path)


class _Statement(NamedTuple):
    allowed: dict[_Scope, frozenset[str]]  # S3 actions
    named: frozenset[str]  # the S3 actions that it spells out
    administers: bool = False


def policy_grants(document: str) -> list[Grant]:
    """Raises MalformedPolicy or UnsupportedPolicy, with a message that names the statement."""
    statements: dict[str, _Statement] = {}
    for number, element in enumerate(load_statements(document), 1):
        label = statement_label(number, element)
        with _naming(label):
            statements[label] = _parse_statement(element)

    allowed = _combine(list(statements.values()))
    allows_everything = allowed.get(_Scope(paths.ROOT)) == _S3_ACTIONS
    for label, statement in statements.items():
        with _naming(label):
            if statement.administers and not allows_everything:
                raise UnsupportedPolicy(f"{_ADMINISTRATION} is supported only together with s3:* on {_ARN}*")
            for scope, names in statement.allowed.items():
                _check_representable(names & statement.named, allowed[scope])

    if any(statement.administers for statement in statements.values()):
        return [Grant(role="admin", prefix=paths.ROOT)]
    return _build_grants(allowed)


@contextmanager
def _naming(label: str) -> Iterator[None]:
    try:
        yield
    except (MalformedPolicy, UnsupportedPolicy) as error:
        raise type(error)(f"{label}: {error}") from None


def _combine(statements: Sequence[_Statement]) -> dict[_Scope, frozenset[str]]:
    """Return the S3 actions that all statements together allow in each scope, including those of enclosing scopes."""
    own = defaultdict[_Scope, frozenset[str]](frozenset)
    for statement in statements:
        for scope, names in statement.allowed.items():
            own[scope] |= names
    _check_scope_count(len(own))
    combined = dict(own)
    for scope in own:
        for other, names in own.items():
            if other.includes(scope):
                combined[scope] |= names
    return combined


def _check_scope_count(count: int) -> None:
    if count > limits.TOKEN_GRANTS_MAX:
        raise UnsupportedPolicy(f"the policy names more than {limits.TOKEN_GRANTS_MAX} buckets and directories")


def _check_representable(named: frozenset[str], allowed: frozenset[str]) -> None:
    for name in sorted(named):
        candidates = [set(names) for names in _REQUIREMENTS.values() if name in names]
        missing = min((names - allowed for names in candidates), key=len)
        if missing:
            others = ", ".join(f"s3:{one}" for one in sorted(missing))
            raise UnsupportedPolicy(f"s3:{name} can be allowed only together with {others}")


def _build_grants(allowed: Mapping[_Scope, frozenset[str]]) -> list[Grant]:
    grants = []
    for scope, names in allowed.items():
        actions = {action for action, needed in _REQUIREMENTS.items() if names.issuperset(needed)}
        if names == _S3_ACTIONS:
            actions = set(permissions.ACTIONS)
        elif scope.path != paths.ROOT:  # ListAllMyBuckets has no effect on a narrower resource
            actions.discard("list-buckets")
        if actions:
            grants.append(permissions.PlainGrant(permissions.format_role(actions, below=scope.below), scope.path))
    return [Grant(role=one.role, prefix=one.prefix) for one in permissions.merge(grants)]


def _parse_statement(element: Any) -> _Statement:
    check_elements(element)
    if element.get("Effect") == "Deny":
        raise UnsupportedPolicy("the effect Deny is not supported; allow only what is needed")
    if element.get("Effect") != "Allow":
        raise MalformedPolicy("it needs the Effect Allow")
    if element.get("Principal", "*") not in EVERYONE:
        raise UnsupportedPolicy("a Principal is not supported; attach the policy to a user instead")
    # raftfs has no key management service, so permissions for one allow nothing.
    actions = [text for text in parse_strings(element.get("Action"), "Action") if not text.startswith("kms:")]
    condition = element.get("Condition", {})
    if not actions:
        return _Statement({}, frozenset())
    if actions == [_ADMINISTRATION] and condition == {}:
        return _Statement({}, frozenset(), administers=True)

    names = frozenset(name for text in actions for name in _expand_action(text))
    named = frozenset(text.removeprefix("s3:") for text in actions)
    buckets, objects = _parse_resources(parse_strings(element.get("Resource"), "Resource"))
    if condition != {}:
        return _Statement(dict.fromkeys(_listable_scopes(condition, names, buckets), names), named)
    allowed = dict.fromkeys(buckets, names & _ON_BUCKETS)
    for scope in objects:
        allowed[scope] = allowed.get(scope, frozenset()) | (names & _ON_OBJECTS)
    return _Statement(allowed, named)


def _expand_action(text: str) -> set[str]:
    """Return the S3 actions that a name or pattern allows, without the prefix ``s3:``."""
    if text.startswith("admin:"):
        raise UnsupportedPolicy(
            f"the action {text!r} is not supported; administrators need {_ADMINISTRATION} alone in a statement without "
            "a Condition, as in the policy consoleAdmin"
        )
    if text.removeprefix("s3:") in _ADMINISTRATOR_ONLY:
        raise UnsupportedPolicy(f"the action {text!r} is reserved for the role admin")
    pattern = text.replace("[", "[[]")  # only * and ? are wildcards
    matches = {name for name in _S3_ACTIONS | _WITHOUT_EFFECT if fnmatchcase(f"s3:{name}", pattern)}
    if not matches:
        raise UnsupportedPolicy(f"the action {text!r} is unknown or not supported")
    implied = {_IMPLIED[name] for name in matches if name in _IMPLIED}
    return (matches | implied) - _WITHOUT_EFFECT


def _parse_resources(resources: Sequence[str]) -> tuple[list[_Scope], list[_Scope]]:
    """Return the scopes of a statement's actions on buckets, and those of its actions on objects."""
    buckets = []
    keys = defaultdict[str, list[str]](list)  # patterns, by the path of their bucket
    for text in resources:
        if text in ("*", f"{_ARN}*", f"{_ARN}*/*"):
            return [_Scope(paths.ROOT)], [_Scope(paths.ROOT)]
        if not text.startswith(_ARN):
            raise MalformedPolicy(f"the resource {text!r} does not start with {_ARN}")
        bucket, _, pattern = text.removeprefix(_ARN).partition("/")
        if "*" in check_pattern(bucket):
            raise UnsupportedPolicy(f"the resource {text!r} has a wildcard in the bucket's name; name each bucket")
        path = _join(paths.ROOT, bucket)
        if pattern in ("", "*"):  # unlike AWS, MinIO takes BUCKET/* to include the bucket
            buckets.append(_Scope(path))
        if pattern:
            keys[path].append(pattern)

    objects = []
    for path, patterns in keys.items():
        directories = _directories_of(patterns)
        _check_covered([pattern for pattern in patterns if pattern not in directories], directories)
        for directory in directories:
            if directory:
                objects.append(_Scope(_join(path, directory), below=directory not in patterns))
            else:
                objects.append(_Scope(path))
    return buckets, objects


def _listable_scopes(condition: Any, names: frozenset[str], buckets: Sequence[_Scope]) -> list[_Scope]:
    """Return the directories that a condition on ``s3:prefix`` allows to be listed."""
    values = condition.get("StringLike") if isinstance(condition, dict) and len(condition) == 1 else None
    if not isinstance(values, dict) or list(values) != ["s3:prefix"] or not names <= _LISTINGS:
        raise UnsupportedPolicy(
            "the only supported Condition is StringLike on s3:prefix, for s3:ListBucket and s3:ListBucketVersions alone"
        )
    patterns = parse_strings(values["s3:prefix"], "s3:prefix")
    directories = _directories_of(patterns)
    _check_covered(patterns, directories)
    if "" in directories:
        return list(buckets)
    if _Scope(paths.ROOT) in buckets:
        raise UnsupportedPolicy("a Condition on s3:prefix is not supported for all buckets; name each bucket")
    _check_scope_count(len(buckets) * len(directories))
    return [_Scope(_join(bucket.path, directory), below=True) for bucket in buckets for directory in directories]


def _directories_of(patterns: Sequence[str]) -> list[str]:
    """Return DIRECTORY for each pattern ``DIRECTORY/*``, and "" for ``*``."""
    directories = []
    for pattern in map(check_pattern, patterns):
        if pattern == "*":
            directories.append("")
        elif pattern.endswith("/*") and pattern != "/*":
            directories.append(pattern.removesuffix("/*"))
    return directories


def _check_covered(patterns: Sequence[str], directories: Sequence[str]) -> None:
    """Grants apply to whole directories, so any other pattern is accepted only if it is redundant."""
    prefixes = tuple(f"{directory}/" if directory else "" for directory in directories)
    for pattern in patterns:
        if not pattern.startswith(prefixes):
            raise UnsupportedPolicy(f"{pattern!r} is not a whole directory; only * and DIRECTORY/* are supported")


def _join(parent: str, relative: str) -> str:
    path = f"{parent.removesuffix('/')}/{relative}"
    try:
        if relative and paths.normalize(path) == path:
            return path
    except InvalidPath:
        pass
    raise UnsupportedPolicy(f"{relative!r} is not a valid name of a bucket or directory")
