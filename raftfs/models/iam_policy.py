"""Translates the IAM policies of users and sessions into grants and denials, which never allow more than the policy.

Policies are read as MinIO reads them, since that is what they were written for. What an Allow has beyond grants is
omitted, with a warning. Omitting a part of a Deny would allow more, so such a policy is rejected.
"""

import json
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from raftfs.common import paths, permissions, policy_rules
from raftfs.models import iam_actions
from raftfs.models.access import Grant
from raftfs.models.bucket_policy import (
    ARN,
    EVERYONE,
    MalformedPolicy,
    UnsupportedPolicy,
    check_elements,
    load_statements,
    parse_strings,
    statement_label,
)
from raftfs.models.iam_actions import format_names
from raftfs.models.iam_resources import EVERYWHERE, Scope, check_scope_count, parse_listing_condition, parse_resources

_ADMINISTRATION: Final = "admin:*"


def _document(*statements: Mapping[str, Sequence[str]]) -> str:
    allowed = [{"Effect": "Allow", **statement} for statement in statements]
    return json.dumps({"Version": "2012-10-17", "Statement": allowed}, separators=(",", ":"))


def _everywhere(*actions: str) -> dict[str, Sequence[str]]:
    return {"Action": actions, "Resource": [f"{ARN}*"]}


CANNED_POLICIES: Final[Mapping[str, str]] = {
    "readwrite": _document(_everywhere("s3:*")),
    "readonly": _document(_everywhere("s3:GetBucketLocation", "s3:GetObject")),
    "writeonly": _document(_everywhere("s3:PutObject")),
    "consoleAdmin": _document({"Action": [_ADMINISTRATION]}, {"Action": ["kms:*"]}, _everywhere("s3:*")),
}
"""MinIO's built-in policies. Its ``diagnostics`` allows only routes that raftfs does not have."""


class Translation(NamedTuple):
    """The rules of a policy; see ``raftfs.common.policy_rules``. ``warnings`` say where they allow less than MinIO
    would."""

    grants: list[Grant]
    denials: list[Grant]
    warnings: list[str]

    @property
    def names_user(self) -> bool:
        return policy_rules.names_user([*self.grants, *self.denials])

    def grants_for(self, user: str) -> list[Grant]:
        """Return the grants of a key that only this policy restricts, and that acts as ``user``. Raises
        UnsupportedPolicy."""
        if conflict := policy_rules.find_conflict(user, self.grants, self.denials):
            raise UnsupportedPolicy(conflict)
        return _merged(policy_rules.user_grants(user, self.grants, self.denials))


@dataclass
class _Statement:
    is_denial: bool
    names: dict[Scope, frozenset[str]] = field(default_factory=dict)  # S3 actions
    omissions: list[str] = field(default_factory=list)  # what the statement has beyond ``names``
    spelled_out: frozenset[str] = frozenset()  # the S3 actions that it names without a wildcard
    administers: bool = False


def translate_policy(document: str) -> Translation:
    """Raises MalformedPolicy or UnsupportedPolicy, with a message that names the statement."""
    allowing: dict[str, _Statement] = {}
    denying: dict[str, _Statement] = {}
    for number, element in enumerate(load_statements(document), 1):
        label = statement_label(number, element)
        with _naming(label):
            statement = _parse_statement(element)
        if statement.is_denial:
            denying[label] = statement
        else:
            allowing[label] = statement

    allowed = _combine(list(allowing.values()))
    grants = _build_grants(allowed)
    allows_everything = allowed.get(EVERYWHERE, frozenset()) >= iam_actions.S3_ACTIONS
    warnings = []
    if allows_everything and any(statement.administers for statement in allowing.values()):
        grants = [Grant(role="admin", prefix=paths.ROOT)]
    else:
        for label, statement in allowing.items():
            extent = "less" if statement.names else "nothing"
            warnings += [f"{label} allows {extent}: {reason}" for reason in _shortfalls(statement, allowed)]
    for label, statement in denying.items():
        if others := iam_actions.denied_along(frozenset().union(*statement.names.values())):
            warnings.append(f"{label} denies more: it also takes away {format_names(others)}")

    denials = _build_denials(list(denying.values()))
    own = Translation(grants, denials, warnings)
    return own._replace(grants=own.grants_for(policy_rules.USER_NAME))


def policy_warnings(document: str) -> list[str]:
    """Like ``translate_policy``, for a stored document, which another release may have translated."""
    try:
        return translate_policy(document).warnings
    except (MalformedPolicy, UnsupportedPolicy) as error:
        return [f"this release would reject the policy: {error}"]


@contextmanager
def _naming(label: str) -> Iterator[None]:
    try:
        yield
    except (MalformedPolicy, UnsupportedPolicy) as error:
        raise type(error)(f"{label}: {error}") from None


# From statements to rules


def _combine(statements: Sequence[_Statement]) -> dict[Scope, frozenset[str]]:
    """Return the S3 actions that all statements together have in each scope, including those of enclosing scopes."""
    own = defaultdict[Scope, frozenset[str]](frozenset)
    for statement in statements:
        for scope, names in statement.names.items():
            own[scope] |= names
    check_scope_count(len(own))
    combined = dict(own)
    for scope in own:
        for other, names in own.items():
            if other.includes(scope):
                combined[scope] |= names
    return combined


def _build_grants(allowed: Mapping[Scope, frozenset[str]]) -> list[Grant]:
    grants = []
    for scope, names in allowed.items():
        actions = iam_actions.allowed_by(names)
        is_writer = actions.issuperset(permissions.ACTIONS)
        if scope != EVERYWHERE and not is_writer:  # ListAllMyBuckets has no effect on a narrower resource
            actions.discard("list-buckets")
        if actions:
            grants.append(scope.grant(actions))
    return _merged(grants)


