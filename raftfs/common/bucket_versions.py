"""Decides which entries of a key's history are versions of its bucket, and with which IDs (docs/design/buckets.md).

S3 listings and reads by ID, backups, standbys and imports all pass a key's history through ``VersionSelector``.
"""

from collections.abc import Iterable
from enum import StrEnum

from raftfs.common.buckets import NULL_ID


class NullState(StrEnum):
    """Whether the version ID null is still available to a key's older entries. The values appear in listing markers."""

    FREE = ""
    ENDED = "ended"
    """A hidden null entry or a deletion that predates versioning followed it. That does not end a kept row, which a
    restore may have put beneath the deletion of the bucket."""
    TAKEN = "null"


class VersionSelector:
    """Takes the entries of one key, newest first. Only the newest entry with the same data or ID is a version.

    To continue a listing, pass what its earlier pages had: ``null_state`` and the ``origins``.
    """

    def __init__(self, *, null_state: NullState = NullState.FREE, origins: Iterable[int] = ()) -> None:
        self.null_state = null_state
        self._ids = set[str]()  # other than null
        self._origins = set(origins)

    def has_seen(self, origin: int) -> bool:
        return origin in self._origins

    def select(
        self, version_id: str, origin: int, *, is_hidden: bool, is_kept: bool = False, is_locked: bool = False
    ) -> str:
        """Return the ID of the next entry if it is a version or a delete marker, and otherwise "".

        ``version_id``: the entry's own; "" for a deletion that predates versioning, which ends the null version.
        ``origin``: the revision that wrote its data, or that of the deletion. ``is_hidden``: the node reports that it
        is a replaced null entry, or belongs to a former bucket.
        """
        if is_hidden or not version_id:
            if version_id in ("", NULL_ID) and self.null_state is NullState.FREE:
                self.null_state = NullState.ENDED
            return ""
        if version_id == NULL_ID and is_locked and self.null_state is not NullState.FREE:
            version_id = str(origin)  # no newer null entry may hide a locked version
        is_first_with_id = self._claim_null(is_kept) if version_id == NULL_ID else self._claim_id(version_id)
        is_first_with_data = origin not in self._origins
        self._origins.add(origin)
        return version_id if is_first_with_id and is_first_with_data else ""

    def _claim_id(self, version_id: str) -> bool:
        is_free = version_id not in self._ids
        self._ids.add(version_id)
        return is_free

    def _claim_null(self, is_kept: bool) -> bool:
        is_free = self.null_state is NullState.FREE or (self.null_state is NullState.ENDED and is_kept)
        if is_free:
            self.null_state = NullState.TAKEN
        return is_free
