"""Bucket policies: the subset of the AWS policy language that lets anonymous clients read, list and write.

A policy is reduced to *patterns*. A pattern is a key, or a key prefix followed by ``*``. The nodes parse the document
themselves, so the stored document always describes the access that they grant.

A ``Deny`` of reads overrides all anonymous access to the bucket (``service.public_shares``). One of writes is accepted
only if it takes nothing away from what the policy allows. As on MinIO, neither restricts signed requests.
"""

import json
import re
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Any, Final, NamedTuple

from raftfs import limits
from raftfs.models.base import _Request, _Response

ARN: Final = "arn:aws:s3:::"
_VERSIONS: Final = ("2012-10-17", "2008-10-17")
EVERYONE: Final = ("*", {"AWS": "*"}, {"AWS": ["*"]})
GET: Final = "s3:GetObject"
LIST: Final = "s3:ListBucket"
_GET_VERSION: Final = "s3:GetObjectVersion"
_LOCATE: Final = "s3:GetBucketLocation"
_LIST_UPLOADS: Final = "s3:ListBucketMultipartUploads"
_WRITES: Final = {"s3:PutObject": "put", "s3:DeleteObject": "delete", "s3:AbortMultipartUpload": "abort-uploads"}
"""S3 action → action of ``raftfs.common.permissions``."""
_UPLOAD_LISTINGS: Final = {"s3:ListMultipartUploadParts": "list-parts", _LIST_UPLOADS: "list-uploads"}
"""Likewise. They serve anonymous writers, and grant nothing in a policy without writes."""
_WRITER_ACTIONS: Final = _WRITES | _UPLOAD_LISTINGS
_ACTIONS: Final = (GET, _GET_VERSION, LIST, _LOCATE, *_WRITER_ACTIONS)
_BUCKET_ACTIONS: Final = (LIST, _LOCATE, _LIST_UPLOADS)
_WILDCARD: Final = re.compile(r"[?*]|\$\{")
_DENIED_ACTION: Final = re.compile(r"\*|s3:[a-z*?]+", re.IGNORECASE)
_READ_ACTION: Final = re.compile(r"s3:(get|list)", re.IGNORECASE)
_DENIALS_CACHED_MAX: Final = 1024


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


class DeniedReads(NamedTuple):
    """What a policy hides from anonymous clients. ``keys`` can have the wildcards ``*`` and ``?`` anywhere.
    ``prefixes`` has the patterns of the prefixes that must not be listed."""

    keys: tuple[str, ...]
    prefixes: tuple[str, ...]

    def denies_key(self, key: str) -> bool:
        return any(_matches_wildcards(key, text) for text in self.keys)

    def denies_entry(self, key: str) -> bool:
        """Return True if a file or a directory with this name would be denied."""
        return self.denies_key(key) or self.denies_key(f"{key}/")

    def denies_all_keys(self, prefix: str) -> bool:
        return any(text.endswith("*") and _matches_wildcards(prefix, text) for text in self.keys)

    def may_deny_keys(self, prefix: str) -> bool:
        return find_overlap(list(map(_covering_pattern, self.keys)), [f"{prefix}*"]) is not None

    def denies_listing(self, prefix: str) -> bool:
        """Unlike on AWS, a shorter prefix is denied too, because its listing would have the same names."""
        return find_overlap(self.prefixes, [f"{prefix}*"]) is not None

    def denies_all_listings(self, prefix: str) -> bool:
        return matches([one for one in self.prefixes if one.endswith("*")], prefix)


class Rule(NamedTuple):
    """One action of a statement, with one pattern. For a listing, the pattern describes the requested prefix; for
    other actions on the bucket, it is ``*``. A denied key keeps its wildcards. ``statement`` names the statement in
    messages."""

    statement: str
    is_allowed: bool
    action: str
    pattern: str

    @property
    def is_write(self) -> bool:
        return self.action in _WRITES

    def explain(self, reason: str) -> str:
        """Return the message for a rejection that this rule has caused."""
        return f"{self.statement}: cannot {'allow' if self.is_allowed else 'deny'} {self.action}: {reason}"


def matches(patterns: Iterable[str], key: str) -> bool:
    return any(key.startswith(one[:-1]) if one.endswith("*") else key == one for one in patterns)


def _matches_wildcards(key: str, text: str) -> bool:
    return fnmatchcase(key, text.replace("[", "[[]"))  # a policy has no character classes


def find_overlap(ones: Collection[str], others: Collection[str]) -> tuple[str, str] | None:
    """Return one pattern of each collection such that some key matches both, if there are any."""
    if (found := _find_within(ones, others)) is not None:
        return found
    if (found := _find_within(others, ones)) is not None:
        other, one = found
        return one, other
    return None


