"""Recorded responses, and their comparison. Every field is compared unless an ``Exclusion`` says why it cannot be."""

import hashlib
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

ABSENT = "(absent)"
_SHOWN_DIFFERENCES_MAX = 60


@dataclass(frozen=True)
class Exclusion:
    """Fields that must differ. Both patterns are regular expressions that match the whole name. With ``only_in``, the
    field may be absent from the other response, but may not have another value there."""

    request: str
    field: str
    reason: str
    only_in: Literal["original", "copy"] | None = None

    def covers(self, difference: Difference) -> bool:
        if self.only_in == "original" and difference.after != ABSENT:
            return False
        if self.only_in == "copy" and difference.before != ABSENT:
            return False
        return bool(re.fullmatch(self.request, difference.request) and re.fullmatch(self.field, difference.field))


class Difference(NamedTuple):
    request: str
    field: str
    before: object
    after: object

    def __str__(self) -> str:
        return f"{self.request}: {self.field} was {self.before!r}, and is {self.after!r}"


class Responses:
    """The response to each request, flattened into fields such as ``Versions.0.ETag``."""

    def __init__(self) -> None:
        self.by_request: dict[str, dict[str, object]] = {}

    def add(self, request: str, response: dict[str, Any]) -> None:
        assert request not in self.by_request, request
        self.by_request[request] = _flatten(response)

    def differences(self, later: Responses, exclusions: Sequence[Exclusion]) -> list[Difference]:
        found = []
        for request in self.by_request | later.by_request:
            before = self.by_request.get(request)
            after = later.by_request.get(request)
            if before is None or after is None:
                found.append(Difference(request, "whether it is listed", before is not None, after is not None))
                continue
            for field in before | after:
                found.append(Difference(request, field, before.get(field, ABSENT), after.get(field, ABSENT)))
        different = [one for one in found if one.before != one.after]
        return [one for one in different if not any(exclusion.covers(one) for exclusion in exclusions)]

    def assert_same(self, later: Responses, exclusions: Sequence[Exclusion]) -> None:
        found = self.differences(later, exclusions)
        if found:
            lines = "\n".join(map(str, found[:_SHOWN_DIFFERENCES_MAX]))
            raise AssertionError(f"{len(found)} differences in {len(self.by_request)} responses:\n{lines}")


def fingerprint(data: bytes) -> str:
    return f"{len(data)} bytes, SHA-256 {hashlib.sha256(data).hexdigest()}"


def _flatten(value: Any, name: str = "") -> dict[str, object]:
    if isinstance(value, list):
        value = dict(enumerate(value))
    if not isinstance(value, dict):
        return {name: value}
    fields = {}
    for key, item in value.items():
        fields |= _flatten(item, f"{name}.{key}".removeprefix("."))
    return fields
