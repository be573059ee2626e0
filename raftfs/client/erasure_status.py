"""Determines from the cluster status whether all members have erased the data of permanently deleted versions."""

from raftfs.models import ClusterStatus


class ErasureTracker:
    """Tracks whether all members have erased the data of permanently deleted versions. Only deletions before the first
    status in which all members are reachable count, so that continuous deletions cannot prolong the wait."""

    def __init__(self) -> None:
        self._target_index: int | None = None  # in the Raft log
        self._reader_lines: dict[tuple[str, str], str] = {}  # as first seen, so that a growing age is no news

    def describe_pending_members(self, status: ClusterStatus) -> list[str]:
        """Return a line for each member that is still erasing, and for each reader that it waits for."""
        members = status.members
        if self._target_index is None and all(member.reachable for member in members):
            self._target_index = max(member.applied_index or 0 for member in members)
        if self._target_index is None:
            return [f"{member.id}: unreachable" for member in members if not member.reachable]
        lagging = [member for member in members if (member.erased_index or 0) < self._target_index]
        if not lagging:
            return []
        lines = [f"{one.id}: {one.erasing or ('checking' if one.reachable else 'unreachable')}" for one in lagging]
        for reader in status.readers:
            if reader.delays == "erasure":
                lines.append(self._reader_lines.setdefault((reader.token, reader.path), reader.describe()))
        return lines