def _find_within(inner: Collection[str], outer: Collection[str]) -> tuple[str, str] | None:
    """Return a pattern of ``inner``, and one of ``outer`` that matches its shortest key."""
    # A policy can have thousands of patterns, too many to call ``matches`` for each pair.
    prefixes = tuple(one[:-1] for one in outer if one.endswith("*"))
    keys = {one for one in outer if not one.endswith("*")}
    for pattern in inner:
        key = pattern.removesuffix("*")
        if key in keys or key.startswith(prefixes):
            return pattern, next(one for one in outer if matches([one], key))
    return None


def parse_policy(document: str, bucket: str) -> AnonymousAccess:
    """Return the permissions of a policy that any release may have stored. Raises MalformedPolicy or UnsupportedPolicy,
    with a message that names the statement and its action."""
    return access_of(parse_rules(document, bucket))


def parse_new_policy(document: str, bucket: str) -> AnonymousAccess:
    """Like ``parse_policy``, but also reject a policy that only seems to protect the bucket from changes."""
    rules = parse_rules(document, bucket)
    if not any(rule.is_allowed for rule in rules):
        for number, statement in enumerate(load_statements(document), 1):
            if _denies_changes(statement):
                raise UnsupportedPolicy(
                    f"{statement_label(number, statement)}: {_describe_intent(statement)}a policy does not restrict "
                    f"access keys, and this one lets nobody else write. Deny only {GET} or {LIST}, and protect objects "
                    "with the keys' own permissions, versioning or object lock"
                )
    return access_of(rules)


def _denies_changes(statement: dict[str, Any]) -> bool:
    if statement["Effect"] != "Deny":
        return False
    if "NotAction" in statement:
        return True
    return not all(map(_READ_ACTION.match, parse_strings(statement["Action"], "Action")))


@lru_cache(_DENIALS_CACHED_MAX)
def denied_reads(document: str, bucket: str) -> DeniedReads | None:
    """Return the reads that a stored policy denies, if any. Every anonymous request for the bucket needs them."""
    statements = [one for one in _statements_of(document) if one["Effect"] == "Deny"]
    denied = [rule for statement in statements for rule in _parse_denial("", statement, bucket)]
    keys = tuple(rule.pattern for rule in denied if rule.action == GET)
    prefixes = tuple(rule.pattern for rule in denied if rule.action == LIST)
    return DeniedReads(keys, prefixes) if keys or prefixes else None


def has_exceptions(document: str, bucket: str) -> bool:
    """Return True if a policy denies reads that it also allows. Raises like ``parse_policy``."""
    access = parse_policy(document, bucket)
    denied = denied_reads(document, bucket)
    if denied is None:
        return False
    keys = list(map(_covering_pattern, denied.keys))
    return bool(find_overlap(keys, access.readable) or find_overlap(denied.prefixes, access.listable))


def parse_rules(document: str, bucket: str) -> list[Rule]:
    """Return the rules of a policy, without the allowed ones that grant nothing. Raises like ``parse_policy``."""
    rules = []
    for number, statement in enumerate(load_statements(document), 1):
        label = statement_label(number, statement)
        try:
            rules += _parse_statement(label, statement, bucket)
        except (MalformedPolicy, UnsupportedPolicy) as error:
            raise type(error)(f"{label}: {_describe_intent(statement)}{error}") from None
    granted = _select_granted(rules)
    denied = [rule for rule in rules if not rule.is_allowed]
    _check_granted(granted)
    _check_denied_writes(denied, granted)
    return granted + denied


def supported_access(document: str | None, bucket: str) -> AnonymousAccess:
    """Like ``parse_policy``, for a stored policy. Statements that this release does not support are skipped."""
    rules = []
    for statement in _statements_of(document):
        with suppress(MalformedPolicy, UnsupportedPolicy):
            rules += _parse_statement("", statement, bucket)
    return access_of(_select_granted(rules))


def access_of(rules: Sequence[Rule]) -> AnonymousAccess:
    """Return the permissions in the result of ``parse_rules``."""
    granted = {(rule.action, rule.pattern) for rule in rules if rule.is_allowed}
    is_location_denied = any(rule.action == _LOCATE and not rule.is_allowed for rule in rules)
    return AnonymousAccess(
        readable=sorted(pattern for action, pattern in granted if action == GET),
        listable=sorted(pattern for action, pattern in granted if action == LIST),
        reveals_location=(_LOCATE, "*") in granted and not is_location_denied,
        writable=sorted((_WRITER_ACTIONS[action], pattern) for action, pattern in granted if action in _WRITER_ACTIONS),
    )


