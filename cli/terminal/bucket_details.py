"""Describes the settings and usage of a bucket, for ``raftfs bucket``."""

from raftfs.common.wording import plural
from raftfs_cli.terminal import output
from raftfs_cli.terminal.history_policy import describe_policy
from raftfs_cli.terminal.public_access import describe_bucket_access
lazy from raftfs.models import Quota
lazy from raftfs.models.buckets import Bucket, NotificationRule, PublicAccessBlock
lazy from raftfs.models.object_lock import ObjectLockConfig
lazy from raftfs.models.public_access import PublicAccess


def describe_bucket(bucket: Bucket, access: PublicAccess | None) -> list[str]:
    """Return one line for each setting, or for each of its rules. ``access`` is None if the nodes cannot tell it."""
    usage = bucket.quota
    cors = [f"{' '.join(rule.origins)}: {', '.join(rule.methods)}" for rule in bucket.cors or ()]
    sections: dict[str, list[str]] = {
        "name": [bucket.name],
        "files": [f"{usage.files}, {output.human_bytes(usage.bytes)}"],
        "kept_versions": [f"{usage.kept_files}, {output.human_bytes(usage.kept_bytes)}"],
        "quota": _describe_quota(usage),
        "versioning": [describe_versioning(bucket)],
        "history_policy": [describe_policy(bucket.history_policy)],
        "expendable_history": ["yes" if _is_history_expendable(bucket) else "no"],
        "object_lock": [_describe_object_lock(bucket.object_lock)],
        "public": [_describe_public_access(bucket, access)],
        "public_access_block": _describe_public_access_block(bucket.public_access_block),
        "ownership": [bucket.ownership] if bucket.ownership else [],
        "cors": cors,
        "tags": [f"{key}={value}" for key, value in sorted((bucket.tags or {}).items())],
        "notifications": [_describe_notification(rule) for rule in bucket.notifications or ()],
    }
    for name, error in bucket.errors.items():
        sections[name] = [f"ERROR: {error}"]
    rows = []
    for name, lines in sections.items():
        first, *others = lines or ["none"]
        rows.append((name.replace("_", " "), first))
        rows += [("", line) for line in others]
    return output.align_columns(rows)


def describe_versioning(bucket: Bucket) -> str:
    if "versioning" in bucket.errors:
        return "ERROR"
    return (bucket.versioning or "off").lower()


def describe_history(bucket: Bucket) -> str:
    """Return how the bucket's history differs from the cluster's."""
    if bucket.history_policy is None and _is_history_expendable(bucket):
        return "expendable"
    return describe_policy(bucket.history_policy)


def _is_history_expendable(bucket: Bucket) -> bool:
    return bool(bucket.expendable_history) and bucket.versioning is None and "versioning" not in bucket.errors


def _describe_quota(quota: Quota) -> list[str]:
    maximums = []
    if quota.files_max is not None:
        maximums.append(plural(quota.files_max, "file"))
    if quota.bytes_max is not None:
        maximums.append(output.human_bytes(quota.bytes_max))
    if not maximums:
        return []
    return [f"{' and '.join(maximums)}, {'including' if quota.counts_kept else 'not counting'} kept versions"]


def _describe_object_lock(config: ObjectLockConfig | None) -> str:
    if config is None:
        return "off"
    if config.mode is None:
        return "enabled, no default retention"
    period = plural(config.days, "day") if config.days else plural(config.years or 0, "year")
    return f"enabled, {config.mode} for {period}"


def _describe_public_access(bucket: Bucket, access: PublicAccess | None) -> str:
    if access is not None:
        return describe_bucket_access(access)
    return (
        "yes" if bucket.is_public else "unknown: not through a share or policy, but the ACLs of files were not checked"
    )


def _describe_public_access_block(block: PublicAccessBlock | None) -> list[str]:
    if block is None:
        return []
    return [name for name, is_set in block.model_dump().items() if is_set]


def _describe_notification(rule: NotificationRule) -> str:
    return f"{rule.prefix}*{rule.suffix}: {', '.join(rule.events)} to {rule.arn}"
