"""Interprets the claims of a verified JWT: who it identifies, and which bindings match."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final, TypeAlias

from raftfs import limits
from raftfs.server.state.commands import Binding, Person

Claims: TypeAlias = Mapping[str, Any]
DISPLAY_CLAIMS: Final = ("preferred_username", "email", "name")
"""In order of preference. People can often change these claims themselves, so bindings cannot use them."""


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


def matching_bindings(bindings: list[Binding], claims: Claims) -> list[Binding]:
    values = {name: set(claim_values(claims, name)) for name in {one.claim for one in bindings}}
    return [one for one in bindings if one.value in values[one.claim]]


def missing_claims(bindings: list[Binding], claims: Claims) -> list[str]:
    """Return the claims that the bindings use, but that have no value."""
    return sorted(name for name in {one.claim for one in bindings} if next(claim_values(claims, name), None) is None)