def _select_granted(rules: Sequence[Rule]) -> list[Rule]:
    allowed = [rule for rule in rules if rule.is_allowed]
    ignored = {_GET_VERSION}  # old versions stay private
    if not any(rule.is_write for rule in allowed):
        ignored.update(_UPLOAD_LISTINGS)
    return [rule for rule in allowed if rule.action not in ignored]


def _check_granted(granted: Sequence[Rule]) -> None:
    readable_prefixes = tuple(one.pattern[:-1] for one in granted if one.action == GET and one.pattern.endswith("*"))
    for rule in granted:
        # The listings and archives of the HTTP API reveal metadata and contents, not only names.
        if rule.action == LIST and not rule.pattern.removesuffix("*").startswith(readable_prefixes):
            raise UnsupportedPolicy(
                rule.explain(
                    f"it is supported only for keys that {GET} also covers; allow {GET} for them, or restrict the "
                    "listing with a condition on s3:prefix"
                )
            )
        # A permission for a path also applies below it.
        if rule.action in _WRITER_ACTIONS and not rule.pattern.endswith("*"):
            raise UnsupportedPolicy(
                f"{rule.statement}: writes to the single key {rule.pattern!r} are not supported; allow {rule.action} "
                "for a prefix that ends in *"
            )


def _check_denied_writes(denied: Sequence[Rule], granted: Sequence[Rule]) -> None:
    for action in _WRITER_ACTIONS:
        grants = {rule.pattern: rule for rule in granted if rule.action == action}
        denials = {_covering_pattern(rule.pattern): rule for rule in denied if rule.action == action}
        if (found := find_overlap(denials, grants)) is not None:
            denied_pattern, granted_pattern = found
            reason = (
                f"{grants[granted_pattern].statement} allows it, and a Deny cannot make exceptions to writes; allow "
                "only what should be writable"
            )
            raise UnsupportedPolicy(denials[denied_pattern].explain(reason))


def _statements_of(document: str | None) -> list[Any]:
    """Like ``load_statements``, for a valid document, which appended statements may have made longer than the limit."""
    return [] if document is None else list_statements(json.loads(document))


def list_statements(policy: dict[str, Any]) -> list[Any]:
    """A policy with a single statement can have it without a list."""
    statements = policy.get("Statement", [])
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


def _describe_intent(statement: Any) -> str:
    """Return the words that name a statement's actions in a message, or "" if it is too malformed to have any."""
    if not isinstance(statement, dict):
        return ""
    try:
        actions = parse_strings(statement.get("Action", statement.get("NotAction")), "Action")
    except MalformedPolicy:
        return ""
    verb = "deny" if statement.get("Effect") == "Deny" else "allow"
    exception = "" if "Action" in statement else "all but "
    names = ", ".join(one if one.isprintable() else repr(one) for one in actions)
    return f"cannot {verb} {exception}{names}: "


def _parse_statement(label: str, statement: Any, bucket: str) -> list[Rule]:
    if isinstance(statement, dict) and statement.get("Effect") == "Deny":
        return _parse_denial(label, statement, bucket)
    check_elements(statement)
    if statement.get("Effect") != "Allow" or "Principal" not in statement:
        raise MalformedPolicy("it needs a Principal, and the Effect Allow or Deny")
    if statement["Principal"] not in EVERYONE:
        raise UnsupportedPolicy("only the principal * is supported; give a named client an access key instead")
    actions = set(map(_parse_action, parse_strings(statement.get("Action"), "Action")))
    has_bucket, keys = _parse_resources(statement, bucket)
    keys = list(map(_exact_pattern, keys))
    for action in sorted(actions):
        if action in _BUCKET_ACTIONS and not has_bucket:
            raise MalformedPolicy(f"{action} needs a resource such as {ARN}{bucket}")
        if action not in _BUCKET_ACTIONS and not keys:
            raise MalformedPolicy(f"{action} needs a resource such as {ARN}{bucket}/*")
    operator, prefixes = _parse_condition(statement, actions)
    if operator == "StringEquals":
        # mc writes this for the prefix *. The star is literal, which no pattern can express, so it grants nothing.
        prefixes = [one for one in prefixes if "*" not in one]
    prefixes = list(map(_exact_pattern, prefixes))
    return [
        Rule(label, True, action, pattern)
        for action in sorted(actions)
        for pattern in _patterns_of(action, keys, prefixes)
    ]


