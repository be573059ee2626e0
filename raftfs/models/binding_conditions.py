"""The conditions of a binding, and the checks for unsafe ones. Nodes and ``raftfs apply --check`` share them."""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final, Self

from pydantic import ConfigDict, Field, model_validator

from raftfs.errors import InvalidRequest
from raftfs.models.base import _Request

DISPLAY_CLAIMS: Final = ("preferred_username", "email", "name")
"""The claims for a person's display name, in order of preference. No binding can use these claims."""

_EDITABLE_CLAIM: Final = re.compile(
    r"(.*[./:])?(nickname|(given|family|middle|display|unique|user|preferred_user|full|first|last|sur)_?name|upn"
    r"|(user_)?e?mails?(_?address)?|user_login|phone_number)",
    re.IGNORECASE,
)
"""Other names and addresses, also nested or with a namespace. Some providers let people edit them."""

_GITHUB: Final = "https://token.actions.githubusercontent.com"
_GITLAB: Final = "https://gitlab.com"
_PATH_CLAIMS: Final = frozenset(
    {"sub", "repository", "repository_owner", "workflow_ref", "project_path", "namespace_path", "enterprise"}
)
_ID_CLAIMS: Final = frozenset({"repository_id", "repository_owner_id", "project_id", "namespace_id", "enterprise_id"})
_SINGLE_VALUED_CLAIMS: Final = _PATH_CLAIMS | _ID_CLAIMS | {"ref", "ref_path", "ref_type", "event_name", "environment"}
_OWNER_CLAIMS: Final = _PATH_CLAIMS | _ID_CLAIMS | {"groups", "groups_direct"}
"""Claims that other GitHub or GitLab accounts cannot set. Any account can call a reusable ``job_workflow_ref``."""


class BindingCondition(_Request):
    """A condition of a binding. It holds if the ``claim``, or an element of it if it is a list, equals ``value`` or
    starts with ``prefix``. Dots in ``claim`` select a nested claim, as in ``realm_access.roles``."""

    model_config = ConfigDict(frozen=True)

    claim: str = Field(min_length=1)
    value: str | None = Field(default=None, min_length=1)
    prefix: str | None = Field(default=None, min_length=1)

    @model_validator(mode="after")
    def _check_comparison(self) -> Self:
        if (self.value is None) == (self.prefix is None):
            raise ValueError("a condition needs either value or prefix")
        return self

    @property
    def text(self) -> str:
        """The value or the prefix."""
        return self.value or self.prefix or ""

    def __str__(self) -> str:
        operator = "=" if self.prefix is None else "^="
        return f"{self.claim}{operator}{self.text}"


def parse_condition(text: str) -> BindingCondition:
    """Parse ``CLAIM=VALUE`` or ``CLAIM^=PREFIX``. Raises InvalidRequest."""
    left, _, right = text.partition("=")
    claim = left.removesuffix("^")
    if not claim or not right:
        raise InvalidRequest(f"{text!r} is not CLAIM=VALUE or CLAIM^=PREFIX, such as groups=staff or ref^=refs/tags/")
    if claim.endswith(("!", "~", "$", "*")):
        raise InvalidRequest(f"{text!r} has an unknown operator: use = for a value, or ^= for a prefix")
    if left.endswith("^"):
        return BindingCondition(claim=claim, prefix=right)
    return BindingCondition(claim=claim, value=right)


def all_conditions(
    claim: str | None, value: str | None, others: Iterable[BindingCondition] | None
) -> list[BindingCondition]:
    """Combine the short form ``claim`` and ``value`` with the other conditions. The result is sorted, because a new
    order must not count as a change, which would revoke sessions. Raises InvalidRequest."""
    conditions = set(others or ())
    if claim and value:
        conditions.add(BindingCondition(claim=claim, value=value))
    elif claim or value or not conditions:
        raise InvalidRequest("a binding needs a claim and a value, or conditions")
    return sorted(conditions, key=str)


