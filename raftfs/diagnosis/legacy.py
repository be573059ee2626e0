"""Interprets the status of members that run release 0.5.0 or older."""

from raftfs.models import Member


def lacks_only_new_chunks(member: Member, goal: int | None) -> bool:
    """Stands in for ``unchecked_chunks``, which these releases do not report. Return True if such a member has all
    chunks up to the log index ``goal``, and has not yet tried to fetch all later ones."""
    if member.unchecked_chunks is not None:
        return False
    if goal is None or member.complete_index is None or member.applied_index is None:
        return False
    return goal <= member.complete_index < member.applied_index
