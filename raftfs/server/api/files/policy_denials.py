"""Finds the public shares that contradict a bucket policy's ``Deny``, which nothing would enforce against them."""

from collections.abc import Sequence

from raftfs.common import paths
from raftfs.errors import InvalidRequest
from raftfs.models.bucket_policy import GET, LIST, Rule, find_overlap
from raftfs.server.state import Reader
from raftfs.server.state.commands import Share
from raftfs.server.state.reads.access import read_shares
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.suspensions import read_share_suspension


def select_denied_reads(rules: Sequence[Rule]) -> list[Rule]:
    return [rule for rule in rules if not rule.is_allowed and rule.action in (GET, LIST)]


def require_not_shared(bucket: str, denials: Sequence[Rule], now_ms: int, reader: Reader) -> None:
    """Raise InvalidRequest if a public share allows what one of the rules denies in the bucket at this path."""
    shared: dict[str, dict[str, Share]] = {GET: {}, LIST: {}}  # by action and pattern
    for share in reader.run_query(read_shares, now_ms):
        if share.digest is not None or share.policy is not None:
            continue
        pattern = _pattern_in_bucket(reader, share, bucket)
        if pattern is None or reader.run_query(read_share_suspension, share, bucket):
            continue
        shared[GET][pattern] = share
        if share.lists and pattern.endswith("*"):
            shared[LIST][pattern] = share
    for action, shares in shared.items():
        denied = {rule.pattern: rule for rule in denials if rule.action == action}
        if (found := find_overlap(denied, shares)) is not None:
            denied_pattern, shared_pattern = found
            share = shares[shared_pattern]
            reason = (
                f"the public share of {share.path} allows it, and a Deny cannot make exceptions; end the share first "
                f"with `raftfs share delete {share.name}`"
            )
            raise InvalidRequest(denied[denied_pattern].explain(reason), outcome="not_applied")


def _pattern_in_bucket(reader: Reader, share: Share, bucket: str) -> str | None:
    if paths.is_inside(bucket, share.path):
        return "*"
    if not paths.is_inside(share.path, bucket):
        return None
    key = share.path.removeprefix(f"{bucket}/")
    stat = reader.run_query(stat_path, share.path)
    return key if stat is not None and not stat.is_directory else f"{key}/*"