def _parse_denial(label: str, statement: dict[str, Any], bucket: str) -> list[Rule]:
    """Return rules for the actions that a policy can allow. Where a statement is ambiguous, they deny more."""
    check_elements({name: value for name, value in statement.items() if name != "NotAction"})
    if "Principal" not in statement:
        raise MalformedPolicy("it needs a Principal")
    if statement["Principal"] not in EVERYONE:
        raise UnsupportedPolicy("only the principal * is supported; restrict a named client's own permissions instead")
    actions = _parse_denied_actions(statement)
    has_bucket, keys = _parse_resources(statement, bucket)
    keys = list(map(_without_variables, keys))
    # Any other condition, such as one that demands TLS or encryption, is meant for signed requests too.
    _, prefixes = _parse_condition(statement, actions)
    prefixes = list(map(_covering_pattern, prefixes))
    if not has_bucket and not any(set(key) == {"*"} for key in keys):  # on MinIO, BUCKET/* also matches the bucket
        actions.difference_update(_BUCKET_ACTIONS)
    return [
        Rule(label, False, action, pattern)
        for action in sorted(actions)
        for pattern in _patterns_of(action, keys, prefixes)
    ]


def _patterns_of(action: str, keys: list[str], prefixes: list[str]) -> list[str]:
    if action == LIST:
        return prefixes
    return ["*"] if action in _BUCKET_ACTIONS else keys


def _parse_action(text: str) -> str:
    for action in _ACTIONS:
        if action.lower() == text.lower():
            return action
    raise UnsupportedPolicy(f"the action {text!r} is not supported; a policy can allow only {', '.join(_ACTIONS)}")


def _parse_denied_actions(statement: dict[str, Any]) -> set[str]:
    if "Action" in statement and "NotAction" in statement:
        raise MalformedPolicy("it has both Action and NotAction")
    element = "NotAction" if "NotAction" in statement else "Action"
    named = set()
    for text in parse_strings(statement.get(element), element):
        if not _DENIED_ACTION.fullmatch(text):
            raise UnsupportedPolicy(f"{text!r} is not an action of S3")
        named |= {action for action in _ACTIONS if fnmatchcase(action.lower(), text.lower())}
    return named if element == "Action" else set(_ACTIONS) - named


def _parse_resources(statement: dict[str, Any], bucket: str) -> tuple[bool, list[str]]:
    """Return whether the statement names the bucket itself, and the keys that it names, with their wildcards."""
    has_bucket = False
    keys = []
    for text in parse_strings(statement.get("Resource"), "Resource"):
        arn, slash, key = text.partition("/")
        if arn != ARN + bucket:
            raise MalformedPolicy(f"the resource {text!r} is neither {ARN}{bucket} nor inside it")
        if slash:
            keys.append(key)
        else:
            has_bucket = True
    return has_bucket, keys


def _parse_condition(statement: dict[str, Any], actions: set[str]) -> tuple[str, list[str]]:
    """Return the operator and the values that select the prefixes of listings. Without a condition, they select all."""
    condition = statement.get("Condition", {})
    if condition == {}:
        return "StringLike", ["*"]
    if actions == {LIST} and isinstance(condition, dict) and len(condition) == 1:
        ((operator, values),) = condition.items()
        if isinstance(values, dict) and [name.lower() for name in values] == ["s3:prefix"]:
            prefixes = parse_strings(next(iter(values.values())), "s3:prefix")
            if operator in ("StringLike", "StringEquals"):
                return operator, prefixes
    raise UnsupportedPolicy(
        f"the only supported Condition is StringEquals or StringLike on s3:prefix, for {LIST} alone"
    )


def _exact_pattern(text: str) -> str:
    """Return the pattern that matches the same keys as a text with wildcards."""
    start = text.rstrip("*")
    if _WILDCARD.search(start):
        raise UnsupportedPolicy(f"{text!r} has a variable or a wildcard; only a final * is supported")
    return text if start == text else f"{start}*"


def _without_variables(text: str) -> str:
    start, variable, _ = text.partition("${")
    return f"{start}*" if variable else text


def _covering_pattern(text: str) -> str:
    """Return a pattern that matches at least the keys that a text with wildcards or variables does."""
    wildcard = _WILDCARD.search(text)
    return text if wildcard is None else f"{text[: wildcard.start()]}*"


def parse_strings(value: Any, name: str) -> list[str]:
    values = value if isinstance(value, list) else [value]
    if not values or not all(isinstance(one, str) for one in values):
        raise MalformedPolicy(f"{name} must be a string or a list of strings")
    return values
