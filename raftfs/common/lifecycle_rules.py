"""Which files a lifecycle rule selects, and when they expire. The state machine enforces this and the S3 gateway
reports it, so a change of behavior needs a new data format."""

from collections.abc import Mapping
from functools import lru_cache
from typing import Final, Protocol
from urllib.parse import parse_qsl

_DAY_MS: Final = 86_400_000
TAGS_KEY: Final = "s3:tags"


class Rule(Protocol):
    """The fields that ``raftfs.LifecycleRule`` and the state machine's record have in common."""

    @property
    def enabled(self) -> bool: ...
    @property
    def prefix(self) -> str: ...
    @property
    def larger_than(self) -> int | None: ...
    @property
    def smaller_than(self) -> int | None: ...
    @property
    def tags(self) -> dict[str, str]: ...
    @property
    def expire_s(self) -> int | None: ...
    @property
    def expire_at_ms(self) -> int | None: ...


def matches(rule: Rule, key: str, size: int, metadata: Mapping[str, str]) -> bool:
    """Return True if the rule is enabled and selects a file. ``key``: its path relative to the rule's directory."""
    return (
        rule.enabled
        and key.startswith(rule.prefix)
        and (rule.larger_than is None or size > rule.larger_than)
        and (rule.smaller_than is None or size < rule.smaller_than)
        and (not rule.tags or rule.tags.items() <= _parse_tags(metadata.get(TAGS_KEY, "")))
    )


@lru_cache(maxsize=16)  # a file is matched against up to a thousand rules
def _parse_tags(encoded: str) -> frozenset[tuple[str, str]]:
    return frozenset(parse_qsl(encoded, keep_blank_values=True))


def end_of_age_ms(age_s: int, written_ms: int) -> int:
    """Return when a file reaches an expiration age. As in S3, whole days last until the following midnight UTC."""
    end_ms = written_ms + age_s * 1000
    return end_ms if age_s * 1000 % _DAY_MS else end_ms + -end_ms % _DAY_MS


def expires_ms(rule: Rule, written_ms: int) -> int | None:
    """Return the earliest time at which the rule expires a matching file; None if it has no expiration."""
    by_age = None if rule.expire_s is None else end_of_age_ms(rule.expire_s, written_ms)
    return min((one for one in (by_age, rule.expire_at_ms) if one is not None), default=None)
