"""Compares what raftfs says about public access with the model: in its commands, and in S3's ACLs and policies.

A command takes as long as ten requests, so the paths take turns.
"""

import json
import re

from tests.system.exposure import documents
from tests.system.exposure.deployment import Outcome, mentions
from tests.system.exposure.differences import Difference, Kind
from tests.system.exposure.episode import Episode
from tests.system.exposure.model import ROOT, Model, bucket_of, is_within


def names_a_cause(text: str, model: Model, path: str) -> bool:
    """Return True if the text names one of the shares, the policy or the ACL that make a path public."""
    if model.has_effective_acl(path if path in model.files else bucket_of(path)) and "ACL" in text:
        return True
    if model.effective_statements(path) and "policy" in text:
        return True
    return "share" in text and any(mentions(text, share.path) for share in model.effective_shares(path))


def require_private(model: Model, top: str, outcome: Outcome) -> None:
    """A request to make a file or a whole directory private must fail if it leaves anything public, and name why."""
    paths = [path for path in model.paths if is_within(path, top)]
    left = list(filter(model.is_public, paths))
    if left and outcome.succeeded:
        raise Difference(Kind.SILENT_REMAINDER, f"the request succeeded, but {left} stay public")
    names_policy = top in model.directories and "policy" in outcome.text and model.effective_policy(top)
    if left and not names_policy and not any(names_a_cause(outcome.text, model, path) for path in paths):
        raise Difference(Kind.SILENT_REMAINDER, f"it does not name what keeps {left} public: {outcome.text}")
    # A share or a policy also keeps a directory public while it has no files.
    if not left and (top in model.files or not has_public_access(model, bucket_of(top))):
        outcome.expect()


def _public_row(episode: Episode, *words: str) -> str:
    """Return the value of the row ``public`` with its continuation lines, or "" if there is no such row."""
    shown = episode.site.command(*words)
    shown.expect()
    found = re.search(r"^public:?  +(.*(?:\n +.*)*)", shown.output, re.MULTILINE)
    return found[1] if found else ""


def compare_stat(episode: Episode) -> None:
    model = episode.model
    for path in episode.take_turns(model.paths):
        row = _public_row(episode, "stat", path)
        if model.is_public(path):
            is_right = row.startswith("yes") and names_a_cause(row, model, path)
        elif path in model.files:
            is_right = not row or row.startswith("no")
        elif model.denials(path):
            continue  # anyone may be able to read some of its files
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
    """Return True if a share, a policy or an ACL is in effect, even if it covers no file yet or is denied."""
    shares = [one for one in model.shares.values() if one.path == ROOT or is_within(one.path, bucket)]
    if any(not model.is_suspended(one, bucket) for one in shares):
        return True
    if model.effective_policy(bucket):
        return True
    return any(model.has_effective_acl(path) for path in model.acls if is_within(path, bucket))


def compare_bucket_show(episode: Episode) -> None:
    model = episode.model
    for bucket in episode.take_turns(model.buckets):
        is_public = has_public_access(model, bucket)
        if is_public and model.denials(bucket) and not any(is_within(path, bucket) for path in model.public_paths()):
            continue  # that depends on whether the denials cover every key that could be written
        row = _public_row(episode, "bucket", "show", bucket[1:])
        if not row.startswith("yes" if is_public else "no"):
            raise Difference(Kind.WRONG_BUCKET_SHOW, f"{bucket} has the row {row!r}")


def compare_acls(episode: Episode) -> None:
    model = episode.model
    for path in [*model.buckets, *sorted(model.files)]:
        acl = episode.site.s3("GET", f"{path}?acl")
        acl.expect()
        is_shown = documents.grants_everyone(acl.output)
        if is_shown != model.shows_public_acl(path):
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
