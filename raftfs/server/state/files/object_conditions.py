"""Evaluates S3's conditions on the stored attributes of a version."""

from raftfs.common.protocol.object_metadata import EMPTY_ETAG, file_checksums
from raftfs.server.state.commands import Code, ObjectCondition, Stat
from raftfs.server.state.rejections import Rejected


def require_condition(stat: Stat, condition: ObjectCondition) -> None:
    """Reject the command unless the version meets the condition."""
    problem = _find_problem(stat, condition)
    if problem is not None:
        raise Rejected(Code.PRECONDITION_FAILED, f"{stat.path} {problem}")


def _find_problem(stat: Stat, condition: ObjectCondition) -> str | None:
    etag = EMPTY_ETAG
    if not stat.is_directory:
        etag = file_checksums(stat.metadata, stat.size, stat.contents_revision)[0]
    matching = {etag.strip('"'), "*"}
    if condition.etags is not None and matching.isdisjoint(condition.etags):
        return "does not have the expected ETag"
    if condition.other_etags is not None and not matching.isdisjoint(condition.other_etags):
        return "has an ETag that the request excludes"
    if condition.size not in (None, stat.size):
        return "does not have the expected size"
    modified_s = stat.modified_ms // 1000
    if condition.modified_from_s is not None and modified_s < condition.modified_from_s:
        return "was last modified earlier than expected"
    if condition.modified_until_s is not None and modified_s > condition.modified_until_s:
        return "was last modified later than expected"
    return None
