"""Reads the resources and listing conditions of IAM policies as the paths to which grants can apply."""

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple

from raftfs import limits
from raftfs.common import paths, permissions
from raftfs.common.policy_rules import USER_NAME
from raftfs.errors import InvalidPath
from raftfs.models.bucket_policy import ARN, MalformedPolicy, UnsupportedPolicy, parse_strings

_USER_ID: Final = "${aws:userid}"  # on MinIO, it is the user's name too
_LONGEST_USER_NAME: Final = "u" * 63
_VARIABLE: Final = re.compile(r"\$\{[^}]*\}?")


class Scope(NamedTuple):
    """The paths of a grant; see ``permissions.BELOW`` and ``permissions.WILDCARD``."""

    path: str
    below: bool = False
    wildcard: bool = False

    def includes(self, other: Scope) -> bool:
        if self.wildcard:
            return other.path.startswith(self.path)
        if self.path != other.path:
            return paths.is_inside(other.path, self.path)
        if other.wildcard:
            return False
        return other.below or not self.below

    def grant(self, actions: Iterable[str]) -> permissions.PlainGrant:
        role = permissions.format_role(actions, below=self.below, wildcard=self.wildcard)
        return permissions.PlainGrant(role, self.path)


EVERYWHERE: Final = Scope(paths.ROOT)


class Resources(NamedTuple):
    """Where a statement's actions on ``buckets`` and on ``objects`` apply. ``omissions`` describe what it names beyond
    these."""

    buckets: list[Scope]
    objects: list[Scope]
    omissions: list[str]


def check_scope_count(count: int) -> None:
    if count > limits.TOKEN_GRANTS_MAX:
        raise UnsupportedPolicy(f"the policy names more than {limits.TOKEN_GRANTS_MAX} buckets and directories")


def parse_resources(texts: Sequence[str]) -> Resources:
    found = Resources([], [], [])
    keys = defaultdict[str, list[str]](list)  # patterns, by the path of their bucket
    for text in texts:
        if text in ("*", f"{ARN}*", f"{ARN}*/*"):
            return Resources([EVERYWHERE], [EVERYWHERE], [])
        if not text.startswith(ARN):
            raise MalformedPolicy(f"the resource {text!r} does not start with {ARN}")
        bucket, _, pattern = text.removeprefix(ARN).partition("/")
        try:
            if bucket.endswith("*") and (pattern == "*" or "/" not in text):
                scope = _wildcard_scope(paths.ROOT, bucket)
                found.buckets.append(scope)
                found.objects.append(scope)
                continue
            path = _join(paths.ROOT, bucket)
        except UnsupportedPolicy as error:
            found.omissions.append(f"the resource {text!r} {error}")
            continue
        if pattern in ("", "*"):  # unlike AWS, MinIO takes BUCKET/* to include the bucket
            found.buckets.append(Scope(path))
        if pattern:
            keys[path].append(pattern.replace(_USER_ID, USER_NAME))

    for path, patterns in keys.items():
        for pattern in _without_redundant(patterns):
            try:
                found.objects.append(_scope_of_keys(path, pattern, patterns))
            except UnsupportedPolicy as error:
                if f"{pattern}/*" not in patterns:  # otherwise, that scope includes this key
                    found.omissions.append(f"the resource {ARN + path[1:] + '/' + pattern!r} {error}")
    return found


def _scope_of_keys(bucket: str, pattern: str, siblings: Sequence[str]) -> Scope:
    if pattern == "*":
        return Scope(bucket)
    if pattern.endswith("/*"):
        directory = pattern.removesuffix("/*")
        return Scope(_join(bucket, directory), below=directory not in siblings)
    if pattern.endswith("*"):
        return _wildcard_scope(bucket, pattern)
    # A permission for the path of a single key would also apply to KEY/*.
    raise UnsupportedPolicy("does not end in *, and single objects and other wildcards are not supported")


def _wildcard_scope(parent: str, pattern: str) -> Scope:
    if pattern.endswith("$*"):  # it would seem to include the paths with USER_NAME there
        raise UnsupportedPolicy("ends in $*, which is not supported")
    return Scope(_join(parent, pattern.removesuffix("*")), wildcard=True)


def parse_listing_condition(condition: Any, buckets: Sequence[Scope]) -> tuple[list[Scope], list[str]]:
    """Return the directories that a condition on ``s3:prefix`` allows to be listed, and the omissions."""
    operator, values = None, None
    if isinstance(condition, dict) and len(condition) == 1:
        ((operator, values),) = condition.items()
    if operator not in ("StringLike", "StringEquals") or not isinstance(values, dict) or list(values) != ["s3:prefix"]:
        return [], ["the only supported Condition is StringLike on s3:prefix"]
    patterns = [one.replace(_USER_ID, USER_NAME) for one in parse_strings(values["s3:prefix"], "s3:prefix")]
    if operator == "StringEquals":
        return [], [_omitted_prefixes(patterns)]
    if "*" in patterns:
        return list(buckets), []
    if any(bucket.wildcard or bucket == EVERYWHERE for bucket in buckets):
        return [], ["a Condition on s3:prefix is supported only for buckets that are named in full"]

    patterns = _without_redundant(patterns)
    check_scope_count(len(buckets) * len(patterns))
    scopes = []
    omitted = []
    for pattern in patterns:
        try:
            scopes += [_scope_of_keys(bucket.path, pattern, siblings=()) for bucket in buckets]
        except UnsupportedPolicy:
            omitted.append(pattern)
            continue
        if not pattern.endswith("/*"):  # NAME* also lists a part of the parent directory
            omitted.append(pattern.removesuffix("*"))
    return scopes, [_omitted_prefixes(omitted)] if omitted else []


def _omitted_prefixes(prefixes: Sequence[str]) -> str:
    return f"listings with the prefix {', '.join(map(repr, prefixes))} are not whole directories (DIRECTORY/*)"


def _without_redundant(patterns: Sequence[str]) -> list[str]:
    """Return the patterns that match a key which none of the others matches."""
    unique = list(dict.fromkeys(patterns))
    stems = {pattern.removesuffix("*") for pattern in unique if pattern.endswith("*")}
    lengths = {len(stem) for stem in stems}
    remaining = []
    for pattern in unique:
        longest = len(pattern) - 2 if pattern.endswith("*") else len(pattern)  # a pattern does not replace itself
        if not any(pattern[:length] in stems for length in lengths if length <= longest):
            remaining.append(pattern)
    return remaining


def _join(parent: str, relative: str) -> str:
    """Raise UnsupportedPolicy, with a reason that continues a sentence, unless ``relative`` is a literal name."""
    relative = relative.replace(_USER_ID, USER_NAME)
    example = relative.replace(USER_NAME, _LONGEST_USER_NAME)
    if variable := _VARIABLE.search(example):
        raise UnsupportedPolicy(f"has the variable {variable[0]}, and only {USER_NAME} and {_USER_ID} have a value")
    if "*" in example or "?" in example:
        raise UnsupportedPolicy("has a wildcard, and only a final * is supported")
    parent = parent.removesuffix("/")
    example_path = f"{parent.replace(USER_NAME, _LONGEST_USER_NAME)}/{example}"
    try:
        if relative and paths.normalize(example_path) == example_path:
            return f"{parent}/{relative}"
    except InvalidPath:
        pass
    raise UnsupportedPolicy("is not a valid name of a bucket or directory")
