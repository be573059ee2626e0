"""The *extras*: the kinds of configuration that an operator can select for replication. The standby stores the choice.

Files, versions, locks, snapshots, bucket settings, history policies and lifecycle rules are always replicated.
"""

from collections.abc import Collection
from typing import Final

from raftfs.copying.portable.configuration import is_part_of_policy
from raftfs.errors import InvalidRequest
from raftfs.models.configuration import PublicShareRecord, Section, TokenRecord

EXTRAS: Final = (
    "bindings",
    "personal-keys",
    "policies",
    "quotas",
    "scheduled-snapshots",
    "settings",
    "shares",
    "tokens",
)
ALL: Final = "all"
COMPLETE: Final = "complete"
"""Stored with the extras of a *complete* standby, which gets everything that is not excluded. Its operator has not
asked for any one kind, so it keeps its own bindings, and delays settings that weaken its history."""
ACCESS_POLICIES: Final = "access-policies"
"""Selected by "tokens", which includes their users."""
HAS_OWN: Final = "the target has its own with that name"

_EXTRAS_BY_SECTION: Final[dict[Section, str]] = {
    "settings": "settings",
    "cors_origins": "settings",
    "bindings": "bindings",
    "access_policies": ACCESS_POLICIES,
    "tokens": "tokens",
    "links": "shares",
    "public_shares": "shares",
    "quotas": "quotas",
}


class ExtrasRequest:
    """The arguments ``extras`` and ``without`` of ``follow``. Raises InvalidRequest."""

    def __init__(self, extras: Collection[str] | None = None, without: Collection[str] = ()) -> None:
        if unknown := sorted({*(extras or ())} - {*EXTRAS, ALL} | {*without} - {*EXTRAS}):
            raise InvalidRequest(f"{', '.join(unknown)} cannot be replicated; choose from: {', '.join(EXTRAS)}")
        if without and extras is not None and {*extras} != {ALL}:
            raise InvalidRequest("name either what to replicate or what to leave out, not both")
        self._extras = extras
        self._without = without

    def for_new_standby(self) -> list[str]:
        return self.resolve(_complete_extras())

    def resolve(self, stored: list[str]) -> list[str]:
        """Return the extras for a standby that has had the ``stored`` ones."""
        if self._without or ALL in (self._extras or ()):
            return _complete_extras(self._without)
        if self._extras is None:
            return stored
        return sorted({*self._extras})


def _complete_extras(without: Collection[str] = ()) -> list[str]:
    return sorted({*EXTRAS, COMPLETE} - {*without})


def extra_of(section: Section, record: object) -> str | None:
    """Return the extra that selects a record, or None if it is always replicated."""
    if isinstance(record, TokenRecord) and record.personal_key is not None:
        return "personal-keys"
    if isinstance(record, PublicShareRecord) and (record.policy or is_part_of_policy(record.path, record.listing)):
        return "policies"
    return _EXTRAS_BY_SECTION.get(section)


def not_selected_reason(extra: str) -> str:
    return f"not selected: add {extra} to --with, or use --with all"
