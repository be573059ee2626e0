"""Recognizes settings and lifecycle rules that shorten the history drastically: to less than half."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from raftfs import limits
from raftfs.amounts import OnBareM, accept_minutes, format_duration
from raftfs.errors import NotFound, UpgradeUnfinished

if TYPE_CHECKING:
    from raftfs.client import AsyncClient
    from raftfs.models.lifecycle import LifecycleRule

_DEFAULTS: Final = {
    "history_age_s": limits.HISTORY_AGE_S_DEFAULT,
    "history_versions": limits.HISTORY_VERSIONS_DEFAULT,
    "snapshot_keep_s": limits.SNAPSHOT_KEEP_S_DEFAULT,
}
_HARMLESS_IF_SHORT: Final = frozenset({"session_s", "personal_key_s", "snapshot_every_s"})
_DELETION: Final = "older versions and deleted files are then removed permanently"


def guard_for_setting(name: str, warn: OnBareM) -> OnBareM:
    """Return the treatment of a bare ``m`` in a cluster setting. A setting that is added later gets the warning."""
    return accept_minutes if name in _HARMLESS_IF_SHORT else warn


async def find_drastic_settings(client: AsyncClient, changes: Mapping[str, int | None]) -> list[str]:
    """Return a warning for each drastic change. The value None restores a default."""
    if _DEFAULTS.keys().isdisjoint(changes):
        return []
    present = (await client.cluster_settings()).model_dump()
    warnings: list[str] = []
    for name, value in changes.items():
        if name not in _DEFAULTS:
            continue
        new = _DEFAULTS[name] if value is None else value
        effect = "future scheduled snapshots then expire sooner" if name == "snapshot_keep_s" else _DELETION
        warnings += _describe_drop(name, present[name], new, effect, is_age=name.endswith("_s"))
    return warnings


async def find_drastic_rules(client: AsyncClient, path: str, rules: Sequence[LifecycleRule]) -> list[str]:
    """Return a warning for each rule that keeps far less than the rule that it replaces, or else than the cluster."""
    rules = [rule for rule in rules if rule.enabled and (rule.noncurrent_s or rule.noncurrent_keep)]
    if not rules:
        return []
    settings = await client.cluster_settings()
    present: dict[str, LifecycleRule] = {}
    with suppress(NotFound, UpgradeUnfinished):  # a new directory or cluster has no rules
        present = {rule.id: rule for rule in (await client.lifecycle(path)).rules if rule.enabled}
    warnings: list[str] = []
    for rule in rules:
        old = present.get(rule.id)
        if rule.noncurrent_s:
            old_s = (old.noncurrent_s if old else None) or settings.history_age_s
            warnings += _describe_drop(f"the history of {path}", old_s, rule.noncurrent_s, _DELETION, is_age=True)
        else:
            old_count = (old.noncurrent_keep if old else None) or settings.history_versions
            subject = f"the number of old versions per file in {path}"
            warnings += _describe_drop(subject, old_count, rule.noncurrent_keep, _DELETION, is_age=False)
    return warnings


def _describe_drop(subject: str, old: int | None, new: int, effect: str, *, is_age: bool) -> Iterator[str]:
    if old is not None and 2 * new < old:
        show = format_duration if is_age else str
        yield f"this reduces {subject} from {show(old)} to {show(new)}; {effect}"
