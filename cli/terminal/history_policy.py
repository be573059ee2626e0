"""Describes a history policy, for ``raftfs bucket``, ``history-policy`` and ``apply``."""

from raftfs.common.amounts import format_duration
from raftfs.common.wording import plural
lazy from raftfs.models.buckets import HistoryPolicy


def describe_policy(policy: HistoryPolicy | None) -> str:
    if policy is None:
        return "none"
    parts = []
    if policy.versions is not None:
        parts.append(plural(policy.versions, "version"))
    if policy.age_s is not None:
        parts.append(format_duration(policy.age_s))
    return " for ".join(parts) or "unlimited"