def _build_denials(statements: Sequence[_Statement]) -> list[Grant]:
    denials = []
    denies_administrator = False
    for scope, names in _combine(statements).items():
        actions = iam_actions.denied_by(names)
        if scope != EVERYWHERE:
            actions.discard("list-buckets")
        if actions:
            denials.append(scope.grant(actions))
        denies_administrator |= not names.isdisjoint(iam_actions.ADMINISTRATOR_ONLY)
    if denies_administrator and not denials:
        denials.append(policy_rules.ADMIN_DENIAL)
    return _merged(denials)


def _merged(grants: Sequence[permissions.GrantLike]) -> list[Grant]:
    return [Grant(role=one.role, prefix=one.prefix) for one in permissions.merge(grants)]


def _shortfalls(statement: _Statement, allowed: Mapping[Scope, frozenset[str]]) -> list[str]:
    """Describe what an Allow would allow on MinIO, but does not here."""
    reasons = list(statement.omissions)
    if statement.administers:
        reasons.append(f"{_ADMINISTRATION} has an effect only together with s3:* on {ARN}*")
    if reserved := statement.spelled_out & iam_actions.ADMINISTRATOR_ONLY:
        reasons.append(f"only administrators have {format_names(reserved)}")
    by_missing = defaultdict[str, set[str]](set)
    for scope, names in statement.names.items():
        for name in names & iam_actions.S3_ACTIONS:
            if missing := iam_actions.missing_for(name, allowed[scope]):
                by_missing[format_names(missing)].add(name)
        if iam_actions.FORCE_DELETE in names and not allowed[scope] >= iam_actions.S3_ACTIONS:
            by_missing["s3:* on the bucket and its objects"].add(iam_actions.FORCE_DELETE)
    for others, ineffective in by_missing.items():
        reasons.append(f"{format_names(ineffective)} can be allowed only together with {others}")
    return reasons


# From JSON to statements


def _parse_statement(element: Any) -> _Statement:
    statement = _Statement(is_denial=isinstance(element, dict) and element.get("Effect") == "Deny")
    try:
        check_elements(element)
    except UnsupportedPolicy as error:
        statement.omissions.append(str(error))
    if element.get("Effect") not in ("Allow", "Deny"):
        raise MalformedPolicy("it needs the Effect Allow or Deny")
    if element.get("Principal", "*") not in EVERYONE:
        statement.omissions.append("a Principal is not supported")
    if not statement.omissions:
        _parse_actions_and_resources(element, statement)
    if statement.is_denial and statement.omissions:
        reason = statement.omissions[0]
        raise UnsupportedPolicy(f"this Deny cannot be enforced exactly: {reason}. Allow only what is needed instead")
    return statement


def _parse_actions_and_resources(element: dict[str, Any], statement: _Statement) -> None:
    # raftfs has no key management service, so permissions for one change nothing.
    actions = [text for text in parse_strings(element.get("Action"), "Action") if not text.startswith("kms:")]
    condition = element.get("Condition", {})
    s3_actions = [text for text in actions if not text.startswith(("admin:", "sts:"))]
    for text in actions:
        if text not in s3_actions:
            _parse_other_action(text, statement, is_conditional=condition != {})
    if not s3_actions:
        return

    names = frozenset(name for text in s3_actions for name in iam_actions.matching(text))
    if statement.is_denial:
        names = iam_actions.as_denied(names)
    statement.spelled_out = frozenset(text.removeprefix("s3:") for text in s3_actions)
    resources = parse_resources(parse_strings(element.get("Resource"), "Resource"))
    statement.omissions += resources.omissions
    if (
        statement.is_denial
        and EVERYWHERE not in resources.objects
        and not all(one.startswith("s3:") for one in s3_actions)
    ):
        statement.omissions.append("MinIO ignores the Resource of an action without the prefix s3:, such as *")
    if condition != {}:
        _parse_condition(condition, names, resources.buckets, statement)
        return
    on_buckets = names & {*iam_actions.ON_BUCKETS, *iam_actions.ADMINISTRATOR_ONLY, iam_actions.FORCE_DELETE}
    on_objects = names & {*iam_actions.ON_OBJECTS, *iam_actions.ADMINISTRATOR_ONLY}
    statement.names = dict.fromkeys(resources.buckets, on_buckets)
    for scope in resources.objects:
        statement.names[scope] = statement.names.get(scope, frozenset()) | on_objects


def _parse_other_action(text: str, statement: _Statement, *, is_conditional: bool) -> None:
    if statement.is_denial:
        statement.omissions.append(f"only S3 actions can be denied, not {text}")
    elif text == _ADMINISTRATION and not is_conditional:
        statement.administers = True
    elif text.endswith(("ServiceAccount", "ServiceAccounts")):
        statement.omissions.append(f"{text} applies only to the user's own service accounts, which needs no policy")
    elif text.startswith("admin:"):
        statement.omissions.append(f"{text} has no effect; administrators need the policy consoleAdmin")
    # Every user can call AssumeRole, so allowing an sts: action changes nothing.


def _parse_condition(condition: Any, names: frozenset[str], buckets: list[Scope], statement: _Statement) -> None:
    if statement.is_denial:
        statement.omissions.append("it has a Condition")
        return
    scopes, omissions = parse_listing_condition(condition, buckets)
    statement.names = dict.fromkeys(scopes, names & iam_actions.LISTINGS)
    statement.omissions += omissions
    if scopes and names - iam_actions.LISTINGS:
        statement.omissions.append("with a Condition on s3:prefix, only its actions that list objects have an effect")
