"""Compares what raftfs says about public access with the model: in its commands, and in S3's ACLs and policies."""

import json
import re

from tests.system.exposure import documents
from tests.system.exposure.differences import Difference, Kind
from tests.system.exposure.episode import Episode
from tests.system.exposure.model import ROOT, Model, is_within

_STATS_PER_STEP = 2
"""A command takes as long as ten requests, so the paths take turns."""


def names_a_cause(text: str, model: Model, path: str) -> bool:
    """Return True if the text names one of the shares, the policy or the ACL that make a path public."""
    if model.has_effective_acl(path) and "ACL" in text:
        return True
    if model.effective_statements(path) and "policy" in text:
        return True
    for share in model.effective_shares(path):
        if share.is_bucket_acl and "ACL" in text:
            return True
        if "share" in text and re.search(rf"(?<![\w/]){share.path}(?![\w/])", text):
            return True
    return False


def _public_row(episode: Episode, *words: str) -> str:
    """Return the value of the row ``public`` with its continuation lines, or "" if there is no such row."""
    shown = episode.site.command(*words)
    shown.expect()
    found = re.search(r"^public:?  +(.*(?:\n +.*)*)", shown.output, re.MULTILINE)
    return found[1] if found else ""


def compare_stat(episode: Episode) -> None:
    model = episode.model
    paths = model.paths
    first = len(episode.revisions) * _STATS_PER_STEP
    for path in sorted({paths[(first + turn) % len(paths)] for turn in range(_STATS_PER_STEP) if paths}):
        row = _public_row(episode, "stat", path)
        if model.is_public(path):
            is_right = row.startswith("yes") and names_a_cause(row, model, path)
        elif model.effective_shares(path) or model.effective_statements(path):
            is_right = names_a_cause(row, model, path)  # a directory whose files anyone can read, but not list
        else:
            is_right = not row or row.startswith("no")
        if not is_right:
            raise Difference(Kind.WRONG_STAT, f"{path} has the row {row!r}")


def compare_find(episode: Episode) -> None:
    found = episode.site.command("find", ROOT, "--public")
    found.expect()
    printed = {line.rstrip("/") for line in found.output.splitlines()} - {""}
    public = episode.model.public_paths()
    if printed != public:
        raise Difference(Kind.WRONG_FIND, f"it omits {sorted(public - printed)}, and adds {sorted(printed - public)}")


def has_public_access(model: Model, bucket: str) -> bool:
    """A share counts even while its path is missing, because it publishes what is written there."""
    shares = [one for one in model.shares.values() if one.path == ROOT or is_within(one.path, bucket)]
    if any(not model.is_suspended(one, bucket) and model.covers(one, one.path) for one in shares):
        return True
    if model.effective_policy(bucket):
        return True
    return any(model.has_effective_acl(path) for path in model.acls if is_within(path, bucket))


def compare_bucket_show(episode: Episode) -> None:
    for bucket in episode.model.buckets:
        row = _public_row(episode, "bucket", "show", bucket[1:])
        if not row.startswith("yes" if has_public_access(episode.model, bucket) else "no"):
            raise Difference(Kind.WRONG_BUCKET_SHOW, f"{bucket} has the row {row!r}")


def compare_acls(episode: Episode) -> None:
    model = episode.model
    for path in [*model.buckets, *sorted(model.files)]:
        acl = episode.site.s3("GET", f"{path}?acl")
        acl.expect()
        is_shown = documents.grants_everyone(acl.output)
        if is_shown != model.has_effective_acl(path):
            raise Difference(Kind.WRONG_ACL, f"that of {path} is {'public-read' if is_shown else 'private'}")


def compare_policies(episode: Episode) -> None:
    for bucket in episode.model.buckets:
        policy = episode.site.s3("GET", f"{bucket}?policy")
        shown = []
        if policy.error != "NoSuchBucketPolicy":
            policy.expect()
            shown = documents.statements_in(policy.output)
        stored = [part for one in episode.model.policies.get(bucket, ()) for part in documents.to_json(bucket, one)]
        if {json.dumps(one, sort_keys=True) for one in shown} != {json.dumps(one, sort_keys=True) for one in stored}:
            raise Difference(Kind.WRONG_POLICY, f"that of {bucket} is {shown}")