def as_fields(conditions: Sequence[BindingCondition]) -> tuple[str, str, list[BindingCondition]]:
    """Return the fields ``claim``, ``value`` and ``conditions``. One exact condition takes the short form."""
    if len(conditions) == 1 and conditions[0].value is not None:
        return conditions[0].claim, conditions[0].value, []
    return "", "", list(conditions)


def is_editable(claim: str) -> bool:
    return _EDITABLE_CLAIM.fullmatch(claim) is not None


def reject_display_claims(conditions: Iterable[BindingCondition]) -> None:
    for condition in conditions:
        if condition.claim in DISPLAY_CLAIMS:
            raise InvalidRequest(
                f"a binding cannot use the claim {condition.claim}, which people can often change themselves: use sub "
                "or a group claim"
            )


def reject_editable_claims(conditions: Iterable[BindingCondition], claims_in_use: Collection[str]) -> None:
    """Reject other names and addresses, except those that the provider's bindings already rely on."""
    for condition in conditions:
        if is_editable(condition.claim) and condition.claim not in claims_in_use:
            raise InvalidRequest(
                f"people can often change the claim {condition.claim} themselves: use sub or a group claim. If your "
                "provider prevents that, pass --trust-claims or set trust_claims"
            )


def binding_warnings(conditions: Sequence[BindingCondition], issuer: str | None = None) -> list[str]:
    """Return the reasons why a binding probably matches nobody, or more than was intended."""
    warnings = [warning for condition in conditions for warning in _condition_warnings(condition, issuer)]
    for claim in sorted(_SINGLE_VALUED_CLAIMS):
        if _contradict([one for one in conditions if one.claim == claim]):
            warnings.append(f"no {claim} meets all of these conditions: create a binding for each alternative")
    if issuer in (_GITHUB, _GITLAB) and not any(map(_names_owner, conditions)):
        claim = "repository_id" if issuer == _GITHUB else "project_id"
        warnings.append(f"anybody's repository at {issuer} can match: add a condition on {claim}")
    claims = {one.claim for one in conditions}
    if issuer == _GITLAB and "ref" in claims and not claims & {"ref_type", "ref_path"}:
        warnings.append("GitLab's ref matches both branches and tags: add ref_type=tag or ref_type=branch")
    return warnings


def _condition_warnings(condition: BindingCondition, issuer: str | None) -> Iterator[str]:
    claim = condition.claim
    text = condition.text
    if is_editable(claim):
        yield f"anybody who can change their {claim} at the provider can match {condition}"
    if "*" in text:
        yield f"the * in {condition} is not a wildcard: use a prefix, as in {claim}^={text.partition('*')[0] or 'TEXT'}"
    elif condition.prefix is not None and _ends_inside_name(claim, text):
        yield f"{condition} also matches {text}2: use an exact value, or end the prefix with / or :"
    if re.match(r"[^=]*,\s*[\w.]+\^?=", text):  # but not an LDAP name, such as cn=staff,ou=groups
        yield f"{condition} is one condition, including its comma: add others with --and, or list them in conditions"
    if claim == "ref" and issuer == _GITLAB and text.startswith("refs/"):
        yield f"{condition} matches no tag or branch, because GitLab's ref is only the name: see ref_type"
    if claim == "ref" and issuer == _GITHUB and not (text.startswith("refs/") or "refs/".startswith(text)):
        yield f"{condition} never matches, because GitHub's ref starts with refs/tags/ or refs/heads/"


def _ends_inside_name(claim: str, prefix: str) -> bool:
    """Return True if the prefix also matches other accounts or repositories. It may end inside the name of a tag."""
    if claim in _ID_CLAIMS:
        return True
    return claim in _PATH_CLAIMS and not re.search(r"[/:@|]$|:ref:|@refs/", prefix)


def _names_owner(condition: BindingCondition) -> bool:
    return condition.claim in _OWNER_CLAIMS and (condition.prefix is None or "/" in condition.prefix)


def _contradict(conditions: Sequence[BindingCondition]) -> bool:
    """Return True if no single text meets all conditions. If any does, the longest of their own texts does."""
    longest = max((one.text for one in conditions), key=len, default="")
    return not all(longest == one.value or (one.prefix and longest.startswith(one.prefix)) for one in conditions)
