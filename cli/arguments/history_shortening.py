"""Recognizes changes that shorten the history: settings and lifecycle rules that cut it to less than half, and every
reduction of a history policy."""

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

from raftfs import limits
from raftfs.common import paths
from raftfs.common.amounts import OnBareM, accept_minutes, format_duration
from raftfs.common.wording import plural
from raftfs.errors import Forbidden, NotFound
from raftfs_cli.arguments.history_limits import HistoryLimits, with_limits
from raftfs_cli.terminal.history_policy import describe_policy
lazy from raftfs.client import AsyncClient
lazy from raftfs.models.buckets import HistoryPolicy
lazy from raftfs.models.lifecycle import LifecycleRule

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
    present = (await client.admin.cluster.settings()).model_dump()
    warnings: list[str] = []
    for name, value in changes.items():
        if name not in _DEFAULTS:
            continue
        new = _DEFAULTS[name] if value is None else value
        effect = "future scheduled snapshots then expire sooner" if name == "snapshot_keep_s" else _DELETION
        warnings += _describe_drop(name, present[name], new, effect, is_age=name.endswith("_s"))
    return warnings


async def find_drastic_rules(client: AsyncClient, path: str, rules: Sequence[LifecycleRule]) -> list[str]:
    """Return a warning for each rule that keeps far less than the rule that it replaces, or else than the history."""
    rules = [rule for rule in rules if rule.enabled and (rule.noncurrent_s or rule.noncurrent_keep)]
    if not rules:
        return []
    settings = await client.admin.cluster.settings()
    present: dict[str, LifecycleRule] = {}
    policy = None
    with suppress(NotFound):  # a new directory has no rules
        present = {rule.id: rule for rule in (await client.admin.lifecycle.show(path)).rules if rule.enabled}
        policy = (await client.admin.history_policies.show(path)).policy
    age_s: float = settings.history_age_s
    versions: float = settings.history_versions
    if policy is not None:
        age_s = max(age_s, _as_number(policy.age_s))
        versions = max(versions, _as_number(policy.versions))
    warnings: list[str] = []
    for rule in rules:
        old = present.get(rule.id)
        if rule.noncurrent_s:
            old_s = (old.noncurrent_s if old else None) or age_s
            warnings += _describe_drop(f"the history of {path}", old_s, rule.noncurrent_s, _DELETION, is_age=True)
        else:
            old_count = (old.noncurrent_keep if old else None) or versions
            subject = f"the number of old versions per file in {path}"
            warnings += _describe_drop(subject, old_count, rule.noncurrent_keep, _DELETION, is_age=False)
    return warnings


async def find_lowered_policy(client: AsyncClient, path: str, given: HistoryLimits | None) -> list[str]:
    """Return a warning if the history policy of a directory keeps less with these limits, or after its removal."""
    try:
        present = await client.admin.history_policies.show(path)
    except NotFound:  # a new directory has no policy
        return []
    old = present.policy
    if old is None:
        return []
    new = None
    if given is not None:
        new = with_limits(old, given)
    elif path != paths.ROOT:
        with suppress(Forbidden, NotFound):  # if in doubt, warn
            new = (await client.admin.history_policies.show(paths.split(path)[0])).policy
    if new is not None and _keeps_at_least(new, old.age_s, old.versions):
        return []
    return [
        f"this reduces the history policy of {path} from {describe_policy(old)} to {describe_policy(new)}; of its "
        f"{plural(present.kept_files, 'kept version')}, those beyond that and the cluster's history are deleted "
        "permanently"
    ]


async def find_policy_below_history(client: AsyncClient, path: str, policy: HistoryPolicy) -> list[str]:
    """Return a note if the cluster's history retains versions that the policy does not."""
    settings = await client.admin.cluster.settings()
    if _keeps_at_least(policy, settings.history_age_s, settings.history_versions):
        return []
    return [
        f"a policy cannot shorten the cluster's history, which still retains {settings.history_versions} versions for "
        f"{format_duration(settings.history_age_s)}; to delete versions in {path} sooner, use `raftfs lifecycle set`"
    ]


def _keeps_at_least(policy: HistoryPolicy, age_s: int | None, versions: int | None) -> bool:
    return _as_number(policy.age_s) >= _as_number(age_s) and _as_number(policy.versions) >= _as_number(versions)


def _as_number(limit: int | None) -> float:
    return math.inf if limit is None else limit


def _describe_drop(subject: str, old: float | None, new: int, effect: str, *, is_age: bool) -> Iterator[str]:
    if old is not None and 2 * new < old:
        show = format_duration if is_age else str
        before = "unlimited" if old == math.inf else show(int(old))
        yield f"this reduces {subject} from {before} to {show(new)}; {effect}"
