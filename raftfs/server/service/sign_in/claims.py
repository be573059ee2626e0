"""Interprets the claims of a verified JWT: who it identifies, and which bindings match."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any, TypeAlias

from raftfs import limits
from raftfs.models.binding_conditions import DISPLAY_CLAIMS
from raftfs.server.state.commands import Binding, ClaimCondition, Person

Claims: TypeAlias = Mapping[str, Any]


def identify_person(provider: str, claims: Claims) -> Person:
    name = next((text for claim in DISPLAY_CLAIMS if isinstance(text := claims.get(claim), str) and text), "")
    return Person(provider, claims["sub"], "".join(filter(str.isprintable, name[: limits.DISPLAY_NAME_CHARACTERS_MAX])))


def claim_values(claims: Claims, name: str) -> Iterator[str]:
    """Yield the value of a claim, or its elements if it is a list. A dot in ``name`` may select a nested claim or be
    part of a key, as in ``kubernetes.io.namespace``."""
    value = claims.get(name)
    for one in value if isinstance(value, list) else [value]:
        if isinstance(one, str | int):
            yield one if isinstance(one, str) else json.dumps(one)
    for end, character in enumerate(name):
        if character == "." and isinstance(nested := claims.get(name[:end]), dict):
            yield from claim_values(nested, name[end + 1 :])


def _holds(condition: ClaimCondition, claims: Claims) -> bool:
    values = claim_values(claims, condition.claim)
    if condition.is_prefix:
        return any(value.startswith(condition.text) for value in values)
    return condition.text in values


def matching_bindings(bindings: list[Binding], claims: Claims) -> list[Binding]:
    return [one for one in bindings if all(_holds(condition, claims) for condition in one.all_conditions)]


def missing_claims(bindings: list[Binding], claims: Claims) -> list[str]:
    """Return the claims that the bindings use, but that have no value."""
    names = {condition.claim for one in bindings for condition in one.all_conditions}
    return sorted(name for name in names if next(claim_values(claims, name), None) is None)
