"""Interprets the claims of a verified JWT: who it identifies, and which bindings match.

A claim without a value is either *absent* or *unknown*. It is unknown if the provider left it out because of its size,
or if ``userinfo`` failed. An unknown claim grants nothing, but is no evidence that the person has lost a permission.
"""

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple, TypeAlias

from raftfs.models.binding_conditions import DISPLAY_CLAIMS
from raftfs.server.state.commands import Binding, ClaimCondition, Person

DISPLAY_NAME_CHARACTERS_MAX: Final = 128  # longer names are truncated

Claims: TypeAlias = Mapping[str, Any]


class Match(NamedTuple):
    """How a provider's bindings apply to one sign-in.

    - ``matched``: the bindings whose conditions all hold.
    - ``undecided``: those that would match, if their unknown claims had the right values.
    - ``missing``: the absent or unknown claims that are all that keeps some binding from matching.
    """

    matched: list[Binding]
    undecided: list[Binding]
    missing: list[str]


def identify_person(provider: str, claims: Claims) -> Person:
    name = next((text for claim in DISPLAY_CLAIMS if isinstance(text := claims.get(claim), str) and text), "")
    return Person(provider, claims["sub"], "".join(filter(str.isprintable, name[:DISPLAY_NAME_CHARACTERS_MAX])))


def claim_values(claims: Claims, name: str) -> Iterator[str]:
    """Yield the values of a claim. A dot in ``name`` may select a nested claim or be part of a key, as in
    ``kubernetes.io.namespace``."""
    yield from values_of(claims.get(name))
    for end, character in enumerate(name):
        if character == "." and isinstance(nested := claims.get(name[:end]), dict):
            yield from claim_values(nested, name[end + 1 :])


def values_of(claim: object) -> list[str]:
    """Return what conditions are compared with: the value, the elements of a list, or the keys of an object that is
    used as a set, like Zitadel's roles."""
    if isinstance(claim, dict):
        return [key for key, member in claim.items() if member is True or (member and isinstance(member, dict))]
    elements = claim if isinstance(claim, list) else [claim]
    return [one if isinstance(one, str) else json.dumps(one) for one in elements if isinstance(one, str | int)]


def fill_in(signed: Claims, userinfo: Claims) -> dict[str, Any]:
    """Return the claims of an ID token, with those from ``userinfo`` wherever it has no value."""
    merged = dict(userinfo)
    for name, value in signed.items():
        other = userinfo.get(name)
        if isinstance(value, dict) and isinstance(other, dict):
            merged[name] = fill_in(value, other)
        elif other is None or value not in (None, [], {}):
            merged[name] = value
    return merged


def is_withheld(claims: Claims, name: str) -> bool:
    """Return True if the provider says that it has left out the claim, as Entra ID does with too many groups
    (OpenID Connect Core, section 5.6.2)."""
    if name == "groups" and claims.get("hasgroups") in (True, "true"):
        return True
    elsewhere = claims.get("_claim_names")
    return isinstance(elsewhere, dict) and any(f"{name}.".startswith(f"{one}.") for one in elsewhere)


def match_bindings(bindings: list[Binding], claims: Claims, *, is_complete: bool = True) -> Match:
    """``is_complete``: False if the provider may have further claims, which could not be requested."""
    names = {condition.claim for binding in bindings for condition in binding.all_conditions}
    values = {name: set(claim_values(claims, name)) for name in names}
    matched = []
    undecided = []
    missing: set[str] = set()
    for binding in bindings:
        unmet = {one.claim for one in binding.all_conditions if not _holds(one, values[one.claim])}
        if not unmet:
            matched.append(binding)
        elif not any(values[name] for name in unmet):
            missing |= unmet
            if not is_complete or all(is_withheld(claims, name) for name in unmet):
                undecided.append(binding)
    return Match(matched, undecided, sorted(missing))


def _holds(condition: ClaimCondition, values: set[str]) -> bool:
    if condition.is_prefix:
        return any(value.startswith(condition.text) for value in values)
    return condition.text in values
