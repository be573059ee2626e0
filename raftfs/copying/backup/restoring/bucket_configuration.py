"""The configuration that one bucket of a backup gets in a running cluster, and what in that cluster would harm it."""

import time
from typing import Final

from raftfs.common import paths
from raftfs.copying.backup.archive.contents import BackupContents
from raftfs.copying.backup.archive.format_1 import build_bucket_record
from raftfs.copying.backup.archive.manifest import DirectoryLine
from raftfs.copying.backup.gaps import OUTSIDE_BUCKET
from raftfs.copying.backup.tree_comparison import Root
from raftfs.copying.portable.configuration import NOUNS
from raftfs.copying.portable.omissions import Omissions
from raftfs.models.configuration import Configuration, HistoryPolicyRecord, Section
from raftfs.models.lifecycle import LifecycleRule

SURROUNDING_SECTIONS: Final[tuple[Section, ...]] = ("settings", "history_policies", "rules", "public_shares", "quotas")
"""The sections of the cluster's configuration that can apply to a bucket before it exists."""


def bucket_configuration(
    contents: BackupContents, line: DirectoryLine, root: Root, cluster: Configuration, omissions: Omissions
) -> Configuration:
    """Return the backup's records at and below the bucket ``line``, moved to its target. It has nothing that applies to
    other paths of the ``cluster``, and nothing that publishes."""
    whole = contents.configuration
    # The configuration was read a moment after the tree, so it can lack the bucket.
    found_buckets = root.records(whole.buckets) or root.records([build_bucket_record(line, Omissions())])
    policies = root.records(whole.history_policies)
    inherited = _root_policy(whole)
    if inherited not in (None, _root_policy(cluster)) and all(one.path != root.target for one in policies):
        policies.append(inherited.model_copy(update={"path": root.target}))
    for section in ("rules", "quotas"):
        present = {one.key for one in getattr(cluster, section) or ()}
        for record in getattr(whole, section) or ():
            if record.path == paths.ROOT and record.key not in present:
                omissions.add(NOUNS[section], OUTSIDE_BUCKET, record.path)
    return Configuration(
        buckets=found_buckets,
        locks=root.records(whole.locks),
        history_policies=policies,
        rules=root.records(whole.rules),
        quotas=root.records(whole.quotas),
    )


def _root_policy(configuration: Configuration) -> HistoryPolicyRecord | None:
    return next((one for one in configuration.history_policies or () if one.path == paths.ROOT), None)


def describe_replaced_policies(wanted: Configuration, cluster: Configuration) -> list[str]:
    """Describe the history policies that still keep versions under the bucket's name, as they do after a rename."""
    in_force = {one.path: one for one in cluster.history_policies or () if one.ended_ms is None}
    return [
        f"the backup's history policy for {one.path} could delete the versions that another policy still keeps there: "
        "change that with `raftfs history-policy set`, or restore with --to under another name"
        for one in wanted.history_policies or ()
        if in_force.get(one.path, one) != one
    ]


def describe_due_rules(target: str, oldest_ms: int, cluster: Configuration) -> list[str]:
    """Describe the root's lifecycle rules that may at once delete a version that was written at ``oldest_ms``."""
    prefix = f"{target[1:]}/"
    found = []
    for record in cluster.rules or ():
        if record.path != paths.ROOT or record.paused:
            continue
        for rule in record.rules:
            overlaps = prefix.startswith(rule.prefix) or rule.prefix.startswith(prefix)
            if rule.enabled and overlaps and _may_be_due(rule, oldest_ms):
                found.append(
                    f"the lifecycle rule {rule.id} of / could at once delete restored versions, which keep their "
                    "times: pause it with `raftfs lifecycle pause /`"
                )
    return found


def _may_be_due(rule: LifecycleRule, written_ms: int) -> bool:
    due_ms = [written_ms + age_s * 1000 for age_s in (rule.expire_s, rule.noncurrent_s) if age_s is not None]
    if rule.expire_at_ms is not None:
        due_ms.append(rule.expire_at_ms)
    return any(one <= time.time() * 1000 for one in due_ms)
