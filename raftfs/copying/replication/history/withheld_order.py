"""Decides how the history of a path must change after its withheld entries are released.

A release only puts entries back where the standby had them. But the replicator has replayed each permanent deletion of
a current version as an ordinary change: it wrote a second copy of the previous version or, if there was none, left a
delete marker. These by-products lie above the released entries, and hide them.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from raftfs.common.buckets import NO_ALIAS, NULL_ID
from raftfs.copying.portable.versions import KeyHistory, StoredVersion, VersionRecord
from raftfs.models.replication import WithheldEntry

TEMPORARY_MARKER_MS: Final = 1
"""The time of the delete marker that an interrupted ``Reinstate`` leaves behind. No real deletion is that old."""


class Unlink(NamedTuple):
    """Make the current file noncurrent without a delete marker, so that it can be moved."""

    current: StoredVersion


class Drop(NamedTuple):
    """Delete duplicates or delete markers. If the newest entry is among them, the next version becomes current."""

    entries: list[StoredVersion]


class Move(NamedTuple):
    """Give second copies the positions of the first."""

    positions: list[tuple[StoredVersion, int]]


class Reinstate(NamedTuple):
    """Make the newest entry, which is a noncurrent version, current."""

    version: StoredVersion


Repair = Unlink | Drop | Move | Reinstate


class Occurrence(NamedTuple):
    """A position that a version had on the standby before the release."""

    position: int
    version_id: str | None
    modified_ms: int
    size: int


class ReleasedPath(NamedTuple):
    """A path's ``withheld`` entries and the positions of its versions, saved because a release erases them."""

    withheld: list[WithheldEntry]
    occurrences: list[Occurrence]

    def extended(self, withheld: Sequence[WithheldEntry], history: KeyHistory) -> ReleasedPath:
        """Return a copy that also describes these entries, and the ``history`` before their release."""
        added = [one for one in withheld if one not in self.withheld] if self.withheld else withheld
        found = [Occurrence(one.position, one.version_id, one.modified_ms, one.size) for one in added]
        for one in history.superseded:
            found.append(Occurrence(one.position, one.record.version_id, one.record.modified_ms, one.record.size))
        return ReleasedPath([*self.withheld, *added], [*self.occurrences, *found])

    def count_restored(self, history: KeyHistory) -> int:
        revisions = {one.revision for one in self.withheld}
        return sum(one.revision in revisions for one in history.versions)


def plan_repair(released: ReleasedPath, history: KeyHistory) -> Repair | None:
    """Return the next change, or None if the history is as it was before the deletions. It must have been read with its
    chunks."""
    was_withheld = {one.revision for one in released.withheld}
    by_products = {one.revision for one in released.withheld if one.is_by_product}
    markers = [
        one
        for one in history.versions
        if one.record.is_marker and (one.revision in by_products or one.record.modified_ms == TEMPORARY_MARKER_MS)
    ]
    duplicates = find_duplicates(history) + _find_twins(history, was_withheld)
    dropped = {one.revision for one in markers + duplicates}
    remaining = [one for one in history.versions if one.revision not in dropped]

    if duplicates:
        return Drop(duplicates)
    if moves := _find_moves(released.occurrences, remaining, was_withheld):
        last, _ = moves[-1]
        return Unlink(last) if last.record.is_current else Move(moves)
    if markers:
        return Drop(markers)
    if remaining and remaining[-1].revision in was_withheld:
        newest = remaining[-1]
        if not (newest.record.is_marker or newest.record.is_current):
            return Reinstate(newest)
    return None


def find_duplicates(history: KeyHistory) -> list[StoredVersion]:
    """Return the superseded copies whose data a listed version has too. The history must have its chunks."""
    chunks = {one.record.version_id: one.record.chunks for one in history.versions}
    return [one for one in history.superseded if one.record.chunks == chunks.get(one.record.version_id)]


def _find_twins(history: KeyHistory, was_withheld: set[int]) -> list[StoredVersion]:
    """Return the released copies to which the standby gave IDs of its own, if the same version is listed again."""
    groups = dict[tuple[object, ...], list[StoredVersion]]()
    for one in history.versions:
        record = one.record
        if not record.is_marker:
            groups.setdefault((record.modified_ms, record.stored_etag, *record.chunks), []).append(one)
    twins = []
    for group in groups.values():
        best = max(group, key=lambda one: (_has_source_id(one.record), one.position))
        for one in group:
            is_spare = one is not best and not one.record.is_current and not _has_source_id(one.record)
            if is_spare and one.revision in was_withheld:
                twins.append(one)
    return twins


def _has_source_id(record: VersionRecord) -> bool:
    """A cluster adds ``NO_ALIAS`` to the IDs that it generates for copies."""
    return record.version_id is not None and not record.version_id.startswith(f"{NO_ALIAS:x}"[:4])


def _find_moves(
    occurrences: Sequence[Occurrence], entries: Sequence[StoredVersion], was_withheld: set[int]
) -> list[tuple[StoredVersion, int]]:
    """A version became current again only after everything above it was deleted. So it moves down to an earlier
    occurrence only past released entries. ``entries`` and the result are oldest first."""
    taken = {one.position for one in entries}
    by_id = dict[str | None, list[int]]()
    by_time = dict[tuple[int, int], list[int]]()
    for one in occurrences:
        if one.position not in taken:
            by_id.setdefault(one.version_id, []).append(one.position)
            by_time.setdefault((one.modified_ms, one.size), []).append(one.position)

    moves = []
    floor = 0  # the position of the newest entry so far that was never withheld
    previous = 0
    for entry in entries:
        record = entry.record
        if record.is_marker:
            earlier = []
        elif record.version_id in (None, NULL_ID):  # its first copy was given another ID
            earlier = by_time.get((record.modified_ms, record.size), [])
        else:
            earlier = by_id.get(record.version_id, [])
        position = min((one for one in earlier if floor < one < previous), default=entry.position)
        if position != entry.position:
            moves.append((entry, position))
        if entry.revision not in was_withheld:
            floor = max(floor, position)
        previous = entry.position
    return moves
